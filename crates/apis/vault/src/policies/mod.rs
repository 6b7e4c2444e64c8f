//! The routes for ACL policies, at `sys/policies/acl` and at the legacy path `sys/policy`. A policy's text
//! reads back exactly as it was written.

mod holders;
pub(crate) mod unreadable;
pub mod visibility;
mod write_request;

pub(crate) use acl_cache::AclCache;
pub(crate) use conclave_vault_permissions::policies::separate;
pub(crate) use token_acl::acl_with_cache;
pub(crate) use validation::{knows_mount, mount_warnings, unchecked_rules, validate};

pub use conclave_vault_permissions::policies::access_end::{access_end_ms, allows_lease};
pub use stored::{ROOT, expiry_clock_ms, missing};
pub use token_acl::acl_for_token;
pub use write_request::decode_policy_text;

use crate::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    paths::{PathParameter, normalize_policy_name},
    routes::RouteSpec,
    times,
};
use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{Draft, Record, Records, RegistryError, audit_description};
use conclave_cluster::{apply::CHECKED_RETENTION, model::Action};
use conclave_proto::views::PolicyDescription;
use conclave_service::{
    mounts::Namespace,
    operations::{Caller, OperationError},
};
use conclave_types::calendar;
use conclave_vault_permissions::policies::{acl_cache, outline, stored, token_acl, validation};
use conclave_vault_policy::Policy;
use serde::Serialize;
use stored::{DEFAULT, PolicyFields, RESPONSE_WRAPPING, StoredPolicy};
use write_request::PolicyWrite;

/// The routes, which the `sys/` backend serves.
pub fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    const LIST_DESCRIPTION: &str = "Lists the ACL policies.";
    const POLICY_DESCRIPTION: &str = "An ACL policy: what tokens that have it may do.";
    let list_route = || RouteSpec::new(LIST_DESCRIPTION).list(List, list);
    let legacy_list = || {
        RouteSpec::new(LIST_DESCRIPTION)
            .read(List, list_legacy)
            .list(List, list_legacy)
    };
    vec![
        ("/sys/policies/acl", list_route()),
        ("/sys/policies/acl/", list_route()),
        (
            "/sys/policies/acl/{*name}",
            RouteSpec::new(POLICY_DESCRIPTION)
                .read(Info, read)
                .list(List, list_prefix)
                .write(Put, write)
                .patch(Put, patch)
                .delete(Delete, delete)
                .fields(&write_request::FIELDS),
        ),
        holders::route(),
        crate::logins::role_mounts::route(),
        crate::logins::user_mounts::route(),
        crate::logins::people_mounts::route(),
        ("/sys/policy", legacy_list()),
        ("/sys/policy/", legacy_list()),
        (
            "/sys/policy/{*name}",
            RouteSpec::new(POLICY_DESCRIPTION)
                .read(Info, read_legacy)
                .list(List, list_prefix_legacy)
                .write(Put, write_legacy)
                .delete(Delete, delete)
                .fields(&write_request::FIELDS),
        ),
    ]
}

const NAME_BYTES_MAX: usize = 512;

/// The path through which policies are accessed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PolicyRoute {
    /// `sys/policies/acl`.
    Current,
    /// `sys/policy`. It calls the text `rules`, and repeats `data` at the top level of responses.
    Legacy,
}

pub(super) async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let prefix = crate::query::parameter(call.query(), "prefix").unwrap_or_default();
    PolicyRoute::Current.list(&call, &prefix).await
}

pub(super) async fn list_legacy(call: Call) -> Result<ApiResponse, VaultError> {
    PolicyRoute::Legacy.list(&call, "").await
}

/// Lists the policies whose names start with a directory.
pub(super) async fn list_prefix(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    let prefix = format!("{}/", path.as_str().trim_end_matches('/'));
    PolicyRoute::Current.list(&call, &prefix).await
}

pub(super) async fn list_prefix_legacy(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    let prefix = format!("{}/", path.as_str().trim_end_matches('/'));
    PolicyRoute::Legacy.list(&call, &prefix).await
}

pub(super) async fn read(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    PolicyRoute::Current.read(&call, path.as_str()).await
}

pub(super) async fn read_legacy(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    PolicyRoute::Legacy.read(&call, path.as_str()).await
}

pub(super) async fn write(call: Call, path: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    PolicyRoute::Current.write(&call, path.as_str(), &body).await
}

pub(super) async fn write_legacy(
    call: Call,
    path: PathParameter,
    body: Body,
) -> Result<ApiResponse, VaultError> {
    PolicyRoute::Legacy.write(&call, path.as_str(), &body).await
}

