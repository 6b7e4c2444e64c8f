//! `conclave dev`: runs a development cluster in the foreground. `conclave dev env` prints the variables that
//! point clients at it, and `conclave dev link` a link to its web console.

use super::{
    CliError,
    output::{Format, print_stderr, write_line},
    progress::Progress,
};
use clap::{Args, Subcommand};
use conclave_config::{InvalidTokenError, RootToken};
use conclave_dev::{
    ClusterDirectory, DEMO_PASSWORD, DEMO_SETTINGS, DEMO_USERS, DevClusterInfo, DevError, Keys, Layout,
    LayoutOptions, NodeProcess, PortChoice, Ports, Readiness, ScalewayCredentials, Seal, api_key_file,
    console_link, default_directory, fill_with_demo, find_leader, find_orphans, unseal_with_shares,
    wait_until_ready,
};
use futures::{StreamExt, stream::FuturesUnordered};
use std::{
    fmt::Write,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::signal::unix::{SignalKind, signal};

/// Run a local development cluster until Ctrl-C
///
/// Each node is a separate process. Callers without a certificate have all permissions.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = false)]
pub struct Dev {
    #[command(subcommand)]
    action: Option<Action>,
    /// The cluster's directory. An existing cluster in it is restarted. Default: ~/.local/share/conclave/dev,
    /// or conclave/dev in XDG_DATA_HOME
    #[arg(long, value_name = "DIR", global = true)]
    data_dir: Option<PathBuf>,
    /// Number of nodes in a new cluster. Default: 3
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=LayoutOptions::MOST_NODES as i64))]
    nodes: Option<u8>,
    /// The first port. Node n (from 0) listens on N+10n (API), N+10n+1 (cluster) and N+10n+2 (metrics); 0
    /// picks free ports. Default: 8200, or an existing cluster's ports
    #[arg(long, value_name = "N")]
    port_base: Option<u16>,
    /// Delete the existing cluster first. Only works on a directory that `conclave dev` created
    #[arg(long)]
    fresh: bool,
    /// Fill a new cluster with example secrets, users, applications and audit history
    #[arg(long)]
    demo: bool,
    /// Set a configuration key on every node of a new cluster, as in: --set limits.value_bytes=65536
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    settings: Vec<(String, String)>,
    /// The seal of a new cluster: keyfile (default) or shamir. A Shamir cluster is initialized and unsealed
    /// automatically, and its unseal keys are in dev.json
    #[arg(long, value_name = "KIND", hide_possible_values = true)]
    seal: Option<Seal>,
    /// The Vault root token. Prefer the variable, because other local users can see arguments. Default:
    /// random, or an existing cluster's token
    #[arg(long, value_name = "ID", value_parser = parse_root_token, env = "CONCLAVE_ROOT_TOKEN", hide_env_values = true)]
    root_token: Option<String>,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Print the environment variables for clients, as in: eval "$(conclave dev env)"
    Env,
    /// Print a new link that logs in to the web console. It works once, within an hour
    Link,
}

