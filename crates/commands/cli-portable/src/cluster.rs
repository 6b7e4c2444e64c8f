//! `conclave cluster`: membership changes, leadership transfer and replica verification.

use super::{
    CliError,
    connection::Connection,
    input::Confirmation,
    output::{Format, table},
    progress::{Progress, to_mib},
    standby, units,
};
use clap::{Args, Subcommand};
use conclave_backoff::Backoff;
use conclave_client::{Client, ClientError};
use conclave_proto::messages::{
    AddMember, ClusterMembers, MemberChanged, MemberEntry, MemberId, Standby, Standbys, Status,
    TransferLeadership, Verification,
};
use futures::{FutureExt, future::LocalBoxFuture};
use serde::Serialize;
use std::{
    future::Future,
    io::{self, IsTerminal},
    time::Duration,
};
use tokio::time::Instant;

/// Show and change the cluster's members and public address
#[derive(Args, Debug)]
pub struct Cluster {
    #[command(subcommand)]
    pub(crate) action: Action,
}

// No doc comment: clap would make it the description of the command.
#[derive(Subcommand, Debug)]
pub enum Action {
    Show(crate::cluster_settings::Show),
    Update(crate::cluster_settings::Update),
    /// List the members
    List {
        #[command(flatten)]
        connection: Connection,
    },
    /// Add a node as a learner. It must be running with an empty data directory
    Add {
        /// The node's `node_name`
        name: String,
        /// Add it as a standby, which receives every write but never votes and cannot be promoted
        #[arg(long)]
        standby: bool,
        #[command(flatten)]
        long: WaitOptions,
    },
    /// Promote a learner that has caught up to a voter
    Promote {
        /// The member's ID or name
        member: String,
        #[command(flatten)]
        long: WaitOptions,
    },
    /// Remove a member. Fails if the remaining members would have no quorum
    Remove {
        /// The member's ID or name
        member: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        long: WaitOptions,
    },
    /// Replace a member with the node of the same name that is running with an empty data directory
    Replace {
        /// The old member's ID or name
        member: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        long: WaitOptions,
    },
    /// Transfer leadership to another member
    Transfer {
        /// The new leader's ID or name. Default: the most up-to-date voter
        member: Option<String>,
        #[command(flatten)]
        long: WaitOptions,
    },
    CorrectTime(crate::cluster_time::CorrectTime),
    /// Scan every node's stored state, and fail if the replicas differ
    ///
    /// Each node reads at most 128 MiB per second.
    Verify {
        /// How long to wait for the result
        #[arg(long = "max-wait", alias = "wait-s", value_name = "DURATION", default_value = "1h",
              value_parser = units::seconds(1..=3_600))]
        wait_s: u64,
        #[command(flatten)]
        connection: Connection,
    },
}

/// The options of a long-running operation.
#[derive(Args, Debug)]
pub struct WaitOptions {
    /// How long to wait for the result
    #[arg(long = "max-wait", alias = "wait-s", value_name = "DURATION", default_value = "1m",
          value_parser = units::seconds(1..=3_600))]
    wait_s: u64,
    #[command(flatten)]
    connection: Connection,
}

impl WaitOptions {
    fn timeout_ms(&self) -> Option<u64> {
        Some(self.wait_s * 1_000)
    }

    fn waiting_client(&self) -> Result<Client, CliError> {
        waiting_client(&self.connection, self.wait_s)
    }
}

/// A client whose timeout is slightly longer than the node's, so that the node can report the outcome.
fn waiting_client(connection: &Connection, wait_s: u64) -> Result<Client, CliError> {
    Ok(connection.client()?.with_timeout(Duration::from_secs(wait_s + 5)))
}

