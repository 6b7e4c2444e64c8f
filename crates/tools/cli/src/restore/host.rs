//! `conclave restore node` and `conclave restore join`: give this host's node the restored data, or none.
//!
//! Nothing changes before the backup is verified and the operator has confirmed. From then on `restore.json` records the progress,
//! and the service is disabled while its data is incomplete.

use super::{
    RestoredCredentials,
    data::{DataStep, OLD_DATA_PREFIX, StagedRestore},
    report_step,
    source::BackupChoice,
};
use crate::{
    CliError,
    bootstrap::{CredentialRetention, join_steps},
    input::Confirmation,
    install::{
        CONFIG_FILE, START_TIMEOUT, account::Account, locate, lock_directory, network, record::InstallRecord,
        systemd, wait_for_service,
    },
    location::shell_word,
    output::Format,
};
use clap::Args;
use conclave_cli_init::{at, parse_cluster_id, parse_peer, restored_archive, with_archive, with_peer};
use conclave_config::{Config, NodeAddress};
use conclave_files::durable;
use conclave_raft::storage::{engine::LogDisk, identity_store::IdentityStore, segments::SegmentDisk};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt, chown},
    path::PathBuf,
};

const JOURNAL_FILE: &str = "restore.json";

/// Restore a backup on the first host, and start its node
///
/// Run it as root. It verifies the backup before it stops the node, keeps the old data in the data directory, and chooses a new
/// audit archive. It prints the commands for the other hosts and the workstation. If it is interrupted, run it again.
#[derive(Args, Debug)]
pub(super) struct RestoreNode {
    #[command(flatten)]
    choice: BackupChoice,
    /// audit-keys.txt from the offline directory, or "-" for standard input
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    #[command(flatten)]
    credentials: RestoredCredentials,
    #[command(flatten)]
    host: HostOptions,
}

