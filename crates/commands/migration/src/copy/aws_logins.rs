//! Copies the configuration of an AWS auth mount. Its roles move like any other, with their `role_id`, which names their
//! entities, and with the unique IDs that the source resolved, so that a principal that was created again stays out.

use super::{
    change::{Change, Decision},
    mounts::is_set,
    namespace::NamespaceCopy,
    service_account::remove_rotation,
};
use crate::{
    report::Status,
    server::full_path,
    snapshot::{AWS_CLIENT, AWS_IDENTITY, Fields, Gap, Object, to_fields},
};
use conclave_client::ClientError;
use serde_json::json;

impl<'a> NamespaceCopy<'a> {
    /// Returns whether all of it moved. Otherwise the roles are blocked, because it restricts logins and names aliases.
    pub(super) async fn copy_aws_login_config(&mut self, path: &str) -> Result<bool, ClientError> {
        if self.source.gaps.contains(&Gap::Entries(path.to_owned())) {
            let reason = "the source token may not read the mount's configuration".to_owned();
            self.login_blocks.block_mount(path, Status::Unreadable, reason);
            return Ok(false);
        }
        let entry = |route: &str| Object::AuthEntry {
            mount: path.to_owned(),
            route: route.to_owned(),
        };
        let client = entry(AWS_CLIENT);
        let (client_change, lacks_secret) = self.plan_aws_client(&client);
        let mut changes = Vec::from_iter(client_change);
        for (route, source_fields) in &self.source.auth_mounts[path].entries {
            changes.extend(match route.as_str() {
                AWS_CLIENT => None,
                AWS_IDENTITY => {
                    self.plan_built_in(entry(route), source_fields.clone(), &default_identity_config())
                }
                _ => Some(self.plan_sts_role(entry(route), source_fields.clone())),
            });
        }
        let objects: Vec<Object> = changes.iter().map(|change| change.object.clone()).collect();
        self.apply_and_report(changes).await?;
        if let Some((status, reason)) = objects.iter().find_map(|object| self.obstacle(object)) {
            self.login_blocks.block_mount(path, status, reason);
            return Ok(false);
        }
        if lacks_secret && !self.kept_objects.contains(&client) {
            self.report
                .missing_engine_credential(&self.source.path, &client.path(), "secret_key");
        }
        self.note_own_aws_identity(path, &client);
        Ok(true)
    }

    /// Also returns whether Conclave will lack the secret key.
    fn plan_aws_client(&self, client: &Object) -> (Option<Change<'a>>, bool) {
        let source_fields = client.get(&self.source);
        let is_configured = source_fields.is_some() || client.get(&self.destination).is_some();
        let mut fields = source_fields.unwrap_or_else(default_client_config);
        // A key that was supplied in place of the source's own identity stays.
        if !is_set(&fields, "access_key") {
            fields.remove("access_key");
        }
        let rotation_note = remove_rotation(&mut fields);
        let account = self.plan_account(client, &mut fields, "access_key", "secret_key");
        if !is_configured && !account.has_credentials() {
            return (None, false);
        }
        let (mut change, lacks_secret) = (self.plan(client.clone(), fields, false), account.lacks_secret);
        account.add_to(&mut change);
        change.notes.extend(rotation_note);
        (Some(change), lacks_secret)
    }

    fn plan_sts_role(&self, object: Object, mut source_fields: Fields) -> Change<'a> {
        // Vault omits an empty one.
        source_fields.entry("external_id").or_insert("".into());
        self.plan(object, source_fields, false)
    }

    fn note_own_aws_identity(&mut self, path: &str, client: &Object) {
        let has_key = client
            .get(&self.destination)
            .is_some_and(|config| is_set(&config, "access_key"));
        let calls_iam = |role: &Fields| {
            let principals = role.get("bound_iam_principal_arn");
            is_set(role, "bound_iam_principal_id")
                || principals.is_some_and(|arns| arns.to_string().contains('*'))
        };
        if !has_key && self.source.auth_mounts[path].roles.values().any(calls_iam) {
            self.report.note(format!(
                "{} uses the source's own AWS identity for wildcards and to resolve new principals. Supply access_key and \
                 secret_key for its config/client with --credentials, or name the mount in the nodes' \
                 outbound.cloud_identity_mounts.",
                full_path(&self.source.path, &format!("auth/{path}"))
            ));
        }
    }
}

/// Holds back a role for EC2 instances, and replaces one whose fixed fields have changed.
pub(super) fn adjust_role(change: &mut Change<'_>, destination_role: Option<&Fields>) {
    let role = &change.source_fields;
    let feature = match role.get("auth_type") {
        Some(kind) if kind != "iam" => Some("`ec2` logins"),
        _ => is_set(role, "inferred_entity_type")
            .then_some("inferencing, which checks the EC2 instance of an `iam` login"),
    };
    match (feature, destination_role) {
        (Some(_), _) if change.decision == Decision::Kept => {}
        (Some(feature), None) => {
            change.decision = Decision::Held(Status::Unsupported, format!("Conclave has no {feature}"));
        }
        (Some(feature), Some(_)) => {
            let reason = format!(
                "Conclave has a role of this name, but no {feature}; delete it, or accept that with --keep"
            );
            change.decision = Decision::Held(Status::Conflict, reason);
        }
        (None, Some(stored)) if change.decision == Decision::Update => {
            let is_changed = |name: &str| stored.get(name) != role.get(name);
            if is_changed("role_id") || is_changed("resolve_aws_unique_ids") {
                change.decision = Decision::Replace;
            }
        }
        (None, _) => {}
    }
}

fn default_client_config() -> Fields {
    to_fields(&json!({
        "allowed_sts_header_values": [], "iam_endpoint": "", "iam_server_id_header_value": "", "sts_endpoint": "",
        "sts_region": "", "use_sts_region_from_client": false,
    }))
}

fn default_identity_config() -> Fields {
    to_fields(&json!({"iam_alias": "role_id", "iam_metadata": ["account_id", "auth_type"]}))
}
