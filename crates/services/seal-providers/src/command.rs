//! A seal key behind an external program, so that no vendor's library is loaded into the process that holds the keys.
//!
//! `PROGRAM ARGS… wrap` reads a 32-byte key and writes its ciphertext, and `PROGRAM ARGS… unwrap` does the reverse. Both
//! use raw bytes. The program need not authenticate its ciphertext or know the context, because a slot stores
//!
//! ```text
//! tag (32 bytes) | ciphertext        tag = HMAC-SHA-256(key, label | length of context | context | ciphertext)
//! ```

use super::{WRAPPED_BYTES_MAX, printable};
use conclave_config::CommandSeal;
use conclave_seal::{Key, ProviderError, SealProvider};
use futures::future::{BoxFuture, FutureExt};
use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{self, PathBuf},
    process::Stdio,
    time::Duration,
};
use subtle::ConstantTimeEq;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
};
use zeroize::Zeroizing;

const TAG_BYTES: usize = 32;
const TAG_LABEL: &[u8] = b"conclave seal command";
const OUTPUT_BYTES_MAX: usize = WRAPPED_BYTES_MAX - TAG_BYTES;

/// How much of the standard error output is searched for a message.
const ERROR_BYTES_MAX: usize = 4 * 1024;

/// A program that wraps and unwraps.
pub(super) struct CommandKey {
    settings: CommandSeal,
    /// Absolute, so that `PATH` is never searched.
    program: PathBuf,
    id: String,
}

/// A child process that leads a process group. Dropping it before it was waited for kills the group, so a script that is
/// canceled or times out leaves no children behind.
struct ProcessGroup(Child);

impl CommandKey {
    pub(super) fn new(name: &str, settings: &CommandSeal) -> Result<Self, String> {
        settings.validate()?;
        Ok(Self {
            program: path::absolute(&settings.program).map_err(|error| format!("program: {error}"))?,
            settings: settings.clone(),
            id: format!("command:{name}"),
        })
    }

    /// Checks that the program can be run, and that not every user can replace it with one that steals the key.
    pub(super) fn check_program(&self) -> Result<(), String> {
        let problem = match fs::metadata(&self.program) {
            Err(error) => error.to_string(),
            Ok(file) if !file.is_file() || file.mode() & 0o111 == 0 => "not an executable file".to_owned(),
            Ok(file) if file.mode() & 0o002 != 0 => "every user can write to it; chmod o-w it".to_owned(),
            Ok(_) => return Ok(()),
        };
        Err(format!("{}: {problem}", self.program.display()))
    }

    /// Runs the program, and returns its standard output.
    async fn run(&self, operation: &str, input: &[u8]) -> Result<Zeroizing<Vec<u8>>, ProviderError> {
        self.check_program().map_err(ProviderError::Unavailable)?;
        let timeout_ms = self.settings.timeout_ms;
        let exchange =
            tokio::time::timeout(Duration::from_millis(timeout_ms), self.exchange(operation, input));
        match exchange.await {
            Ok(Ok(output)) => Ok(output),
            Ok(Err(error)) => Err(self.failure(operation, &error.to_string())),
            Err(_) => Err(self.failure(
                operation,
                &format!("it did not finish within {timeout_ms} ms and was killed"),
            )),
        }
    }

    async fn exchange(&self, operation: &str, input: &[u8]) -> io::Result<Zeroizing<Vec<u8>>> {
        let child = Command::new(&self.program)
            .args(&self.settings.args)
            .arg(operation)
            .envs(&self.settings.environment)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let mut group = ProcessGroup(child);
        let pipes = (group.0.stdin.take(), group.0.stdout.take(), group.0.stderr.take());
        let (Some(mut stdin), Some(mut stdout), Some(mut stderr)) = pipes else {
            return Err(io::Error::other("its pipes are missing"));
        };
        let write = async move {
            // A program that exits without reading is judged by its exit status and output.
            let _ = stdin.write_all(input).await;
            io::Result::Ok(())
        };
        let read_output = async {
            let output = read_up_to(&mut stdout, OUTPUT_BYTES_MAX + 1).await?;
            if output.len() > OUTPUT_BYTES_MAX {
                return Err(io::Error::other(format!(
                    "it wrote more than {OUTPUT_BYTES_MAX} bytes"
                )));
            }
            Ok(output)
        };
        let read_errors = async {
            let errors = read_up_to(&mut stderr, ERROR_BYTES_MAX).await?;
            tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await?;
            io::Result::Ok(errors)
        };
        let ((), output, errors) = futures::future::try_join3(write, read_output, read_errors).await?;
        let status = group.0.wait().await?;
        if status.success() {
            return Ok(output);
        }
        let message = last_line(&errors).map(|line| format!(": {}", printable(line)));
        Err(io::Error::other(format!(
            "it failed ({status}){}",
            message.unwrap_or_default()
        )))
    }

    fn failure(&self, operation: &str, reason: &str) -> ProviderError {
        ProviderError::Unavailable(format!("{} {operation}: {reason}", self.program.display()))
    }
}

impl SealProvider for CommandKey {
    fn id(&self) -> &str {
        &self.id
    }

    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>> {
        async move {
            let ciphertext = self.run("wrap", key.as_bytes()).await?;
            if ciphertext.is_empty() {
                return Err(self.failure("wrap", "it wrote nothing"));
            }
            let plaintext = key.as_bytes().as_slice();
            if ciphertext.windows(plaintext.len()).any(|part| part == plaintext) {
                return Err(self.failure("wrap", "its output contains the key in plaintext"));
            }
            Ok([tag(key, context, &ciphertext).as_slice(), ciphertext.as_slice()].concat())
        }
        .boxed()
    }

