//! Builds a new token from a create request, within the limits of the creating token and the role.

use super::{
    super::{
        address::MountAddress,
        authorize::Bearer,
        errors::{VaultError, invalid},
        fields::Fields,
        logins::TokenParameters,
        routes::{Field, Kind, field},
    },
    MountTtls,
    lifetime::TtlSettings,
    policies::{self, RequestedPolicies},
    role::{TokenRole, matches_any},
};
use conclave_cluster::model::{LeaseId, LeaseRecord};
use conclave_service::leases::{IssuingRole, Lease, NewLease, Token};
use ipnet::IpNet;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The maximum total size of a token's metadata.
const METADATA_BYTES_MAX: usize = 16 * 1024;

/// The route, role and namespace through which a token is created.
#[derive(Default)]
pub(super) struct TokenOrigin {
    pub(super) path: String,
    pub(super) is_orphan: bool,
    pub(super) role: Option<(IssuingRole, Arc<TokenRole>)>,
    /// The parent lease of orphan tokens.
    pub(super) anchor: Option<LeaseId>,
    /// Whether the creating token is from an ancestor namespace, where policy names mean different policies.
    pub(super) is_from_ancestor: bool,
    /// The limits of the namespace's token mount.
    pub(super) mount_ttls: MountTtls,
}

impl TokenOrigin {
    pub(super) fn from_address(address: &MountAddress) -> Self {
        Self {
            path: address.path.to_string(),
            anchor: address.namespace.anchor,
            ..Self::default()
        }
    }
}

/// The fields of a create request.
pub(super) const FIELDS: [Field; 15] = [
    field("display_name", Kind::Text, "The token's name in the audit log."),
    field(
        "entity_alias",
        Kind::Text,
        "The entity alias that the token belongs to. A role must allow it.",
    ),
    field(
        "explicit_max_ttl",
        Kind::Duration,
        "The token's maximum lifetime, however often it is renewed.",
    ),
    field("id", Kind::Text, "Tokens are always random.").rejected_by_handler(),
    field("lease", Kind::Duration, "Deprecated name of `ttl`."),
    field(
        "meta",
        Kind::Pairs,
        "Key-value pairs of strings, for the caller's own use.",
    ),
    field(
        "no_default_policy",
        Kind::Flag,
        "Whether the token is created without the `default` policy.",
    ),
    field("no_parent", Kind::Flag, "Whether the token is an orphan."),
    field(
        "num_uses",
        Kind::Integer,
        "How many requests the token can make; 0 means no limit.",
    ),
    field(
        "period",
        Kind::Duration,
        "Makes the token periodic: each renewal gives this TTL, with no maximum.",
    ),
    field(
        "policies",
        Kind::Texts,
        "The token's policies. Default: those of the caller's token.",
    ),
    field("renewable", Kind::Flag, "Whether the token can be renewed."),
    field("role_name", Kind::Text, "Unused: the path names the role.").informational(),
    field("ttl", Kind::Duration, "The token's TTL."),
    field(
        "type",
        Kind::Text,
        "Only `service`, unless the role asks for batch tokens.",
    )
    .rejected_by_handler(),
];

