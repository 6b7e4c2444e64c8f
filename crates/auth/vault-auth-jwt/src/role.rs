//! A JWT role: the claims that it requires, how it maps them to an identity, and its token settings.

use super::{
    role_codecs::{BoundClaims, CallbackMode, ClaimMappings, ClaimsType, Leeway, LoginKind, Seconds},
    template::Template,
};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_identity::jwt::{Comparison, Leeways, as_list};
use conclave_types::plaintext;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{
        Field, Fields, Kind, Setting, Table,
        codec::{Count, Flag, Text, Texts},
        field, setting,
    },
    history,
    logins::{DeprecatedField, TokenParameters, method_roles::MethodRole},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// A stored role. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub(super) kind: LoginKind,
    pub(super) parameters: TokenParameters,
    expiration_leeway_s: i64,
    not_before_leeway_s: i64,
    clock_skew_leeway_s: i64,
    pub(super) bound_audiences: Vec<String>,
    pub(super) bound_subject: String,
    bound_claims_are_globs: bool,
    pub(super) bound_claims: Map<String, Value>,
    pub(super) claim_mappings: BTreeMap<String, String>,
    pub(super) oauth2_metadata: Vec<String>,
    pub(super) user_claim: String,
    pub(super) is_user_claim_a_place: bool,
    pub(super) groups_claim: String,
    pub(super) scopes: Vec<String>,
    pub(super) redirect_uris: Vec<String>,
    pub(super) callback: CallbackMode,
    pub(super) poll_interval_s: u32,
    pub(super) max_age_s: u32,
    pub(super) are_policies_templates: bool,
    /// These two have no effect. Reads return what was written.
    verbose_oidc_logging: bool,
    oidc_disable_confirmation: bool,
}

const DEPRECATED_FIELDS: [DeprecatedField; 6] = [
    DeprecatedField::BoundCidrs,
    DeprecatedField::MaxTtl,
    DeprecatedField::NumUses,
    DeprecatedField::Period,
    DeprecatedField::Policies,
    DeprecatedField::Ttl,
];

