//! `conclave init add`, `replace`, `remove` and `renew`. They work offline: they write bundles, and record the membership
//! changes that `apply` then makes. Each can be repeated.
//!
//! Invariant: a node's name never moves to another address. A node connects to the address in its own `cluster.nodes` in
//! preference to the one in the membership, so a moved name would need an edit and a restart on every other node. A name that is
//! missing there needs neither.

use crate::{
    BundleKind, ClusterDirectory, ClusterRecord, HelmRelease, Node,
    apply::Apply,
    directory::DirectoryOption,
    helm,
    hosts::{HostSpec, check_nodes, new_nodes},
    issue::{AUTHORITIES, CERTIFICATE_DAYS, Issuer},
    registry,
    report::{CHART, Report, kubectl},
};
use clap::{Args, Subcommand};
use conclave_cli_io::{CliError, output::Format};
use conclave_pki::NodeName;

// No doc comment: clap would make it the description of `conclave init`.
#[derive(Subcommand, Debug)]
pub enum Change {
    Add(Add),
    Replace(Replace),
    Remove(Remove),
    Apply(Apply),
    Renew(Renew),
}

/// Write the bundles for additional nodes
///
/// They get the settings, grants and shared keys in the offline directory. Install them, and run `conclave init apply`.
#[derive(Args, Debug)]
pub struct Add {
    /// The new nodes' hosts, each in the form of `conclave init --hosts`
    #[arg(value_name = "HOST", value_delimiter = ',', value_parser = HostSpec::parse, required_unless_present = "nodes")]
    hosts: Vec<HostSpec>,
    /// On Kubernetes: the new number of pods
    #[arg(long, value_name = "COUNT", conflicts_with = "hosts")]
    nodes: Option<usize>,
    #[command(flatten)]
    directory: DirectoryOption,
}

/// Write the bundle for a node that replaces another
///
/// Install it with an empty data directory. `conclave init apply` then completes the replacement, and revokes the old node's
/// certificates.
#[derive(Args, Debug)]
pub struct Replace {
    /// The old node's name
    node: String,
    /// The new node's host, in the form of `conclave init --hosts`. A node on another host gets another name. Default: the old
    /// node's host
    #[arg(long, value_name = "HOST", value_parser = HostSpec::parse)]
    host: Option<HostSpec>,
    #[command(flatten)]
    directory: DirectoryOption,
}

/// Record that nodes leave the cluster
///
/// `conclave init apply` then removes them, and revokes their certificates.
#[derive(Args, Debug)]
pub struct Remove {
    /// The nodes' names
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    #[command(flatten)]
    directory: DirectoryOption,
}

/// Renew the certificates of the nodes and of the administrator
///
/// The bundles have only certificates, so they change no setting and no seal key. Earlier certificates stay valid until they
/// expire. For a directory from make-keys, run make-keys again instead.
#[derive(Args, Debug)]
pub struct Renew {
    /// Renew only the certificates of these nodes
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// Renew only the administrator's certificate. On another workstation, this creates the context
    #[arg(long, conflicts_with_all = ["nodes", "with_cas"])]
    admin: bool,
    /// Also give the nodes the directory's CA certificates, to replace the CAs
    #[arg(long)]
    with_cas: bool,
    /// From now on, use this name for the administrator's context
    #[arg(long = "context", value_name = "NAME", conflicts_with = "nodes")]
    context_name: Option<String>,
    #[command(flatten)]
    directory: DirectoryOption,
}

impl Change {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let option = match &self {
            Self::Add(command) => &command.directory,
            Self::Replace(command) => &command.directory,
            Self::Remove(command) => &command.directory,
            Self::Apply(command) => &command.directory,
            Self::Renew(command) => &command.directory,
        };
        let (mut directory, _lock) = ClusterDirectory::open_locked(&option.path)?;
        let mut report = match self {
            Self::Add(command) => command.run(&mut directory)?,
            Self::Replace(command) => command.run(&mut directory)?,
            Self::Remove(command) => command.run(&mut directory)?,
            Self::Apply(command) => command.run(&mut directory, format).await?,
            Self::Renew(command) => command.run(&mut directory)?,
        };
        for (_, name) in AUTHORITIES {
            registry::warn_if_ca_expires(
                &directory.path.join(format!("{name}.pem")),
                CERTIFICATE_DAYS,
                format,
            );
        }
        let count = directory.cluster.nodes.len();
        if count.is_multiple_of(2) {
            report.notes.push(format!(
                "{count} nodes tolerate no more failures than {}, and do not pass `conclave doctor --production`.",
                count - 1
            ));
        }
        report.print(&directory, format)
    }
}

