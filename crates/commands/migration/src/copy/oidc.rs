//! Copies `identity/oidc`: the issuer, the settings of keys, roles, scopes, assignments, clients and providers.
//!
//! Roles and clients keep their client IDs, and clients their secrets, so relying parties need no new settings. The source
//! reveals no signing key, so Conclave generates its own.

use super::{
    change::{Change, Decision},
    engines::text_field,
    fields::differences,
    mounts::is_set,
    namespace::NamespaceCopy,
    options::Choice,
};
use crate::{
    report::{Kind, Status, api_command},
    server::full_path,
    snapshot::{
        Fields, Gap, Object,
        oidc::{
            self, ALLOW_ALL, CONFIG, DEFAULT_KEY, DEFAULT_PROVIDER, DIRECTORIES, EFFECTIVE_ISSUER,
            SECRET_DIGEST,
        },
        relations::with_member_groups,
        to_fields,
    },
};
use conclave_client::ClientError;
use serde_json::{Value, json};
use zeroize::Zeroizing;

const DAY_S: u64 = 24 * 60 * 60;

pub(super) fn kind(route: &str) -> Kind {
    match oidc::split(route).0 {
        "key" => Kind::OidcKey,
        "scope" => Kind::OidcScope,
        "assignment" => Kind::OidcAssignment,
        "role" => Kind::OidcRole,
        "client" => Kind::OidcClient,
        "provider" => Kind::OidcProvider,
        _ => Kind::Config,
    }
}

/// The settings that a built-in object has in a new namespace.
fn default_settings(route: &str) -> Fields {
    to_fields(&match route {
        DEFAULT_KEY => {
            json!({"algorithm": "RS256", "allowed_client_ids": ["*"], "rotation_period": DAY_S, "verification_ttl": DAY_S})
        }
        DEFAULT_PROVIDER => json!({"allowed_client_ids": ["*"], "scopes_supported": []}),
        _ => json!({"issuer": ""}),
    })
}

impl<'a> NamespaceCopy<'a> {
    pub(super) async fn copy_oidc(&mut self) -> Result<(), ClientError> {
        self.report_oidc_gaps();
        self.start_step("copying", "identity/oidc", self.source.oidc.len());
        let (default_provider, mut shortened_keys) = (self.unmodified_default_provider(), Vec::new());
        for directory in [CONFIG].into_iter().chain(DIRECTORIES) {
            let objects = self
                .source
                .oidc
                .iter()
                .filter(|(route, _)| oidc::split(route).0 == directory);
            let changes: Vec<Change<'a>> = objects
                .filter_map(|(route, fields)| self.plan_oidc(route, fields.clone(), &default_provider))
                .collect();
            for change in changes {
                match self.shortens_verification(&change) {
                    true => shortened_keys.push(change),
                    false => self.write_oidc(change).await?,
                }
            }
        }
        self.apply_and_report(shortened_keys).await?;
        self.report_signing_keys();
        self.note_issuers();
        Ok(())
    }

    /// What the token may not read fails the run only once something below `identity/oidc` was copied.
    fn report_oidc_gaps(&mut self) {
        let prefix = full_path(&self.source.path, "identity/oidc/");
        let status = match self.ledger.below(&prefix).next().is_some() {
            true => Status::Unreadable,
            false => Status::NotCopied,
        };
        for gap in self.source.gaps.clone() {
            if let Gap::Oidc(directory) = gap {
                let detail = "the source token may not list or read all of it".to_owned();
                self.hold(Object::Oidc(directory), status, detail);
            }
        }
    }

    /// Conclave's default provider, with the issuer that it has unless someone chose one.
    fn unmodified_default_provider(&self) -> Fields {
        let config = self.destination.oidc.get(CONFIG);
        let issuer = config.and_then(|config| config.get(EFFECTIVE_ISSUER)?.as_str());
        let mut provider = default_settings(DEFAULT_PROVIDER);
        provider.insert("issuer".to_owned(), json!(issuer.map(oidc::issuer_base)));
        provider
    }

