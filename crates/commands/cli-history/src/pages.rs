//! Reads history, and joins the parts of a change that several pages have.

use clap::{Args, builder::RangedU64ValueParser};
use conclave_cli_io::{CliError, output::Format, period::Period};
use conclave_client::{Client, ClientError, KeyedClient, Repetition};
use conclave_proto::history::{HistoryChange, HistoryGap, HistoryPage, HistoryQuery};
use serde::{Serialize, de::DeserializeOwned};
use std::cmp::Reverse;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct Extent {
    #[command(flatten)]
    period: Period,
    /// The most changes to print
    #[arg(
        long,
        value_name = "N",
        default_value_t = HistoryQuery::LIMIT_DEFAULT,
        value_parser = RangedU64ValueParser::<usize>::new().range(1..=10_000)
    )]
    pub(crate) limit: usize,
}

/// The newest changes that match some queries. It is also the JSON output.
#[derive(Default, Serialize)]
pub(crate) struct Changes {
    pub(crate) changes: Vec<HistoryChange>,
    pub(crate) gaps: Vec<HistoryGap>,
    pub(crate) is_restricted: bool,
    /// Whether the limit left older changes out.
    has_more: bool,
}

impl Extent {
    pub(crate) fn query(&self) -> HistoryQuery {
        HistoryQuery {
            since_ms: self.period.since_ms(),
            until_ms: self.period.until_ms(),
            ..HistoryQuery::default()
        }
    }
}

impl Changes {
    pub(crate) async fn read(
        client: &Client,
        queries: impl IntoIterator<Item = HistoryQuery>,
        limit: usize,
    ) -> Result<Self, CliError> {
        let mut result = Self::default();
        for mut query in queries {
            // One more change shows that the last one has ended, and that there are more.
            query.limit = Some((limit + 1).min(HistoryQuery::LIMIT_MAX));
            let mut changes = Vec::new();
            loop {
                let page = read_page(client, &query).await?;
                join(&mut changes, page.changes);
                HistoryGap::merge(&mut result.gaps, page.gaps);
                (result.is_restricted, query.after) = (page.is_restricted, page.next);
                if query.after.is_none() || changes.len() > limit {
                    break;
                }
            }
            for change in &mut changes {
                drop_known_events(change, &result.changes);
            }
            join(&mut result.changes, changes);
        }
        for change in &mut result.changes {
            change.events.sort_by_key(|event| Reverse(event.time_ms));
        }
        result.changes.sort_by_key(|change| Reverse(change.time_ms));
        result.has_more = result.changes.len() > limit;
        result.changes.truncate(limit);
        Ok(result)
    }

    /// Prints the changes, and then what they may lack.
    pub(crate) fn print(&self, format: Format, text: fn(&[HistoryChange]) -> String) -> Result<(), CliError> {
        format.print(self, || match self.changes.is_empty() {
            true => String::new(),
            false => text(&self.changes),
        })?;
        if format == Format::Text {
            if self.changes.is_empty() {
                format.print_stderr(match self.omissions().next() {
                    None => "History has no such change.",
                    Some(_) => "No matching change was found, but there may have been one.",
                });
            }
            if self.has_more {
                format.print_stderr("There are older changes. Raise --limit, or use --until.");
            }
            self.omissions().for_each(|omission| format.warn(omission));
        }
        Ok(())
    }

    /// Sentences about what history does not know or show.
    pub(crate) fn omissions(&self) -> impl Iterator<Item = &str> {
        let restriction =
            "Without `audit`, you see only the objects that you may read now, and no other authors.";
        // A gap before the oldest listed change is among the older changes that the limit left out.
        let oldest = self.changes.last().filter(|_| self.has_more);
        let start_ms = oldest.map_or(0, |change| change.time_ms);
        let gaps = self.gaps.iter().filter(move |gap| gap.until_ms >= start_ms);
        let gaps = gaps.map(|gap| gap.message.as_str());
        gaps.chain(self.is_restricted.then_some(restriction))
    }
}

/// Two queries can select the same event, because a person has an entity's name and a printed one.
fn drop_known_events(change: &mut HistoryChange, known_changes: &[HistoryChange]) {
    let Some(known) = known_changes.iter().find(|known| known.id == change.id) else {
        return;
    };
    let count = change.events.len();
    change.events.retain(|event| {
        !known.events.iter().any(|other| {
            (&other.request_id, &other.subject, &other.summary)
                == (&event.request_id, &event.subject, &event.summary)
        })
    });
    change.event_count -= count - change.events.len();
}

fn join(changes: &mut Vec<HistoryChange>, parts: Vec<HistoryChange>) {
    for part in parts {
        let Some(change) = changes.iter_mut().find(|change| change.id == part.id) else {
            changes.push(part);
            continue;
        };
        change.time_ms = change.time_ms.max(part.time_ms);
        change.event_count += part.event_count;
        change.events.extend(part.events);
    }
}

pub(crate) async fn read_page(client: &Client, query: &HistoryQuery) -> Result<HistoryPage, ClientError> {
    let page = post(client, "history/list", query, Repetition::Harmless).await;
    page.map_err(ClientError::of_reading)
}

/// Posts to a route below `/conclave/v1/` with the client's own credential, which need not be a token.
pub async fn post<T: DeserializeOwned>(
    client: &Client,
    route: &str,
    request: &impl Serialize,
    repetition: Repetition,
) -> Result<T, ClientError> {
    let (client, path) = (KeyedClient::of_cluster(client), format!("/conclave/v1/{route}"));
    let response = match repetition {
        Repetition::Harmless => client.post(&path, request).await?,
        Repetition::Harmful => client.post_once(&path, request).await?,
    };
    match response.status.is_success() {
        true => response.read(),
        false => Err(response.native_error()),
    }
}
