//! Revokes the root token that initializing the seal creates.
//!
//! The response with the token can be lost, so it is found by listing. A marker file limits that to the runs that may have created
//! one: a later run must not revoke an operator's token.

use super::{Setup, at};
use crate::CliError;
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultSession};
use conclave_files::durable;
use serde::Deserialize;
use serde_json::json;
use std::{collections::BTreeMap, fs};

const MARKER: &str = "finish.root-token";
/// The path of the tokens that `doctor` counts.
const ROOT_TOKEN_PATH: &str = "auth/token/root";

#[derive(Deserialize)]
struct TokenPage {
    key_info: BTreeMap<String, ListedToken>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct ListedToken {
    accessor: String,
    path: String,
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
        VaultSession::run(&scope, self.format, revoke_root_tokens).await?;
        let path = self.file(MARKER);
        fs::remove_file(&path)
            .and_then(|()| durable::sync_parent(&path))
            .map_err(at(&path))?;
        self.report("root-token", "revoked; your certificate needs none")
    }
}

async fn revoke_root_tokens(session: &VaultSession) -> Result<(), CliError> {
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
        {
            let request =
                VaultRequest::write("auth/token/revoke-accessor", &json!({"accessor": token.accessor}));
            session.send_quietly(request.idempotent()).await?;
        }
        after = page.next;
    }
    Ok(())
}
