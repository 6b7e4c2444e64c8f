//! Reads the events that an undo reverses, and what happened to their objects afterwards.

use super::{memberships, mounts, namespaces, obstacle, selection};
use conclave_proto::{
    history::{
        ConfigurationEvent, ConfigurationFilter, HistoryEvent, HistoryGap, HistoryPage, HistoryQuery,
        SecretAction, SecretEvent, SecretFilter,
    },
    messages::ErrorCode,
    store::Location,
    tasks::undo::{UndoObstacle, UndoReport, UndoRequest},
};
use conclave_tasks::{Api, TaskError};
use conclave_types::{plaintext, time::format_time_ms};
use http::Method;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The limits of one query, whose results a task holds in memory.
const EVENTS_MAX: usize = 100_000;
const RESPONSE_BYTES_MAX: usize = 128 << 20;

/// The objects that an undo concerns.
#[derive(Default)]
pub(super) struct Timelines {
    pub(super) secrets: Vec<Timeline<SecretEvent>>,
    pub(super) objects: Vec<Timeline<ConfigurationEvent>>,
    /// The other configuration that changed in the same period.
    pub(super) other_objects: Vec<Timeline<ConfigurationEvent>>,
    /// See [`HistoryPage::hidden_parents`].
    pub(super) hidden_parents: BTreeMap<String, BTreeSet<String>>,
}

/// The events of one object since the first that is reversed, oldest first. It is never empty.
pub(super) struct Timeline<E>(pub(super) Vec<Entry<E>>);

pub(super) struct Entry<E> {
    pub(super) event: E,
    pub(super) subject: String,
    /// See [`HistoryEvent::summary`].
    pub(super) summary: String,
    pub(super) time_ms: u64,
    pub(super) change: Arc<ChangeName>,
    /// Whether the undo reverses it.
    pub(super) is_selected: bool,
}

pub(super) struct ChangeName {
    pub(super) id: String,
    pub(super) title: Option<String>,
    /// Its title and author in parentheses, if it has any.
    details: String,
}

impl ChangeName {
    /// If it has the title of an undo: the ID of the reversed change, or `to TIME`. Any caller can choose that title.
    pub(super) fn undone(&self) -> Option<&str> {
        self.title.as_deref()?.strip_prefix("undo ")
    }

    pub(super) fn is_undo(&self) -> bool {
        self.undone().is_some()
    }
}

/// The result of a query, oldest first.
#[derive(Default)]
pub(super) struct Events {
    secrets: Vec<Entry<SecretEvent>>,
    pub(super) objects: Vec<Entry<ConfigurationEvent>>,
    pub(super) gaps: Vec<HistoryGap>,
    pub(super) is_restricted: bool,
    pub(super) has_hidden_events: bool,
    hidden_parents: BTreeMap<String, BTreeSet<String>>,
}