impl Add {
    fn run(self, directory: &mut ClusterDirectory) -> Result<Report, CliError> {
        let cluster = &directory.cluster;
        let nodes = match (&cluster.helm, self.nodes) {
            (Some(release), Some(count)) => {
                let mut pods = helm::pods(release, count)
                    .map_err(|reason| CliError::Usage(format!("--nodes: {reason}")))?;
                pods.retain(|pod| !cluster.nodes.contains(pod) || cluster.joining.contains(&pod.name));
                if pods.is_empty() || count < cluster.nodes.len() {
                    return Err(CliError::Usage(format!(
                        "--nodes: the cluster has {} already",
                        cluster.nodes.len()
                    )));
                }
                pods
            }
            (Some(_), None) => {
                return Err(CliError::Usage(
                    "on Kubernetes, give --nodes in place of hosts".to_owned(),
                ));
            }
            (None, Some(_)) => {
                return Err(CliError::Usage(
                    "--nodes is for Kubernetes; give the hosts".to_owned(),
                ));
            }
            (None, None) => nodes_on(directory, &self.hosts),
        };
        let mut report = join(directory, &nodes, None)?;
        if let Some(command) = scale_command(directory, "") {
            report.next.push(command);
            report
                .notes
                .push("Set `nodes` in your values file too.".to_owned());
        }
        add_apply_commands(directory, &mut report);
        Ok(report)
    }
}

impl Replace {
    fn run(self, directory: &mut ClusterDirectory) -> Result<Report, CliError> {
        let cluster = &directory.cluster;
        if cluster.helm.is_some() && self.host.is_some() {
            return Err(CliError::Usage(
                "--host: a pod keeps its name and address".to_owned(),
            ));
        }
        let joining_node = self.host.as_ref().and_then(|host| joining_node(directory, host));
        let is_repeated = match &self.host {
            None => cluster.joining.contains(&self.node),
            Some(_) => joining_node
                .is_some_and(|node| node.name == self.node || cluster.leaving.contains(&self.node)),
        };
        let (new_node, old_node) = if is_repeated {
            (
                joining_node.map_or_else(|| find_node(directory, &self.node), |node| Ok(node.clone()))?,
                None,
            )
        } else {
            let old_node = find_node(directory, &self.node)?;
            let new_node = match self.host.filter(|host| !host.describes(&old_node)) {
                Some(host) => nodes_on(directory, &[host]).remove(0),
                None => old_node.clone(),
            };
            if cluster.nodes.len() == 1 && new_node.name == old_node.name {
                return Err(CliError::Invalid(
                    "the only node has no other to get its data from; use `conclave restore`".to_owned(),
                ));
            }
            (new_node, Some(old_node))
        };
        let mut report = join(directory, std::slice::from_ref(&new_node), old_node.as_ref())?;
        if let Some(release) = &directory.cluster.helm {
            let name = &new_node.name;
            report
                .next
                .push(kubectl(release, &format!("delete pvc/data-{name} pod/{name}")));
        }
        add_apply_commands(directory, &mut report);
        report.notes.push(format!(
            "{} must start with an empty data directory. Empty one only while the other nodes have a quorum without it.",
            new_node.name
        ));
        Ok(report)
    }
}

