//! The client's `conclave backup`, which only downloads. Verifying a backup needs the state machine, so `conclave-cli` has a
//! command of its own.

mod status;

pub(crate) use status::{BackupStatuses, PruningNote};

use crate::{
    CliError,
    connection::Connection,
    new_file::NewFile,
    output::Format,
    progress::{Progress, to_mib},
};
use clap::Args;
use conclave_cli_connection::interruption::discard_on_signal;
use serde_json::json;
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

/// Back up the cluster to a file, without verifying it
///
/// Any node can serve a backup while the cluster is running. A backup contains only ciphertext. Restoring it
/// requires the seal key, which it does not contain. Verify the file with `conclave backup verify` of the full build.
#[derive(Args, Debug)]
pub struct Backup {
    /// The file to write, which must not exist, or "-" for standard output
    #[arg(long, short, value_name = "FILE")]
    output: PathBuf,
    #[command(flatten)]
    connection: Connection,
}

impl Backup {
    pub(crate) async fn run(self, format: Format) -> Result<(), CliError> {
        let file = &self.output;
        let mut output = NewFile::begin(file, 0o600)?;
        discard_on_signal(&output)?;
        check_replaces_nothing(&output, file)?;
        let mut download = self.connection.client()?.backup().await?;
        let progress = Progress::start(format, "taking a backup".to_owned());
        let mut bytes = 0;
        while let Some(chunk) = download.next().await? {
            output.write_all(&chunk)?;
            bytes += chunk.len() as u64;
            progress.set_message(format!("taking a backup: {} MiB", to_mib(bytes)));
        }
        drop(progress);
        // A download can take minutes.
        check_replaces_nothing(&output, file)?;
        let stream = output.summary_stream();
        output.finish()?;
        let summary = json!({"file": file.to_string_lossy(), "bytes": bytes, "verified": false});
        format.print_to(stream, &summary, || {
            format!(
                "wrote {} to {}\nthe backup was not verified: run `conclave backup verify` of the full build on it",
                format_size(bytes),
                file.display()
            )
        })
    }
}

/// An unverified backup must not take the place of a file that may be the last good one.
fn check_replaces_nothing(output: &NewFile, file: &Path) -> Result<(), CliError> {
    if output.is_restartable() && fs::metadata(file).is_ok_and(|existing| existing.len() > 0) {
        return Err(CliError::Invalid(format!(
            "{} exists, and this client cannot verify the backup that would replace it; choose a new name",
            file.display()
        )));
    }
    Ok(())
}

/// A backup's size for display.
pub fn format_size(bytes: u64) -> String {
    match bytes {
        ..0x10_0000 => format!("{} KiB", bytes.div_ceil(1 << 10)),
        _ => format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
    }
}