impl Action {
    /// The future is boxed, so that it is compiled only in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        self.dispatch(format).boxed_local()
    }

    async fn dispatch(self, format: Format) -> Result<(), CliError> {
        match self {
            Self::Show(command) => command.run(format).await,
            Self::Update(command) => command.run(format).await,
            Self::CorrectTime(command) => command.run(format).await,
            Self::List { connection } => list(&connection.client()?, format).await,
            Self::Add { name, standby, long } => add(&name, standby, &long, format).await,
            Self::Promote { member, long } => {
                let client = long.waiting_client()?;
                let request = resolve_member(&client, &member, &long, RoleFilter::Learner).await?;
                let response = watch_members(
                    format,
                    &client,
                    format!("promoting {member}"),
                    client.promote_member(&request),
                )
                .await?;
                let names = MemberNames::fetch(&client, format).await;
                report(format, response, |id| {
                    format!("{} is now a voter", names.label(id))
                })
            }
            Self::Remove {
                member,
                confirmation,
                long,
            } => {
                let client = long.waiting_client()?;
                let request = resolve_member(&client, &member, &long, RoleFilter::Any).await?;
                let label = MemberNames::fetch(&client, format).await.label(request.id);
                confirmation.require(&format!("Member {label} will be removed permanently."))?;
                let response = watch_members(
                    format,
                    &client,
                    format!("removing {member}"),
                    client.remove_member(&request),
                )
                .await?;
                report(format, response, |_| format!("{label} is removed"))
            }
            Self::Replace {
                member,
                confirmation,
                long,
            } => {
                let client = long.waiting_client()?;
                let request = resolve_member(&client, &member, &long, RoleFilter::Voter).await?;
                let label = MemberNames::fetch(&client, format).await.label(request.id);
                confirmation.require(&format!(
                    "Member {label} will be removed permanently and replaced."
                ))?;
                let response = watch_members(
                    format,
                    &client,
                    format!("replacing {member}"),
                    client.replace_member(&request),
                )
                .await?;
                report(format, response, |id| format!("{label} is replaced by {id}"))
            }
            Self::Transfer { member, long } => transfer(member.as_deref(), &long, format).await,
            Self::Verify { wait_s, connection } => verify(&connection, wait_s, format).await,
        }
    }
}

async fn add(name: &str, standby: bool, long: &WaitOptions, format: Format) -> Result<(), CliError> {
    let client = long.waiting_client()?;
    let request = AddMember {
        name: name.to_owned(),
        timeout_ms: long.timeout_ms(),
    };
    let addition = async {
        match standby {
            true => client.add_standby(&request).await,
            false => client.add_member(&request).await,
        }
    };
    let response = watch_members(format, &client, format!("adding {name}"), addition).await?;
    let role = if standby { "standby" } else { "learner" };
    report(format, response, |id| format!("{name} is a {role} with id {id}"))
}

async fn transfer(member: Option<&str>, long: &WaitOptions, format: Format) -> Result<(), CliError> {
    let client = long.waiting_client()?;
    let to = match member {
        Some(member) => Some(resolve_member(&client, member, long, RoleFilter::Voter).await?.id),
        None => None,
    };
    let request = TransferLeadership {
        to,
        timeout_ms: long.timeout_ms(),
    };
    let response = watch_members(
        format,
        &client,
        "transferring leadership".into(),
        client.transfer_leadership(&request),
    )
    .await?;
    let names = MemberNames::fetch(&client, format).await;
    report(format, response, |id| {
        format!("{} is now the leader", names.label(id))
    })
}

async fn verify(connection: &Connection, wait_s: u64, format: Format) -> Result<(), CliError> {
    let client = waiting_client(connection, wait_s)?;
    let poll_client = client.with_timeout(POLL_TIMEOUT);
    let verification = watch(
        format,
        "scanning every node's state".into(),
        client.verify(),
        async |progress: &Progress| {
            let statuses = statuses(&poll_client).await;
            let scans = statuses.iter().filter_map(|status| status.verification);
            // The nodes scan concurrently, so the slowest one determines the ETA.
            if let Some(slowest) = scans.min_by_key(|scan| scan.scanned_bytes) {
                progress.set_position(slowest.scanned_bytes, slowest.total_bytes);
            }
            describe_scan_progress(&statuses)
        },
    )
    .await?;
    report_verification(format, &verification)
}