    fn unwrap<'a>(
        &'a self,
        wrapped_key: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>> {
        async move {
            let cannot_unwrap = || ProviderError::CannotUnwrap { id: self.id.clone() };
            let (stored_tag, ciphertext) = wrapped_key
                .split_at_checked(TAG_BYTES)
                .ok_or_else(cannot_unwrap)?;
            let output = self.run("unwrap", ciphertext).await?;
            let Some(key) = Key::from_slice(&output) else {
                let reason = format!(
                    "it wrote {} bytes instead of the 32 bytes of the key",
                    output.len()
                );
                return Err(self.failure("unwrap", &reason));
            };
            if bool::from(tag(&key, context, ciphertext).as_slice().ct_eq(stored_tag)) {
                Ok(key)
            } else {
                Err(cannot_unwrap())
            }
        }
        .boxed()
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // The ID is `None` after the wait. Until then, no other process can have it.
        let leader = self.0.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        if let Some(leader) = leader {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

fn tag(key: &Key, context: &[u8], ciphertext: &[u8]) -> [u8; TAG_BYTES] {
    let length = (context.len() as u64).to_be_bytes();
    key.mac(&[TAG_LABEL, length.as_slice(), context, ciphertext])
}

/// Reads until the end or the limit, into a buffer that never grows and so leaves no copies.
async fn read_up_to(
    pipe: &mut (impl AsyncRead + Unpin),
    limit_bytes: usize,
) -> io::Result<Zeroizing<Vec<u8>>> {
    let (mut buffer, mut length) = (Zeroizing::new(vec![0; limit_bytes]), 0);
    while length < limit_bytes {
        match pipe.read(&mut buffer[length..]).await? {
            0 => break,
            count => length += count,
        }
    }
    buffer.truncate(length);
    Ok(buffer)
}

/// The last line that is not empty. Output that is not text is dropped, because it may be the key.
fn last_line(output: &[u8]) -> Option<&str> {
    let mut lines = std::str::from_utf8(output).ok()?.lines();
    lines.rfind(|line| !line.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    /// `$1` is the operation.
    fn shell(script: &str) -> CommandKey {
        let settings = CommandSeal {
            program: "/bin/sh".into(),
            args: ["-c", script, "sh"].map(str::to_owned).into(),
            environment: [("DECODE".to_owned(), "-d".to_owned())].into(),
            ..CommandSeal::default()
        };
        CommandKey::new("test", &settings).unwrap()
    }

    const BASE64: &str = r#"if [ "$1" = wrap ]; then base64; else base64 "$DECODE"; fi"#;

    #[tokio::test]
    async fn a_wrapped_key_is_bound_to_its_context_and_its_stored_form_is_fixed() {
        let (provider, key) = (shell(BASE64), Key::from([7; 32]));
        let wrapped = provider.wrap(&key, b"context").await.unwrap();
        assert_eq!(
            hex::encode(&wrapped[..TAG_BYTES]),
            "0b778fddf782e86b860f3f5999a20b1dd390b3e1e9516f135a2e4fb580fcebab"
        );
        assert!(provider.unwrap(&wrapped, b"context").await.unwrap() == key);
        let wrong_key = shell("head -c 32 /dev/zero");
        for (provider, wrapped, context) in [
            (&provider, &wrapped[..], "another"),
            (&provider, &wrapped[..5], "context"),
            (&wrong_key, &wrapped[..], "context"),
        ] {
            let error = provider.unwrap(wrapped, context.as_bytes()).await.err();
            assert!(
                matches!(error, Some(ProviderError::CannotUnwrap { .. })),
                "{error:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_faulty_program_gives_a_clear_error() {
        let key = Key::from([255; 32]);
        for (script, expected) in [
            ("true", "wrap: it wrote nothing"),
            ("cat", "contains the key in plaintext"),
            ("yes", "wrote more than 8160 bytes"),
            (
                "echo first >&2; echo 'wrong PIN' >&2; exit 3",
                "(exit status: 3): wrong PIN",
            ),
            ("cat >&2; exit 1", "it failed (exit status: 1)"),
        ] {
            let error = shell(script).wrap(&key, b"").await.unwrap_err().to_string();
            assert!(error.ends_with(expected), "{script}: {error}");
        }
        let error = shell("echo garbage").unwrap(&[0; 40], b"").await.err().unwrap();
        assert!(error.to_string().contains("8 bytes instead of"), "{error}");
        let talkative = shell("head -c 1000000 /dev/zero >&2; base64");
        assert!(talkative.wrap(&key, b"").await.is_ok());
    }

    #[tokio::test]
    async fn a_program_that_hangs_is_killed_with_its_children() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pid");
        let mut provider = shell(&format!("sleep 600 & echo $! >{}; wait", file.display()));
        provider.settings.timeout_ms = 2_000;
        let error = provider.wrap(&Key::random(), b"").await.unwrap_err();
        assert!(
            error.to_string().contains("did not finish within 2000 ms"),
            "{error}"
        );
        let command_line = format!("/proc/{}/cmdline", fs::read_to_string(file).unwrap().trim());
        let deadline = Instant::now() + Duration::from_secs(30);
        // A zombie has no command line.
        while fs::read(&command_line).is_ok_and(|line| line.starts_with(b"sleep")) {
            assert!(Instant::now() < deadline, "the program's child is still running");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
