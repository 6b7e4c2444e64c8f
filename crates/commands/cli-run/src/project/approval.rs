//! The approvals of project files. Each is a file in the user's configuration directory, so commands need no lock.

use super::{FILE_NAME, Project};
use crate::{CliError, connection::ResolvedConnection, reference::Assignment};
use conclave_cli_connection::context::config_directory;
use conclave_client::{connector::Trust, store::Location};
use conclave_env::names;
use conclave_files::{durable, pem, text};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

pub(super) const QUESTION: &str =
    "Approve this only if you trust the code in that directory with these secrets.";
/// Above the size of the largest stage.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// What a user allows the programs in one directory to get from one cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Approval {
    pub directory: String,
    /// Tells the directory from a later one at the same path. `None` if the file system does not record it.
    directory_created_us: Option<u64>,
    pub addresses: BTreeSet<String>,
    /// Tells clusters apart that are reached at one address, as through a forwarded port.
    ca_sha256: String,
    pub namespace: Option<String>,
    pub mount: Option<String>,
    pub stage: String,
    /// Whether it applies without `--stage`. Otherwise a file could make an approved production stage its default.
    pub is_default_stage: bool,
    /// The stage as the user saw it. Everything from the file is quoted, so different stages have different lines.
    pub selection: Vec<String>,
}

/// The directory of the approvals.
pub(super) struct Approvals(PathBuf);

impl Approval {
    /// The approval that a project needs.
    pub(super) fn new(
        project: &Project,
        location: &Location,
        connection: &ResolvedConnection,
    ) -> Result<Self, CliError> {
        let directory = project.path.parent().unwrap_or(&project.path);
        let created = directory.metadata()?.created().ok();
        let created = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let directory = directory.to_str().ok_or_else(|| {
            CliError::Usage(format!(
                "the path {directory:?} is not UTF-8; name the file with --project"
            ))
        })?;
        let urls = connection.settings.base_urls()?;
        Ok(Self {
            directory: directory.to_owned(),
            directory_created_us: created.and_then(|age| age.as_micros().try_into().ok()),
            addresses: urls
                .iter()
                .map(|url| url.origin().ascii_serialization())
                .collect(),
            ca_sha256: ca_digest(&connection.settings.trust)?,
            namespace: location.namespace.clone(),
            mount: location.mount.clone(),
            stage: project.stage.name.clone(),
            is_default_stage: project.is_default_stage,
            selection: selection_lines(project, location),
        })
    }

    /// The text to review. Differences from the previous approval are marked.
    pub(super) fn describe(&self, previous: Option<&Self>) -> String {
        let (path, cluster) = (Path::new(&self.directory).join(FILE_NAME), self.cluster());
        let mut lines = vec![format!("{path:?} selects these secrets of {cluster}:")];
        let previous_lines = previous.map_or(&self.selection, |previous| &previous.selection);
        let removed_lines = previous_lines
            .iter()
            .filter(|line| !self.selection.contains(line));
        lines.extend(removed_lines.map(|line| format!("- {line}")));
        for line in &self.selection {
            let mark = if previous_lines.contains(line) { ' ' } else { '+' };
            lines.push(format!("{mark} {line}"));
        }
        match previous {
            Some(previous) if previous.directory_created_us != self.directory_created_us => {
                lines.push("The directory has been replaced since your last approval.".to_owned());
            }
            Some(previous) if previous != self => {
                lines.push("This differs from your last approval.".to_owned())
            }
            _ => {}
        }
        lines.join("\n")
    }

    pub(super) fn cluster(&self) -> String {
        self.addresses.iter().cloned().collect::<Vec<_>>().join(",")
    }

    /// A new approval replaces the one with the same name. The namespace is part of it, because contexts differ in that.
    fn file_name(&self) -> String {
        let stage = (!self.is_default_stage).then_some(&self.stage);
        let key = serde_json::json!([
            self.directory,
            self.addresses,
            self.ca_sha256,
            self.namespace,
            stage
        ]);
        format!("{}.json", hex::encode(Sha256::digest(key.to_string())))
    }
}