impl Dev {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let path = self.data_dir.clone().or_else(default_directory).ok_or_else(|| {
            CliError::Usage(
                "neither XDG_DATA_HOME nor HOME is set: specify a directory with --data-dir".into(),
            )
        })?;
        match self.action {
            Some(Action::Env) => print_environment(&path, format),
            Some(Action::Link) => print_link(&path, format).await,
            None => self.run_cluster(&path, format).await,
        }
    }

    async fn run_cluster(self, path: &Path, format: Format) -> Result<(), CliError> {
        // Install the handlers before starting any node, so that no Ctrl-C is missed.
        let mut interrupts = signal(SignalKind::interrupt())?;
        let mut terminations = signal(SignalKind::terminate())?;
        let directory = ClusterDirectory::open(path)?;
        if let Some(stray) = find_orphans(directory.path()).first() {
            return Err(CliError::Other(format!(
                "{} is already running as process {pid}; stop it first: kill {pid}",
                stray.name(),
                pid = stray.pid()
            )));
        }
        if self.fresh {
            directory.clear()?;
        }
        let (layout, _ports) = self.layout(&directory)?;
        layout.set_root_token(self.root_token.as_deref())?;
        let program = std::env::current_exe()?;
        let mut nodes = Vec::new();
        for node in layout.nodes() {
            nodes.push(NodeProcess::start(&program, node, [])?);
        }
        let startup_result = tokio::select! {
            result = announce(&layout, &mut nodes, &program, path, self.demo, format) => result,
            _ = interrupts.recv() => Err(CliError::Other("interrupted".into())),
            _ = terminations.recv() => Err(CliError::Other("interrupted".into())),
        };
        if startup_result.is_ok() {
            tokio::select! {
                _ = interrupts.recv() => {}
                _ = terminations.recv() => {}
                () = report_exits(&mut nodes, &program) => {}
            }
        }
        stop_all(&mut nodes, &layout, format).await;
        // Without this file, `conclave dev env` reports that no cluster is running.
        let _ = std::fs::remove_file(layout.announcement());
        startup_result
    }

    /// Finds the cluster in the directory, or creates one.
    fn layout(&self, directory: &ClusterDirectory) -> Result<(Layout, Option<Ports>), CliError> {
        if let Some(layout) = Layout::find(directory)? {
            let nodes = layout.nodes().len();
            if self
                .nodes
                .is_some_and(|requested_count| usize::from(requested_count) != nodes)
            {
                let message = format!(
                    "{} holds a cluster of {nodes} nodes; --fresh deletes it",
                    directory.path().display()
                );
                return Err(CliError::Usage(message));
            }
            if self
                .seal
                .is_some_and(|requested_seal| requested_seal != layout.seal())
            {
                return Err(CliError::Usage(
                    "--seal applies only to a new cluster; add --fresh to delete the existing one".into(),
                ));
            }
            if !self.settings.is_empty() {
                return Err(CliError::Usage(
                    "--set applies only to a new cluster; add --fresh to delete the existing one".into(),
                ));
            }
            if self.demo {
                return Err(CliError::Usage(
                    "--demo applies only to a new cluster; add --fresh to delete the existing one".into(),
                ));
            }
            return self.apply_port_base(layout);
        }
        let choice = match self.port_base {
            Some(0) => PortChoice::Free,
            base => PortChoice::From(base.unwrap_or(DEFAULT_PORT_BASE)),
        };
        let nodes = usize::from(self.nodes.unwrap_or(DEFAULT_NODES));
        let ports = Ports::choose(choice, nodes)?;
        let demo_settings = DEMO_SETTINGS.iter().filter(|_| self.demo);
        let demo_settings = demo_settings.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let options = LayoutOptions {
            nodes,
            settings: demo_settings.chain(self.settings.iter().cloned()).collect(),
            dev: true,
            seal: self.seal.unwrap_or_default(),
        };
        Ok((Layout::make(directory, &ports, &options)?, Some(ports)))
    }

    /// Moves an existing cluster to other ports if `--port-base` asks for that.
    fn apply_port_base(&self, layout: Layout) -> Result<(Layout, Option<Ports>), CliError> {
        let current_ports: Vec<_> = layout.nodes().iter().map(|node| node.ports).collect();
        let choice = match self.port_base {
            None => return Ok((layout, None)),
            // Keep the addresses stable for as long as the chosen ports are free.
            Some(0) if Ports::are_free(&current_ports) => return Ok((layout, None)),
            Some(0) => PortChoice::Free,
            Some(base) => PortChoice::From(base),
        };
        let ports = Ports::choose(choice, current_ports.len())?;
        let layout = if ports.nodes() == current_ports {
            layout
        } else {
            layout.move_to(&ports)?
        };
        Ok((layout, Some(ports)))
    }
}

const DEFAULT_NODES: u8 = 3;
const DEFAULT_PORT_BASE: u16 = 8_200;
const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until the cluster is ready, writes `dev.json`, and prints how to connect.
async fn announce(
    layout: &Layout,
    nodes: &mut [NodeProcess],
    program: &Path,
    path: &Path,
    is_demo: bool,
    format: Format,
) -> Result<(), CliError> {
    let progress = Progress::start(format, format!("starting {} nodes", nodes.len()));
    let (readiness, keys) = {
        let exits: FuturesUnordered<_> = nodes.iter_mut().map(describe_exit).collect();
        let mut exits = exits;
        tokio::select! {
            ready = wait_until_cluster_ready(layout) => ready?,
            Some(message) = exits.next() => return Err(CliError::Other(message)),
        }
    };
    drop(progress);
    let node_infos = layout.nodes().iter().zip(&readiness.node_ids).zip(nodes.iter());
    let node_infos = node_infos
        .map(|((node, id), process)| node.announce(*id, process.pid()))
        .collect();
    let mut announcement = DevClusterInfo::new(layout, readiness.cluster_id, node_infos, keys)?;
    if is_demo {
        let _progress = Progress::start(format, "creating the demo data".into());
        fill_with_demo(&announcement).await?;
    }
    // The cluster is useful without the link, for example if its audit log is full.
    announcement.console_link = console_link(&announcement).await.unwrap_or_else(|error| {
        print_stderr(&error.to_string());
        None
    });
    announcement.write(&layout.announcement())?;
    match format {
        Format::Json => {
            print_stderr(WARNING);
            format.write_line(&announcement.to_json()).map(drop)
        }
        Format::Text => write_line(&welcome_message(&announcement, layout, program, path, is_demo)),
    }
}