impl Timelines {
    pub(super) async fn read(
        api: &Api,
        request: &UndoRequest,
        report: &mut UndoReport,
    ) -> Result<Self, TaskError> {
        let change = request.change.as_deref();
        let query = HistoryQuery {
            change: request.change.clone(),
            since_ms: request.to_ms,
            secrets: request.secrets.clone(),
            configuration: request.configuration.clone(),
            ..HistoryQuery::default()
        };
        let mut selected = match Events::read(api, query, change).await {
            // History knows only present paths, but a mount or namespace may have had this one at that time.
            Err(mut error) if error.code == ErrorCode::NotFound => {
                if request.secrets.is_some() {
                    error
                        .message
                        .push_str("; `conclave history --kind mount` shows whether it was moved or deleted");
                }
                return match check_location(api, request, report).await {
                    Ok(false) => Ok(Self::default()),
                    _ => Err(error),
                };
            }
            events => events?,
        };
        let starts = [
            selected.secrets.first().map(|entry| entry.time_ms),
            selected.objects.first().map(|entry| entry.time_ms),
        ];
        let Some(since_ms) = request.to_ms.or(starts.into_iter().flatten().min()) else {
            let change = change.unwrap_or_default();
            return Err(TaskError::not_found(format!(
                "no change {change} was found among the selected objects that you may see; if it changed others, select \
                 those, or ask someone who may read them or who has `audit`. `conclave history retention` shows how long \
                 changes are kept"
            )));
        };
        let has_name = request.secrets.iter().any(|filter| filter.name.is_some())
            || request
                .configuration
                .iter()
                .any(|filter| filter.name.is_some() || filter.object.is_some());
        // History does not confirm that a hidden object has this name.
        let may_be_hidden = has_name && selected.is_restricted && starts == [None, None];
        if selected.has_hidden_events || may_be_hidden {
            let reason = "the plan lacks any that changed; ask someone who may read them, or who has `audit`";
            report
                .obstacles
                .push(obstacle("objects that you may not read", reason));
        }
        selected.report_omissions(since_ms, change, report)?;
        // The events may be those of another namespace or mount, which must stay as it is.
        if !check_location(api, request, report).await? {
            return Ok(Self::default());
        }
        memberships::check(api, request, since_ms, report).await?;
        if let Some(to_ms) = request.to_ms {
            namespaces::check_children(api, &selected.objects, to_ms, report).await?;
            mounts::check_all(api, request, to_ms, &mut selected.objects, report).await?;
            if starts == [None, None] && report.obstacles.is_empty() {
                selection::require_past(to_ms)?;
                selection::check_existence(api, request, to_ms, report).await?;
            }
        }

        let mut secrets = Vec::new();
        let has_move = selected
            .secrets
            .iter()
            .any(|entry| entry.event.action == SecretAction::Move);
        if change.is_some() || has_move {
            let ids: BTreeSet<String> = selected
                .secrets
                .iter()
                .map(|entry| entry.event.id.clone())
                .collect();
            for filter in secret_filters(&selected.secrets) {
                secrets.extend(follow_moves(api, &ids, filter, since_ms, change).await?);
            }
        }
        let mut configuration_events = Events::default();
        if !selected.objects.is_empty() {
            let configuration = Some(ConfigurationFilter::default());
            let query = HistoryQuery {
                configuration,
                since_ms: Some(since_ms),
                ..HistoryQuery::default()
            };
            configuration_events = Events::read(api, query, change).await?;
        }
        let (secrets, _) = timelines(selected.secrets, secrets, |event| &event.id);
        let (objects, other_objects) = timelines(selected.objects, configuration_events.objects, |event| {
            &event.object
        });
        Ok(Self {
            secrets,
            objects,
            other_objects,
            hidden_parents: configuration_events.hidden_parents,
        })
    }
}

impl<E> Timeline<E> {
    /// The oldest event to reverse.
    pub(super) fn first(&self) -> &Entry<E> {
        &self.0[0]
    }

    /// The newest event to reverse.
    pub(super) fn last_selected(&self) -> &E {
        self.selected().next_back().unwrap_or(&self.first().event)
    }

    pub(super) fn latest(&self) -> &Entry<E> {
        &self.0[self.0.len() - 1]
    }

    pub(super) fn selected(&self) -> impl DoubleEndedIterator<Item = &E> {
        self.0
            .iter()
            .filter(|entry| entry.is_selected)
            .map(|entry| &entry.event)
    }

    /// The events of other changes.
    pub(super) fn others(&self) -> impl DoubleEndedIterator<Item = &E> {
        self.0
            .iter()
            .filter(|entry| !entry.is_selected)
            .map(|entry| &entry.event)
    }

    /// The events of other changes that happened between two to reverse.
    pub(super) fn interleaved(&self) -> impl Iterator<Item = &E> {
        let entries = self.0.iter().rev().skip_while(|entry| !entry.is_selected);
        entries
            .filter(|entry| !entry.is_selected)
            .map(|entry| &entry.event)
    }

    /// Names the last of the other changes.
    pub(super) fn conflict(&self, subject: &str) -> UndoObstacle {
        let Some(entry) = self.0.iter().rfind(|entry| !entry.is_selected) else {
            return obstacle(subject, "it is no longer as these changes left it");
        };
        let (ChangeName { id, details, .. }, time) = (&*entry.change, format_time_ms(entry.time_ms));
        UndoObstacle {
            change: Some(id.clone()),
            ..obstacle(
                subject,
                format!("it was changed again at {time}, by change {id}{details}"),
            )
        }
    }
}

/// Lists an obstacle, and returns false, unless the selected namespace and mount are those of the time to return to.
async fn check_location(
    api: &Api,
    request: &UndoRequest,
    report: &mut UndoReport,
) -> Result<bool, TaskError> {
    let Some(to_ms) = request.to_ms else {
        return Ok(true);
    };
    let obstacle_count = report.obstacles.len();
    namespaces::check_location(api, request, to_ms, report).await?;
    if report.obstacles.len() == obstacle_count {
        mounts::check_location(api, request, to_ms, report).await?;
    }
    Ok(report.obstacles.len() == obstacle_count)
}

