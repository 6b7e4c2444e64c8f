//! A key's settings, which are stored in its record, and the request fields that several routes share.

use conclave_key_algorithms::KeySpec;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// The settings of a key. New fields must have defaults.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeySettings {
    pub(crate) spec: KeySpec,
    pub(crate) exportable: bool,
    pub(crate) allow_plaintext_backup: bool,
    pub(crate) deletion_allowed: bool,
    /// Whether every call gets an audit entry of its own.
    pub(crate) log_every_use: bool,
    /// Whether the key came from `import`, and no version was generated since.
    pub(crate) imported: bool,
    /// The latest version when a rotation cleared `imported`; 0 if none did.
    #[serde(default)]
    pub(crate) last_imported_version: u32,
    /// Whether an imported key may be rotated.
    pub(crate) allow_rotation: bool,
    /// 0: the key is not rotated automatically.
    pub(crate) auto_rotate_period_s: u64,
    /// At least 1.
    pub(crate) min_decryption_version: u32,
    /// 0: no limit of its own.
    pub(crate) min_encryption_version: u32,
    /// 0: the key was never trimmed.
    pub(crate) min_available_version: u32,
    /// The last request to `backup`.
    pub(crate) backup_info: Option<Transfer>,
    /// Set if the key came from `restore`.
    pub(crate) restore_info: Option<Transfer>,
}

/// When a key was backed up or restored in Vault's format, and its latest version then.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) time_ms: u64,
    pub(crate) version: u32,
}

/// Some clients repeat the key's name in the body.
pub(crate) const NAME: Field = field(
    "name",
    Kind::Text,
    "A copy of the name in the path, which alone selects the key.",
)
.informational();
pub(crate) const EXPORTABLE: Field = field(
    "exportable",
    Kind::Flag,
    "Whether the key can be exported. It cannot be unset.",
);
pub(crate) const ALLOW_PLAINTEXT_BACKUP: Field = field(
    "allow_plaintext_backup",
    Kind::Flag,
    "Whether an exportable key can be backed up in plaintext. It cannot be unset.",
);
pub(crate) const AUTO_ROTATE_PERIOD: Field = field(
    "auto_rotate_period",
    Kind::Duration,
    "The age of the latest version at which the key is rotated: at least an hour, or 0 for never.",
);
pub(crate) const LOG_EVERY_USE: Field = field(
    "log_every_use",
    Kind::Flag,
    "Whether every call gets an audit entry. Otherwise repeated calls are counted.",
);

/// Routes whose change cannot simply be undone reject `dry_run`, because ignoring it would apply the change.
pub(crate) const NO_DRY_RUN: Field = field(
    "dry_run",
    Kind::Flag,
    "Only a key's `config` and `trim` have one. Read the key's `usage` before you delete or replace it.",
)
.rejected();

const AUTO_ROTATE_PERIOD_MIN: Duration = Duration::from_secs(60 * 60);

impl KeySettings {
    /// Vault's defaults.
    pub(crate) fn new(spec: KeySpec) -> Self {
        Self {
            spec,
            exportable: false,
            allow_plaintext_backup: false,
            deletion_allowed: false,
            log_every_use: false,
            imported: false,
            last_imported_version: 0,
            allow_rotation: false,
            auto_rotate_period_s: 0,
            min_decryption_version: 1,
            min_encryption_version: 0,
            min_available_version: 0,
            backup_info: None,
            restore_info: None,
        }
    }

    /// Applies the fields that creating, importing and configuring a key share. Returns warnings.
    pub(crate) fn update(&mut self, fields: &Fields) -> Result<Vec<String>, VaultError> {
        let mut warnings = Vec::new();
        for (name, is_set) in [
            (EXPORTABLE.name, &mut self.exportable),
            (ALLOW_PLAINTEXT_BACKUP.name, &mut self.allow_plaintext_backup),
        ] {
            match optional_flag(fields, name)? {
                Some(true) => *is_set = true,
                Some(false) if *is_set => warnings.push(format!("{name} cannot be unset, and stays true")),
                _ => {}
            }
        }
        self.log_every_use = optional_flag(fields, LOG_EVERY_USE.name)?.unwrap_or(self.log_every_use);
        if fields.has(AUTO_ROTATE_PERIOD.name) {
            self.set_auto_rotate_period(fields.lifetime(AUTO_ROTATE_PERIOD.name)?)?;
        }
        Ok(warnings)
    }

    fn set_auto_rotate_period(&mut self, period: Duration) -> Result<(), VaultError> {
        if !period.is_zero() && period < AUTO_ROTATE_PERIOD_MIN {
            return Err(invalid(
                "auto rotate period must be 0 to disable or at least an hour",
            ));
        }
        if !period.is_zero() && period.as_secs() != self.auto_rotate_period_s && !self.may_rotate() {
            return Err(invalid(
                "allow_rotation must be set to true if auto-rotation is enabled",
            ));
        }
        self.auto_rotate_period_s = period.as_secs();
        Ok(())
    }

    /// Whether versions may be generated for the key.
    pub(crate) fn may_rotate(&self) -> bool {
        !self.imported || self.allow_rotation
    }

    /// The stored form.
    pub(crate) fn to_value(&self) -> Value {
        json!(self)
    }
}

/// A boolean field. `null` counts as missing, so that it changes no setting.
pub(crate) fn optional_flag(fields: &Fields, name: &'static str) -> Result<Option<bool>, VaultError> {
    Ok(fields.flag(name)?.filter(|_| fields.has(name)))
}

/// An integer field. `null` counts as missing.
pub(crate) fn optional_integer(fields: &Fields, name: &'static str) -> Result<Option<i64>, VaultError> {
    Ok(fields.integer(name)?.filter(|_| fields.has(name)))
}