/// Returns the requested token and warnings.
pub(super) fn new_token(
    fields: &Fields,
    bearer: &Bearer,
    origin: TokenOrigin,
) -> Result<(NewLease<Token>, Vec<String>), VaultError> {
    let creator = bearer.token.as_ref();
    check_creator(bearer)?;
    let role = origin.role.as_ref().map(|(_, role)| &**role);
    let requested_type = fields.string("type")?.unwrap_or_default();
    let is_batch = role.is_some_and(|role| role.issues_batch_tokens(&requested_type));
    reject_unsupported(fields, is_batch)?;
    if origin.is_from_ancestor {
        require_sudo(bearer, "directly generate a token in a child namespace")?;
    }
    // As in Vault, `no_parent` has no effect with a role: only the role's `orphan` decides.
    let no_parent = fields.flag("no_parent")?.unwrap_or(false);
    if no_parent && role.is_none() {
        require_sudo(bearer, "create orphan token")?;
    }
    let mut warnings = Vec::from_iter(is_batch.then(|| TokenParameters::BATCH_WARNING.to_owned()));
    let mut ttl_settings = parse_ttl_settings(fields)?;
    ttl_settings.mount = origin.mount_ttls;
    if !ttl_settings.period.is_zero() {
        require_sudo(bearer, "create periodic token")?;
    }
    let policies = policies(fields, bearer, role, origin.is_from_ancestor)?;
    if is_batch && policies::is_root(&policies) {
        return Err(invalid("batch tokens cannot be root tokens"));
    }
    if let Some(role) = role {
        apply_role_limits(&mut ttl_settings, role, &mut warnings);
    }
    let lifetime = ttl_settings.for_new_token(policies::is_root(&policies));
    warnings.extend(lifetime.warnings);
    if lifetime.ttl.is_none() && creator.is_some_and(|creator| creator.content.ttl_ms > 0) {
        return Err(invalid(
            "expiring root tokens cannot create non-expiring root tokens",
        ));
    }
    let has_temporary_creator = creator.is_some_and(|creator| creator.content.is_temporary_root());
    let is_orphan = origin.is_orphan || has_temporary_creator || (no_parent && role.is_none());
    let parent = creator.filter(|_| !is_orphan);
    if parent.is_some_and(|parent| parent.depth >= LeaseRecord::DEPTH_MAX) {
        return Err(invalid(
            "a token can have at most 32 ancestors; create an orphan token instead",
        ));
    }
    // A token that does not expire is not bound to CIDRs.
    let bound_cidrs = lifetime
        .ttl
        .map(|_| bound_cidrs(role, parent))
        .unwrap_or_default();
    let (display_name, meta) = name_and_metadata(fields)?;
    let ttl_ms = lifetime.ttl.map(to_ms);
    let is_renewable =
        fields.flag("renewable")?.unwrap_or(true) && role.is_none_or(|role| role.are_renewable);
    let uses = lower_use_limit(
        parse_num_uses(fields)?,
        role.map_or(0, |role| role.parameters.num_uses),
    );
    let parent_id = parent.map(|parent| parent.id).or(origin.anchor);
    let token = Token {
        policies,
        display_name,
        path: origin.path,
        meta,
        is_orphan,
        is_renewable: is_renewable && !is_batch && ttl_ms.is_some(),
        is_batch,
        ttl_ms: ttl_ms.unwrap_or(0),
        period_ms: to_ms(ttl_settings.period),
        explicit_max_ms: to_ms(ttl_settings.explicit_max),
        entity: parent
            .filter(|_| !origin.is_from_ancestor)
            .and_then(|parent| parent.content.entity.clone()),
        max_ms: to_ms(ttl_settings.max()),
        renewal_ttl_ms: None,
        bound_to: bound_cidrs,
        role: origin.role.map(|(issuing_role, _)| issuing_role),
        // A child shares its creator's rate limits, unless the creator has `sudo`.
        account: creator
            .filter(|_| !bearer.has_sudo)
            .map(|creator| creator.account()),
        // The handler sets it once the entity is known.
        identity: None,
    };
    let lease = NewLease {
        parent: parent_id,
        lifetime_ms: ttl_ms,
        last_ms: lifetime.last.map(to_ms),
        uses,
        content: token,
    };
    Ok((lease, warnings))
}

/// Rejects a token that may not create others.
fn check_creator(bearer: &Bearer) -> Result<(), VaultError> {
    let creator = bearer.token.as_ref();
    if creator.is_some_and(|creator| creator.uses_left.is_some()) {
        // Children would let it make more requests than it has uses.
        return Err(invalid("restricted use token cannot generate child tokens"));
    }
    if creator.is_some_and(|creator| creator.content.is_batch) {
        return Err(invalid("batch tokens cannot create more tokens"));
    }
    Ok(())
}

fn require_sudo(bearer: &Bearer, action: &str) -> Result<(), VaultError> {
    match bearer.has_sudo {
        true => Ok(()),
        false => Err(invalid(format!("root or sudo privileges required to {action}"))),
    }
}

/// The role's CIDRs, or without a role the parent's.
fn bound_cidrs(role: Option<&TokenRole>, parent: Option<&Lease<Token>>) -> Vec<IpNet> {
    match (role, parent) {
        (Some(role), _) => role.parameters.bound_cidrs.clone(),
        (None, Some(parent)) => parent.content.bound_to.clone(),
        (None, None) => Vec::new(),
    }
}

fn policies(
    fields: &Fields,
    bearer: &Bearer,
    role: Option<&TokenRole>,
    is_from_ancestor: bool,
) -> Result<Vec<String>, VaultError> {
    let mut request = RequestedPolicies {
        policies: fields.strings("policies")?.unwrap_or_default(),
        no_default: fields.flag("no_default_policy")?.unwrap_or(false),
    };
    let mut creator_policies = bearer.policies();
    if is_from_ancestor {
        // Policies of another namespace are different policies, even if they have the same names.
        creator_policies.clear();
        if request.policies.is_empty() && !request.no_default {
            request.policies.push("default".to_owned());
        }
    }
    match role {
        Some(role) => request.resolve_with_role(role, &creator_policies, bearer.has_sudo),
        None => request.resolve(&creator_policies, bearer.has_sudo),
    }
}

