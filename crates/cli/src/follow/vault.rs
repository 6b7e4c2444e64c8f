//! Writes records as Vault's audit devices do: one JSON object a line, and nothing else.

use super::tell_pruned;
use crate::{Failure, output::Format};
use conclave_client::Received;
use conclave_proto::events::PrunedEvent;
use serde::Deserialize;
use serde_json::value::RawValue;

/// How records are written where that is neither a table nor the cluster's own events.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum OtherFormat {
    /// As Vault's audit devices write them.
    Vault,
}

impl OtherFormat {
    /// As the cluster knows it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Vault => "vault",
        }
    }
}

/// An event whose data are such lines.
#[derive(Deserialize)]
struct Event<'e> {
    #[serde(borrow)]
    data: Vec<&'e RawValue>,
}

/// Writes the lines of an event. False: nobody reads them any more.
pub fn write(received: &Received) -> Result<bool, Failure> {
    if received.event.kind == PrunedEvent::KIND {
        return tell_pruned(received).map(|()| true);
    }
    let event: Event<'_> = serde_json::from_str(&received.json)
        .map_err(|error| Failure::Other(format!("an event cannot be understood: {error}")))?;
    for line in event.data {
        if !Format::Json.write_line(line.get())? {
            return Ok(false);
        }
    }
    Ok(true)
}
