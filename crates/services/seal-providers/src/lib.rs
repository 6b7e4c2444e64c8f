//! Seal keys outside the node. Each wraps and unwraps the 32-byte key in a seal slot.
//!
//! | module | purpose |
//! |---|---|
//! | `transit` | the transit engine of Vault or OpenBao |
//! | `aws_kms` | AWS KMS |
//! | `command` | an external program, for HSMs, TPMs and other clouds |
//! | `http` | what the two HTTP providers share |
//!
//! Invariant: addresses and programs come only from the node's configuration. Creating a provider sends nothing and
//! runs nothing. Files are read for each call, so a replaced token or certificate needs no reload. A call takes at most
//! ten seconds and can be canceled, and its error contains no credential.
//!
//! May depend on `conclave-seal`, `conclave-config`, `conclave-object-storage` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod aws_kms;
mod command;
mod http;
#[cfg(test)]
mod mock_server;
mod transit;

use aws_kms::AwsKmsKey;
use command::CommandKey;
use conclave_config::Config;
use conclave_seal::{ConfiguredSlot, SealProvider, SlotKind};
use std::sync::Arc;
use transit::TransitKey;

/// The maximum size of a wrapped key, which is stored in the keyring's record.
const WRAPPED_BYTES_MAX: usize = 8 * 1024;

/// The maximum length of a server's or program's message in an error.
const MESSAGE_CHARACTERS_MAX: usize = 200;

/// The keys in `seal.transit`, `seal.awskms` and `seal.command`. The error of an invalid one starts with the name of the
/// setting.
pub fn configured_slots(config: &Config) -> Vec<ConfiguredSlot> {
    let seal = &config.seal;
    let transit = seal
        .transit
        .iter()
        .map(|(name, settings)| slot(name, SlotKind::Transit, TransitKey::new(settings)));
    let aws_kms = seal
        .awskms
        .iter()
        .map(|(name, settings)| slot(name, SlotKind::AwsKms, AwsKmsKey::new(settings, &config.aws)));
    let command = seal
        .command
        .iter()
        .map(|(name, settings)| slot(name, SlotKind::Command, CommandKey::new(name, settings)));
    transit.chain(aws_kms).chain(command).collect()
}

/// The problems with the files that those keys need, each with the name of its table. They are warnings, because a file
/// may appear after the node has started.
pub fn check_files(config: &Config) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    for (name, settings) in &config.seal.transit {
        let problem = TransitKey::new(settings)
            .ok()
            .and_then(|key| key.check_files().err());
        problems.extend(problem.map(|problem| (format!("seal.transit.{name}"), problem)));
    }
    for (name, settings) in &config.seal.command {
        let problem = CommandKey::new(name, settings)
            .ok()
            .and_then(|key| key.check_program().err());
        problems.extend(problem.map(|problem| (format!("seal.command.{name}"), problem)));
    }
    problems
}

fn slot(name: &str, kind: SlotKind, provider: Result<impl SealProvider + 'static, String>) -> ConfiguredSlot {
    ConfiguredSlot {
        name: name.to_owned(),
        kind,
        provider: provider.map(|provider| Arc::new(provider) as Arc<dyn SealProvider>),
    }
}

/// Makes a foreign message safe to log and display: one short line of printable ASCII.
fn printable(message: &str) -> String {
    let words = message.split_whitespace().collect::<Vec<_>>().join(" ");
    let characters = words.chars().take(MESSAGE_CHARACTERS_MAX);
    characters
        .map(|character| {
            if matches!(character, ' '..='~') {
                character
            } else {
                '?'
            }
        })
        .collect()
}
