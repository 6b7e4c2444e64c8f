//! Stores the passwords, secret IDs and tokens of the credentials file, and lists those that are still missing.
//!
//! A secret ID or token is looked up at the source first, and keeps its accessor and limits. It is registered only once,
//! so a later import does not bring back one that was revoked or used up in Conclave.

use super::{
    identifiers::{IMPORTED, retries_without},
    ledger::Record,
    namespace::NamespaceCopy,
    options::Choice,
};
use crate::{
    compare::PermissionComparison,
    report::{Kind, MissingCredential, Status},
    server::full_path,
    snapshot::{Fields, Object, normalize::is_unset, to_fields},
};
use conclave_client::ClientError;
use conclave_proto::kinds::AuthKind;
use conclave_types::{credential, shell::shell_word};
use conclave_vault_client::Reason;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A request with one credential, which is not copied into a JSON value.
#[derive(Serialize)]
struct CredentialBody<'a> {
    #[serde(flatten)]
    credential: BTreeMap<&'static str, &'a str>,
    #[serde(flatten)]
    fields: Fields,
}

/// A secret ID as the source describes it.
#[derive(Deserialize)]
struct SecretId {
    secret_id_accessor: String,
    #[serde(default)]
    secret_id_num_uses: u32,
    #[serde(default)]
    secret_id_ttl: u64,
    expiration_time: Option<String>,
    metadata: Option<BTreeMap<String, String>>,
    cidr_list: Option<Vec<String>>,
    token_bound_cidrs: Option<Vec<String>>,
}

/// A token as the source describes it. Times are in seconds.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Token {
    accessor: String,
    path: String,
    role: String,
    display_name: String,
    entity_id: String,
    policies: Option<BTreeSet<String>>,
    meta: Option<BTreeMap<String, String>>,
    bound_cidrs: Option<Vec<String>>,
    num_uses: u32,
    renewable: bool,
    orphan: bool,
    r#type: String,
    creation_time: i64,
    creation_ttl: i64,
    ttl: i64,
    period: i64,
    explicit_max_ttl: i64,
}

/// A status, and its reason.
type Verdict = (Status, String);

const CHANGED_PASSWORDS_NOTE: &str = "The source does not show whether a user's password has changed. The old one stays valid in \
    Conclave until you supply the new one with --credentials, and name the user with --overwrite.";

