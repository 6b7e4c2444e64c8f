//! Prints audit entries in the format of Vault's audit devices: one JSON object per line, and nothing else.

use super::report_pruned;
use crate::{CliError, output::Format};
use conclave_client::Received;
use conclave_proto::events::PrunedEvent;
use serde::Deserialize;
use serde_json::value::RawValue;

/// An output format other than a table or CloudEvents.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum AlternateFormat {
    /// The format of Vault's audit devices
    Vault,
}

impl AlternateFormat {
    /// The format's name in a stream request.
    pub fn name(self) -> &'static str {
        match self {
            Self::Vault => "vault",
        }
    }
}

/// An event whose data is a list of Vault audit lines.
#[derive(Deserialize)]
struct Event<'e> {
    #[serde(borrow)]
    data: Vec<&'e RawValue>,
}

/// Prints an event's lines. Returns false if standard output is closed.
pub fn write(message: &Received) -> Result<bool, CliError> {
    if message.event.kind == PrunedEvent::KIND {
        return report_pruned(message).map(|()| true);
    }
    let event: Event<'_> = serde_json::from_str(&message.json)
        .map_err(|error| CliError::Other(format!("cannot parse an event: {error}")))?;
    for line in event.data {
        if !Format::Json.write_line(line.get())? {
            return Ok(false);
        }
    }
    Ok(true)
}