/// Changes only the fields that the request sets.
pub(super) async fn patch(call: Call, path: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let mut warnings = Vec::new();
    let name = name_to_write(path.as_str(), &mut warnings)?;
    let fields = Fields::read(&body)?;
    let request = PolicyWrite::parse(&fields, fields.string("policy")?)?;
    let make = |existing_policy: Option<&PolicyFields>| {
        request.patch(existing_policy.ok_or(OperationError::NotFound)?)
    };
    upsert(&call, &name, &make).await?;
    warnings.extend(fields.unknown_field_warnings(&write_request::KNOWN_FIELDS));
    Ok(envelope::no_content(&call.caller, &warnings))
}

pub(super) async fn delete(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    let name = normalize_policy_name(path.as_str());
    match name.as_str() {
        ROOT | RESPONSE_WRAPPING => return Err(invalid(format!("cannot delete {name:?} policy"))),
        DEFAULT => return Err(invalid("cannot delete default policy")),
        _ => {}
    }
    let (operations, home) = (&call.app.operations, call.namespace_path());
    operations
        .change_record::<StoredPolicy>(&call.caller, home, &name, &|_| Ok(None), call.deadline())
        .await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// The names of a namespace's policies that start with `prefix`, with `root` last.
pub(crate) fn policy_names(
    app: &AppState,
    namespace: &Namespace,
    records: &Records,
    prefix: &str,
) -> Vec<String> {
    let mut names = stored::names_with_prefix(records, prefix, stored::expiry_clock_ms(app));
    if namespace.is_root() && ROOT.starts_with(prefix) {
        names.push(ROOT.to_owned());
    }
    names
}

/// A policy as the native API shows it.
pub(crate) fn describe_policy(
    app: &AppState,
    records: &Records,
    name: &str,
) -> Result<Option<PolicyDescription>, OperationError> {
    let mut policy = PolicyDescription::default();
    policy.name = normalize_policy_name(name);
    if policy.name != ROOT {
        let Some(stored_policy) = stored::find(records, &policy.name, stored::expiry_clock_ms(app))? else {
            return Ok(None);
        };
        let fields = stored_policy.fields();
        policy.text.clone_from(&fields.text);
        (policy.modified_ms, policy.expires_ms) = (
            fields.modified_ms.map(calendar::to_date_ms),
            fields.expires_ms.map(calendar::to_date_ms),
        );
    }
    Ok(Some(policy))
}

impl PolicyRoute {
    async fn list(self, call: &Call, prefix: &str) -> Result<ApiResponse, VaultError> {
        #[derive(Serialize)]
        struct Names<'a> {
            keys: &'a [String],
            #[serde(skip_serializing_if = "Option::is_none")]
            policies: Option<&'a [String]>,
        }
        let description = "the names of vault policies";
        let (operations, home) = (&call.app.operations, call.namespace_path());
        let records = operations
            .see_records(&call.caller, home, description, call.deadline())
            .await?;
        let mut names = policy_names(&call.app, &call.address.namespace, &records, prefix);
        call.bearer.retain_visible(&mut names);
        if names.is_empty() {
            return Err(VaultError::Nothing);
        }
        let names = Names {
            keys: &names,
            policies: (self == Self::Legacy).then_some(&names),
        };
        Ok(self.respond(&call.caller, &names))
    }

    async fn read(self, call: &Call, name: &str) -> Result<ApiResponse, VaultError> {
        let name = normalize_policy_name(name);
        let description = format!("{} {name}", StoredPolicy::KIND);
        let (operations, home) = (&call.app.operations, call.namespace_path());
        let records = operations
            .see_records(&call.caller, home, &description, call.deadline())
            .await?;
        if name == ROOT {
            return Ok(self.respond(
                &call.caller,
                &PolicyView::new(&name, &PolicyFields::default(), self),
            ));
        }
        let stored_policy =
            stored::find(&records, &name, stored::expiry_clock_ms(&call.app))?.ok_or(VaultError::Nothing)?;
        if crate::query::flag_parameter(call.query(), "outline")? {
            return Ok(self.respond(&call.caller, &outline::outline(&stored_policy.fields().text)));
        }
        Ok(self.respond(
            &call.caller,
            &PolicyView::new(&name, stored_policy.fields(), self),
        ))
    }

    async fn write(self, call: &Call, name: &str, body: &Body) -> Result<ApiResponse, VaultError> {
        let mut warnings = Vec::new();
        let name = name_to_write(name, &mut warnings)?;
        let fields = Fields::read(body)?;
        let mut text = fields.string("policy")?.filter(|text| !text.is_empty());
        if text.is_none() && self == Self::Legacy {
            text = fields.string("rules")?.filter(|text| !text.is_empty());
            warnings.push("'rules' is deprecated, please use 'policy' instead".to_owned());
        }
        if text.is_none() {
            return Err(invalid("'policy' parameter not supplied or empty"));
        }
        let request = PolicyWrite::parse(&fields, text)?;
        upsert(call, &name, &|existing_policy| request.replace(existing_policy)).await?;
        // Clients expect a 204, so unknown fields are reported only if there are other warnings.
        if !warnings.is_empty() {
            warnings.extend(fields.unknown_field_warnings(&write_request::KNOWN_FIELDS));
        }
        Ok(envelope::no_content(&call.caller, &warnings))
    }

    fn respond(self, caller: &Caller, data: &impl Serialize) -> ApiResponse {
        match self {
            Self::Current => envelope::ok(caller, data),
            Self::Legacy => envelope::ok_flattened(caller, data),
        }
    }
}