/// Waits until the cluster is unsealed and ready, and obtains its API keys.
async fn wait_until_cluster_ready(layout: &Layout) -> Result<(Readiness, Keys), DevError> {
    let unseal_keys = unseal_with_shares(layout, START_TIMEOUT).await?;
    let ready = wait_until_ready(layout, START_TIMEOUT).await?;
    let keys = Keys {
        unseal_keys,
        scaleway: ScalewayCredentials::of(layout).await?,
        api_key_file: api_key_file(layout).await?,
    };
    Ok((ready, keys))
}

/// Printed at every start.
const WARNING: &str = "WARNING: this is a development cluster. Any local process that connects without a\ncertificate is \
     `dev` and has ALL PERMISSIONS, on every secret and on the cluster.";

async fn describe_exit(node: &mut NodeProcess) -> String {
    let exit = node.wait().await;
    format!("{} {exit}:\n{}", node.name(), node.log_tail())
}

/// Reports each node that exits and how to restart it. Never returns, and restarts nothing.
async fn report_exits(nodes: &mut [NodeProcess], program: &Path) {
    let mut exits: FuturesUnordered<_> = nodes
        .iter_mut()
        .map(|node| async {
            let exit = node.wait().await;
            format!(
                "{} (process {}) {exit} and stays down. Start it again with:\n  {} server --config {}\n\
                 (Ctrl-C here stops that one, too.)",
                node.name(),
                node.pid(),
                shell_quote(program),
                shell_quote(node.config()),
            )
        })
        .collect();
    while let Some(message) = exits.next().await {
        print_stderr(&message);
    }
    std::future::pending().await
}

async fn stop_all(nodes: &mut [NodeProcess], layout: &Layout, format: Format) {
    let progress = Progress::start(format, "stopping".into());
    // Stop the leader first: it needs a quorum to write its last audit entries. The others then stop
    // together.
    if let Some(leader) = find_leader(layout).await {
        nodes[leader].stop(STOP_TIMEOUT).await;
    }
    // Also stop nodes that the user restarted manually.
    let pids: Vec<u32> = nodes.iter().map(NodeProcess::pid).collect();
    let strays = find_orphans(layout.folder())
        .into_iter()
        .filter(|stray| !pids.contains(&stray.pid()));
    let others = futures::future::join_all(strays.map(|stray| stray.stop(STOP_TIMEOUT)));
    let children = futures::future::join_all(nodes.iter_mut().map(|node| node.stop(STOP_TIMEOUT)));
    futures::future::join(children, others).await;
    drop(progress);
}