impl NamespaceCopy<'_> {
    pub(super) async fn copy_credentials(
        &mut self,
        comparison: &PermissionComparison,
    ) -> Result<(), ClientError> {
        let mut roles = Vec::new();
        for (path, mount) in &self.source.auth_mounts {
            roles.extend(
                mount
                    .roles
                    .keys()
                    .map(|name| (path.clone(), mount.engine.clone(), name.clone())),
            );
        }
        self.start_step("checking", "credentials", roles.len());
        let credentials = &self.run.options.credentials;
        let mut token_roles = Vec::new();
        for (mount, engine, name) in roles {
            self.run.progress.check()?;
            self.run.progress.tick();
            let role = self.role_object(&mount, &name);
            let kind = AuthKind::parse(&engine);
            let field = match kind {
                Some(AuthKind::Userpass) => "password",
                Some(AuthKind::Approle) => "secret_ids",
                Some(
                    AuthKind::Ldap
                    | AuthKind::Github
                    | AuthKind::Kubernetes
                    | AuthKind::Jwt
                    | AuthKind::Oidc
                    | AuthKind::Aws
                    | AuthKind::Cert
                    | AuthKind::Token,
                )
                | None => "",
            };
            let supplied_values = credentials.get(&self.key(&role), field);
            let finding = comparison.roles.get(&(mount.clone(), name.clone()));
            let is_ready = finding.is_some_and(|finding| finding.verdict.is_safe())
                && !self.failed_objects.contains_key(&role)
                && role.get(&self.destination).is_some();
            let missing = match kind {
                _ if !is_ready => None,
                Some(AuthKind::Userpass) => {
                    let is_missing = self
                        .copy_password(&role, supplied_values.first().copied())
                        .await?;
                    self.copy_state_password(&mount, &name, is_missing)
                        .await?
                        .then_some(MissingCredential::Password(&name))
                }
                Some(AuthKind::Approle) => {
                    let is_missing = self.copy_secret_ids(&role, &supplied_values).await?;
                    let has_one = self.copy_state_secret_ids(&role).await?;
                    (is_missing && !has_one).then_some(MissingCredential::SecretId(&name))
                }
                Some(AuthKind::Token) => {
                    token_roles.push((role.clone(), name.clone()));
                    None
                }
                Some(
                    AuthKind::Ldap
                    | AuthKind::Github
                    | AuthKind::Kubernetes
                    | AuthKind::Jwt
                    | AuthKind::Oidc
                    | AuthKind::Aws
                    | AuthKind::Cert,
                )
                | None => None,
            };
            if kind == Some(AuthKind::Approle) {
                self.report_secret_id_accessors(&role).await?;
            }
            if let Some(missing) = missing {
                self.report.manual_step(&self.source.path, &mount, missing);
            }
        }
        let path = full_path(&self.source.path, "auth/token");
        for (position, token) in credentials.get(&path, "tokens").into_iter().enumerate() {
            let (status, detail) = self.copy_token(credential::trim(token), comparison).await?;
            self.report.record(
                Kind::Credential,
                format!("{path} (token {})", position + 1),
                status,
                detail,
            );
        }
        self.copy_state_tokens(comparison).await?;
        for (role, name) in token_roles {
            if self.created_objects.contains(&role) {
                self.report
                    .manual_step(&self.source.path, "token", MissingCredential::Token(&name));
            }
        }
        self.report_token_and_lease_ids();
        Ok(())
    }

    /// Returns whether the user still has no password.
    async fn copy_password(&mut self, user: &Object, password: Option<&str>) -> Result<bool, ClientError> {
        let is_missing = match self.run.options.is_dry_run && self.created_objects.contains(user) {
            true => true,
            false => user
                .get(&self.destination)
                .is_some_and(|user| user.get("password_set") == Some(&Value::Bool(false))),
        };
        if !is_missing {
            self.report.note(CHANGED_PASSWORDS_NOTE);
        }
        let Some(password) = password else {
            return Ok(is_missing);
        };
        let (status, detail) = if is_missing || self.choice(user) == Some(Choice::Overwrite) {
            let path = format!("{}/password", user.url_path()?);
            self.store(&path, body("password", password, json!({}))).await?.0
        } else {
            let detail = format!(
                "the file's password was not used, because the user has one in Conclave, which may differ; replace it with --overwrite {}",
                shell_word(&self.key(user))
            );
            (Status::Unchanged, detail)
        };
        let label = format!("{}/password", self.key(user));
        self.report.record(Kind::Credential, label, status, detail);
        Ok(is_missing && status != Status::Created)
    }

    /// Returns whether the role needs a secret ID and has none.
    async fn copy_secret_ids(&mut self, role: &Object, secret_ids: &[&str]) -> Result<bool, ClientError> {
        let mut has_secret_id = false;
        for (position, secret_id) in secret_ids.iter().enumerate() {
            let (status, detail) = self.copy_secret_id(role, credential::trim(secret_id)).await?;
            has_secret_id |= status == Status::Created;
            let label = format!("{} (secret ID {})", self.key(role), position + 1);
            self.report.record(Kind::Credential, label, status, detail);
        }
        let is_bound = role
            .get(&self.destination)
            .is_some_and(|role| role.get("bind_secret_id") == Some(&Value::Bool(true)));
        if !is_bound || has_secret_id || self.created_objects.contains(role) {
            return Ok(is_bound && !has_secret_id);
        }
        let accessors = self
            .destination_server
            .list(&format!("{}/secret-id", role.url_path()?), "")
            .await?;
        Ok(accessors.names.is_empty())
    }

    pub(super) async fn copy_secret_id(
        &mut self,
        role: &Object,
        secret_id: &str,
    ) -> Result<Verdict, ClientError> {
        let path = role.url_path()?;
        let (lookup, request) = (
            format!("{path}/secret-id/lookup"),
            body("secret_id", secret_id, json!({})),
        );
        let destination_entry = match self.created_objects.contains(role) {
            true => None,
            false => {
                self.destination_server
                    .query::<SecretId>(&lookup, &request)
                    .await?
            }
        };
        let local_accessor = destination_entry.map(|destination_entry| destination_entry.secret_id_accessor);
        self.checked_accessors.extend(local_accessor.clone());
        let source_entry = match self.source_server.query::<SecretId>(&lookup, &request).await {
            Ok(Some(source_entry)) => source_entry,
            Ok(None) | Err(ClientError::Invalid(_)) => {
                return Ok(self.invalid_at_source(Some(role), local_accessor.as_deref()));
            }
            Err(ClientError::Denied(_)) => {
                return Ok((
                    Status::Unreadable,
                    format!("the source token needs `update` on {lookup}"),
                ));
            }
            Err(error) => return Err(error),
        };
        let expiry = source_entry
            .expiration_time
            .and_then(|time| time.parse::<Timestamp>().ok());
        let ttl_s = expiry
            .filter(|_| source_entry.secret_id_ttl > 0)
            .map(|expiry| expiry.as_second() - Timestamp::now().as_second());
        if ttl_s.is_some_and(|ttl_s| ttl_s <= 0) {
            return Ok(self.invalid_at_source(Some(role), local_accessor.as_deref()));
        }
        let creation_ttl_s = ttl_s.map(|_| source_entry.secret_id_ttl);
        let limits = json!({
            IMPORTED: {"accessor": source_entry.secret_id_accessor, "creation_ttl": creation_ttl_s},
            "metadata": source_entry.metadata.map(|metadata| json!(metadata).to_string()),
            "cidr_list": source_entry.cidr_list,
            "token_bound_cidrs": source_entry.token_bound_cidrs,
            "num_uses": source_entry.secret_id_num_uses,
            // The clocks of the two hosts may differ.
            "ttl": ttl_s.map(|ttl_s| ttl_s.unsigned_abs().min(source_entry.secret_id_ttl)),
        });
        let key = format!(
            "#{}/secret-id/{}",
            self.key(role),
            source_entry.secret_id_accessor
        );
        let request = body("secret_id", secret_id, limits);
        self.register_once(key, local_accessor, &format!("{path}/custom-secret-id"), request)
            .await
    }

    pub(super) async fn copy_token(
        &mut self,
        token: &str,
        comparison: &PermissionComparison,
    ) -> Result<Verdict, ClientError> {
        const LOOKUP: &str = "auth/token/lookup";
        let request = body("token", token, json!({}));
        let local_accessor = match self.destination_server.query::<Token>(LOOKUP, &request).await {
            Err(ClientError::Denied(_) | ClientError::Invalid(_)) => None,
            destination_token => destination_token?.map(|destination_token| destination_token.accessor),
        };
        self.checked_accessors.extend(local_accessor.clone());
        let mut source_token = match self
            .source_server
            .query_unless::<Token>(LOOKUP, &request, Reason::TokenNotFound)
            .await
        {
            Ok(Some(source_token)) => source_token,
            Err(ClientError::Denied(_)) => {
                return Ok((
                    Status::Unreadable,
                    format!("the source token needs `update` on {LOOKUP}"),
                ));
            }
            Ok(None) | Err(ClientError::Invalid(_)) => {
                return Ok(self.invalid_at_source(None, local_accessor.as_deref()));
            }
            Err(error) => return Err(error),
        };
        if let Some(verdict) = self.token_obstacle(&source_token, comparison) {
            return Ok(verdict);
        }
        let mount = self.source.auth_mounts.get("token");
        if let Some(role) = mount.and_then(|mount| mount.roles.get(&source_token.role)) {
            source_token.apply_role(role);
        }
        let mount_max_s = mount.and_then(|mount| mount.settings.get("max_lease_ttl")?.as_i64());
        let settings = source_token.settings(mount_max_s, Timestamp::now().as_second());
        let key = format!(
            "#{}/{}",
            full_path(&self.source.path, "auth/token"),
            source_token.accessor
        );
        let ids = json!({"accessor": source_token.accessor, "has_parent": !source_token.orphan, "path": source_token.path});
        let request = body("token", token, json!({ "settings": settings, IMPORTED: ids }));
        let verdict = self
            .register_once(key, local_accessor, "sys/import/token", request)
            .await?;
        if verdict.0 == Status::Created {
            // A new token role has a manual step only as long as it has no token.
            let role = self.role_object("token", &source_token.role);
            self.created_objects.remove(&role);
        }
        Ok(verdict)
    }

    /// A token is not compared, so its policies and its entity must be exactly the source's.
    fn token_obstacle(&self, token: &Token, comparison: &PermissionComparison) -> Option<Verdict> {
        let policies = token.policies.clone().unwrap_or_default();
        if policies.contains("root") || token.ttl <= 0 {
            return Some((
                Status::Rejected,
                "a root token, or one that never expires, cannot be imported".to_owned(),
            ));
        }
        if let Some(block) = self.login_blocks.of_role("token", "", &Fields::new()) {
            return Some(block);
        }
        let entity = Some(&token.entity_id).filter(|id| !id.is_empty());
        let dependencies = policies
            .into_iter()
            .map(Object::Policy)
            .chain(entity.cloned().map(Object::Entity));
        for object in dependencies {
            let is_destination_only =
                object.get(&self.source).is_none() && object.get(&self.destination).is_some();
            if is_destination_only
                || self.kept_objects.contains(&object)
                || self.failed_objects.contains_key(&object)
            {
                return Some((
                    Status::Blocked,
                    format!("{} is not the same in Conclave", self.label(&object)),
                ));
            }
        }
        let finding = comparison.entities.get(entity?);
        let is_same = finding.is_some_and(|finding| finding.verdict == crate::compare::Verdict::Same);
        (!is_same).then(|| {
            (
                Status::Blocked,
                "its entity has other permissions in Conclave".to_owned(),
            )
        })
    }

    /// `key` names the credential in the ledger, by its accessor at the source.
    async fn register_once(
        &mut self,
        key: String,
        mut local_accessor: Option<String>,
        path: &str,
        request: CredentialBody<'_>,
    ) -> Result<Verdict, ClientError> {
        let mut verdict = (Status::Unchanged, String::new());
        if local_accessor.is_none() {
            if self.ledger.get(&key).is_some() {
                let detail = "it was imported before, and has ended in Conclave since";
                return Ok((Status::Kept, detail.to_owned()));
            }
            (verdict, local_accessor) = self.store(path, request).await?;
        }
        if verdict.0 == Status::Rejected {
            return Ok(verdict);
        }
        if key.ends_with('/') {
            let detail = "a batch token has no accessor, so later runs cannot tell whether it is still valid at the source";
            return Ok((verdict.0, detail.to_owned()));
        }
        self.checked_accessors.extend(local_accessor.clone());
        let record = Record {
            namespace: self.source.path.clone(),
            local_accessor,
            ..Record::default()
        };
        self.ledger.set(key, Some(record));
        self.ledger.save().await?;
        Ok(verdict)
    }

    /// Also returns the accessor of a new token or secret ID.
    async fn store(
        &self,
        path: &str,
        mut request: CredentialBody<'_>,
    ) -> Result<(Verdict, Option<String>), ClientError> {
        #[derive(Deserialize)]
        struct Response {
            data: Accessor,
        }
        #[derive(Deserialize)]
        struct Accessor {
            #[serde(alias = "secret_id_accessor")]
            accessor: String,
        }
        let mut accessor = None;
        if !self.run.options.is_dry_run {
            let mut response = self.destination_server.write(path, &request).await;
            if retries_without(&response, &mut request.fields) {
                response = self.destination_server.write(path, &request).await;
            }
            match response {
                Ok(response) => accessor = response.read().ok().map(|Response { data }| data.accessor),
                Err(ClientError::Invalid(reason)) => return Ok(((Status::Rejected, reason), None)),
                Err(error) => return Err(error),
            }
        }
        Ok(((Status::Created, String::new()), accessor))
    }
}