/// Empty another host's node, so that it can join the restored cluster
///
/// Run it as root. It stops the node, keeps the old data in the data directory, chooses the new audit archive, and starts the node.
/// If it is interrupted, run it again.
#[derive(Args, Debug)]
pub(super) struct JoinRestored {
    /// The ID that `conclave restore node` printed
    #[arg(value_parser = parse_cluster_id)]
    cluster_id: String,
    /// The restored node and its cluster address, which it printed too
    #[arg(long, value_name = "NAME=HOST:PORT", value_parser = parse_peer)]
    from: NodeAddress,
    #[command(flatten)]
    host: HostOptions,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct HostOptions {
    /// Start over, although an earlier run did the same
    #[arg(long)]
    again: bool,
    /// The directory of `conclave init install --config-dir`
    #[arg(long, value_name = "DIR")]
    config_dir: Option<PathBuf>,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// The last confirmed run.
#[derive(Serialize, Deserialize)]
struct Journal {
    request: Request,
    cluster_id: String,
    old_data: PathBuf,
    phase: Phase,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Request {
    Node(BackupChoice, CredentialRetention),
    Join(NodeAddress),
}

/// What is complete.
#[derive(Clone, Copy, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Phase {
    Confirmed,
    Emptied,
    Replaced,
    Done,
}

/// This host's node, locked against other runs and `conclave init install`.
struct Host<'a> {
    options: &'a HostOptions,
    directory: PathBuf,
    config_file: PathBuf,
    config: Config,
    account: Account,
    has_systemd: bool,
    format: Format,
    _lock: File,
}

impl RestoreNode {
    pub(super) fn run(self, format: Format) -> Result<(), CliError> {
        let (choice, retention) = (self.choice.resolve(&self.key_file)?, self.credentials.retention());
        let request = Request::Node(choice.clone(), retention);
        let host = Host::open(&self.host, format)?;
        match host
            .journal()
            .filter(|journal| journal.request == request && !self.host.again)
        {
            Some(journal) if journal.phase == Phase::Done => {
                return Err(CliError::Invalid(format!(
                    "an earlier run has done this, so nothing was changed. Next: {}. For another restore, add --again",
                    host.next_steps(&journal)
                )));
            }
            Some(journal) => return host.resume(journal),
            None => {}
        }
        let (shares, file) = (
            self.credentials.options.unseal_keys()?.unwrap_or_default(),
            choice.local_file()?,
        );
        host.begin(
            "verify and unpack the backup, stop the node, move its data aside, start it with the backup's",
        )?;
        let step = DataStep::Stage {
            choice,
            retention,
            is_piped: file.is_some(),
        };
        let staging = step.run_as(&host.account, &host.config_file, (&shares, file), format);
        let journal = staging.and_then(|value| {
            let staged: StagedRestore = serde_json::from_value(value).map_err(io::Error::from)?;
            report_step("backup", &staged.backup, format)?;
            report_step("credentials", &staged.credentials, format)?;
            host.confirm()?;
            Ok(host.new_journal(request, staged.cluster_id))
        });
        // The next run removes what remains.
        host.complete(journal.inspect_err(|_| drop(host.step(&DataStep::Discard)))?)
    }
}

impl JoinRestored {
    pub(super) fn run(self, format: Format) -> Result<(), CliError> {
        let host = Host::open(&self.host, format)?;
        if self.from.name == host.config.node_name {
            return Err(CliError::Invalid(
                "--from names this node; run this on the other hosts".to_owned(),
            ));
        }
        with_peer(&fs::read_to_string(&host.config_file)?, &self.from)?;
        let request = Request::Join(self.from.clone());
        // Data that cannot be read is moved aside like any other.
        let disk = SegmentDisk::within(&host.config.data_dir);
        let identity = disk.exists().then(|| IdentityStore::peek(&disk).ok()).flatten();
        let formation = identity.as_ref().and_then(|identity| identity.formation());
        let is_member = formation.map(|formation| formation.cluster_id.to_string() == self.cluster_id);
        let is_same = |journal: &Journal| journal.request == request && journal.cluster_id == self.cluster_id;
        match host
            .journal()
            .filter(|journal| is_same(journal) && !self.host.again)
        {
            // An empty node rejoins the old cluster if it reaches only that.
            Some(journal) if journal.phase == Phase::Confirmed || is_member != Some(false) => {
                host.resume(journal)
            }
            _ if is_member == Some(true) => Err(CliError::Invalid(format!(
                "this node already has the data of the cluster {}, so nothing was changed. Give the ID that `conclave restore \
                 node` printed on another host",
                self.cluster_id
            ))),
            _ => {
                host.begin("stop the node, move its data aside, start it empty")?;
                host.confirm()?;
                host.complete(host.new_journal(request, self.cluster_id.clone()))
            }
        }
    }
}

impl<'a> Host<'a> {
    fn open(options: &'a HostOptions, format: Format) -> Result<Self, CliError> {
        let (directory, account) = locate(options.config_dir.as_deref())?;
        let config_file = directory.join(CONFIG_FILE);
        let config = account.load_config(&config_file)?;
        if !config.tls.node_certificate.exists() {
            let message =
                "this host has no node; first install its bundle with `conclave init install --no-start`";
            return Err(CliError::Invalid(message.to_owned()));
        }
        if conclave_config::load(&config_file, &[]).is_ok_and(|file| {
            file.audit.archive != config.audit.archive || file.cluster.nodes != config.cluster.nodes
        }) {
            let message = "a variable sets audit.archive or cluster.nodes, which a restore changes; move it into node.toml";
            return Err(CliError::Invalid(message.to_owned()));
        }
        let has_systemd = options.config_dir.is_none() && systemd::is_running();
        if has_systemd {
            systemd::require_unit()?;
        }
        Ok(Self {
            _lock: lock_directory(&directory)?,
            options,
            directory,
            config_file,
            config,
            account,
            has_systemd,
            format,
        })
    }

    fn begin(&self, plan: &str) -> Result<(), CliError> {
        report_step("plan", plan, self.format)?;
        // An interrupted run cannot be resumed without its staged data.
        if self
            .journal()
            .is_some_and(|journal| journal.phase < Phase::Replaced)
        {
            let path = self.directory.join(JOURNAL_FILE);
            fs::remove_file(&path)
                .and_then(|()| durable::sync_parent(&path))
                .map_err(at(&path))?;
        }
        self.account.prepare_directory(&self.config.data_dir)?;
        self.step(&DataStep::Discard)
    }

    fn confirm(&self) -> Result<(), CliError> {
        self.options.confirmation.require(&format!(
            "{} will leave the present cluster {}, and serve nothing that was written after the backup.",
            self.config.node_name, self.config.cluster_name
        ))?;
        // Checked last, so that an operator can see the chosen backup while the node serves.
        if !self.has_systemd && network::is_running(&self.config) {
            let message = "the node runs without systemd; stop it, and repeat the command";
            return Err(CliError::Invalid(message.to_owned()));
        }
        Ok(())
    }

    fn resume(&self, journal: Journal) -> Result<(), CliError> {
        report_step("plan", "continue the earlier run", self.format)?;
        if journal.phase == Phase::Confirmed {
            self.confirm()?;
        }
        self.complete(journal)
    }

