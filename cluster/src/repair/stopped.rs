//! Repairs the audit files of a stopped node from its snapshots, its Raft log, other members, directories and
//! backups, or has the remaining ones recorded as lost.

use super::transfer::{FetchOutcome, FileSource, find_corruption};
use crate::{
    backup::BackupError,
    disaster_recovery::{RecoveryNode, Survivor},
};
use conclave_audit_files::{AuditFile, FileCache, FileKind, FileRecord, FileWriter, is_corrupt_file_error};
use conclave_raft::{
    formation::{StagedCluster, finish_staged_cluster},
    storage::{directory_lock::DirectoryLock, offline_log::OfflineLog, segments::SegmentDisk},
    transport::{
        standalone::{StandaloneConnection, StandalonePeer},
        tls::{CertifiedName, NodeTls, TlsFiles},
        tls_network::TlsNetwork,
    },
};
use conclave_state_machine::{
    backup::{self, FilePart},
    state::{self, OfflineAudit, Store},
};
use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

/// How deep a directory is searched for copies. A data directory has them at `before-ID/state/generation-N`.
const DEPTH_MAX: usize = 4;
/// The snapshots' subdirectory of the data directory.
const SNAPSHOTS_DIRECTORY: &str = "snapshots";

/// The node to repair.
#[derive(Clone, Debug)]
pub struct RepairOptions {
    pub node: RecoveryNode,
    /// Every configured node, including this one, as (name, `host:port`).
    pub nodes: Vec<(String, String)>,
    /// The node's certificates. They are read only if there are other nodes.
    pub tls: TlsFiles,
}

/// A repair in progress. It holds the lock of the data directory.
pub struct StoppedNodeRepair {
    options: RepairOptions,
    state: OfflineAudit,
    corrupt: Vec<CorruptFile>,
    repaired_files: Vec<RepairedFile>,
    /// Each other node's reply to the last request for the corrupt files.
    replies: BTreeMap<String, MemberReply>,
    lock: Arc<DirectoryLock>,
}

/// An audit file that is missing, or differs from its record.
#[derive(Clone, Debug)]
pub struct CorruptFile {
    record: FileRecord,
    /// What is wrong, with the file's path.
    pub description: String,
}

/// An audit file that was replaced.
#[derive(Clone, Debug)]
pub struct RepairedFile {
    /// The file's name.
    pub name: String,
    /// Where the copy came from.
    pub source: String,
}

/// Why another node did not supply the remaining files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberReply {
    /// It has no intact copy, and waits for a repair itself.
    Waiting,
    /// It has no intact copy, and runs without one.
    Running,
    /// It may have a copy, and this is why that is unknown.
    Unknown(String),
}

impl StoppedNodeRepair {
    /// Looks for corrupt files. Unless `hashes_all` is set or one is found, old segments are checked only by their size.
    /// Returns `None` if the node has no audit files yet.
    ///
    /// # Errors
    /// The node is running, or its database cannot be read.
    pub fn inspect(options: RepairOptions, hashes_all: bool) -> io::Result<Option<Self>> {
        let lock = DirectoryLock::take(&options.node.data_dir)?;
        finish_staged_cluster(&lock)?;
        let root = options.node.data_dir.join(state::DIRECTORY);
        if !root.exists() {
            return Ok(None);
        }
        let Some(state) = OfflineAudit::open(&root)? else {
            return Ok(None);
        };
        let mut repair = Self {
            options,
            state,
            corrupt: Vec::new(),
            repaired_files: Vec::new(),
            replies: BTreeMap::new(),
            lock: Arc::new(lock),
        };
        if hashes_all || !repair.passes_quick_check()? {
            for file in repair.files() {
                let record = file.record();
                let corrupt = find_corruption(&file)?.map(|description| CorruptFile { record, description });
                repair.corrupt.extend(corrupt);
            }
        }
        Ok(Some(repair))
    }

