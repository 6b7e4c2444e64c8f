//! `--mask`, which hides secrets in the program's standard output and error.

mod filter;
mod forms;
mod history;
mod relay;

use crate::{CliError, output::print_stderr, values::Values};
use filter::Matcher;
use forms::{VALUE_BYTES_MIN, forms_of, is_too_short};
use futures::future::join_all;
use history::History;
use relay::RelayResult;
use rustix::process::Signal;
use signal_hook::flag::register_conditional_default;
use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, PipeWriter},
    os::{fd::AsFd, unix::fs::MetadataExt},
    pin::pin,
    process::Command,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::{sync::watch, time::timeout};

/// The limit on the forms of the current values. The automaton takes about 40 bytes for each of their bytes.
const FORM_BYTES_MAX: usize = 4 << 20;
/// How long background processes can still write after the program has exited.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// The pipes that every run of the program writes to, and their filters.
pub(crate) struct Mask {
    stdout: PipeWriter,
    stderr: PipeWriter,
    relays: Vec<RelayResult>,
    matchers: watch::Sender<Arc<Matcher>>,
    history: History,
    /// The variables that were reported as too short.
    skipped_names: BTreeSet<String>,
}

impl Mask {
    pub(crate) fn start() -> io::Result<Self> {
        let (matchers, _) = watch::channel(Arc::new(Matcher::new(&[])));
        let own_stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let own_stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let identity = |file: &File| file.metadata().map(|metadata| (metadata.dev(), metadata.ino()));
        let is_one_destination = identity(&own_stdout)? == identity(&own_stderr)?;
        let (stdout, relay) = relay::start(own_stdout, matchers.subscribe())?;
        let mut relays = vec![relay];
        // Only a single pipe preserves the order of the two streams.
        let stderr = if is_one_destination {
            stdout.try_clone()?
        } else {
            let (stderr, relay) = relay::start(own_stderr, matchers.subscribe())?;
            relays.push(relay);
            stderr
        };
        Ok(Self {
            stdout,
            stderr,
            relays,
            matchers,
            history: History::default(),
            skipped_names: BTreeSet::new(),
        })
    }

    /// Hides these values too. Call it before the program can get them.
    pub(crate) fn add(&mut self, values: &Values) {
        let short_names: BTreeSet<&str> = values
            .secrets()
            .filter(|(_, value)| !value.is_empty() && is_too_short(value))
            .map(|(name, _)| name)
            .filter(|name| self.skipped_names.insert((*name).to_owned()))
            .collect();
        if !short_names.is_empty() {
            let names = Vec::from_iter(short_names).join(", ");
            print_stderr(&format!(
                "conclave: shorter than {VALUE_BYTES_MIN} bytes, so not masked: {names}"
            ));
        }
        let secrets = values.secrets().map(|(_, value)| value.to_vec().into());
        let forms = self.history.advance(secrets.collect());
        self.matchers.send_replace(Arc::new(Matcher::new(&forms)));
    }

    /// Makes a command write to the pipes.
    pub(crate) fn redirect(&self, command: &mut Command) -> io::Result<()> {
        command.stdout(self.stdout.try_clone()?);
        command.stderr(self.stderr.try_clone()?);
        Ok(())
    }

    /// Waits until all that the program wrote has been passed on. Call it when the program has exited. After `interruption`,
    /// it gives up on a reader that takes nothing.
    pub(crate) async fn finish(self, interruption: impl Future<Output = Signal>) -> io::Result<()> {
        drop((self.stdout, self.stderr));
        let mut results = pin!(async {
            let mut results = join_all(self.relays).await.into_iter();
            results.try_for_each(|result| result.map_err(io::Error::other)?)
        });
        if let Ok(result) = timeout(BACKGROUND_TIMEOUT, &mut results).await {
            return result;
        }
        drop(self.matchers);
        tokio::select! {
            result = &mut results => result,
            signal = interruption => {
                // The error message may block on the same reader, so the next signal must end this process.
                register_conditional_default(signal.as_raw(), Arc::new(AtomicBool::new(true)))?;
                let result = timeout(BACKGROUND_TIMEOUT, results).await;
                result.map_err(|_| io::Error::other("interrupted while waiting for its reader"))?
            }
        }
    }
}

/// Rejects values whose automaton would take too much memory.
pub(crate) fn check_size(values: &Values) -> Result<(), CliError> {
    let mut free_bytes = FORM_BYTES_MAX;
    for (name, value) in values.secrets() {
        let forms = forms_of(value, free_bytes).ok_or_else(|| {
            CliError::Invalid(format!(
                "the secrets are too large for --mask: with their encoded forms they exceed {} MiB at {name}; \
                 select fewer, or omit --mask",
                FORM_BYTES_MAX >> 20
            ))
        })?;
        free_bytes -= forms.iter().map(|form| form.len()).sum::<usize>();
    }
    Ok(())
}
