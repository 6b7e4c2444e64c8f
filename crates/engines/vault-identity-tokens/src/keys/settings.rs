//! What is stored with a key: the settings that callers choose, and which versions sign and verify.

use crate::Algorithm;
use conclave_cluster::model::Version;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Millis, Texts},
        field, setting,
    },
};
use serde::{Deserialize, Serialize};
use serde_json::json;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const ROTATION_PERIOD_MIN_MS: u64 = 60 * 1_000;
/// The longest verification TTL, in rotation periods. It bounds the number of published versions.
const VERIFICATION_PERIODS_MAX: u64 = 10;
/// The maximum size of `allowed_client_ids` as JSON. The rest of a key's 16 KiB is for its retired versions.
const CLIENT_IDS_BYTES_MAX: usize = 12 * 1024;
const ANY_CLIENT: &str = "*";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct KeySettings {
    pub(super) algorithm: Algorithm,
    pub(super) rotation_period_ms: u64,
    pub(super) verification_ttl_ms: u64,
    allowed_client_ids: Vec<String>,
    /// The version that signs.
    pub(super) signing: Version,
    /// The versions that signed before, each with the state time at which it stops verifying.
    pub(super) retired: Vec<(Version, u64)>,
}

pub(super) const SETTINGS: Table<KeySettings> = Table::new(&[
    Setting::<KeySettings>::new(
        field(
            "algorithm",
            Kind::Text,
            "The signature algorithm. A change rotates the key.",
        ),
        |settings, fields, name| {
            if let Some(text) = fields.string(name)? {
                let unknown = || {
                    invalid(format!(
                        "unknown signing algorithm; use {}",
                        Algorithm::NAMES.join(", ")
                    ))
                };
                settings.algorithm = Algorithm::from_name(&text).ok_or_else(unknown)?;
            }
            Ok(())
        },
        |settings| json!(settings.algorithm),
    )
    .one_of(Algorithm::NAMES)
    .default_json("\"RS256\""),
    setting!(
        "rotation_period",
        Millis,
        KeySettings.rotation_period_ms,
        "How long a key pair signs before the next one takes over. At least a minute."
    )
    .default_json("86400"),
    setting!(
        "verification_ttl",
        Millis,
        KeySettings.verification_ttl_ms,
        "How long a public key stays published after its rotation. No token can be valid for longer."
    )
    .default_json("86400"),
    setting!(
        "allowed_client_ids",
        Texts,
        KeySettings.allowed_client_ids,
        "The client IDs of the roles and clients that may sign with the key, or * for all. Empty: none."
    ),
    // hvac sends it.
    Setting::unstored(
        field(
            "name",
            Kind::Text,
            "A copy of the name in the path, which alone selects the key.",
        )
        .informational(),
    ),
]);

impl KeySettings {
    /// The settings of a key that nobody has written yet.
    pub(super) fn initial(name: &str) -> Self {
        Self {
            algorithm: Algorithm::Rs256,
            rotation_period_ms: DAY_MS,
            verification_ttl_ms: DAY_MS,
            allowed_client_ids: Vec::from_iter((name == super::DEFAULT).then(|| ANY_CLIENT.to_owned())),
            signing: Version::FIRST,
            retired: Vec::new(),
        }
    }

    /// These settings with what a request sets.
    pub(super) fn updated(&self, fields: &Fields) -> Result<Self, VaultError> {
        let mut settings = self.clone();
        SETTINGS.update(&mut settings, fields)?;
        if settings.rotation_period_ms < ROTATION_PERIOD_MIN_MS {
            return Err(invalid("rotation_period must be at least one minute"));
        }
        settings.check_verification_ttl(settings.verification_ttl_ms)?;
        if json!(settings.allowed_client_ids).to_string().len() > CLIENT_IDS_BYTES_MAX {
            let reason = format!("it can have at most {CLIENT_IDS_BYTES_MAX} bytes; use * or another key");
            return Err(VaultError::field("allowed_client_ids", reason));
        }
        Ok(settings)
    }

    pub(super) fn check_verification_ttl(&self, ttl_ms: u64) -> Result<(), VaultError> {
        match ttl_ms > self.rotation_period_ms.saturating_mul(VERIFICATION_PERIODS_MAX) {
            true => Err(invalid(
                "verification_ttl cannot be longer than 10x rotation_period",
            )),
            false => Ok(()),
        }
    }

    pub(super) fn allows(&self, client_id: &str) -> bool {
        let mut allowed_ids = self.allowed_client_ids.iter();
        allowed_ids.any(|allowed_id| allowed_id == ANY_CLIENT || allowed_id == client_id)
    }
}
