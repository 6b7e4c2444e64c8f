//! `config/identity`: the name of a login's entity alias, and the metadata of its alias and token.

use crate::{role::Role, sts::Principal};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action::{Info, Put};
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{
        Fields, Table,
        codec::{Text, Texts},
        setting,
    },
    history,
    logins::records,
    routes::RouteSpec,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

pub(crate) const RECORD_NAME: &str = "identity";

const IAM_ALIASES: &[&str] = &["role_id", "unique_id", "full_arn", "canonical_arn"];
const EC2_ALIASES: &[&str] = &["role_id", "instance_id", "image_id"];
const DEFAULT_METADATA: [&str; 2] = ["account_id", "auth_type"];
/// The `inferred_` keys never have a value, as with a role of Vault's that infers nothing.
const IAM_METADATA: &[&str] = &[
    "account_id",
    "auth_type",
    "canonical_arn",
    "client_arn",
    "client_user_id",
    "inferred_aws_region",
    "inferred_entity_id",
    "inferred_entity_type",
    "inferred_hostname",
];
const EC2_METADATA: &[&str] = &["account_id", "auth_type", "ami_id", "instance_id", "region"];

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IdentitySettings {
    iam_alias: String,
    iam_metadata: Vec<String>,
    ec2_alias: String,
    ec2_metadata: Vec<String>,
}

const SETTINGS: Table<IdentitySettings> = Table::new(&[
    setting!("iam_alias", Text, IdentitySettings.iam_alias, "The name of the entity alias. With role_id, all logins with a role share one entity. With full_arn, each session name has its own.")
        .one_of(IAM_ALIASES)
        .default_json(r#""role_id""#),
    setting!("iam_metadata", Texts, IdentitySettings.iam_metadata, "The metadata of aliases and tokens: account_id, auth_type, canonical_arn, client_arn or client_user_id.")
        .default_json(r#"["account_id","auth_type"]"#),
    setting!("ec2_alias", Text, IdentitySettings.ec2_alias, "Stored for Terraform. There are no ec2 logins.")
        .default_json(r#""role_id""#)
        .informational(),
    setting!("ec2_metadata", Texts, IdentitySettings.ec2_metadata, "Stored for Terraform. There are no ec2 logins.")
        .default_json(r#"["account_id","auth_type"]"#)
        .informational(),
]);

impl Default for IdentitySettings {
    fn default() -> Self {
        Self {
            iam_alias: "role_id".to_owned(),
            iam_metadata: DEFAULT_METADATA.map(str::to_owned).into(),
            ec2_alias: "role_id".to_owned(),
            ec2_metadata: DEFAULT_METADATA.map(str::to_owned).into(),
        }
    }
}

impl Record for IdentitySettings {
    const KIND: &'static str = "aws identity configuration";

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::settings_view("config/identity", name, SETTINGS.writable(self))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl IdentitySettings {
    pub(crate) fn alias(&self, role: &Role, principal: &Principal) -> String {
        match self.iam_alias.as_str() {
            "unique_id" => principal.unique_id.clone(),
            "full_arn" => principal.client_arn.clone(),
            "canonical_arn" => principal.arn.canonical(),
            _ => role.id.clone(),
        }
    }

    pub(crate) fn metadata(&self, principal: &Principal) -> BTreeMap<String, String> {
        let entry = |key: &String| {
            let value = match key.as_str() {
                "account_id" => principal.arn.account.clone(),
                "auth_type" => "iam".to_owned(),
                "canonical_arn" => principal.arn.canonical(),
                "client_arn" => principal.client_arn.clone(),
                "client_user_id" => principal.unique_id.clone(),
                _ => return None,
            };
            Some((key.clone(), value))
        };
        self.iam_metadata.iter().filter_map(entry).collect()
    }

    fn update(&mut self, fields: &Fields) -> Result<(), VaultError> {
        SETTINGS.update(self, fields)?;
        for (name, alias, choices) in [
            ("iam_alias", &self.iam_alias, IAM_ALIASES),
            ("ec2_alias", &self.ec2_alias, EC2_ALIASES),
        ] {
            if !choices.contains(&alias.as_str()) {
                return Err(invalid(format!("{name} must be one of: {}", choices.join(", "))));
            }
        }
        for (name, keys, choices) in [
            ("iam_metadata", &mut self.iam_metadata, IAM_METADATA),
            ("ec2_metadata", &mut self.ec2_metadata, EC2_METADATA),
        ] {
            // Terraform sends an empty list as null.
            if fields.entries().any(|(key, json)| *key == name && json == "null") {
                keys.clear();
            }
            keys.sort_unstable();
            keys.dedup();
            if *keys == ["default"] {
                *keys = DEFAULT_METADATA.map(str::to_owned).into();
            }
            if !keys.iter().all(|key| choices.contains(&key.as_str())) {
                return Err(invalid(format!(
                    "{name} must be `default` alone, or some of: {}",
                    choices.join(", ")
                )));
            }
        }
        Ok(())
    }
}

pub(crate) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The name of a login's entity alias, and the metadata of its alias and token.")
        .read(Info, read)
        .write(Put, write)
        .fields(&SETTINGS.fields());
    ("/auth-aws/config/identity", spec)
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let settings = match records::audited_read::<IdentitySettings>(&call, RECORD_NAME).await {
        Err(VaultError::Nothing) => Default::default(),
        settings => settings?,
    };
    Ok(envelope::ok(&call.caller, &SETTINGS.render(&settings)))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let update = |existing_settings: Option<&IdentitySettings>| {
        let mut settings = existing_settings.cloned().unwrap_or_default();
        settings.update(&fields).map(|()| settings)
    };
    records::change(&call, RECORD_NAME, update).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&SETTINGS.fields()),
    ))
}