impl Remove {
    fn run(self, directory: &mut ClusterDirectory) -> Result<Report, CliError> {
        for name in &self.nodes {
            if !directory.cluster.leaving.contains(name) {
                let node = find_node(directory, name)?;
                retire(directory, &node)?;
            }
        }
        let cluster = &directory.cluster;
        if cluster.nodes.is_empty() {
            return Err(CliError::Usage("no node would remain".to_owned()));
        }
        require_member(cluster)?;
        if let Some(release) = &cluster.helm
            && helm::pods(release, cluster.nodes.len()).ok().as_ref() != Some(&cluster.nodes)
        {
            return Err(CliError::Usage(
                "remove the highest-numbered pods, so that one or three remain".to_owned(),
            ));
        }
        for name in &self.nodes {
            directory.remove_node_files(name)?;
        }
        directory.save()?;
        let mut report = Report {
            summary: format!(
                "Recorded the removal of {}. To remove them, run:",
                self.nodes.join(", ")
            ),
            ..Report::default()
        };
        add_apply_commands(directory, &mut report);
        report.next.extend(scale_command(directory, ",fewerNodes=true"));
        Ok(report)
    }
}

impl Renew {
    fn run(self, directory: &mut ClusterDirectory) -> Result<Report, CliError> {
        let issuer = Issuer::load(directory)?;
        let nodes = match (self.admin, self.nodes.is_empty()) {
            (true, _) => Vec::new(),
            (false, true) => directory.cluster.nodes.clone(),
            (false, false) => {
                let nodes = self.nodes.iter().map(|name| find_node(directory, name));
                nodes.collect::<Result<_, _>>()?
            }
        };
        let mut sentences = Vec::new();
        if self.nodes.is_empty() {
            if let Some(name) = self.context_name {
                directory.cluster.context = name;
            }
            let context = directory.context()?;
            context.check_name()?;
            directory.save()?;
            issuer.issue_administrator(directory)?;
            directory.update_context()?;
            sentences.push(format!(
                "The context {} has a new certificate for cn:operator.",
                directory.cluster.context
            ));
        }
        let mut report = Report::default();
        for node in &nodes {
            let file = issuer.renew(directory, node, self.with_cas)?;
            report.add_node_file(directory, node, file);
        }
        if !nodes.is_empty() {
            sentences.push("To give the nodes their new certificates, run:".to_owned());
            let restart =
                |helm: &HelmRelease| kubectl(helm, &format!("rollout restart statefulset/{}", helm.release));
            report.next.extend(directory.cluster.helm.as_ref().map(restart));
        }
        report.summary = sentences.join("\n");
        Ok(report)
    }
}

impl ClusterDirectory {
    /// Makes the context list every node and no former one. Addresses that its user added stay.
    pub(crate) fn update_context(&self) -> Result<(), CliError> {
        let urls = self.cluster.node_urls();
        let mut all_nodes = self.cluster.clone();
        all_nodes.nodes.extend(self.cluster.former_nodes.iter().cloned());
        // A context stores no default port.
        let known_urls = all_nodes.node_urls();
        let is_known =
            |address: &String| known_urls.contains(address) || known_urls.contains(&format!("{address}:443"));
        self.context()?.save(|addresses| {
            addresses.retain(|address| !is_known(address));
            *addresses = [urls, std::mem::take(addresses)].concat();
        })?;
        Ok(())
    }
}

/// Records that `nodes` join, in place of `old_node` if there is one, and writes their files.
fn join(
    directory: &mut ClusterDirectory,
    nodes: &[Node],
    old_node: Option<&Node>,
) -> Result<Report, CliError> {
    let issuer = Issuer::load(directory)?;
    let node_files = issuer.node_files(directory)?;
    let mut outdated_names = Vec::new();
    let order: Vec<String> = directory
        .cluster
        .nodes
        .iter()
        .map(|node| node.name.clone())
        .collect();
    if let Some(node) = old_node {
        retire(directory, node)?;
        outdated_names.push(&node.name);
    }
    let cluster = &mut directory.cluster;
    for node in nodes {
        if cluster.joining.contains(&node.name) && cluster.nodes.contains(node) {
            continue;
        }
        let former_node = cluster
            .former_nodes
            .iter()
            .find(|former| former.name == node.name);
        if let Some(former) = former_node.filter(|former| former.cluster_address() != node.cluster_address())
        {
            return Err(CliError::Usage(format!(
                "the other nodes connect to {} at {}, so a node at another address needs another name",
                node.name,
                former.cluster_address()
            )));
        }
        cluster.former_nodes.retain(|former| former.name != node.name);
        cluster.leaving.retain(|name| *name != node.name);
        cluster.joining.push(node.name.clone());
        cluster.nodes.push(node.clone());
        outdated_names.push(&node.name);
    }
    let position = |node: &Node| order.iter().position(|name| *name == node.name);
    cluster
        .nodes
        .sort_by_key(|node| position(node).unwrap_or(usize::MAX));
    let proxy_port = issuer.config.proxy.listen.map(|listen| listen.port());
    check_nodes(&cluster.nodes, proxy_port).map_err(CliError::Usage)?;
    require_member(cluster)?;
    // In this order, a file that exists for a joining node is never one whose certificates are to be revoked.
    for name in outdated_names {
        directory.remove_node_files(name)?;
    }
    directory.save()?;
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    let mut report = Report {
        summary: format!("Wrote the keys for {}. Next, run:", names.join(", ")),
        ..Report::default()
    };
    for node in nodes {
        let file = issuer.ensure_installation(directory, node, BundleKind::Join, &node_files)?;
        report.add_node_file(directory, node, file);
    }
    Ok(report)
}