    fn complete(&self, mut journal: Journal) -> Result<(), CliError> {
        if journal.phase == Phase::Confirmed {
            self.record(&mut journal, Phase::Confirmed)?;
            if self.has_systemd {
                systemd::stop()?;
                report_step("service", "stopped", self.format)?;
            }
            self.step(&DataStep::MoveAside(journal.old_data.clone()))?;
            self.record(&mut journal, Phase::Emptied)?;
        }
        report_step(
            "data",
            &format!("the old data is in {}", journal.old_data.display()),
            self.format,
        )?;
        if journal.phase == Phase::Emptied {
            self.change_config(&journal)?;
            if let Some(archive) = &self.config.audit.archive {
                let archive = restored_archive(&archive.to_string_lossy(), &journal.cluster_id);
                report_step("archive", &format!("audit.archive is now {archive}"), self.format)?;
            }
            if matches!(journal.request, Request::Node(..)) {
                self.step(&DataStep::Activate)?;
            }
            self.record(&mut journal, Phase::Replaced)?;
        }
        self.step(&DataStep::Discard)?;
        report_step("service", &self.start()?, self.format)?;
        let line = json!({"step": "cluster", "cluster_id": journal.cluster_id});
        self.format
            .print(&line, || format!("cluster      {}", journal.cluster_id))?;
        report_step("next", &self.next_steps(&journal), self.format)?;
        self.record(&mut journal, Phase::Done)
    }

    fn change_config(&self, journal: &Journal) -> Result<(), CliError> {
        let path = self.config_file.canonicalize().map_err(at(&self.config_file))?;
        let text = fs::read_to_string(&path).map_err(at(&path))?;
        let mut new_text = with_archive(&text, &journal.cluster_id)?;
        if let Request::Join(peer) = &journal.request {
            new_text = with_peer(&new_text, peer)?;
        }
        // A later bundle may replace the file, unless an operator has edited it.
        let mut record = InstallRecord::load(&self.directory)?;
        if record.has_installed(CONFIG_FILE, text.as_bytes()) {
            record.add_file(CONFIG_FILE, new_text.as_bytes());
            record.store(&self.directory)?;
        }
        let replace = || -> io::Result<()> {
            let (metadata, new_path) = (fs::metadata(&path)?, path.with_extension("restored"));
            durable::replace(&new_path, new_text.as_bytes(), 0o600)?;
            chown(&new_path, Some(metadata.uid()), Some(metadata.gid()))?;
            fs::set_permissions(&new_path, metadata.permissions())?;
            fs::rename(&new_path, &path).and_then(|()| durable::sync_parent(&path))
        };
        replace().map_err(at(&path))
    }

    /// Returns the service's state.
    fn start(&self) -> Result<String, CliError> {
        let is_running = || network::is_running(&self.config);
        if self.has_systemd {
            systemd::start(false)?;
            wait_for_service(START_TIMEOUT, "does not respond", is_running)?;
        } else if !is_running() {
            return Ok(format!(
                "not started without systemd. Run this as the node's user: conclave server --config {}",
                shell_word(&self.config_file.to_string_lossy())
            ));
        }
        Ok("running".to_owned())
    }

    fn next_steps(&self, journal: &Journal) -> String {
        match &journal.request {
            Request::Node(..) => join_steps(&self.config, &journal.cluster_id),
            Request::Join(_) => format!(
                "repeat this command on any remaining host, and then run `conclave restore finish {}` on the workstation",
                journal.cluster_id
            ),
        }
    }

    fn step(&self, step: &DataStep) -> Result<(), CliError> {
        step.run_as(&self.account, &self.config_file, (&[], None), self.format)
            .map(drop)
    }

    /// Starting over destroys nothing, so a journal that cannot be read counts as none.
    fn journal(&self) -> Option<Journal> {
        serde_json::from_slice(&fs::read(self.directory.join(JOURNAL_FILE)).ok()?).ok()
    }

    fn new_journal(&self, request: Request, cluster_id: String) -> Journal {
        let name = format!(
            "{OLD_DATA_PREFIX}{}",
            Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ")
        );
        Journal {
            request,
            cluster_id,
            old_data: self.config.data_dir.join(name),
            phase: Phase::Confirmed,
        }
    }

    fn record(&self, journal: &mut Journal, phase: Phase) -> Result<(), CliError> {
        journal.phase = phase;
        let (path, json) = (
            self.directory.join(JOURNAL_FILE),
            serde_json::to_vec(journal).map_err(io::Error::from)?,
        );
        durable::replace(&path, &json, 0o600).map_err(at(&path))
    }
}