impl Token {
    /// Vault renews a token with the period and maximum of its token role, which a lookup does not show.
    fn apply_role(&mut self, role: &Fields) {
        for (limit_s, name) in [
            (&mut self.period, "token_period"),
            (&mut self.explicit_max_ttl, "token_explicit_max_ttl"),
        ] {
            let limits_s = role
                .get(name)
                .and_then(Value::as_i64)
                .into_iter()
                .chain([*limit_s]);
            *limit_s = limits_s.filter(|seconds| *seconds > 0).min().unwrap_or(0);
        }
    }

    /// The `settings` of `sys/import/token`, with which it lives no longer than at the source.
    fn settings(&self, token_mount_max_s: Option<i64>, now_s: i64) -> Value {
        let remaining_s = |max_s: i64| (self.creation_time + max_s - now_s).max(self.ttl);
        let explicit_s = (self.explicit_max_ttl > 0).then(|| remaining_s(self.explicit_max_ttl));
        let implicit_s = match token_mount_max_s {
            _ if self.period > 0 => None,
            Some(max_s) if self.path.starts_with("auth/token/") => Some(remaining_s(max_s)),
            // The maximum of the role that issued it is unknown.
            _ => Some(self.ttl),
        };
        let networks = self.bound_cidrs.iter().flatten().map(|network| match network {
            network if network.contains('/') => network.clone(),
            address if address.contains(':') => format!("{address}/128"),
            address => format!("{address}/32"),
        });
        let mut settings = json!({
            "policies": self.policies.clone().unwrap_or_default(),
            "display_name": self.display_name,
            "meta": self.meta,
            "entity_id": self.entity_id,
            "bound_cidrs": networks.collect::<Vec<_>>(),
            "num_uses": self.num_uses,
            "renewable": self.renewable,
            "ttl": self.ttl,
            "renewal_ttl": self.creation_ttl,
            "period": self.period,
            "max_ttl": explicit_s.into_iter().chain(implicit_s).min().unwrap_or(0),
        });
        // Older clusters reject the field, which is right only for a batch token.
        if self.r#type == "batch" {
            settings["batch"] = true.into();
        }
        settings
    }
}