/// The events of these secrets in one mount under all the names that they had, oldest first.
async fn follow_moves(
    api: &Api,
    ids: &BTreeSet<String>,
    mut filter: SecretFilter,
    since_ms: u64,
    selected_change: Option<&str>,
) -> Result<Vec<Entry<SecretEvent>>, TaskError> {
    loop {
        let query = HistoryQuery {
            since_ms: Some(since_ms),
            secrets: Some(filter.clone()),
            ..HistoryQuery::default()
        };
        let mut entries = Events::read(api, query, selected_change).await?.secrets;
        entries.retain(|entry| ids.contains(&entry.event.id));
        match secret_filters(&entries).pop() {
            Some(wider) if wider.prefix.len() < filter.prefix.len() => filter = wider,
            _ => return Ok(entries),
        }
    }
}

/// The events of an object at or after this time, oldest first.
pub(super) async fn object_events(
    api: &Api,
    object: &str,
    since_ms: u64,
) -> Result<Vec<ConfigurationEvent>, TaskError> {
    let filter = ConfigurationFilter {
        object: Some(object.to_owned()),
        ..ConfigurationFilter::default()
    };
    configuration_events(api, filter, since_ms).await
}

/// The matching events at or after this time, oldest first.
pub(super) async fn configuration_events(
    api: &Api,
    filter: ConfigurationFilter,
    since_ms: u64,
) -> Result<Vec<ConfigurationEvent>, TaskError> {
    let events = Events::of_configuration(api, filter, since_ms, None).await?;
    Ok(events.objects.into_iter().map(|entry| entry.event).collect())
}

impl Events {
    /// The matching events at or after this time, of one change or of all.
    pub(super) async fn of_configuration(
        api: &Api,
        filter: ConfigurationFilter,
        since_ms: u64,
        change: Option<&str>,
    ) -> Result<Self, TaskError> {
        let query = HistoryQuery {
            change: change.map(str::to_owned),
            since_ms: Some(since_ms),
            configuration: Some(filter),
            ..HistoryQuery::default()
        };
        Self::read(api, query, None).await
    }

    /// The events of the mounts or namespaces at a path in `namespace`.
    pub(super) async fn at_path(
        api: &Api,
        namespace: &str,
        kind: &str,
        path: &str,
        since_ms: u64,
    ) -> Result<Self, TaskError> {
        let filter = selection::named_filter(namespace, kind, path);
        let mut events = Self::of_configuration(api, filter, since_ms, None).await?;
        // The filter ignores case, unlike paths.
        events
            .objects
            .retain(|entry| entry.event.name.trim_end_matches('/') == path);
        Ok(events)
    }

    /// For [`Self::at_path`]. A caller who sees one event of a path sees them all.
    pub(super) fn may_hide_replacement(&self) -> bool {
        self.has_hidden_events && self.objects.is_empty()
    }

    /// Without `selected_change`, all events are selected.
    async fn read(
        api: &Api,
        mut query: HistoryQuery,
        selected_change: Option<&str>,
    ) -> Result<Self, TaskError> {
        query.limit = Some(HistoryQuery::LIMIT_MAX);
        let (mut events, mut bytes) = (Self::default(), 0);
        loop {
            let reply = api
                .native(Method::POST, "history/list", plaintext::json(&query))
                .await?;
            let page: HistoryPage = reply.parse()?;
            for change in page.changes {
                let author = change.author.map(|author| format!("by {}", author.name));
                let details = Vec::from_iter(change.title.clone().into_iter().chain(author)).join(" ");
                let name = Arc::new(ChangeName {
                    id: change.id,
                    title: change.title,
                    details: if details.is_empty() {
                        details
                    } else {
                        format!(" ({details})")
                    },
                });
                let is_selected = selected_change.is_none_or(|id| id.eq_ignore_ascii_case(&name.id));
                for HistoryEvent {
                    time_ms,
                    subject,
                    summary,
                    secret,
                    configuration,
                    ..
                } in change.events
                {
                    let change = name.clone();
                    match (secret, configuration) {
                        (Some(event), _) => events.secrets.push(Entry {
                            event,
                            subject,
                            summary,
                            time_ms,
                            change,
                            is_selected,
                        }),
                        (None, Some(event)) => events.objects.push(Entry {
                            event,
                            subject,
                            summary,
                            time_ms,
                            change,
                            is_selected,
                        }),
                        (None, None) => {}
                    }
                }
            }
            for (id, parent_ids) in page.hidden_parents {
                events.hidden_parents.entry(id).or_default().extend(parent_ids);
            }
            events.has_hidden_events |= page.has_hidden_events;
            bytes += reply.body().len();
            if events.secrets.len() + events.objects.len() > EVENTS_MAX || bytes > RESPONSE_BYTES_MAX {
                let message = "nothing was changed, because too much has happened since; select fewer objects, as with --prefix";
                return Err(TaskError::new(ErrorCode::TooLarge, message));
            }
            HistoryGap::merge(&mut events.gaps, page.gaps);
            (events.is_restricted, query.after) = (page.is_restricted, page.next);
            if query.after.is_none() {
                sort(&mut events.secrets);
                sort(&mut events.objects);
                return Ok(events);
            }
        }
    }

