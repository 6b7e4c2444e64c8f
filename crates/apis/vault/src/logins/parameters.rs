//! The token settings that all auth methods and token roles share: `token_ttl`, `token_policies` and so on.

use super::{
    super::{
        call::Call,
        errors::VaultError,
        fields::{
            Field, Fields, Kind, Setting, Table,
            codec::{Codec, Count, Flag, Metadata, Millis},
            field, setting,
        },
    },
    networks,
};
use conclave_cluster::apply::CHECKED_RETENTION;
use conclave_service::mounts::MountSettings;
use futures::future::BoxFuture;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The token settings of a role or user. They are stored in its record, so fields added later need a default.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenParameters {
    /// A token's TTL at creation and at each renewal. 0 means unset.
    pub ttl_ms: u64,
    /// The maximum lifetime, read from the role again at each renewal. 0 means unset.
    pub max_ttl_ms: u64,
    /// The maximum lifetime, fixed when the token is created. 0 means unset.
    pub explicit_max_ttl_ms: u64,
    /// The TTL of a periodic token, which can be renewed indefinitely. 0 means not periodic.
    pub period_ms: u64,
    pub policies: Vec<String>,
    /// Tokens get the `default` policy only if `policies` names it.
    pub no_default_policy: bool,
    /// 0 means unlimited.
    pub num_uses: u32,
    /// Whether `token_type` was set to `service`, which overrides a mount's `default-batch`.
    pub is_service: bool,
    /// The role asks for batch tokens. It gets service tokens that cannot be renewed or create tokens.
    pub wants_batch: bool,
    /// The custom metadata that a login sets on its entity alias, for policy templates.
    pub alias_metadata: BTreeMap<String, String>,
    /// The networks from which tokens can be used. Empty means any.
    pub bound_cidrs: Vec<IpNet>,
    /// A token can be used only from the address that logged in.
    pub strictly_bind_ip: bool,
    /// The settings that were written under their deprecated names. Reads show those names too.
    pub former: BTreeSet<DeprecatedField>,
}

/// The deprecated name of a token setting, without `token_`. Each auth method accepts some of these.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeprecatedField {
    BoundCidrs,
    ExplicitMaxTtl,
    MaxTtl,
    NumUses,
    Period,
    Policies,
    Ttl,
}

impl DeprecatedField {
    pub fn name(self) -> &'static str {
        match self {
            Self::BoundCidrs => "bound_cidrs",
            Self::ExplicitMaxTtl => "explicit_max_ttl",
            Self::MaxTtl => "max_ttl",
            Self::NumUses => "num_uses",
            Self::Period => "period",
            Self::Policies => "policies",
            Self::Ttl => "ttl",
        }
    }

    /// The name that replaces it.
    fn current_name(self) -> &'static str {
        match self {
            Self::BoundCidrs => BOUND_CIDRS,
            Self::ExplicitMaxTtl => EXPLICIT_MAX_TTL,
            Self::MaxTtl => MAX_TTL,
            Self::NumUses => NUM_USES,
            Self::Period => PERIOD,
            Self::Policies => POLICIES,
            Self::Ttl => TTL,
        }
    }
}

const ALIAS_METADATA: &str = "alias_metadata";
const BOUND_CIDRS: &str = "token_bound_cidrs";
const EXPLICIT_MAX_TTL: &str = "token_explicit_max_ttl";
const MAX_TTL: &str = "token_max_ttl";
const NO_DEFAULT_POLICY: &str = "token_no_default_policy";
const NUM_USES: &str = "token_num_uses";
const PERIOD: &str = "token_period";
const POLICIES: &str = "token_policies";
const STRICTLY_BIND_IP: &str = "token_strictly_bind_ip";
const TTL: &str = "token_ttl";
const TYPE: &str = "token_type";

