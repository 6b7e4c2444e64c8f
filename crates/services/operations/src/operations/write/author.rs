//! Records the caller as the author of a new version.

use crate::operations::Caller;
use conclave_catalog::metadata::{VersionAuthor, VersionMetadata};
use conclave_proto::identity::AuditIdentity;
use conclave_types::grants::PrincipalKind;

/// The maximum length of an author's `identity`, which is stored with every version.
const IDENTITY_CHARACTERS_MAX: usize = 256;

/// The metadata of a version that `caller` creates by `operation`.
pub(super) fn with_author(metadata: VersionMetadata, caller: &Caller, operation: &str) -> VersionMetadata {
    let actor = match caller.principal.kind() {
        PrincipalKind::Token => {
            let principal_name = caller.principal.name();
            principal_name
                .rsplit_once('/')
                .map_or(principal_name, |(display_name, _)| display_name)
        }
        _ => caller.principal.as_str(),
    };
    let identity = caller.identity.as_deref();
    let chain = identity.into_iter().flat_map(AuditIdentity::chain);
    let labels: Vec<String> = chain.filter_map(AuditIdentity::label).collect();
    let names: String = labels
        .join(" via ")
        .chars()
        .take(IDENTITY_CHARACTERS_MAX)
        .collect();
    let author = VersionAuthor {
        actor: actor.to_owned(),
        operation: operation.to_owned(),
        entity_id: identity.and_then(|identity| identity.entity_id.clone()),
        identity: Some(names).filter(|names| !names.is_empty()),
    };
    VersionMetadata {
        created_by: Some(author),
        ..metadata
    }
}

/// The name that Vault gives to the operation of a write.
pub(super) fn write_operation(caller: &Caller, creates_secret: bool) -> &'static str {
    match &caller.asked {
        _ if creates_secret => "create",
        Some(request) if request.operation == "patch" => "patch",
        _ => "update",
    }
}
