//! What `conclave audit follow` and `conclave events follow` have in common: where they begin, how they keep
//! their place, and where events go.
//!
//! Invariant: the place moves on only once an event was printed, or accepted by the webhook's receiver, and
//! nothing is read ahead of that.
//!
//! | file      | idea                                                  |
//! |-----------|-------------------------------------------------------|
//! | `place`   | how far it is, in a file                              |
//! | `webhook` | hands events to an HTTP endpoint                      |
//! | `vault`   | writes what Vault's audit devices write               |

mod place;
mod vault;
mod webhook;

pub use vault::{OtherFormat, write as write_for_vault};

use super::{
    Failure,
    audit::time::Period,
    connection::Connection,
    output::{Columns, Format, cells},
};
use clap::Args;
use conclave_client::{Follower, Received};
use conclave_proto::events::{PrunedEvent, StreamRequest};
use place::Place;
use std::path::PathBuf;
use webhook::WebhookOptions;

/// Where to begin, where to keep how far it is, and where events go.
#[derive(Args, Debug)]
pub struct Following {
    /// Keep in this file how far it is, and go on there the next time. Each event is printed, or accepted by the
    /// webhook, before the file says so: the last one before the command was killed may come again, with the
    /// same number.
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Begin after the event with this number; 0: with the first that is left. Default: with what happens
    /// from now on.
    #[arg(long, value_name = "N", conflicts_with = "since")]
    after: Option<u64>,
    #[command(flatten)]
    period: Period,
    /// Only about secrets whose names match; * stands for anything.
    #[arg(long, value_name = "PATTERN")]
    secret: Option<String>,
    #[command(flatten)]
    webhook: WebhookOptions,
    #[command(flatten)]
    pub connection: Connection,
}

impl Following {
    /// What to ask for. What the file says outranks where it was to begin.
    pub fn request(&self) -> Result<StreamRequest, Failure> {
        let place = self.state.as_deref().map(Place::open).transpose()?;
        let kept = place.and_then(|place| place.after());
        Ok(StreamRequest {
            after: kept.or(self.after),
            since_ms: self.period.since_ms().filter(|_| kept.is_none()),
            until_ms: self.period.until_ms(),
            secret: self.secret.clone(),
            ..StreamRequest::default()
        })
    }

    /// Hands events on until there are no more, or nobody reads them.
    pub async fn hand_on<const COLUMNS: usize>(
        &self,
        follower: Follower,
        format: Format,
        headings: [&str; COLUMNS],
        row: impl Fn(&Received) -> Result<[String; COLUMNS], Failure>,
    ) -> Result<(), Failure> {
        if let Some(webhook) = self.webhook.open(self.connection.timeout())? {
            let deliver = async |received: &Received| webhook.deliver(received).await.map(|()| true);
            return self.hand_each_on(follower, deliver).await;
        }
        let mut columns = Columns::default();
        if format == Format::Text && !format.write_line(&columns.line(headings))? {
            return Ok(());
        }
        self.hand_each_on(follower, async |received: &Received| {
            print(received, format, &mut columns, &row)
        })
        .await
    }

    /// Hands events to this until there are no more, or it says that nobody reads them.
    pub async fn hand_each_on(
        &self,
        mut follower: Follower,
        mut take: impl AsyncFnMut(&Received) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let mut place = self.state.as_deref().map(Place::open).transpose()?;
        while let Some(followed) = follower.next().await? {
            if let Some(received) = &followed.event
                && !take(received).await?
            {
                return Ok(());
            }
            if let Some(place) = &mut place {
                place.move_to(followed.after)?;
            }
        }
        Ok(())
    }
}

/// Prints an event. False: nobody reads them any more.
fn print<const COLUMNS: usize>(
    received: &Received,
    format: Format,
    columns: &mut Columns<COLUMNS>,
    row: impl Fn(&Received) -> Result<[String; COLUMNS], Failure>,
) -> Result<bool, Failure> {
    match format {
        Format::Json => format.write_line(&received.json),
        Format::Text if received.event.kind == PrunedEvent::KIND => tell_pruned(received).map(|()| true),
        Format::Text => format.write_line(&columns.line(cells(&row(received)?))),
    }
}

/// Says on standard error that events are gone.
fn tell_pruned(received: &Received) -> Result<(), Failure> {
    let PrunedEvent { first, last } = data(received)?;
    eprintln!("Events {first} to {last} are gone: they were pruned.");
    Ok(())
}

/// An event's own part.
pub fn data<T: serde::de::DeserializeOwned>(received: &Received) -> Result<T, Failure> {
    let data = serde_json::from_value(received.event.data.clone());
    data.map_err(|error| Failure::Other(format!("an event cannot be understood: {error}")))
}