/// Applies the role's period and explicit maximum where they are shorter than the requested ones.
fn apply_role_limits(ttl_settings: &mut TtlSettings, role: &TokenRole, warnings: &mut Vec<String>) {
    let parameters = &role.parameters;
    for (label, requested_ttl, role_limit_ms) in [
        (
            "Explicit max TTL",
            &mut ttl_settings.explicit_max,
            parameters.explicit_max_ttl_ms,
        ),
        ("Period", &mut ttl_settings.period, parameters.period_ms),
    ] {
        let role_limit = Duration::from_millis(role_limit_ms);
        if role_limit.is_zero() {
            continue;
        }
        if requested_ttl.is_zero() {
            *requested_ttl = role_limit;
            continue;
        }
        *requested_ttl = role_limit.min(*requested_ttl);
        warnings.push(format!(
            "{label} specified both during creation call and in role; using the lesser value of {} seconds",
            requested_ttl.as_secs()
        ));
    }
}

/// The lower of two use limits. 0 and `None` mean unlimited.
fn lower_use_limit(uses: Option<u32>, others: u32) -> Option<u32> {
    let others = Some(others).filter(|others| *others > 0);
    uses.into_iter().chain(others).min()
}

/// Validates the fields that do not depend on the role or the creating token.
pub(super) fn check(fields: &Fields) -> Result<(), VaultError> {
    reject_unsupported(fields, true)?;
    for flag in ["no_default_policy", "no_parent", "renewable"] {
        fields.flag(flag)?;
    }
    fields.strings("policies")?;
    fields.string("entity_alias")?;
    parse_ttl_settings(fields)
        .and(parse_num_uses(fields))
        .and(name_and_metadata(fields))
        .map(drop)
}

/// Rejects unsupported fields, which would otherwise be ignored silently.
fn reject_unsupported(fields: &Fields, role_wants_batch: bool) -> Result<(), VaultError> {
    let string_field = |name| fields.string(name).map(Option::unwrap_or_default);
    match string_field("type")?.as_str() {
        "" | "service" => {}
        "batch" if role_wants_batch => {}
        "batch" => return Err(VaultError::field("type", "batch tokens are not supported")),
        _ => return Err(VaultError::field("type", "invalid 'token_type' value")),
    }
    if string_field("id")?.is_empty() {
        Ok(())
    } else {
        Err(VaultError::field(
            "id",
            "custom token IDs are not supported; tokens are always random",
        ))
    }
}

/// Returns the requested entity alias, which the role must allow.
pub(super) fn alias(fields: &Fields, role: Option<&TokenRole>) -> Result<Option<String>, VaultError> {
    let alias = fields.string("entity_alias")?;
    let Some(alias) = alias.filter(|alias| !alias.is_empty()) else {
        return Ok(None);
    };
    let alias_error = |reason: &str| Err(VaultError::field("entity_alias", reason));
    match role {
        None => alias_error("'entity_alias' is only allowed in combination with token role"),
        Some(role) if matches_any(&role.entity_aliases, &alias.to_lowercase()) => Ok(Some(alias.to_string())),
        Some(_) => alias_error("invalid 'entity_alias' value"),
    }
}

fn parse_ttl_settings(fields: &Fields) -> Result<TtlSettings, VaultError> {
    let ttl = match fields.lifetime("ttl")? {
        // The deprecated name of `ttl`.
        Duration::ZERO => fields.lifetime("lease")?,
        ttl => ttl,
    };
    Ok(TtlSettings {
        ttl,
        period: fields.lifetime("period")?,
        explicit_max: fields.lifetime("explicit_max_ttl")?,
        ..TtlSettings::default()
    })
}

fn parse_num_uses(fields: &Fields) -> Result<Option<u32>, VaultError> {
    match fields.integer("num_uses")?.map(u32::try_from) {
        None | Some(Ok(0)) => Ok(None),
        Some(Ok(uses)) => Ok(Some(uses)),
        Some(Err(_)) => Err(VaultError::field(
            "num_uses",
            "number of uses cannot be negative or above 4294967295",
        )),
    }
}

type Meta = Option<BTreeMap<String, String>>;