/// Fails if only new nodes would remain. They would know no member, and a single one would bootstrap an empty cluster.
fn require_member(cluster: &ClusterRecord) -> Result<(), CliError> {
    match cluster.nodes.iter().all(|node| cluster.joining.contains(&node.name)) {
        true => Err(CliError::Invalid(
            "no current member would remain to give the new nodes their data. First add them with `conclave init add` and \
             `conclave init apply`, and then remove the old node"
                .to_owned(),
        )),
        false => Ok(()),
    }
}

/// Changes the record, but does not save it: the node leaves, and all its certificates so far are revoked.
fn retire(directory: &mut ClusterDirectory, node: &Node) -> Result<(), CliError> {
    let cluster = &mut directory.cluster;
    let name =
        NodeName::new(&cluster.name, &node.name).map_err(|error| CliError::Invalid(error.to_string()))?;
    for fingerprint in registry::fingerprints_of(&directory.path, &name.to_string())? {
        if !cluster.revoking.contains(&fingerprint) {
            cluster.revoking.push(fingerprint);
        }
    }
    cluster.nodes.retain(|other| other.name != node.name);
    cluster.joining.retain(|name| *name != node.name);
    cluster.leaving.push(node.name.clone());
    cluster.former_nodes.push(node.clone());
    Ok(())
}

/// The nodes on these hosts. A host that an earlier command recorded has the same node again.
fn nodes_on(directory: &ClusterDirectory, hosts: &[HostSpec]) -> Vec<Node> {
    let cluster = &directory.cluster;
    let others: Vec<&Node> = cluster.nodes.iter().chain(&cluster.former_nodes).collect();
    let nodes = hosts.iter().zip(new_nodes(hosts, &others, false));
    nodes
        .map(|(host, node)| joining_node(directory, host).cloned().unwrap_or(node))
        .collect()
}

fn joining_node<'a>(directory: &'a ClusterDirectory, host: &HostSpec) -> Option<&'a Node> {
    let cluster = &directory.cluster;
    let mut nodes = cluster.nodes.iter();
    nodes.find(|node| host.describes(node) && cluster.joining.contains(&node.name))
}

fn find_node(directory: &ClusterDirectory, name: &str) -> Result<Node, CliError> {
    let nodes = &directory.cluster.nodes;
    nodes
        .iter()
        .find(|node| node.name == name)
        .cloned()
        .ok_or_else(|| {
            let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
            CliError::Usage(format!(
                "there is no node {name:?}; the nodes are {}",
                names.join(", ")
            ))
        })
}

fn scale_command(directory: &ClusterDirectory, other_values: &str) -> Option<String> {
    let helm = directory.cluster.helm.as_ref()?;
    Some(format!(
        "helm upgrade {} {CHART} --namespace {} --reuse-values --set nodes={}{other_values}",
        helm.release,
        helm.namespace,
        directory.cluster.nodes.len()
    ))
}

fn add_apply_commands(directory: &ClusterDirectory, report: &mut Report) {
    if let Some(release) = &directory.cluster.helm {
        report.add_port_forwards(&directory.cluster, release);
    }
    report.next.push(directory.command("apply"));
}
