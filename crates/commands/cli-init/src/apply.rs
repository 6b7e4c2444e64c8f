//! `conclave init apply`: makes the membership changes that `add`, `replace` and `remove` recorded.
//!
//! Nodes join before others leave, and certificates are revoked last, so the cluster never has fewer working voters than
//! before. Each step looks at the cluster's state first, so the command can be repeated after any failure.

use crate::{
    BundleKind, ClusterDirectory, ClusterRecord, directory::DirectoryOption, registry, report::Report,
};
use clap::Args;
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, print_stderr},
    units,
};
use conclave_client::{Client, ClientError};
use conclave_pki::NodeName;
use conclave_proto::messages::{AddMember, ClusterMembers, MemberId, RevokeCertificate};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// How long a node waits for one membership change, before the state is read again.
const CHANGE_TIMEOUT_MS: u64 = 10_000;
/// The timeout of a query, which must not wait long for a node that is down.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Make the membership changes that `add`, `replace` and `remove` recorded
///
/// It makes the new nodes voters, updates the administrator's context, waits until they are unsealed, removes the old ones,
/// and revokes their node certificates. If it fails, run it again.
#[derive(Args, Debug)]
pub struct Apply {
    /// How long to wait for each node
    #[arg(long = "max-wait", value_name = "DURATION", default_value = "5m", value_parser = units::seconds(1..=86_400))]
    wait_s: u64,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    pub(crate) directory: DirectoryOption,
}

impl Apply {
    pub(crate) async fn run(
        self,
        directory: &mut ClusterDirectory,
        format: Format,
    ) -> Result<Report, CliError> {
        let mut cluster = directory.cluster.clone();
        let client = directory.client()?;
        if !cluster.leaving.is_empty() {
            let certificates = match cluster.leaving.len() {
                1 => "its certificates",
                _ => "their certificates",
            };
            self.confirmation.require(&format!(
                "{} will be removed permanently, and {certificates} revoked.",
                cluster.leaving.join(", ")
            ))?;
        } else if !cluster.revoking.is_empty() {
            self.confirmation
                .require("The certificates of the replaced nodes will be revoked permanently.")?;
        }
        let mut lines = Vec::new();
        let names = cluster.nodes.iter().map(|node| node.name.clone()).enumerate();
        let joining: Vec<_> = names.filter(|(_, name)| cluster.joining.contains(name)).collect();
        for (position, name) in &joining {
            repeat(
                self.wait_s,
                &format!("making {name} a voter"),
                format,
                async || advance_join(&client, *position, name).await,
            )
            .await?;
        }
        // Key holders need the new nodes' addresses to unseal them.
        directory.update_context()?;
        cluster
            .revoking
            .extend(unlisted_certificates(&client, directory).await?);
        for (position, name) in &joining {
            let node = client.at(*position);
            repeat(
                self.wait_s,
                &format!("waiting for {name} to unseal"),
                format,
                async || require_unsealed(&node).await,
            )
            .await?;
            check_certificate(&node, &cluster, name).await?;
            lines.push(format!("{name} is a voter."));
        }
        for name in &cluster.leaving {
            repeat(self.wait_s, &format!("removing {name}"), format, async || {
                advance_removal(&client, name).await
            })
            .await?;
            lines.push(format!(
                "{name} is no longer a member. Stop it, if it still runs."
            ));
        }
        for fingerprint in &cluster.revoking {
            let request = RevokeCertificate {
                certificate: None,
                fingerprint: Some(fingerprint.clone()),
                // An old host that still runs must be disconnected. No current node depends on it, as checked above.
                although_in_use: true,
            };
            client.revoke_certificate(&request).await?;
            lines.push(format!("The certificate {fingerprint} is revoked."));
        }
        lines.push(match cluster.has_pending_changes() {
            true => format!(
                "The context {} lists every node. Update your load balancer too.",
                cluster.context
            ),
            false => "No change is pending.".to_owned(),
        });
        let notes = Vec::from_iter(retire_single_node_bundle(directory)?);
        let record = &mut directory.cluster;
        record.has_started |= cluster.has_pending_changes();
        (record.joining, record.leaving, record.revoking) = (Vec::new(), Vec::new(), Vec::new());
        directory.save()?;
        Ok(Report {
            summary: lines.join("\n"),
            notes,
            ..Report::default()
        })
    }
}

