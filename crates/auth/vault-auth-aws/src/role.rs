//! A role: the IAM principals that may log in, and its token settings.

use crate::{
    arn::{ARN_BYTES_MAX, IamArn},
    ec2,
};
use conclave_api::AppState;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::{name::Uuid, plaintext, random::random_bytes};
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{
        Field, Fields, Kind, Setting, Table,
        codec::{Flag, Text, Texts},
        field, setting,
    },
    history,
    logins::{
        DeprecatedField, TokenParameters,
        login_preconditions::{self, LoginRecord},
        names::is_valid_name,
    },
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

const ARNS: &str = "bound_iam_principal_arn";
const UNIQUE_IDS: &str = "bound_iam_principal_id";
const ROLE_ID: &str = "role_id";
const ARNS_MAX: usize = 256;
/// AWS's limit for a unique ID.
const ID_BYTES_MAX: usize = 128;

/// A stored role. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Role {
    pub(crate) parameters: TokenParameters,
    /// The default name of its logins' entity alias.
    pub(crate) id: String,
    /// Each is an ARN, or the start of one followed by `*`.
    pub(crate) arns: Vec<String>,
    /// If set, `unique_ids` take the place of the ARNs that have no wildcard.
    pub(crate) resolves_unique_ids: bool,
    pub(crate) unique_ids: Vec<String>,
}

/// A role after a write.
pub(crate) struct RoleUpdate {
    pub(crate) role: Role,
    /// Whether its unique IDs must still be looked up.
    pub(crate) needs_unique_ids: bool,
}

const fn ec2_only(name: &'static str, kind: Kind) -> Setting<Role> {
    Setting::unstored(field(name, kind, ec2::UNSUPPORTED).rejected())
}

const SETTINGS: Table<Role> = Table::new(&[
    setting!(ARNS, Texts, Role.arns, "The ARNs of the IAM users and roles that may log in. One that ends in * matches the start of an ARN, including its path.").required(),
    setting!("resolve_aws_unique_ids", Flag, Role.resolves_unique_ids, "Whether to bind each principal's unique ID, so that another one with its name cannot log in. The mount needs AWS credentials for that. It cannot be turned off later.").default_json("true"),
    setting!(UNIQUE_IDS, Texts, Role.unique_ids, "The unique IDs of the bound principals. Omit it to have them looked up. Setting it needs sudo."),
    setting!(ROLE_ID, Text, Role.id, "The default name of the entity alias. Omit it to have one generated. Setting it needs sudo.").create_only(),
    Setting::unstored(field("auth_type", Kind::Text, ec2::UNSUPPORTED).rejected_unless(&["iam"])),
    ec2_only("allow_instance_migration", Kind::Flag),
    ec2_only("bound_account_id", Kind::Texts),
    ec2_only("bound_ami_id", Kind::Texts),
    ec2_only("bound_ec2_instance_id", Kind::Texts),
    ec2_only("bound_iam_instance_profile_arn", Kind::Texts),
    ec2_only("bound_iam_role_arn", Kind::Texts),
    ec2_only("bound_region", Kind::Texts),
    ec2_only("bound_subnet_id", Kind::Texts),
    ec2_only("bound_vpc_id", Kind::Texts),
    ec2_only("disallow_reauthentication", Kind::Flag),
    ec2_only("inferred_aws_region", Kind::Text),
    ec2_only("inferred_entity_type", Kind::Text),
    ec2_only("role_tag", Kind::Text),
    Setting::unstored(field("role", Kind::Text, "The role's name, which is part of the path.").informational()),
]);

const DEPRECATED_FIELDS: [DeprecatedField; 4] = [
    DeprecatedField::MaxTtl,
    DeprecatedField::Period,
    DeprecatedField::Policies,
    DeprecatedField::Ttl,
];

impl Record for Role {
    const KIND: &'static str = "aws role";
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
    /// Finds a role by its name in any letter case, after a read barrier.
    pub(crate) async fn find(
        app: &AppState,
        mount: &LocatedMount,
        name: &str,
    ) -> Result<Option<LoginRecord<Self>>, OperationError> {
        if !is_valid_name(name) {
            return Ok(None);
        }
        let name = format!("{}/{}", mount.mount.accessor, name.to_lowercase());
        login_preconditions::find_after_barrier(app, &mount.namespace.home, name, app.deadline()).await
    }

    pub(crate) fn fields() -> Vec<Field> {
        [SETTINGS.fields(), TokenParameters::fields(&DEPRECATED_FIELDS)].concat()
    }

    /// The bound ARNs that have no wildcard.
    pub(crate) fn exact_arns(&self) -> impl Iterator<Item = &str> {
        self.arns
            .iter()
            .map(String::as_str)
            .filter(|arn| !arn.ends_with('*'))
    }