    /// Fails if a gap hides how things were at the time to return to. A change can be undone as far as it is known.
    fn report_omissions(
        &self,
        since_ms: u64,
        change: Option<&str>,
        report: &mut UndoReport,
    ) -> Result<(), TaskError> {
        for gap in self.gaps.iter().filter(|gap| gap.until_ms > since_ms) {
            let is_harmless = match gap.cause.as_str() {
                // A restore discards the changes together with their history.
                "restore" => gap.from_ms.is_some_and(|from_ms| from_ms >= since_ms),
                // Events keep their order, and a change is not selected by its date.
                "misdated" => change.is_some(),
                _ => false,
            };
            match change {
                _ if is_harmless => report.warnings.push(gap.message.clone()),
                Some(change) => report.obstacles.push(obstacle(
                    &format!("change {change}"),
                    format!("history may lack a part of it ({})", gap.message),
                )),
                None => {
                    return Err(TaskError::conflict(format!(
                        "nothing was changed, because history has a gap since that time ({})",
                        gap.message
                    )));
                }
            }
        }
        Ok(())
    }
}

/// Pages are grouped by change, and changes can overlap.
fn sort<E>(newest_first: &mut [Entry<E>]) {
    newest_first.reverse();
    newest_first.sort_by_key(|entry| entry.time_ms);
}

/// For each mount, the narrowest filter that matches these events.
fn secret_filters(entries: &[Entry<SecretEvent>]) -> Vec<SecretFilter> {
    let mut mounts = BTreeMap::new();
    for Entry { event, .. } in entries {
        let Some(location) = &event.location else { continue };
        let (_, names) = mounts
            .entry(location.to_string())
            .or_insert_with(|| (location, BTreeSet::new()));
        names.extend(
            event
                .previous_name
                .as_deref()
                .into_iter()
                .chain([event.name.as_str()]),
        );
    }
    let filter = |(location, names): (&Location, BTreeSet<&str>)| SecretFilter {
        location: location.clone(),
        name: None,
        prefix: common_prefix(names.first().unwrap_or(&""), names.last().unwrap_or(&"")),
    };
    mounts.into_values().map(filter).collect()
}

pub(super) fn common_prefix(first: &str, last: &str) -> String {
    let pairs = first.chars().zip(last.chars());
    pairs
        .map_while(|(first, last)| (first == last).then_some(first))
        .collect()
}

/// The timelines of the objects in `selected`, and those of the other objects in `all`.
fn timelines<E>(
    selected: Vec<Entry<E>>,
    all: Vec<Entry<E>>,
    id: fn(&E) -> &String,
) -> (Vec<Timeline<E>>, Vec<Timeline<E>>) {
    let by_object = |entries: Vec<Entry<E>>| {
        let mut objects: BTreeMap<String, Vec<Entry<E>>> = BTreeMap::new();
        for entry in entries {
            objects.entry(id(&entry.event).clone()).or_default().push(entry);
        }
        objects
    };
    let mut all = by_object(all);
    let complete = |(id, selected): (String, Vec<Entry<E>>)| {
        let entries = all.remove(&id).into_iter().flatten();
        let entries: Vec<Entry<E>> = entries.skip_while(|entry| !entry.is_selected).collect();
        Timeline(if entries.is_empty() { selected } else { entries })
    };
    let timelines = by_object(selected).into_iter().map(complete).collect();
    (timelines, all.into_values().map(Timeline).collect())
}