/// Parses the display name and the metadata.
fn name_and_metadata(fields: &Fields) -> Result<(String, Meta), VaultError> {
    let name = fields.string("display_name")?.unwrap_or_default();
    let pairs = fields.pairs("meta")?.flatten();
    let meta: Meta = pairs.map(|pairs| {
        let texts = pairs
            .into_iter()
            .map(|(key, value)| (key, value.unwrap_or_default()));
        texts.collect()
    });
    let entry_sizes = meta.iter().flatten().map(|(key, value)| key.len() + value.len());
    if entry_sizes.sum::<usize>() > METADATA_BYTES_MAX {
        return Err(VaultError::field(
            "meta",
            format!("it has more than {METADATA_BYTES_MAX} bytes"),
        ));
    }
    if name.len() > NAME_BYTES_MAX {
        let reason = format!("it has more than {NAME_BYTES_MAX} bytes");
        return Err(VaultError::field("display_name", reason));
    }
    Ok((display_name(&name), meta))
}

/// The maximum length of a requested display name.
const NAME_BYTES_MAX: usize = 512;

/// Sanitizes a display name as Vault does. It also appears in the audit log.
fn display_name(raw_name: &str) -> String {
    if raw_name.is_empty() {
        return "token".to_owned();
    }
    let sanitize_char = |character: char| {
        if character.is_ascii_alphanumeric() {
            character
        } else {
            '-'
        }
    };
    let mut name: String = "token-"
        .chars()
        .chain(raw_name.chars().map(sanitize_char))
        .collect();
    if name.ends_with('-') {
        name.pop();
    }
    name
}

fn to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token_from_json(body: &str) -> Result<NewLease<Token>, VaultError> {
        let fields = Fields::read(body.as_bytes())?;
        alias(&fields, None)?;
        new_token(&fields, &Bearer::for_dev_root_token(), TokenOrigin::default()).map(|(new, _)| new)
    }

    #[test]
    fn the_vault_cli_request_creates_a_token() {
        let body = r#"{"policies":["app"],"ttl":"1h","explicit_max_ttl":"","period":"","display_name":"ci job",
            "num_uses":0,"renewable":true,"type":"service","no_parent":false,"meta":{"team":"a"}}"#;
        let new = token_from_json(body).unwrap_or_else(|error| panic!("{error:?}"));
        assert_eq!(
            (new.lifetime_ms, new.uses, new.parent),
            (Some(3_600_000), None, None)
        );
        let token = &new.content;
        assert_eq!(token.policies, ["app", "default"]);
        assert_eq!(
            (token.display_name.as_str(), token.is_orphan),
            ("token-ci-job", false)
        );
        assert!(token.is_renewable && token.meta.as_ref().is_some_and(|meta| meta["team"] == "a"));
    }

    #[test]
    fn a_token_inherits_from_its_creator_by_default() {
        let new = token_from_json("{}").unwrap_or_else(|error| panic!("{error:?}"));
        assert_eq!(new.content.policies, ["root"]);
        assert!(new.lifetime_ms.is_none() && !new.content.is_renewable);
    }

    #[test]
    fn errors_name_the_invalid_field() {
        for (name, values) in [
            ("ttl", &["-1", "\"9999999h\"", "\"long\"", "[]"][..]),
            ("explicit_max_ttl", &["\"-1h\"", "{}"]),
            ("period", &["\"x\""]),
            ("num_uses", &["-1", "\"many\"", "1.5", "4294967296"]),
            ("renewable", &["\"perhaps\"", "[]"]),
            ("no_parent", &["2"]),
            ("no_default_policy", &["{}"]),
            ("policies", &["{}", "[[]]"]),
            ("meta", &["[]", "\"a\"", "{\"a\":{}}"]),
            ("display_name", &["[]"]),
            ("type", &["\"batch\"", "\"x\"", "{}"]),
            ("id", &["\"mine\""]),
            ("entity_alias", &["\"a\""]),
        ] {
            for value in values {
                let refused = token_from_json(&format!("{{{name:?}:{value}}}")).map(drop);
                assert!(
                    matches!(refused, Err(VaultError::Field { name: named, .. }) if named == name),
                    "{name}: {value}: {refused:?}"
                );
            }
        }
    }

    #[test]
    fn names_use_only_safe_characters() {
        for (raw_name, name) in [
            ("", "token"),
            ("a b/ü", "token-a-b-"),
            ("ci", "token-ci"),
            ("-", "token-"),
        ] {
            assert_eq!(display_name(raw_name), name);
        }
    }
}
