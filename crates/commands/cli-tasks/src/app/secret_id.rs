//! `conclave app secret-id`, and the file into which a new secret ID goes.

use crate::report::{command_line, run_task};
use conclave_cli_connection::{
    location::shell_word,
    vault::{VaultRequest, VaultSession},
};
use conclave_cli_io::{
    CliError,
    new_file::NewFile,
    output::{Format, Stream},
    replacement::{Replacement, read_start},
};
use conclave_client::Repetition;
use conclave_proto::tasks::{
    RemoveRequest, TaskReport,
    apps::{NewSecretId, SecretIdRequest, SecretIdResult, Snippet},
};
use serde::de::IgnoredAny;
use serde_json::json;
use std::{collections::BTreeMap, io::Write, path::Path};

/// A file that only its owner can read. It is opened before the request, because a secret ID is returned only once, and
/// replaces an existing file only when there is one to write.
pub(super) struct SecretIdFile(NewFile);

impl SecretIdFile {
    pub(super) fn begin(path: &Path, replacement: Replacement, format: Format) -> Result<Self, CliError> {
        let file = replacement.begin(path, 0o600, format)?;
        if file.summary_stream() == Stream::Error {
            return Err(CliError::Usage(
                "name a file for the secret ID; `conclave app secret-id` prints one alone on standard output"
                    .into(),
            ));
        }
        Ok(Self(file))
    }

    pub(super) fn write(
        self,
        session: &VaultSession,
        new: &NewSecretId,
        app_name: &str,
    ) -> Result<(), CliError> {
        let Self(mut file) = self;
        let written = file
            .write_all(new.secret_id.as_str().as_bytes())
            .and_then(|()| file.write_all(b"\n"));
        written.and_then(|()| file.finish()).map_err(|error| {
            CliError::Other(format!(
                "{error}. The new secret ID (accessor {}) is lost; `{}` generates another",
                new.accessor,
                command_line(session, &["app", "secret-id", app_name])
            ))
        })
    }
}

/// Puts the secret ID's file into the snippets. The node does not know it, and calls it `secret-id`.
pub(super) fn name_file_in(snippets: &mut [Snippet], path: &Path) {
    let word = shell_word(&path.to_string_lossy()).to_string();
    for snippet in snippets {
        snippet.title = snippet
            .title
            .replace("the file secret-id,", &format!("the file {word},"));
        snippet.text = snippet
            .text
            .replace("--secret-id-file secret-id", &format!("--secret-id-file {word}"));
    }
}

pub(super) async fn generate(
    session: &VaultSession,
    request: &SecretIdRequest,
    revokes_tokens: bool,
    output: Option<&Path>,
    format: Format,
) -> Result<(), CliError> {
    let mut file = None;
    if let Some(path) = output.filter(|path| *path != Path::new("-")) {
        let replacement = Replacement {
            replace: request.replace,
        };
        let SecretIdFile(new_file) = file.insert(SecretIdFile::begin(path, replacement, format)?);
        if look_up_file(session, &request.name, path).await.is_some() {
            new_file.supersede();
        }
    }
    let result: SecretIdResult = session
        .native("tasks/apps/secret-id", request, Repetition::Harmful)
        .await?;
    let mut summary = json!({
        "role_id": result.role_id,
        "accessor": result.secret_id.accessor,
        "destroyed": result.destroyed,
        "remaining": result.remaining,
    });
    let mut text = String::new();
    match file {
        Some(file) => file.write(session, &result.secret_id, &request.name)?,
        None => {
            text.push_str(result.secret_id.secret_id.as_str());
            summary["secret_id"] = json!(text);
        }
    }
    // Tokens are revoked last, when the old secret IDs cannot get new ones. A failure must not lose the new secret ID.
    let (mut problems, mut token_notice) = (result.warnings, "");
    if revokes_tokens {
        let revocation = revoke_tokens(session, &request.name).await;
        summary["tokens_revoked"] = json!(revocation.is_ok());
        match revocation {
            Ok(report) if report.steps.is_empty() => token_notice = "\nIt had no valid tokens.",
            Ok(_) => token_notice = "\nIts tokens are revoked.",
            Err(error) => problems.push(format!(
                "the new secret ID is valid, but tokens from earlier logins may be too. Revoking them failed: {error}"
            )),
        }
    } else if request.replace {
        token_notice =
            "\nTokens from earlier logins stay valid. After a leak, repeat the command with --revoke-tokens.";
    }
    format.print(&summary, || text)?;
    if format == Format::Text {
        format.print_stderr(&format!(
            "Role ID {}. Other secret IDs: {} destroyed, {} still valid.{token_notice}",
            result.role_id, result.destroyed, result.remaining
        ));
    }
    match &problems[..] {
        [] => Ok(()),
        problems => Err(CliError::Other(problems.join("; "))),
    }
}

/// Looks up the secret ID in a file. `None` unless it is known to be one of this application's.
async fn look_up_file(session: &VaultSession, app_name: &str, path: &Path) -> Option<IgnoredAny> {
    let content = read_start(path).ok()?;
    let secret_id = str::from_utf8(&content).ok()?.trim();
    // Any other content, such as a private key, must not be sent.
    if secret_id.len() != 36
        || !secret_id
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
    {
        return None;
    }
    let mount = super::find(session, app_name).await.ok()?.app.settings.auth_path;
    let route = format!("auth/{mount}/role/{app_name}/secret-id/lookup");
    let request = VaultRequest::write(&route, &BTreeMap::from([("secret_id", secret_id)]));
    session.find(request.idempotent()).await.ok()?
}

async fn revoke_tokens(session: &VaultSession, app_name: &str) -> Result<TaskReport, CliError> {
    let request = RemoveRequest {
        name: app_name.to_owned(),
        dry_run: false,
    };
    run_task(session, "apps/revoke-tokens", &request).await
}