async fn list(client: &Client, format: Format) -> Result<(), CliError> {
    let members = best_member_list(client).await?;
    let standbys = match members.members.iter().all(|member| member.voter) {
        true => Standbys::default(),
        false => standby::fetch(client).await,
    };
    let list = MemberList {
        members: &members,
        standbys: &standbys.standbys,
    };
    format.print(&list, || {
        let rows: Vec<_> = members
            .members
            .iter()
            .map(|member| row(&members, member, standbys.get(member.id).is_some()))
            .collect();
        let table = table(
            [
                "ID",
                "NAME",
                "ADDRESS",
                "ROLE",
                "LOG-INDEX",
                "BEHIND",
                "LAST HEARD",
                "DISK",
            ],
            &rows,
        );
        let lags = standbys.standbys.iter().map(standby::describe);
        [table].into_iter().chain(lags).collect::<Vec<_>>().join("\n")
    })?;
    let leader = members
        .members
        .iter()
        .find(|member| members.leader_id == Some(member.id));
    if let Some(leader) = leader.filter(|_| format == Format::Text && !has_progress(&members)) {
        format.print_stderr(&format!(
            "Only the leader, {}, knows the members' progress. To see it, add the leader's API address to --addresses.",
            leader.name
        ));
    }
    Ok(())
}

fn has_progress(members: &ClusterMembers) -> bool {
    members
        .members
        .iter()
        .any(|member| member.matched_index.is_some())
}

/// The JSON output of `cluster list`.
#[derive(Serialize)]
struct MemberList<'a> {
    #[serde(flatten)]
    members: &'a ClusterMembers,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    standbys: &'a [Standby],
}

/// Returns the leader's view of the members if it is reachable, because only the leader knows replication
/// progress.
async fn best_member_list(client: &Client) -> Result<ClusterMembers, ClientError> {
    let first_list = client.members().await?;
    if has_progress(&first_list) {
        return Ok(first_list);
    }
    for position in 0..client.addresses().len() {
        let response = client
            .at(position)
            .with_timeout(Duration::from_secs(2))
            .members()
            .await;
        if let Some(members) = response.ok().filter(has_progress) {
            return Ok(members);
        }
    }
    Ok(first_list)
}

fn row(members: &ClusterMembers, member: &MemberEntry, is_standby: bool) -> [String; 8] {
    let role = match (members.leader_id == Some(member.id), member.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) if is_standby => "standby",
        (false, false) => "learner",
    };
    let number_cell = |number: Option<u64>, unit: &str| {
        number.map_or_else(|| "-".to_owned(), |number| format!("{number}{unit}"))
    };
    [
        member.id.to_string(),
        member.name.clone(),
        member.address.clone(),
        role.to_owned(),
        number_cell(member.matched_index, ""),
        number_cell(member.behind_bytes, " bytes"),
        number_cell(member.last_acknowledged_ms, " ms ago"),
        match member.disk_below_reserve {
            Some(true) => "below its reserve",
            Some(false) => "has space",
            None => "-",
        }
        .to_owned(),
    ]
}

/// Resolves a member's ID or name. While a node is being replaced, two members have its name: the old voter
/// and the new learner. `part` then selects one.
async fn resolve_member(
    client: &Client,
    member: &str,
    long: &WaitOptions,
    part: RoleFilter,
) -> Result<MemberId, CliError> {
    let timeout_ms = long.timeout_ms();
    if let Ok(id) = member.parse() {
        return Ok(MemberId { id, timeout_ms });
    }
    let mut candidates = confirmed_members(client, Duration::from_secs(long.wait_s))
        .await?
        .members;
    candidates.retain(|entry| entry.name == member);
    if candidates.len() > 1 {
        candidates.retain(|entry| match part {
            RoleFilter::Any => true,
            RoleFilter::Voter => entry.voter,
            RoleFilter::Learner => !entry.voter,
        });
    }
    let ids: Vec<u64> = candidates.iter().map(|entry| entry.id).collect();
    match ids[..] {
        [id] => Ok(MemberId { id, timeout_ms }),
        [] => Err(ClientError::NotFound(format!(
            "no member is called {member:?}; see `conclave cluster list`"
        ))
        .into()),
        _ => Err(CliError::Usage(format!(
            "several members are called {member:?} ({ids:?}); specify one by its ID"
        ))),
    }
}