    /// The files that are still missing or corrupt.
    pub fn corrupt(&self) -> &[CorruptFile] {
        &self.corrupt
    }

    /// The files that were replaced so far.
    pub fn repaired(&self) -> &[RepairedFile] {
        &self.repaired_files
    }

    /// Each other node's reply to the last [`Self::fetch_from_members`], by name.
    pub fn replies(&self) -> &BTreeMap<String, MemberReply> {
        &self.replies
    }

    /// Uses what the node has itself: the links in its snapshots, and the files from which the heads file follows.
    ///
    /// # Errors
    /// The data directory cannot be read or written.
    pub fn repair_locally(&mut self) -> io::Result<()> {
        let snapshots = self.options.node.data_dir.join(SNAPSHOTS_DIRECTORY);
        if snapshots.exists() {
            self.copy_from_directory(&snapshots)?;
        }
        let mut records = self.corrupt_records().into_iter();
        let Some(heads) = records.find(|record| record.id.kind == FileKind::Heads) else {
            return Ok(());
        };
        match self.state.rebuild_heads() {
            Ok(true) => self.mark_repaired(heads, "the other audit files"),
            Err(error) if !is_corrupt_file_error(&error) => return Err(error),
            _ => {}
        }
        Ok(())
    }

    /// Applies the Raft log again to a copy of each snapshot, and then to an empty state. Files are a pure function of the
    /// state, so that writes all those again that are newer than the starting point.
    ///
    /// # Errors
    /// The log is corrupt, or the data directory cannot be read or written.
    pub fn rebuild_from_log(&mut self) -> io::Result<()> {
        if self.corrupt.is_empty() {
            return Ok(());
        }
        let (data_dir, lock) = (self.options.node.data_dir.clone(), self.lock.clone());
        let log = OfflineLog::read(SegmentDisk::within(&data_dir).open_to_read()?)?;
        let snapshots = snapshot_directories(&data_dir)?;
        for snapshot in snapshots.iter().map(|path| Some(path.as_path())).chain([None]) {
            // It is never committed, so it is removed even after a crash.
            let scratch = StagedCluster::begin(&lock)?;
            let root = scratch.folder().join(state::DIRECTORY);
            match replay(&log, snapshot, &root) {
                Ok(store) => self.copy_from(store.view().directory(), "the Raft log")?,
                // The snapshot is corrupt too, or the log does not reach back to it.
                Err(error) if error.kind() == io::ErrorKind::InvalidData || is_corrupt_file_error(&error) => {
                }
                Err(error) => {
                    let start = snapshot.map_or("an empty state".into(), Path::to_string_lossy);
                    let message = format!("cannot apply the Raft log to {start}: {error}");
                    return Err(io::Error::new(error.kind(), message));
                }
            }
            if self.corrupt.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Looks for copies in a directory and its subdirectories, such as another node's data directory.
    ///
    /// # Errors
    /// A directory or file cannot be read, or a copy cannot be written.
    pub fn copy_from_directory(&mut self, directory: &Path) -> io::Result<()> {
        let mut pending: Vec<(PathBuf, usize)> = vec![(directory.to_owned(), 0)];
        while let Some((directory, depth)) = pending.pop().filter(|_| !self.corrupt.is_empty()) {
            self.copy_from(&directory, &directory.display().to_string())?;
            for entry in fs::read_dir(&directory)? {
                let entry = entry?;
                // A volume's root has this directory, which only root can read.
                if depth < DEPTH_MAX && entry.file_type()?.is_dir() && entry.file_name() != "lost+found" {
                    pending.push((entry.path(), depth + 1));
                }
            }
        }
        Ok(())
    }

    /// Looks for copies in a backup, which `name` describes.
    ///
    /// # Errors
    /// The backup is corrupt or cannot be read, or a copy cannot be written. Files before that point are repaired.
    pub fn copy_from_backup(&mut self, source: &mut dyn Read, name: &str) -> Result<(), BackupError> {
        let mut writer: Option<FileWriter> = None;
        let mut take = |part: &FilePart| -> io::Result<()> {
            let mut records = self.corrupt.iter().map(|file| file.record);
            let Some(record) = records.find(|record| record.id == part.file) else {
                return Ok(());
            };
            if part.offset == 0 {
                // Dropping a writer removes its temporary file, so that comes first.
                drop(writer.take());
                writer = Some(FileWriter::create(self.state.directory(), record.id)?);
            }
            if let Some(writer) = &mut writer {
                writer.write_all(&part.bytes)?;
            }
            if let Some(complete) =
                writer.take_if(|_| part.offset + part.bytes.len() as u64 >= record.size_bytes)
                && complete.finish_if_matches(&record)?
            {
                self.mark_repaired(record, name);
            }
            Ok(())
        };
        backup::read_audit_files(source, &mut take).map(drop)
    }

    /// Asks each other member and configured node for the corrupt files.
    ///
    /// # Errors
    /// The certificates are unusable, or a copy cannot be written.
    pub async fn fetch_from_members(&mut self) -> io::Result<()> {
        self.replies.clear();
        let others = self.other_nodes()?;
        if others.is_empty() || self.corrupt.is_empty() {
            return Ok(());
        }
        let network = TlsNetwork::without_listener(self.load_tls()?);
        let local_peer = self.own_peer();
        for (name, address) in others {
            if self.corrupt.is_empty() {
                break;
            }
            let reply = match local_peer.connect(&network, &name, &address).await {
                Ok(mut connection) => self.fetch_from(&name, &mut connection).await?,
                Err(error) => MemberReply::Unknown(error.to_string()),
            };
            self.replies.insert(name, reply);
        }
        Ok(())
    }

    /// Gives the corrupt files up. Recovering the returned survivor records them as lost. It fails if that may change
    /// the hashes of other audit entries, unless `allows_changed_hashes` is set.
    ///
    /// # Errors
    /// Another node may have a copy or is running. Each must have replied that it has none, or be one of those that the
    /// operator listed in `lost_nodes`.
    pub fn into_survivor(self, lost_nodes: &[String], allows_changed_hashes: bool) -> io::Result<Survivor> {
        let others = self.other_nodes()?;
        if let Some(name) = lost_nodes.iter().find(|name| !others.contains_key(*name)) {
            return Err(io::Error::other(format!(
                "{name:?} is not another node of this cluster"
            )));
        }
        for name in others.keys() {
            let message = match self.replies.get(name) {
                Some(MemberReply::Waiting) => continue,
                Some(MemberReply::Unknown(_)) if lost_nodes.contains(name) => continue,
                Some(MemberReply::Running) => format!(
                    "{name} is running and does not need these files, so nothing has to be recorded as lost: empty \
                     this node's data directory, and it rejoins"
                ),
                Some(MemberReply::Unknown(reason)) => format!(
                    "{name} may have a copy, but did not say ({reason}): start it, or add --gone {name} if its data \
                     is permanently lost"
                ),
                None => format!("{name} was not asked for a copy"),
            };
            return Err(io::Error::other(message));
        }
        let (node, lost_records) = (self.options.node.clone(), self.corrupt_records());
        drop(self);
        let lost_files = lost_records.iter().map(|record| record.id).collect();
        Ok(Survivor::find(node)?.with_lost_files(lost_files, allows_changed_hashes))
    }

    /// The files that the state names.
    pub(super) fn files(&self) -> Vec<Arc<AuditFile>> {
        let cache = FileCache::new(self.state.directory());
        let records = self.state.files().into_iter();
        records.map(|record| AuditFile::new(&cache, record)).collect()
    }

    /// The addresses of the other nodes, by name. The flushed membership can be outdated, so configured nodes count too.
    pub(super) fn other_nodes(&self) -> io::Result<BTreeMap<String, String>> {
        let members = self.state.members()?.into_iter();
        let members = members.map(|member| (member.name.clone(), member.host_and_port().to_owned()));
        let mut nodes: BTreeMap<String, String> = members.collect();
        nodes.extend(self.options.nodes.iter().cloned());
        nodes.remove(&self.options.node.node_name);
        Ok(nodes)
    }

    pub(super) fn own_peer(&self) -> StandalonePeer {
        StandalonePeer {
            name: self.options.node.node_name.clone(),
            address: self.options.node.address.clone(),
        }
    }

    pub(super) fn load_tls(&self) -> io::Result<NodeTls> {
        let name = CertifiedName {
            cluster: self.options.node.cluster_name.clone(),
            node: self.options.node.node_name.clone(),
        };
        NodeTls::load(self.options.tls.clone(), name).map_err(|error| io::Error::other(error.to_string()))
    }

    fn passes_quick_check(&self) -> io::Result<bool> {
        for file in self.files() {
            let is_intact = if self.state.is_read_at_start(file.record().id) {
                find_corruption(&file)?.is_none()
            } else {
                file.check_size().is_ok()
            };
            if !is_intact {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Looks for copies directly in a directory, which `source` describes.
    fn copy_from(&mut self, directory: &Path, source: &str) -> io::Result<()> {
        for record in self.corrupt_records() {
            let path = directory.join(record.id.name());
            if fs::metadata(&path).is_ok_and(|copy| copy.is_file() && copy.len() == record.size_bytes) {
                let mut writer = FileWriter::create(self.state.directory(), record.id)?;
                io::copy(&mut File::open(&path)?.take(record.size_bytes), &mut writer)?;
                if writer.finish_if_matches(&record)? {
                    self.mark_repaired(record, source);
                }
            }
        }
        Ok(())
    }

    async fn fetch_from(
        &mut self,
        name: &str,
        connection: &mut StandaloneConnection,
    ) -> io::Result<MemberReply> {
        let (mut source, mut reply) = (FileSource::Standalone(connection), MemberReply::Waiting);
        let directory = self.state.directory().to_owned();
        for record in self.corrupt_records() {
            match source.fetch(&directory, record).await? {
                FetchOutcome::Replaced => self.mark_repaired(record, name),
                FetchOutcome::Absent { is_running: true } => reply = MemberReply::Running,
                FetchOutcome::Absent { is_running: false } => {}
                FetchOutcome::Unknown(reason) => return Ok(MemberReply::Unknown(reason)),
            }
        }
        Ok(reply)
    }

    fn corrupt_records(&self) -> Vec<FileRecord> {
        self.corrupt.iter().map(|file| file.record).collect()
    }

    fn mark_repaired(&mut self, record: FileRecord, source: &str) {
        self.corrupt.retain(|file| file.record != record);
        let name = record.id.name();
        tracing::error!(
            file = name,
            source,
            "repaired an audit file; check this host's disk and memory"
        );
        let source = source.to_owned();
        self.repaired_files.push(RepairedFile { name, source });
    }
}

fn snapshot_directories(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths: Vec<PathBuf> = match fs::read_dir(data_dir.join(SNAPSHOTS_DIRECTORY)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?
            .map(|entry| Ok(entry?.path()))
            .collect::<io::Result<_>>()?,
    };
    paths.retain(|path| path.is_dir());
    Ok(paths)
}

/// Builds a state in `root` from a snapshot, or from nothing, and the log. It is never flushed, so it keeps the files
/// that it no longer names.
fn replay(log: &OfflineLog, snapshot: Option<&Path>, root: &Path) -> io::Result<Store> {
    if let Some(snapshot) = snapshot {
        state::copy_checkpoint(snapshot, root)?;
    }
    let store = Store::open(root)?;
    log.apply_to(&store)?;
    Ok(store)
}

impl fmt::Display for MemberReply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Waiting => formatter.write_str("has no copy, and waits for a repair"),
            Self::Running => formatter.write_str("has no copy, and is running"),
            Self::Unknown(reason) => write!(formatter, "may have a copy ({reason})"),
        }
    }
}