/// Runs `step` until it finds nothing left to do.
pub(crate) async fn repeat(
    wait_s: u64,
    activity: &str,
    format: Format,
    step: impl AsyncFn() -> Result<bool, ClientError>,
) -> Result<(), CliError> {
    let deadline = Instant::now() + Duration::from_secs(wait_s);
    let mut last_reason = None;
    loop {
        let reason = match step().await {
            Ok(true) => return Ok(()),
            Err(error @ ClientError::Denied(_)) => return Err(error.into()),
            Ok(false) => "the change is not visible yet".to_owned(),
            Err(error) => {
                let reason = error.to_string();
                if format == Format::Text && last_reason.as_ref() != Some(&reason) {
                    print_stderr(&format!("Still {activity}: {reason}"));
                }
                reason
            }
        };
        if Instant::now() >= deadline {
            let message = format!("{activity} did not finish ({reason}). Run the command again to continue");
            return Err(ClientError::Unavailable(message).into());
        }
        last_reason = Some(reason);
        sleep(RETRY_PAUSE).await;
    }
}

/// Deletes the bundle of a single node that others have joined, and returns a warning. It lists no other node, so with an empty
/// data directory the node would bootstrap a second cluster.
fn retire_single_node_bundle(directory: &ClusterDirectory) -> Result<Option<String>, CliError> {
    let cluster = &directory.cluster;
    let members: Vec<_> = cluster
        .nodes
        .iter()
        .filter(|node| !cluster.joining.contains(&node.name))
        .collect();
    let is_growing = !cluster.joining.is_empty() && cluster.helm.is_none();
    let ([member], true) = (members.as_slice(), is_growing) else {
        return Ok(None);
    };
    directory.remove(&directory.node_file(&member.name, BundleKind::First))?;
    Ok(Some(format!(
        "If cluster.nodes in the node.toml of {name} lists only that node, add the new ones, and delete any copy of its bundle. \
         Otherwise {name} bootstraps a second, empty cluster if it loses its data.",
        name = member.name
    )))
}

/// Takes the next step towards the node at `position` being the only member of its name, and a voter. True if it is.
pub async fn advance_join(client: &Client, position: usize, name: &str) -> Result<bool, ClientError> {
    let status = client.at(position).with_timeout(QUERY_TIMEOUT).status().await;
    let status =
        status.map_err(|error| ClientError::Unavailable(format!("is its bundle installed? {error}")))?;
    if status.node_name != name {
        return Err(ClientError::Invalid(format!(
            "{} runs at its address",
            status.node_name
        )));
    }
    let (list, member_client) = confirmed_members(client).await?;
    let members: Vec<_> = list.members.iter().filter(|member| member.name == name).collect();
    let own = members.iter().find(|member| Some(member.id) == status.node_id);
    if status.node_id.is_some() && (own.is_none() || status.cluster_id != list.cluster_id) {
        return Err(ClientError::Invalid(
            "it has data, but is not a member; start it with an empty data directory".to_owned(),
        ));
    }
    let others = members.iter().filter(|member| Some(member.id) != status.node_id);
    let timeout_ms = Some(CHANGE_TIMEOUT_MS);
    match (own, others.max_by_key(|member| member.voter)) {
        (Some(own), None) if own.voter => return Ok(true),
        (Some(own), None) => {
            member_client
                .promote_member(&MemberId {
                    id: own.id,
                    timeout_ms,
                })
                .await?
        }
        (Some(own), Some(other)) if own.id < other.id => {
            return Err(ClientError::Invalid(
                "the old node still runs at its address".to_owned(),
            ));
        }
        (_, Some(predecessor)) => {
            let id = predecessor.id;
            member_client.replace_member(&MemberId { id, timeout_ms }).await?
        }
        (None, None) => {
            let name = name.to_owned();
            member_client.add_member(&AddMember { name, timeout_ms }).await?
        }
    };
    Ok(false)
}