/// Returns a quorum-confirmed member list. A partitioned or newly added node may have missed the latest
/// change, so it cannot tell that a member does not exist.
async fn confirmed_members(client: &Client, timeout: Duration) -> Result<ClusterMembers, ClientError> {
    let deadline = Instant::now() + timeout;
    let mut members = client.members().await?;
    for position in (0..client.addresses().len()).cycle() {
        if !members.unconfirmed {
            return Ok(members);
        }
        if Instant::now() >= deadline {
            break;
        }
        let node = client.at(position).with_timeout(POLL_TIMEOUT);
        match node.members().await {
            Ok(response) => members = response,
            Err(_) => tokio::time::sleep(POLL_INTERVAL_MIN).await,
        }
    }
    let reason = "cannot look up the member by name, because no quorum confirmed the member list; check `conclave \
         status`";
    Err(ClientError::Unavailable(reason.to_owned()))
}

/// The members' names, for a user at a terminal. Scripts get bare IDs.
struct MemberNames(Vec<MemberEntry>);

impl MemberNames {
    /// A failed request only leaves the names out.
    async fn fetch(client: &Client, format: Format) -> Self {
        if format == Format::Json || !io::stdout().is_terminal() {
            return Self(Vec::new());
        }
        let members = client.with_timeout(POLL_TIMEOUT).members().await;
        Self(members.map(|list| list.members).unwrap_or_default())
    }

    fn label(&self, id: u64) -> String {
        let member = self.0.iter().find(|member| member.id == id);
        member.map_or_else(|| id.to_string(), |member| format!("{} (ID {id})", member.name))
    }
}

/// Selects among members with the same name.
#[derive(Clone, Copy)]
enum RoleFilter {
    Any,
    Voter,
    Learner,
}

