//! Parses the body of a request that creates or updates a secret.

use super::{
    argument::{ArgumentError, Reason},
    body::ScalewayBody,
    ephemeral::EphemeralPolicy,
    errors::ScalewayError,
    location::Location,
    types::SecretType,
};
use conclave_service::operations::{OperationError, SecretConfiguration, SecretFacts};
use conclave_types::name::{Folder, FullName, Uuid};
use std::collections::BTreeSet;

/// The updatable fields of a secret. Absent ones stay unchanged.
pub(super) struct SecretFields {
    name: Option<String>,
    folder: Option<Folder>,
    description: Option<String>,
    tags: Option<Vec<String>>,
    /// `Some(None)` removes the policy.
    ephemeral_policy: Option<Option<EphemeralPolicy>>,
}

/// A request to create a secret.
pub(super) struct NewSecret {
    pub(super) name: FullName,
    pub(super) configuration: SecretConfiguration,
}

impl NewSecret {
    pub(super) fn parse(fields: &ScalewayBody, location: &Location) -> Result<Self, ScalewayError> {
        check_project(fields, location)?;
        let secret_fields = SecretFields::parse(fields, location)?;
        let name = secret_fields
            .name
            .as_deref()
            .ok_or_else(|| Reason::Required.error("name", "a secret must have a name"))?;
        let name = location
            .store
            .secret(secret_fields.folder.clone().unwrap_or_default().secret(name)?);
        let mut configuration = SecretConfiguration::default();
        configuration.settings.protected = fields.flag("protected")?.unwrap_or_default();
        configuration.metadata.kind = kind(fields)?.to_owned();
        secret_fields.apply_metadata(&mut configuration);
        Ok(Self { name, configuration })
    }
}

impl SecretFields {
    pub(super) fn parse(fields: &ScalewayBody, location: &Location) -> Result<Self, ScalewayError> {
        // The name and the path are checked separately, so that the error names the right argument.
        let check_new = |argument, folder: &Folder, name: &str| -> Result<(), ScalewayError> {
            let validation = location.store.secret(folder.secret(name)?).check_new();
            validation.map_err(|error| Reason::Format.error(argument, error.to_string()).into())
        };
        let name = fields.text("name")?.map(|name| name.to_string());
        if let Some(name) = &name {
            check_new("name", &Folder::default(), name)?;
        }
        let folder = fields.text("path")?.map(|path| Folder::new(&path)).transpose()?;
        if let Some(folder) = &folder {
            check_new("path", folder, "a")?;
        }
        if fields.text("key_id")?.is_some_and(|key| !key.is_empty()) {
            let help = "Key Manager is not supported; omit this field (every secret is encrypted with the \
                 cluster's own keys)";
            return Err(Reason::Constraint.error("key_id", help).into());
        }
        let policy = fields.object("ephemeral_policy")?;
        Ok(Self {
            name,
            folder,
            description: fields
                .text("description")?
                .map(|description| description.to_string()),
            tags: fields.texts("tags")?.map(validate_tags).transpose()?,
            ephemeral_policy: policy.map(|policy| EphemeralPolicy::parse(&policy)).transpose()?,
        })
    }

    /// Applies these fields to the secret's current configuration.
    pub(super) fn apply(
        &self,
        location: &Location,
        current: &SecretFacts,
    ) -> Result<SecretConfiguration, OperationError> {
        let mut configuration = SecretConfiguration::of(current);
        self.apply_metadata(&mut configuration);
        if self.name.is_some() || self.folder.is_some() {
            let (folder, name) = Folder::of(&current.name.name).ok_or(OperationError::NotFound)?;
            let folder = self.folder.as_ref().unwrap_or(&folder);
            let name = folder.secret(self.name.as_deref().unwrap_or(name));
            let name = location
                .store
                .secret(name.map_err(|error| OperationError::Invalid(error.to_string()))?);
            configuration.name = Some(name).filter(|name| *name != current.name);
        }
        Ok(configuration)
    }

    fn apply_metadata(&self, configuration: &mut SecretConfiguration) {
        let metadata = &mut configuration.metadata;
        if let Some(description) = &self.description {
            metadata.description.clone_from(description);
        }
        if let Some(tags) = &self.tags {
            metadata.tags.clone_from(tags);
        }
        if let Some(policy) = self.ephemeral_policy {
            EphemeralPolicy::set(policy, &mut configuration.settings);
        }
    }
}

/// Checks `project_id`. It is required, although a key can create secrets only in its own project.
fn check_project(fields: &ScalewayBody, location: &Location) -> Result<(), ScalewayError> {
    const PROJECT: &str = "project_id";
    let key_project = location.project_id;
    let text = fields.text(PROJECT)?;
    let text = text.as_ref().map_or("", |text| text.as_str());
    if text.is_empty() {
        let help = format!("must be the project's UUID; the API key's project is {key_project}");
        return Err(Reason::Required.error(PROJECT, help).into());
    }
    let project: Uuid = text.parse().map_err(|_| {
        let help = if text.contains('$') {
            "the shell does not expand variables inside single quotes; close the quotes around the \
             variable, as in '{\"project_id\": \"'\"$PROJECT_ID\"'\"}'"
        } else {
            "must be a UUID"
        };
        Reason::Format.error(PROJECT, format!("{help}; the API key's project is {key_project}"))
    })?;
    if location.matches_ids(Some(project), None) {
        Ok(())
    } else {
        Err(ScalewayError::OtherProject)
    }
}

/// The secret's type as the `kind` that other APIs see. Opaque is stored as no kind.
fn kind(fields: &ScalewayBody) -> Result<&'static str, ArgumentError> {
    let text = fields.text("type")?;
    let secret_type = SecretType::parse(text.as_ref().map_or("", |text| text.as_str()));
    match secret_type {
        Some(SecretType::Opaque) => Ok(""),
        Some(secret_type) => Ok(secret_type.as_str()),
        None => {
            let type_names = SecretType::ALL.map(SecretType::as_str).join(", ");
            Err(Reason::Unknown.error("type", format!("must be one of {type_names}")))
        }
    }
}

/// Validates tags and removes duplicates. Their order is preserved, because clients compare it.
fn validate_tags(tags: Vec<String>) -> Result<Vec<String>, ArgumentError> {
    if tags.iter().any(|tag| tag.is_empty()) {
        return Err(Reason::Constraint.error("tags", "a tag must not be empty"));
    }
    let mut unique_tags = BTreeSet::new();
    let is_first: Vec<bool> = tags.iter().map(|tag| unique_tags.insert(tag.as_str())).collect();
    let tags = tags.iter().zip(is_first).filter(|(_, is_first)| *is_first);
    Ok(tags.map(|(tag, _)| tag.clone()).collect())
}