/// A sealed node votes but serves nothing, so it cannot take another's place.
async fn require_unsealed(node: &Client) -> Result<bool, ClientError> {
    let status = node.with_timeout(QUERY_TIMEOUT).status().await?;
    if !status.sealed {
        return Ok(true);
    }
    let reason = status.sealed_reason.or(status.waits_for);
    Err(ClientError::Unavailable(
        reason.unwrap_or_else(|| "it is sealed".to_owned()),
    ))
}

/// The certificates that the nodes have seen for a removed or replaced node, and that `issued.txt` lacks because another copy of
/// the directory issued them.
async fn unlisted_certificates(
    client: &Client,
    directory: &ClusterDirectory,
) -> Result<BTreeSet<String>, CliError> {
    let cluster = &directory.cluster;
    let mut issued_by_subject = BTreeMap::new();
    for name in cluster.joining.iter().chain(&cluster.leaving) {
        let subject = subject_of(cluster, name)?;
        let issued = registry::fingerprints_of(&directory.path, &subject)?;
        // A node that is only added has nothing to revoke.
        if issued
            .iter()
            .any(|fingerprint| cluster.revoking.contains(fingerprint))
        {
            issued_by_subject.insert(subject, issued);
        }
    }
    let mut fingerprints = BTreeSet::new();
    if issued_by_subject.is_empty() {
        return Ok(fingerprints);
    }
    for position in 0..client.addresses().len() {
        let list = match client
            .at(position)
            .with_timeout(QUERY_TIMEOUT)
            .certificates()
            .await
        {
            Ok(list) => list,
            // A node that is down forgets what it has seen.
            Err(ClientError::Unavailable(_)) => continue,
            Err(error) => return Err(error.into()),
        };
        for certificate in list.certificates {
            let issued = certificate
                .name
                .and_then(|subject| issued_by_subject.get(&subject));
            if !certificate.revoked && issued.is_some_and(|issued| !issued.contains(&certificate.fingerprint))
            {
                fingerprints.insert(certificate.fingerprint);
            }
        }
    }
    Ok(fingerprints)
}

fn subject_of(cluster: &ClusterRecord, name: &str) -> Result<String, CliError> {
    let subject = NodeName::new(&cluster.name, name).map_err(|error| CliError::Invalid(error.to_string()))?;
    Ok(subject.to_string())
}

/// Removes a member of this name. True if there is none.
async fn advance_removal(client: &Client, name: &str) -> Result<bool, ClientError> {
    let (list, member_client) = confirmed_members(client).await?;
    let Some(member) = list.members.iter().find(|member| member.name == name) else {
        return Ok(true);
    };
    let request = MemberId {
        id: member.id,
        timeout_ms: Some(CHANGE_TIMEOUT_MS),
    };
    member_client.remove_member(&request).await.map(|_| false)
}

/// A member list that a quorum confirmed, and a client of the node that returned it.
pub(crate) async fn confirmed_members(client: &Client) -> Result<(ClusterMembers, Client), ClientError> {
    let mut failure = ClientError::Unavailable("no quorum confirmed the member list".to_owned());
    for position in 0..client.addresses().len() {
        let node = client.at(position);
        match node.with_timeout(QUERY_TIMEOUT).members().await {
            Ok(list) if !list.unconfirmed && !list.members.is_empty() => return Ok((list, node)),
            Err(error @ ClientError::Denied(_)) => failure = error,
            _ => {}
        }
    }
    Err(failure)
}

/// Fails if the node presents only certificates that are about to be revoked, because it is still the old node.
async fn check_certificate(node: &Client, cluster: &ClusterRecord, name: &str) -> Result<(), CliError> {
    if cluster.revoking.is_empty() {
        return Ok(());
    }
    let subject = Some(subject_of(cluster, name)?);
    let list = node.certificates().await?;
    // A node's own certificate has no source address.
    let mut own = list.certificates.iter().filter(|certificate| {
        certificate.name == subject && certificate.shown_from.is_none() && !certificate.revoked
    });
    match own.any(|certificate| !cluster.revoking.contains(&certificate.fingerprint)) {
        true => Ok(()),
        false => Err(ClientError::Unavailable(format!(
            "{name} still has its old certificate, so nothing was revoked. Install its new bundle, and run the command again"
        ))
        .into()),
    }
}