/// Waits for a membership change, and shows the learners' progress.
async fn watch_members<T>(
    format: Format,
    client: &Client,
    message: String,
    change: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, CliError> {
    let poll_client = client.with_timeout(POLL_TIMEOUT);
    watch(format, message, change, async |progress: &Progress| {
        let members = best_member_list(&poll_client).await.ok()?;
        let snapshot = |member: &MemberEntry| member.snapshot_sent_bytes.zip(member.snapshot_total_bytes);
        let (sent_bytes, total) = members.members.iter().find_map(snapshot).unwrap_or_default();
        progress.set_position(sent_bytes, total);
        describe_learner_lag(&members)
    })
    .await
}

/// Waits for a long operation and polls its progress. Each poll writes an audit entry, so polls back off, and
/// are skipped if progress is not displayed.
async fn watch<T>(
    format: Format,
    message: String,
    work: impl Future<Output = Result<T, ClientError>>,
    poll: impl AsyncFn(&Progress) -> Option<String>,
) -> Result<T, CliError> {
    let progress = Progress::start(format, message.clone());
    let mut work = std::pin::pin!(work);
    if !progress.is_shown() {
        return Ok(work.await?);
    }
    let mut backoff = Backoff::new(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX).growing_by_percent(50);
    loop {
        tokio::select! {
            result = &mut work => return Ok(result?),
            () = tokio::time::sleep(backoff.pause()) => {}
        }
        tokio::select! {
            result = &mut work => return Ok(result?),
            detail = poll(&progress) => {
                let line = detail.map_or_else(|| message.clone(), |detail| format!("{message}: {detail}"));
                progress.set_message(line);
            }
        }
    }
}

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(500);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The timeout of a progress poll, so that a node that is down does not block the display.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// The status of each configured node that responds.
async fn statuses(client: &Client) -> Vec<Status> {
    let requests = (0..client.addresses().len()).map(|position| {
        let node = client.at(position);
        async move { node.status().await.ok() }
    });
    futures::future::join_all(requests)
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Describes each node's progress in a verification.
fn describe_scan_progress(statuses: &[Status]) -> Option<String> {
    let lines: Vec<String> = statuses
        .iter()
        .filter_map(|status| {
            let progress = status.verification?;
            Some(format!(
                "{} read {} of about {} MiB",
                status.node_name,
                to_mib(progress.scanned_bytes),
                to_mib(progress.total_bytes)
            ))
        })
        .collect();
    (!lines.is_empty()).then(|| lines.join(", "))
}

fn describe_learner_lag(members: &ClusterMembers) -> Option<String> {
    let furthest = members
        .members
        .iter()
        .filter_map(|member| member.matched_index)
        .max()?;
    let learners = members.members.iter().filter(|member| !member.voter);
    let lines: Vec<String> = learners
        .map(|member| {
            if let (Some(sent_bytes), Some(total)) = (member.snapshot_sent_bytes, member.snapshot_total_bytes)
            {
                let (sent_mib, total) = (to_mib(sent_bytes), to_mib(total));
                return format!(
                    "{} has received {sent_mib} of {total} MiB of a snapshot",
                    member.name
                );
            }
            let entries = furthest.saturating_sub(member.matched_index.unwrap_or(0));
            format!("{} is {entries} entries behind", member.name)
        })
        .collect();
    (!lines.is_empty()).then(|| lines.join(", "))
}

fn report(format: Format, response: MemberChanged, text: impl FnOnce(u64) -> String) -> Result<(), CliError> {
    format.print(&response, || text(response.id))
}

fn report_verification(format: Format, verification: &Verification) -> Result<(), CliError> {
    let short = |digest: &Option<String>| {
        digest
            .as_deref()
            .map_or("-", |digest| digest.get(..16).unwrap_or(digest))
            .to_owned()
    };
    format.print(verification, || {
        let rows: Vec<_> = verification
            .nodes
            .iter()
            .map(|node| {
                [
                    node.id.to_string(),
                    node.name.clone(),
                    node.index
                        .map_or_else(|| "-".to_owned(), |index| index.to_string()),
                    short(&node.scanned),
                    short(&node.running),
                    node.error.clone().unwrap_or_else(|| "scanned".to_owned()),
                ]
            })
            .collect();
        table(["ID", "NAME", "INDEX", "SCANNED", "RUNNING", "RESULT"], &rows)
    })?;
    if verification.agreed {
        if format == Format::Text {
            super::output::write_line("All nodes agree.")?;
        }
        return Ok(());
    }
    Err(CliError::Other(
        "verification failed: the replicas differ, or a node could not be scanned".into(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_proto::messages::VerificationProgress;

    #[test]
    fn progress_shows_counts() {
        let learner = |matched_index| MemberEntry {
            id: 4,
            name: "node-4".into(),
            address: "a:1".into(),
            voter: false,
            matched_index,
            last_acknowledged_ms: None,
            behind_bytes: None,
            disk_below_reserve: None,
            snapshot_sent_bytes: None,
            snapshot_total_bytes: None,
        };
        let leader = MemberEntry {
            id: 1,
            name: "node-1".into(),
            voter: true,
            ..learner(Some(100))
        };
        let members = |learner: MemberEntry| {
            let members = serde_json::json!({
                "cluster_id": "c", "leader_id": 1, "term": 2, "joint": false,
                "members": [leader.clone(), learner]
            });
            serde_json::from_value::<ClusterMembers>(members).expect("members")
        };
        assert_eq!(
            describe_learner_lag(&members(learner(Some(58)))).as_deref(),
            Some("node-4 is 42 entries behind")
        );
        assert_eq!(
            describe_learner_lag(&members(learner(None))).as_deref(),
            Some("node-4 is 100 entries behind")
        );
        let receiving = MemberEntry {
            snapshot_sent_bytes: Some(3 << 20),
            snapshot_total_bytes: Some(40 << 20),
            ..learner(None)
        };
        assert_eq!(
            describe_learner_lag(&members(receiving)).as_deref(),
            Some("node-4 has received 3 of 40 MiB of a snapshot")
        );

        let status = |scanned_bytes: Option<u64>| {
            let mut status = super::super::status::tests::status("digest");
            status.verification = scanned_bytes.map(|scanned_bytes| VerificationProgress {
                scanned_bytes,
                total_bytes: 300 << 20,
            });
            status
        };
        assert_eq!(describe_scan_progress(&[status(None)]), None);
        assert_eq!(
            describe_scan_progress(&[status(Some(7 << 20)), status(None)]).as_deref(),
            Some("node-1 read 7 of about 300 MiB")
        );
    }
}
