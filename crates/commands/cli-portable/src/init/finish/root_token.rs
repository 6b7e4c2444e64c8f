//! Revokes the root token that initializing the seal creates.
//!
//! The response with the token can be lost, so it is found by listing. A marker file limits that to the runs that may have created
//! one, and its time to the tokens from then: a later run must not revoke an operator's token, or the tokens that it created.

use super::{Setup, at};
use crate::CliError;
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultSession};
use conclave_files::durable;
use serde::Deserialize;
use serde_json::json;
use std::{collections::BTreeMap, fs, time::UNIX_EPOCH};

const MARKER: &str = "finish.root-token";
/// The path of the tokens that `doctor` counts.
const ROOT_TOKEN_PATH: &str = "auth/token/root";
/// How far the first token's creation can be from the marker's time, which is from another clock.
const CREATION_DISTANCE_MAX_S: u64 = 10 * 60;

#[derive(Deserialize)]
struct TokenPage {
    key_info: BTreeMap<String, ListedToken>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct ListedToken {
    accessor: String,
    path: String,
    creation_time: u64,
}

impl Setup {
    /// Call it before the request that creates the token.
    pub(super) fn expect_root_token(&self) -> Result<(), CliError> {
        let path = self.file(MARKER);
        durable::replace(&path, b"", 0o600).map_err(at(&path))
    }

    pub(super) fn may_have_first_root_token(&self) -> bool {
        self.file(MARKER).exists()
    }

    pub(super) async fn revoke_first_root_token(&self) -> Result<(), CliError> {
        if !self.may_have_first_root_token() {
            return Ok(());
        }
        let scope: NamespaceArgs = self.parse_options(Vec::new())?;
        let path = self.file(MARKER);
        let time = fs::metadata(&path).and_then(|metadata| metadata.modified());
        let since_epoch = time.map_err(at(&path))?.duration_since(UNIX_EPOCH);
        let marker_s = since_epoch.unwrap_or_default().as_secs();
        let revoke = async |session: &VaultSession| revoke_root_tokens(session, marker_s).await;
        let has_revoked = VaultSession::run(&scope, self.format, revoke).await?;
        fs::remove_file(&path)
            .and_then(|()| durable::sync_parent(&path))
            .map_err(at(&path))?;
        self.report(
            "root-token",
            match has_revoked {
                true => "revoked; your certificate needs none",
                false => "found none from the time of the initialization",
            },
        )
    }
}

/// Revokes those that were created around this Unix time. Returns whether there were any.
async fn revoke_root_tokens(session: &VaultSession, around_s: u64) -> Result<bool, CliError> {
    let mut has_revoked = false;
    let mut after = Some(String::new());
    while let Some(cursor) = after.take() {
        let request = VaultRequest::list("auth/token/accessors").query("detailed", "true");
        let Some(page) = session.find::<TokenPage>(request.query("after", &cursor)).await? else {
            break;
        };
        for token in page
            .key_info
            .values()
            .filter(|token| token.path == ROOT_TOKEN_PATH)
            .filter(|token| token.creation_time.abs_diff(around_s) <= CREATION_DISTANCE_MAX_S)
        {
            let request =
                VaultRequest::write("auth/token/revoke-accessor", &json!({"accessor": token.accessor}));
            session.send_quietly(request.idempotent()).await?;
            has_revoked = true;
        }
        after = page.next;
    }
    Ok(has_revoked)
}