    /// `None` for a built-in object that needs no copy.
    fn plan_oidc(&self, route: &str, mut fields: Fields, default_provider: &Fields) -> Option<Change<'a>> {
        let object = Object::Oidc(route.to_owned());
        if route == ALLOW_ALL || (self.record(&object).is_none() && self.is_unused_default(route, &fields)) {
            return None;
        }
        let obstacle = self.oidc_obstacle(&fields);
        if let Some(Value::String(template)) = fields.get_mut("template") {
            *template = self.accessors.rewrite(template);
        }
        // A source without `api_addr` has no issuer that a client could use.
        if kind(route) == Kind::OidcProvider && !is_set(&fields, "issuer") {
            fields.remove("issuer");
        }
        let mut change = match route {
            CONFIG | DEFAULT_KEY => self.plan_built_in(object, fields, &default_settings(route))?,
            DEFAULT_PROVIDER => {
                let mut defaults = default_provider.clone();
                defaults.retain(|name, _| fields.contains_key(name));
                self.plan_built_in(object, fields, &defaults)?
            }
            _ => self.plan(object, fields, false),
        };
        if let Some((status, reason)) = obstacle.filter(|_| change.decision.writes()) {
            change.decision = Decision::Held(status, reason);
        }
        Some(change)
    }

    /// Whether it is a built-in object that the source has neither changed nor needs, so that Conclave's may differ.
    fn is_unused_default(&self, route: &str, fields: &Fields) -> bool {
        let is_unused = match route {
            CONFIG => true,
            DEFAULT_KEY => !oidc::is_used(&self.source, route),
            DEFAULT_PROVIDER => !self
                .source
                .oidc
                .keys()
                .any(|route| kind(route) == Kind::OidcClient),
            _ => false,
        };
        is_unused && differences(&Object::Oidc(route.to_owned()), &default_settings(route), fields).is_empty()
    }

    /// Why an object would admit other users, or give them other claims, than at the source.
    fn oidc_obstacle(&self, fields: &Fields) -> Option<(Status, String)> {
        for route in oidc::references(fields) {
            let directory = Object::Oidc(oidc::split(&route).0.to_owned());
            let is_hidden = route != ALLOW_ALL && !self.source.oidc.contains_key(&route);
            let dependency = if is_hidden { directory } else { Object::Oidc(route) };
            if let Some((status, reason)) = self.obstacle(&dependency) {
                let is_optional = self.failed_objects.get(&dependency) == Some(&Status::NotCopied);
                return Some((if is_optional { Status::NotCopied } else { status }, reason));
            }
        }
        let entities = oidc::names(fields, "entity_ids").map(|id| Object::Entity(id.to_owned()));
        let groups = oidc::names(fields, "group_ids").flat_map(|id| with_member_groups(&self.source, id));
        let mut identities = entities.chain(groups.map(|group| Object::Group(group.id.clone())));
        if let Some(obstacle) = identities.find_map(|identity| self.obstacle(&identity)) {
            return Some(obstacle);
        }
        let template = fields.get("template")?.as_str()?;
        let (path, _) = self.source.auth_mounts.iter().find(|(_, mount)| {
            let is_named = template.contains(&format!("aliases.{}.", mount.accessor));
            is_named && self.accessors.get(&mount.accessor).is_none()
        })?;
        let reason = format!(
            "its template refers to auth/{path}, which was not copied; change it at the source, or write it in Conclave and use --keep"
        );
        Some((Status::Blocked, reason))
    }

    /// A key's `verification_ttl` can shrink only after the TTLs of its roles and clients.
    fn shortens_verification(&self, change: &Change<'_>) -> bool {
        let ttl_s = |key: &Fields| key.get("verification_ttl").and_then(Value::as_u64);
        let stored = change.object.get(&self.destination);
        change.decision.writes() && ttl_s(&change.source_fields) < stored.as_ref().and_then(ttl_s)
    }

    async fn write_oidc(&mut self, change: Change<'a>) -> Result<(), ClientError> {
        if !(change.decision.writes() && change.source_fields.contains_key(SECRET_DIGEST)) {
            return self.apply_and_report(vec![change]).await;
        }
        let Some(secret) = self.read_client_secret(&change).await? else {
            let detail = "it changed at the source during the import; run it again".to_owned();
            self.hold(change.object, Status::Unfinished, detail);
            return Ok(());
        };
        let change = Change {
            credentials: [("client_secret", secret.as_str())].into(),
            ..change
        };
        self.apply_and_report(vec![change]).await
    }

    /// The secret whose digest the snapshot has.
    async fn read_client_secret(
        &self,
        change: &Change<'_>,
    ) -> Result<Option<Zeroizing<String>>, ClientError> {
        let response = self.source_server.get(&change.object.url_path()?).await?;
        let secret = text_field(&response, "client_secret");
        Ok(secret.filter(|secret| change.source_fields[SECRET_DIGEST] == oidc::secret_digest(secret)))
    }

    /// Names each key with which the source signs.
    fn report_signing_keys(&mut self) {
        let keys = self.source.oidc.keys();
        for route in keys.filter(|route| kind(route) == Kind::OidcKey && oidc::is_used(&self.source, route)) {
            let key = Object::Oidc(route.clone());
            let label = format!("{}/private-key", self.label(&key));
            let status = match self.run.options.choices.of(&label) {
                Some(Choice::Keep) => Status::Kept,
                _ => Status::NotCopied,
            };
            let detail = format!(
                "the source does not reveal it, so Conclave signs with a new key, and does not verify the source's tokens; give \
                 verifiers that do not fetch public keys the new ones: {}",
                api_command("read", &self.source.path, "identity/oidc/.well-known/keys")
            );
            self.report.record(Kind::SigningKey, label, status, detail);
        }
    }

    fn note_issuers(&mut self) {
        let has = |wanted: Kind| self.source.oidc.keys().any(|route| kind(route) == wanted);
        let issuer = |route: &str| {
            let issuer = self.source.oidc.get(route)?.get("issuer")?.as_str();
            issuer.filter(|issuer| !issuer.is_empty())
        };
        let (namespace, mut notes) = (&self.source.path, Vec::new());
        if has(Kind::OidcRole) && issuer(CONFIG).is_none() {
            notes.push(format!(
                "{} has no issuer, so identity tokens name each server's own address. To keep the source's: {} issuer=URL",
                full_path(namespace, "identity/oidc/config"),
                api_command("write", namespace, "identity/oidc/config")
            ));
        }
        let providers = self
            .source
            .oidc
            .keys()
            .filter(|route| kind(route) == Kind::OidcProvider && has(Kind::OidcClient));
        for base in providers.filter_map(|route| issuer(route)) {
            notes.push(format!(
                "OIDC providers keep the issuer {base}, to which their discovery documents send clients. Point that address at \
                 Conclave, or change each provider's issuer."
            ));
        }
        for note in notes {
            self.report.note(note);
        }
    }
}