const SETTINGS: Table<TokenParameters> = Table::new(&[
    setting!(
        ALIAS_METADATA,
        Metadata,
        TokenParameters.alias_metadata,
        "Custom metadata that each login sets on its entity alias, for policy templates."
    ),
    setting!(
        BOUND_CIDRS,
        AddressesOrCidrs,
        TokenParameters.bound_cidrs,
        "The networks from which a token can be used."
    ),
    setting!(
        EXPLICIT_MAX_TTL,
        Millis,
        TokenParameters.explicit_max_ttl_ms,
        "A token's maximum lifetime, fixed when the token is created."
    ),
    setting!(
        MAX_TTL,
        Millis,
        TokenParameters.max_ttl_ms,
        "A token's maximum lifetime, read from the role again at each renewal."
    ),
    setting!(
        NO_DEFAULT_POLICY,
        Flag,
        TokenParameters.no_default_policy,
        "Whether tokens are created without the `default` policy."
    ),
    setting!(
        NUM_USES,
        Count,
        TokenParameters.num_uses,
        "How many requests a token can make; 0 means no limit."
    ),
    setting!(
        PERIOD,
        Millis,
        TokenParameters.period_ms,
        "Makes tokens periodic: each renewal gives this TTL, with no maximum."
    ),
    setting!(
        POLICIES,
        PolicyNames,
        TokenParameters.policies,
        "A token's policies."
    ),
    setting!(
        STRICTLY_BIND_IP,
        Flag,
        TokenParameters.strictly_bind_ip,
        "Whether a token can be used only from the address that logged in."
    ),
    setting!(TTL, Millis, TokenParameters.ttl_ms, "A token's initial TTL."),
    Setting::new(
        field(
            TYPE,
            Kind::Text,
            "`service`, `default` or `batch`. `batch` gives service tokens that cannot be renewed or create tokens.",
        )
        .with_warning(batch_warning)
        .one_of(&["default", "service", "batch"])
        .default_json(r#""default""#),
        TokenParameters::update_type,
        TokenParameters::render_type,
    ),
]);

impl TokenParameters {
    /// The warning for a role or a mount that asks for batch tokens.
    pub const BATCH_WARNING: &'static str = "batch tokens are not supported: service tokens are issued instead, which cannot be renewed or create tokens";

    /// Whether a login at this mount yields the substitute for a batch token. As in Vault, the mount's type overrides the
    /// role's unless it starts with `default-`.
    pub(crate) fn issues_batch_tokens(&self, mount: &MountSettings) -> bool {
        match mount.token_type.as_str() {
            "batch" => true,
            "service" => false,
            "default-batch" => !self.is_service,
            _ => self.wants_batch,
        }
    }

    /// The request fields. `deprecated_fields` lists the deprecated names that the auth method also accepts.
    pub fn fields(deprecated_fields: &[DeprecatedField]) -> Vec<Field> {
        const DEPRECATED: &str = "Deprecated name of the same field with the prefix `token_`.";
        let mut fields = SETTINGS.fields();
        for deprecated_field in deprecated_fields {
            let current = fields
                .iter()
                .find(|field| field.name == deprecated_field.current_name());
            let legacy_field = current.map(|current| {
                field(deprecated_field.name(), current.kind, DEPRECATED).replaced_by(current.name)
            });
            fields.extend(legacy_field);
        }
        fields
    }

    /// Fails a write that sets `alias_metadata` while nodes of an older release are running. They would log in
    /// without the metadata, which a deny rule may depend on.
    pub fn require_upgraded_nodes<'a>(
        call: &'a Call,
        fields: &'a Fields,
    ) -> BoxFuture<'a, Result<(), VaultError>> {
        Box::pin(async move {
            if fields
                .key_values(ALIAS_METADATA)?
                .is_some_and(|pairs| !pairs.is_empty())
            {
                let operations = &call.app.operations;
                operations
                    .wait_briefly_for_version(CHECKED_RETENTION, call.deadline())
                    .await?;
            }
            Ok(())
        })
    }

    /// Stores what the request sets and leaves the rest unchanged.
    pub fn update(
        &mut self,
        fields: &Fields,
        deprecated_fields: &[DeprecatedField],
    ) -> Result<(), VaultError> {
        // The deprecated names come first, so that the current name wins if a request has both.
        for deprecated_field in deprecated_fields {
            self.update_deprecated(fields, *deprecated_field)?;
        }
        SETTINGS.update(self, fields)?;
        self.check()
    }

    /// Like [`Self::update`], for the policies alone.
    pub fn update_policies(&mut self, fields: &Fields) -> Result<(), VaultError> {
        self.update_deprecated(fields, DeprecatedField::Policies)?;
        SETTINGS.update_one(self, POLICIES, fields, POLICIES)
    }

    /// Stores a value given under a deprecated name. Reads show that name until the current one is written.
    fn update_deprecated(
        &mut self,
        fields: &Fields,
        deprecated_field: DeprecatedField,
    ) -> Result<(), VaultError> {
        if fields.has(deprecated_field.name()) {
            self.former.insert(deprecated_field);
        } else if fields.has(deprecated_field.current_name()) {
            self.former.remove(&deprecated_field);
        }
        SETTINGS.update_one(
            self,
            deprecated_field.current_name(),
            fields,
            deprecated_field.name(),
        )
    }

    fn update_type(&mut self, fields: &Fields, name: &'static str) -> Result<(), VaultError> {
        let Some(token_type) = fields.string(name)? else {
            return Ok(());
        };
        (self.is_service, self.wants_batch) = match token_type.as_str() {
            "" | "default" => (false, false),
            "service" | "default-service" => (true, false),
            "batch" | "default-batch" => (false, true),
            _ => return Err(VaultError::field(name, "invalid 'token_type' value")),
        };
        Ok(())
    }

    fn render_type(&self) -> Value {
        match (self.wants_batch, self.is_service) {
            (true, _) => json!("batch"),
            (false, true) => json!("service"),
            (false, false) => json!("default"),
        }
    }

    fn check(&self) -> Result<(), VaultError> {
        if self.max_ttl_ms > 0 && self.ttl_ms > self.max_ttl_ms {
            let reason = "'token_ttl' cannot be greater than 'token_max_ttl'";
            return Err(VaultError::field(TTL, reason));
        }
        if self.strictly_bind_ip && !self.bound_cidrs.is_empty() {
            let reason = "'token_strictly_bind_ip' conflicts with 'token_bound_cidrs'; set only one";
            return Err(VaultError::field(STRICTLY_BIND_IP, reason));
        }
        Ok(())
    }

    /// Adds these settings to the others of a role or user, in the form of [`Table::writable`].
    pub fn writable_with(
        &self,
        other_settings: impl IntoIterator<Item = (&'static str, Value)>,
    ) -> BTreeMap<&'static str, Value> {
        SETTINGS
            .writable(self)
            .into_iter()
            .chain(other_settings)
            .collect()
    }

    /// The settings as a read of the role or user returns them.
    pub fn render(&self) -> BTreeMap<&'static str, Value> {
        let mut view = SETTINGS.render(self);
        for deprecated_field in &self.former {
            let value = view[deprecated_field.current_name()].clone();
            if value != json!(0) && value != json!([]) {
                view.insert(deprecated_field.name(), value);
            }
        }
        view
    }
}