/// A CA has the same digest as a file and as a fingerprint. The system's CAs change with every update, so they have none.
fn ca_digest(trust: &Trust) -> Result<String, CliError> {
    let path = match trust {
        Trust::System => return Ok("system".to_owned()),
        Trust::Fingerprint(ca) => return Ok(ca.to_string()),
        Trust::File(path) => path,
    };
    let mut digest = Sha256::new();
    for certificate in pem::certificates(path).map_err(|error| CliError::Usage(error.to_string()))? {
        digest.update(&certificate);
    }
    Ok(hex::encode(digest.finalize()))
}

/// What selects secrets comes last, so that a long list of values cannot push it off the screen.
fn selection_lines(project: &Project, location: &Location) -> Vec<String> {
    let stage = &project.stage;
    let mut lines: Vec<String> = stage
        .excluded
        .iter()
        .map(|glob| format!("exclude {glob:?}"))
        .collect();
    lines.extend(stage.assignments.iter().map(|assignment| match assignment {
        Assignment::Literal { variable, value, .. } => format!("value {variable}={value:?}"),
        Assignment::Reference(reference) => {
            let field = reference.field.as_ref().map(|field| format!(", field {field:?}"));
            let (variable, secret) = (&reference.variable, &reference.secret);
            format!("secret {secret:?}{} as {variable}", field.unwrap_or_default())
        }
    }));
    lines.extend(
        stage
            .fields_of
            .iter()
            .map(|secret| format!("fields of {secret:?}")),
    );
    lines.extend(stage.prefixes.iter().map(|prefix| match prefix.as_str() {
        "" => "every secret in the mount".to_owned(),
        prefix => format!("prefix {:?}", names::directory(prefix)),
    }));
    lines.extend(
        stage
            .splits_fields
            .then(|| "with a variable for each field".to_owned()),
    );
    lines.extend(
        stage
            .is_overriding
            .then(|| "later prefixes override earlier ones".to_owned()),
    );
    lines.push(format!(
        "stage {} in the mount {:?}",
        stage.name,
        location.to_string()
    ));
    lines
}

impl Approvals {
    pub(super) fn locate() -> Result<Self, CliError> {
        let directory = config_directory().ok_or_else(|| {
            CliError::Usage(
                "approvals of project files need HOME; set it, or name the file with --project".to_owned(),
            )
        })?;
        Ok(Self(directory.join("projects")))
    }

    /// Whether this is approved. An approval of the default stage also covers naming that stage.
    pub(super) fn contains(&self, approval: &Approval) -> bool {
        let as_default = Approval {
            is_default_stage: true,
            ..approval.clone()
        };
        [approval, &as_default]
            .into_iter()
            .any(|approval| self.previous(approval).as_ref() == Some(approval))
    }

    /// The stored approval that this one would replace.
    pub(super) fn previous(&self, approval: &Approval) -> Option<Approval> {
        read(&self.0.join(approval.file_name()))
    }

    pub(super) fn store(&self, approval: &Approval) -> Result<(), CliError> {
        let write = || {
            durable::create_directories(&self.0, 0o700)?;
            durable::replace(
                &self.0.join(approval.file_name()),
                &serde_json::to_vec(approval)?,
                0o600,
            )
        };
        write().map_err(|error| self.error(&error))
    }

    pub(super) fn remove(&self, approval: &Approval) -> Result<(), CliError> {
        let path = self.0.join(approval.file_name());
        let result = fs::remove_file(&path).and_then(|()| durable::sync_parent(&path));
        result.map_err(|error| self.error(&error))
    }

    /// All approvals, by directory and stage.
    pub(super) fn all(&self) -> Result<Vec<Approval>, CliError> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| self.error(&error))?,
        };
        let mut approvals = Vec::new();
        for entry in entries {
            let path = entry.map_err(|error| self.error(&error))?.path();
            approvals.extend(read(&path).filter(|approval| path.ends_with(approval.file_name())));
        }
        approvals.sort_by_cached_key(|approval| {
            (
                approval.directory.clone(),
                approval.stage.clone(),
                approval.cluster(),
            )
        });
        Ok(approvals)
    }

    fn error(&self, error: &io::Error) -> CliError {
        CliError::Other(format!("{}: {error}", self.0.display()))
    }
}

/// A file that cannot be read approves nothing.
fn read(path: &Path) -> Option<Approval> {
    serde_json::from_str(&text::read(path, FILE_BYTES_MAX).ok()?).ok()
}