fn body<'a>(name: &'static str, value: &'a str, fields: Value) -> CredentialBody<'a> {
    let mut fields = to_fields(&fields);
    fields.retain(|_, value| !is_unset(value));
    CredentialBody {
        credential: [(name, value)].into(),
        fields,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_the_period_and_the_maximum_of_its_role() {
        let mut token = Token {
            explicit_max_ttl: 900,
            ..Token::default()
        };
        token.apply_role(&to_fields(
            &json!({"token_period": 60, "token_explicit_max_ttl": 500}),
        ));
        assert_eq!((token.period, token.explicit_max_ttl), (60, 500));
    }

    #[test]
    fn an_imported_token_cannot_be_renewed_for_longer_than_at_the_source() {
        for (path, period, explicit_max_ttl, expected) in [
            ("auth/token/create", 0, 0, 900),
            ("auth/token/create", 0, 500, 400),
            ("auth/approle/login", 0, 0, 50),
            ("auth/approle/login", 60, 0, 0),
            ("auth/approle/login", 60, 500, 400),
        ] {
            let token = Token {
                path: path.to_owned(),
                creation_time: 7_000,
                ttl: 50,
                period,
                explicit_max_ttl,
                ..Token::default()
            };
            assert_eq!(
                token.settings(Some(1_000), 7_100)["max_ttl"],
                expected,
                "{path} {period} {explicit_max_ttl}"
            );
        }
    }
}