fn welcome_message(
    announcement: &DevClusterInfo,
    layout: &Layout,
    program: &Path,
    path: &Path,
    is_demo: bool,
) -> String {
    let mut text = format!("{WARNING}\n\nCluster {} serves:\n", announcement.cluster_id);
    let mut line = |line: String| {
        text.push_str(&line);
        text.push('\n');
    };
    for (node, files) in announcement.nodes.iter().zip(layout.nodes()) {
        line(format!(
            "  {}  {}  (process {}, log {})",
            files.name,
            node.api,
            node.pid,
            files.log.display()
        ));
    }
    line(format!("CA:                 {}", announcement.ca.display()));
    line(format!(
        "client certificate: {}",
        announcement.client_cert.display()
    ));
    line(format!(
        "client key:         {}",
        announcement.client_key.display()
    ));
    line("\nIn another terminal:".to_owned());
    let data_dir_option = if Some(path) == default_directory().as_deref() {
        String::new()
    } else {
        format!(
            " --data-dir {}",
            shell_quote(layout.announcement().parent().unwrap_or(path))
        )
    };
    line(format!(
        "  eval \"$({} dev env{data_dir_option})\"",
        shell_quote(program)
    ));
    for command in [
        "printf s3cret | conclave put demo/password",
        "conclave get demo/password",
        "conclave list",
        "conclave status",
        "conclave audit list",
    ] {
        line(format!("  {command}"));
    }
    line("\nWith Vault's clients, at any of the nodes:".to_owned());
    for (name, value) in announcement.vault_environment() {
        line(format!("  export {name}={}", shell_quote(Path::new(&value))));
    }
    line("  vault kv put secret/demo/login user=me password=s3cret".to_owned());
    if !announcement.unseal_keys.is_empty() {
        line(
            "\nThree of these unseal a node that was sealed or restarted (conclave seal unseal):".to_owned(),
        );
    }
    for key in &announcement.unseal_keys {
        line(format!("  {key}"));
    }
    if let Some(path) = &announcement.api_key_file {
        line(format!(
            "\nA key for Tailscale's API (keys and machines): {}",
            shell_quote(path)
        ));
    }
    line("\n`dev env` also sets the variables for Scaleway's SDKs. To make them trust the CA:".to_owned());
    line(format!(
        "  export SSL_CERT_FILE={ca} REQUESTS_CA_BUNDLE={ca} NODE_EXTRA_CA_CERTS={ca}",
        ca = shell_quote(&announcement.ca)
    ));
    if let Some(link) = &announcement.console_link {
        line(format!(
            "\nThe web console (the link works once; `conclave dev link{data_dir_option}` prints a new one):"
        ));
        line(format!("  {link}"));
        line(
            "Your browser will warn about the certificate, unless you make it trust the CA above.".to_owned(),
        );
    }
    if is_demo {
        let users = DEMO_USERS.map(|(name, policy)| format!("{name} ({policy})"));
        line(format!(
            "Demo users, with the password \"{DEMO_PASSWORD}\": {}",
            users.join(", ")
        ));
    }
    text.push_str("\nCtrl-C stops all nodes.");
    text
}

fn print_environment(path: &Path, format: Format) -> Result<(), CliError> {
    let variables = DevClusterInfo::read(path)?.environment();
    let json: serde_json::Map<_, _> = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), value.as_str().into()))
        .collect();
    format.print(&json, || {
        let mut lines = String::new();
        for (name, value) in &variables {
            let _ = writeln!(lines, "export {name}={}", shell_quote(Path::new(value)));
        }
        lines.push_str(&path_line());
        lines.trim_end().to_owned()
    })
}

async fn print_link(path: &Path, format: Format) -> Result<(), CliError> {
    let link = console_link(&DevClusterInfo::read(path)?).await?;
    let link = link
        .ok_or_else(|| CliError::Other("this cluster has no web console: console.enabled is false".into()))?;
    format.print(&serde_json::json!({ "console_link": link }), || link.clone())
}

/// A shell line that adds `conclave` to `PATH`, if it is not there yet.
fn path_line() -> String {
    let directory = std::env::current_exe()
        .ok()
        .and_then(|program| Some(program.parent()?.to_owned()));
    let is_on_path = |directory: &PathBuf| {
        std::env::var_os("PATH")
            .is_some_and(|path| std::env::split_paths(&path).any(|part| part == *directory))
    };
    match directory {
        Some(directory) if !is_on_path(&directory) => {
            format!("export PATH={}:\"$PATH\"", shell_quote(&directory))
        }
        _ => String::new(),
    }
}

/// Quotes a path for a POSIX shell.
fn shell_quote(path: &Path) -> String {
    conclave_types::shell::shell_word(&path.to_string_lossy()).to_string()
}

fn parse_key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .ok_or_else(|| format!("{text:?} is not KEY=VALUE"))?;
    Ok((key.trim().to_owned(), value.to_owned()))
}

fn parse_root_token(text: &str) -> Result<String, InvalidTokenError> {
    RootToken::check(text).map(|()| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_quoted_for_the_shell() {
        assert_eq!(shell_quote(Path::new("/a/b-c")), "/a/b-c");
        assert_eq!(shell_quote(Path::new("/a b")), "'/a b'");
        assert_eq!(shell_quote(Path::new("/it's")), r"'/it'\''s'");
    }
}