/// The maximum length of a policy name, and the maximum number of policies.
const POLICY_BYTES_MAX: usize = 512;
const POLICIES_MAX: usize = 256;

/// A list of policy names.
struct PolicyNames;

impl Codec for PolicyNames {
    type Stored = Vec<String>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<String>>, VaultError> {
        let policies = fields.strings(name)?;
        let is_invalid =
            |policy: &String| policy.len() > POLICY_BYTES_MAX || policy.contains(char::is_control);
        match &policies {
            Some(policies) if policies.len() > POLICIES_MAX || policies.iter().any(is_invalid) => {
                let reason = "a token can have at most 256 policies, with names of at most 512 bytes and no \
                     control characters";
                Err(VaultError::field(name, reason))
            }
            _ => Ok(policies),
        }
    }

    fn render(stored_value: &Vec<String>) -> Value {
        json!(stored_value)
    }
}

/// A list of networks. A single address is rendered without a prefix length.
struct AddressesOrCidrs;

impl Codec for AddressesOrCidrs {
    type Stored = Vec<IpNet>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<IpNet>>, VaultError> {
        networks::parse(fields, name)
    }

    fn render(stored_value: &Vec<IpNet>) -> Value {
        networks::render(stored_value).into()
    }
}

fn batch_warning(fields: &Fields, field: &Field) -> Option<String> {
    let mut parameters = TokenParameters::default();
    parameters.update_type(fields, field.name).ok()?;
    parameters
        .wants_batch
        .then(|| TokenParameters::BATCH_WARNING.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply_update(parameters: &mut TokenParameters, body: &str) -> Result<(), VaultError> {
        let known = [DeprecatedField::Ttl, DeprecatedField::Policies];
        parameters.update(&Fields::read(body.as_bytes())?, &known)
    }

    #[test]
    fn an_update_keeps_omitted_fields() {
        let mut parameters = TokenParameters::default();
        let body = r#"{"token_ttl":"1h","token_max_ttl":7200,"token_policies":"a, b","token_num_uses":3,
            "token_bound_cidrs":["10.0.0.0/8"],"token_no_default_policy":true}"#;
        apply_update(&mut parameters, body).unwrap();
        apply_update(&mut parameters, r#"{"token_ttl":"30m","token_policies":null}"#).unwrap();
        let view = serde_json::to_value(parameters.render()).unwrap();
        let expected = json!({
            "token_bound_cidrs": ["10.0.0.0/8"], "token_explicit_max_ttl": 0, "token_max_ttl": 7200,
            "token_no_default_policy": true, "token_num_uses": 3, "token_period": 0, "token_policies": ["a", "b"],
            "token_strictly_bind_ip": false, "token_ttl": 1800, "token_type": "default",
            "alias_metadata": {},
        });
        assert_eq!(view, expected);
        let written = serde_json::to_vec(&parameters).unwrap();
        assert!(serde_json::from_slice::<TokenParameters>(&written).unwrap() == parameters);
        assert!(serde_json::from_str::<TokenParameters>("{}").unwrap() == TokenParameters::default());
    }

    #[test]
    fn deprecated_names_are_shown_if_they_were_used() {
        let mut parameters = TokenParameters::default();
        let shows = |parameters: &TokenParameters, name: &str| parameters.render().get(name).cloned();
        apply_update(&mut parameters, r#"{"policies":["a"],"ttl":60,"period":60}"#).unwrap();
        assert_eq!(shows(&parameters, "token_policies"), Some(json!(["a"])));
        assert_eq!(shows(&parameters, "policies"), Some(json!(["a"])));
        assert_eq!(shows(&parameters, "ttl"), Some(json!(60)));
        // This auth method does not accept that deprecated name.
        assert_eq!(shows(&parameters, "token_period"), Some(json!(0)));
        apply_update(&mut parameters, r#"{"token_policies":["b"]}"#).unwrap();
        assert_eq!(shows(&parameters, "policies"), None);
        apply_update(&mut parameters, r#"{"token_policies":["c"],"policies":["d"]}"#).unwrap();
        assert_eq!(shows(&parameters, "policies"), Some(json!(["c"])));
    }

    #[test]
    fn errors_name_the_invalid_field() {
        for (name, values) in [
            (TTL, &["-1", "\"long\"", "[]"][..]),
            (MAX_TTL, &["\"-1h\"", "\"9999999h\""]),
            (EXPLICIT_MAX_TTL, &["{}"]),
            (PERIOD, &["-5"]),
            (NUM_USES, &["-1", "\"many\"", "4294967296"]),
            (POLICIES, &["{}", "[[]]", "[\"a\\u0000\"]"]),
            (BOUND_CIDRS, &["\"here\"", "[{}]"]),
            (NO_DEFAULT_POLICY, &["2"]),
            (STRICTLY_BIND_IP, &["[]"]),
            (TYPE, &["\"x\"", "{}"]),
        ] {
            for value in values {
                let refused = apply_update(&mut TokenParameters::default(), &format!("{{{name:?}:{value}}}"));
                assert!(
                    matches!(refused, Err(VaultError::Field { name: named, .. }) if named == name),
                    "{name}: {value}: {refused:?}"
                );
            }
        }
        for both in [
            r#"{"token_ttl":61,"token_max_ttl":60}"#,
            r#"{"token_strictly_bind_ip":true,"token_bound_cidrs":["::1"]}"#,
        ] {
            assert!(apply_update(&mut TokenParameters::default(), both).is_err());
        }
    }
}