    /// The text before each wildcard.
    pub(crate) fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.arns.iter().filter_map(|arn| arn.strip_suffix('*'))
    }

    /// Merges a write into the existing role.
    pub(crate) fn updated(
        existing_role: Option<&Self>,
        fields: &Fields,
        has_sudo: bool,
    ) -> Result<RoleUpdate, VaultError> {
        let old_role = existing_role.cloned().unwrap_or_else(|| Self {
            resolves_unique_ids: true,
            ..Self::default()
        });
        let mut role = old_role.clone();
        role.parameters.update(fields, &DEPRECATED_FIELDS)?;
        // Vault sorts this method's policies if they are written under the deprecated name.
        if fields.has("policies") && !fields.has("token_policies") {
            role.parameters.policies.sort_unstable();
        }
        SETTINGS.update(&mut role, fields)?;
        if existing_role.is_some() && old_role.resolves_unique_ids && !role.resolves_unique_ids {
            return Err(invalid(
                "changing resolve_aws_unique_ids from true to false is not allowed",
            ));
        }
        role.check_arns()?;
        role.settle_id(&old_role, has_sudo)?;
        let needs_unique_ids = role.settle_unique_ids(&old_role, fields, has_sudo)?;
        Ok(RoleUpdate {
            role,
            needs_unique_ids,
        })
    }

    fn check_arns(&self) -> Result<(), VaultError> {
        if self.arns.is_empty() {
            return Err(invalid(format!(
                "at least one bound parameter should be specified on the role: set {ARNS}"
            )));
        }
        if self.arns.len() > ARNS_MAX {
            return Err(VaultError::field(
                ARNS,
                format!("it has more than {ARNS_MAX} items"),
            ));
        }
        let is_arn = |arn: &String| arn.starts_with("arn:") && arn.len() <= ARN_BYTES_MAX;
        if !self.arns.iter().all(is_arn) {
            return Err(VaultError::field(
                ARNS,
                format!("each must begin with arn:, and have at most {ARN_BYTES_MAX} bytes"),
            ));
        }
        Ok(())
    }

    /// A chosen ID could be the alias of another role's entity, whose policies the logins would get.
    fn settle_id(&mut self, old_role: &Self, has_sudo: bool) -> Result<(), VaultError> {
        if self.id.is_empty() || self.id == old_role.id {
            self.id = match old_role.id.as_str() {
                "" => Uuid::of_random(random_bytes()).to_string(),
                id => id.to_owned(),
            };
            return Ok(());
        }
        if !old_role.id.is_empty() {
            return Err(VaultError::field(ROLE_ID, "it cannot be changed"));
        }
        check_chosen_ids(ROLE_ID, std::slice::from_ref(&self.id), has_sudo)
    }

    /// Returns whether the IDs must be looked up. As in Vault, writing the ARNs binds the principals that have them now.
    fn settle_unique_ids(
        &mut self,
        old_role: &Self,
        fields: &Fields,
        has_sudo: bool,
    ) -> Result<bool, VaultError> {
        if !self.resolves_unique_ids {
            return match self.unique_ids.is_empty() {
                true => Ok(false),
                false => Err(VaultError::field(UNIQUE_IDS, "it needs resolve_aws_unique_ids")),
            };
        }
        if self.unique_ids == old_role.unique_ids {
            // A client that writes back what it has read sends the IDs of the previous ARNs.
            let keeps_ids = old_role.resolves_unique_ids
                && self.arns == old_role.arns
                && (fields.has(UNIQUE_IDS) || !fields.has(ARNS));
            return Ok(!keeps_ids);
        }
        check_chosen_ids(UNIQUE_IDS, &self.unique_ids, has_sudo)?;
        if self.unique_ids.len() != self.exact_arns().count() {
            return Err(VaultError::field(
                UNIQUE_IDS,
                "it needs one ID for each ARN without a wildcard",
            ));
        }
        Ok(false)
    }

    /// Names the bindings that probably do not do what they were meant to.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for arn in self.exact_arns().filter(|_| !self.resolves_unique_ids) {
            match IamArn::parse(arn).map(|principal| principal.canonical()) {
                None => warnings.push(format!("{arn:?} matches no login, because it is not the ARN of an IAM user or role")),
                Some(canonical) if canonical != arn => warnings.push(format!(
                    "{arn:?} matches no login: without resolve_aws_unique_ids, leave out the path, as in {canonical:?}"
                )),
                Some(_) => {}
            }
        }
        for prefix in self.prefixes() {
            if prefix.contains('*') {
                warnings.push(format!(
                    "only the last * in \"{}*\" is a wildcard",
                    prefix.escape_debug()
                ));
            } else if prefix.split(':').nth(2) == Some("sts") {
                warnings.push(format!(
                    "\"{}*\" matches no login: bind the role, as in arn:aws:iam::ACCOUNT:role/NAME, not its sessions",
                    prefix.escape_debug()
                ));
            }
        }
        warnings
    }

    /// The role as a read returns it. Terraform also compares the settings of the `ec2` type.
    pub(crate) fn render(&self) -> BTreeMap<&'static str, Value> {
        let mut data = self.parameters.render();
        data.extend(SETTINGS.render(self));
        data.extend([
            ("auth_type", json!("iam")),
            ("bound_ec2_instance_id", Value::Null),
        ]);
        for field in SETTINGS.fields().iter().filter(|field| field.name != "role") {
            data.entry(field.name).or_insert_with(|| match field.kind {
                Kind::Flag => json!(false),
                Kind::Texts => json!([]),
                _ => json!(""),
            });
        }
        data
    }
}

/// Vault has no such field, so a policy that was written for it would not limit the values.
fn check_chosen_ids(name: &'static str, ids: &[String], has_sudo: bool) -> Result<(), VaultError> {
    if !has_sudo {
        return Err(VaultError::field(
            name,
            "setting it needs a token with sudo on this path",
        ));
    }
    if !ids.iter().all(|id| id.len() <= ID_BYTES_MAX && is_valid_name(id)) {
        return Err(VaultError::field(
            name,
            format!("an ID has up to {ID_BYTES_MAX} letters, digits and hyphens"),
        ));
    }
    Ok(())
}