const SETTINGS: Table<Role> = Table::new(&[
    setting!(
        "allowed_redirect_uris",
        Texts,
        Role.redirect_uris,
        "The redirect URIs that an OIDC login may use."
    )
    .null_if_empty(),
    setting!(
        "bound_audiences",
        Texts,
        Role.bound_audiences,
        "A JWT must have one of these audiences (`aud`)."
    )
    .null_if_empty(),
    setting!(
        "bound_claims",
        BoundClaims,
        Role.bound_claims,
        "Required claims, and the values that each may have."
    )
    .null_if_empty(),
    setting!(
        "bound_claims_type",
        ClaimsType,
        Role.bound_claims_are_globs,
        "How `bound_claims` are compared: `string`, or `glob` for patterns with `*`."
    )
    .one_of(&["string", "glob"])
    .default_json(r#""string""#)
    .reset_if_omitted(),
    setting!(
        "bound_subject",
        Text,
        Role.bound_subject,
        "The subject (`sub`) that a JWT must have."
    ),
    setting!(
        "callback_mode",
        CallbackMode,
        Role.callback,
        "`client` for a browser redirect, or `device` for the device flow."
    )
    .one_of(&["client", "device"])
    .default_json(r#""client""#)
    .reset_if_omitted(),
    setting!(
        "claim_mappings",
        ClaimMappings,
        Role.claim_mappings,
        "Claims to copy into the metadata, and the key for each."
    )
    .null_if_empty(),
    setting!(
        "clock_skew_leeway",
        Leeway,
        Role.clock_skew_leeway_s,
        "The allowed clock skew. 0 means 60 s, and -1 none."
    ),
    setting!(
        "expiration_leeway",
        Leeway,
        Role.expiration_leeway_s,
        "How long a JWT without `exp` is valid. 0 means 150 s, and -1 not at all."
    ),
    setting!(
        "groups_claim",
        Text,
        Role.groups_claim,
        "The claim that lists the user's groups."
    ),
    setting!(
        "max_age",
        Seconds,
        Role.max_age_s,
        "The longest time since the user authenticated at the provider."
    ),
    Setting::unstored(
        field("name", Kind::Text, "The role's name, which is part of the path.").informational(),
    ),
    setting!(
        "not_before_leeway",
        Leeway,
        Role.not_before_leeway_s,
        "How long before `exp` a JWT without `nbf` and `iat` is valid. 0 means 150 s, and -1 not at all."
    ),
    setting!(
        "oauth2_metadata",
        Texts,
        Role.oauth2_metadata,
        "Which of `id_token`, `access_token` and `refresh_token` are copied into the token's metadata."
    )
    .one_of(&["id_token", "access_token", "refresh_token"])
    .null_if_empty(),
    setting!(
        "oidc_disable_confirmation",
        Flag,
        Role.oidc_disable_confirmation,
        "Applies only to the callback mode `direct`, which is not supported."
    )
    .reset_if_omitted()
    .informational(),
    setting!(
        "oidc_scopes",
        Texts,
        Role.scopes,
        "The scopes to request in addition to `openid`."
    )
    .null_if_empty(),
    setting!(
        "poll_interval",
        Count,
        Role.poll_interval_s,
        "The seconds between two polls in the device flow."
    )
    .omitted_if_empty(),
    setting!(
        "role_type",
        LoginKind,
        Role.kind,
        "`jwt` or `oidc`. Default: `oidc`."
    )
    .one_of(&["oidc", "jwt"])
    .default_json(r#""oidc""#)
    .reset_if_omitted(),
    setting!(
        "token_policies_template_claims",
        Flag,
        Role.are_policies_templates,
        "Whether `{{.claim}}` in policy names is replaced by that claim."
    ),
    setting!(
        "user_claim",
        Text,
        Role.user_claim,
        "The claim that becomes the alias name."
    )
    .required(),
    setting!(
        "user_claim_json_pointer",
        Flag,
        Role.is_user_claim_a_place,
        "Whether `user_claim` is a JSON pointer, such as `/a/b`."
    ),
    setting!(
        "verbose_oidc_logging",
        Flag,
        Role.verbose_oidc_logging,
        "Tokens and claims are never logged."
    )
    .without_effect(),
]);

impl Record for Role {
    const KIND: &'static str = "jwt role";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let fields = self.parameters.writable_with(SETTINGS.writable(self));
        history::named_view("role", "role", name, fields)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Role {
    pub(super) fn leeways(&self) -> Leeways {
        Leeways {
            expiration_s: self.expiration_leeway_s,
            not_before_s: self.not_before_leeway_s,
            clock_skew_s: self.clock_skew_leeway_s,
        }
    }

    /// How the values of claims are compared.
    pub(super) fn comparison(&self) -> Comparison {
        if self.bound_claims_are_globs {
            Comparison::Glob
        } else {
            Comparison::Same
        }
    }

    fn check(&self) -> Result<(), VaultError> {
        let is_text = |value: &Value| as_list(value).iter().all(Value::is_string);
        if self.bound_claims_are_globs && !self.bound_claims.values().all(is_text) {
            return Err(VaultError::field(
                "bound_claims",
                "claim is not a string or list of strings",
            ));
        }
        if self.user_claim.is_empty() {
            return Err(invalid("a user claim must be defined on the role"));
        }
        let is_known =
            |name: &&String| matches!(name.as_str(), "id_token" | "refresh_token" | "access_token");
        if let Some(other) = self.oauth2_metadata.iter().find(|name| !is_known(name)) {
            return Err(invalid(format!("Unrecognized oauth2 metadata name {other}")));
        }
        if self.kind == LoginKind::Oidc && self.redirect_uris.is_empty() {
            return Err(invalid(
                "'allowed_redirect_uris' must be set if 'role_type' is 'oidc' or unspecified.",
            ));
        }
        let is_bound = !self.bound_audiences.is_empty()
            || !self.parameters.bound_cidrs.is_empty()
            || !self.bound_subject.is_empty()
            || !self.bound_claims.is_empty();
        if self.kind == LoginKind::Jwt && !is_bound {
            return Err(invalid(
                "must have at least one bound constraint when creating/updating a role",
            ));
        }
        if self.are_policies_templates {
            for policy in &self.parameters.policies {
                Template::parse(policy).map_err(|error| VaultError::field("token_policies", error))?;
            }
        }
        Ok(())
    }
}

impl MethodRole for Role {
    fn fields() -> Vec<Field> {
        [SETTINGS.fields(), TokenParameters::fields(&DEPRECATED_FIELDS)].concat()
    }

    fn update(&mut self, fields: &Fields) -> Result<Vec<String>, VaultError> {
        // These return to their defaults in a write that omits them.
        self.kind = LoginKind::default();
        self.callback = CallbackMode::default();
        self.bound_claims_are_globs = false;
        self.oidc_disable_confirmation = false;
        self.parameters.update(fields, &DEPRECATED_FIELDS)?;
        SETTINGS.update(self, fields)?;
        self.check().map(|()| Vec::new())
    }

    fn render(&self) -> BTreeMap<&'static str, Value> {
        let mut view = self.parameters.render();
        view.extend(SETTINGS.render(self));
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn apply_update(role: &mut Role, body: Value) -> Result<Vec<String>, VaultError> {
        role.update(&Fields::read(body.to_string().as_bytes())?)
    }

    #[test]
    fn an_update_keeps_omitted_fields_except_the_role_type() {
        let mut role = Role::default();
        let body = json!({
            "role_type": "jwt", "user_claim": "sub", "bound_audiences": "a,b", "expiration_leeway": -1,
            "bound_claims": {"groups": ["x*"]}, "bound_claims_type": "glob", "claim_mappings": {"mail": "mail"},
            "token_policies": ["app"], "max_age": "1h",
        });
        apply_update(&mut role, body).unwrap();
        let view = role.render();
        assert_eq!(view["expiration_leeway"], -1);
        assert_eq!(view["bound_claims"], json!({"groups": ["x*"]}));
        assert_eq!(view["max_age"], 3_600);
        assert_eq!(view["token_policies"], json!(["app"]));
        apply_update(&mut role, json!({"role_type": "jwt", "bound_subject": "ann"})).unwrap();
        assert_eq!(
            (role.user_claim.as_str(), role.bound_subject.as_str()),
            ("sub", "ann")
        );
        assert!(role.comparison() == Comparison::Same);
        assert!(
            apply_update(&mut role, json!({})).is_err(),
            "an OIDC role needs redirect URIs"
        );
        let written = role.write();
        assert!(Role::read(&written).unwrap() == role);
    }

    #[test]
    fn unconstrained_and_unusable_roles_are_rejected() {
        let jwt = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "ann"});
        assert!(apply_update(&mut Role::default(), jwt.clone()).is_ok());
        for (name, value) in [
            ("bound_subject", json!("")),
            ("user_claim", json!("")),
            ("role_type", json!("saml")),
            ("bound_claims_type", json!("regex")),
            ("bound_claims", json!("a")),
            ("claim_mappings", json!({"a": "role"})),
            ("claim_mappings", json!({"a": "x", "b": "x"})),
            ("oauth2_metadata", json!("password")),
            ("callback_mode", json!("direct")),
            ("callback_mode", json!("x")),
            ("poll_interval", json!(-1)),
            ("max_age", json!("-1s")),
            ("clock_skew_leeway", json!("long")),
        ] {
            let mut body = jwt.clone();
            body[name] = value.clone();
            assert!(
                apply_update(&mut Role::default(), body).is_err(),
                "{name}: {value}"
            );
        }
        let globs = json!({"role_type": "jwt", "user_claim": "sub", "bound_claims": {"a": 1}, "bound_claims_type": "glob"});
        assert!(apply_update(&mut Role::default(), globs).is_err());
        let policies = json!({
            "role_type": "jwt", "user_claim": "sub", "bound_subject": "a", "token_policies": ["{{ env \"A\" }}"],
            "token_policies_template_claims": true,
        });
        assert!(apply_update(&mut Role::default(), policies).is_err());
    }
}