async fn upsert(
    call: &Call,
    name: &str,
    make: &(dyn Fn(Option<&PolicyFields>) -> Result<PolicyFields, OperationError> + Send + Sync),
) -> Result<(), OperationError> {
    let built_in = stored::built_in(name);
    let home = call.namespace_path();
    let is_upgrading = call.app.cluster.view().meta().rules_version < CHECKED_RETENTION;
    let change = |draft: &mut Draft<'_>| {
        let existing_policy = match draft.get::<StoredPolicy>(home, name) {
            // A corrupt record can be overwritten.
            Err(RegistryError::Damaged(_)) => None,
            existing_policy => existing_policy?,
        };
        let existing_policy = existing_policy.as_ref().or(built_in.as_ref());
        let new_fields = make(existing_policy.map(|existing_policy| existing_policy.fields()))?;
        // An older node could not parse it, and would fail every request of the tokens that have it.
        if is_upgrading && Policy::parse(&new_fields.text).is_ok_and(|policy| policy.has_unsupported_grants())
        {
            return Err(OperationError::NeedsUpgrade);
        }
        draft.put(home, name, &StoredPolicy::from(new_fields))?;
        crate::import_blocks::supply_policy(draft, &call.address.namespace, name)
    };
    call.change(&audit_description::<StoredPolicy>(home, name), change)
        .await
}

fn name_to_write(raw_name: &str, warnings: &mut Vec<String>) -> Result<String, VaultError> {
    let name = normalize_policy_name(raw_name);
    if name.is_empty() {
        return Err(invalid("policy name must be provided in the URL"));
    }
    if name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(invalid(
            "a policy's name can have at most 512 bytes and no control characters",
        ));
    }
    if matches!(name.as_str(), ROOT | RESPONSE_WRAPPING) {
        return Err(invalid(format!("cannot update {name:?} policy")));
    }
    if name != raw_name {
        warnings.push(format!("policy name was converted to {name}"));
    }
    Ok(name)
}

/// A policy as a read returns it.
#[derive(Serialize)]
struct PolicyView<'a> {
    allow_slashes_in_identity_templates: bool,
    allow_wildcards_in_identity_templates: bool,
    cas_required: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    modified: Option<String>,
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rules: Option<&'a str>,
    version: i64,
}

impl<'a> PolicyView<'a> {
    fn new(name: &'a str, fields: &'a PolicyFields, route: PolicyRoute) -> Self {
        let text = fields.text.as_str();
        Self {
            allow_slashes_in_identity_templates: fields.allows_slashes,
            allow_wildcards_in_identity_templates: fields.allows_wildcards,
            cas_required: fields.cas_required,
            expiration: fields.expires_ms.map(times::format_time),
            modified: fields.modified_ms.map(times::format_time),
            name,
            policy: (route == PolicyRoute::Current).then_some(text),
            rules: (route == PolicyRoute::Legacy).then_some(text),
            version: fields.version,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized_and_some_cannot_be_written() {
        let mut warnings = Vec::new();
        assert_eq!(name_to_write("team/app", &mut warnings).unwrap(), "team/app");
        assert!(warnings.is_empty());
        assert_eq!(name_to_write("App", &mut warnings).unwrap(), "app");
        assert_eq!(warnings, ["policy name was converted to app"]);
        for name in [
            "",
            " ",
            "root",
            "Root",
            "response-wrapping",
            "a\0b",
            &"a".repeat(513),
        ] {
            assert!(name_to_write(name, &mut Vec::new()).is_err(), "{name}");
        }
        assert!(name_to_write("default", &mut Vec::new()).is_ok());
    }
}
