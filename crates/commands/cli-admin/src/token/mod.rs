//! `conclave token`: creates, lists, shows, renews, revokes and prints Vault tokens.
//!
//! | module | purpose |
//! |---|---|
//! | `create` | `token create` |
//! | `lookup` | a token's details, and the list of all tokens |
//! | `print` | `token print` |
//! | `target` | the token that a command is about |

mod create;
mod lookup;
mod print;
mod target;

use crate::{
    CommandFuture,
    text::{duration, if_it_existed, list_or_none, parse_ttl_s},
};
use clap::{Args, Subcommand};
use conclave_cli_connection::vault::{Lookup, NamespaceArgs, VaultSession};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, table},
};
use futures::FutureExt;
use lookup::TokenDetails;
use serde::Deserialize;
use serde_json::json;
use std::{collections::BTreeMap, path::PathBuf};
use target::{TargetArgs, TargetToken};

/// Create, list, renew, revoke and print tokens
///
/// An accessor names a token without revealing it. A token itself is read only from a file or standard input.
#[derive(Args, Debug)]
pub struct Token {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Create(create::Create),
    /// List the tokens of a namespace
    ///
    /// A token needs `list` and `sudo` on auth/token/accessors, and `update` on auth/token/lookup-accessor.
    List {
        /// Only the tokens that have this policy, also through their entity or its groups
        #[arg(long, value_name = "NAME")]
        policy: Option<String>,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show a token's policies and expiry. Default: your own token
    Show {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Extend a token's TTL, up to its maximum. Default: your own token
    Renew {
        /// The new TTL, counted from now. Default: the last one
        #[arg(long, value_name = "DURATION", value_parser = parse_ttl_s)]
        ttl: Option<u64>,
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Revoke a token, and the tokens that it created other than orphans
    Revoke {
        /// Revoke your own token. `conclave logout` also removes it from this host
        #[arg(
            long = "self",
            required_unless_present_any = ["accessor", "token_file"],
            conflicts_with_all = ["accessor", "token_file"]
        )]
        is_own: bool,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    Print(print::Print),
    /// Show what a token may do at paths of Vault's API. Default: your own token
    Capabilities {
        /// A path, such as secret/data/app/db. That of a list ends in a slash
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<String>,
        /// The token's accessor
        #[arg(long)]
        accessor: Option<String>,
        /// Read the token from this file ("-" is standard input)
        #[arg(long, value_name = "FILE", conflicts_with = "accessor")]
        token_file: Option<PathBuf>,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
}

impl Token {
    pub fn run(self, format: Format) -> CommandFuture {
        let run = async move {
            let action = &self.action;
            VaultSession::run(action.scope(), format, async |session| {
                action.run(session, format).await
            })
            .await
        };
        run.boxed_local()
    }
}

impl Action {
    fn scope(&self) -> &NamespaceArgs {
        match self {
            Self::Create(create) => &create.scope,
            Self::Print(print) => &print.scope,
            Self::List { scope, .. }
            | Self::Show { scope, .. }
            | Self::Renew { scope, .. }
            | Self::Revoke { scope, .. }
            | Self::Capabilities { scope, .. } => scope,
        }
    }

    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::Create(create) => create.run(session, format).await,
            Self::Print(print) => print.run(session, format).await,
            Self::List { policy, .. } => lookup::list(session, policy.as_deref(), format).await,
            Self::Show { target, .. } => {
                let token = target.resolve(session)?;
                let response = session.send(token.lookup_request()).await;
                let details: TokenDetails = response.map_err(|error| token.explain(error))?.data()?;
                format.print(&details, || details.describe())
            }
            Self::Renew { ttl, target, .. } => renew(session, &target.resolve(session)?, *ttl, format).await,
            Self::Revoke {
                confirmation, target, ..
            } => revoke(session, &target.resolve(session)?, confirmation, format).await,
            Self::Capabilities {
                paths,
                accessor,
                token_file,
                ..
            } => {
                let token = TargetToken::new(session, accessor.as_deref(), token_file.as_deref())?;
                capabilities(session, &token, paths, format).await
            }
        }
    }
}

async fn renew(
    session: &VaultSession,
    token: &TargetToken,
    ttl_s: Option<u64>,
    format: Format,
) -> Result<(), CliError> {
    #[derive(Deserialize)]
    struct Response {
        auth: Renewal,
    }
    #[derive(Deserialize)]
    struct Renewal {
        accessor: String,
        lease_duration: u64,
    }
    let increment = ttl_s.map(|seconds| ("increment", json!(seconds)));
    let response = session.send(token.request("auth/token/renew", increment)).await;
    let Response { auth } = response.map_err(|error| token.explain(error))?.parse()?;
    format.print(
        &json!({"accessor": auth.accessor, "ttl": auth.lease_duration}),
        || {
            format!(
                "The token {} now expires in {}.",
                auth.accessor,
                duration(auth.lease_duration)
            )
        },
    )
}

async fn revoke(
    session: &VaultSession,
    token: &TargetToken,
    confirmation: &Confirmation,
    format: Format,
) -> Result<(), CliError> {
    // The lookup could spend the last use of the caller's own token.
    let lookup = match token {
        TargetToken::Own => Ok(Lookup::Denied),
        _ => session.look_up::<TokenDetails>(token.lookup_request()).await,
    };
    let lookup = lookup.map_err(|error| token.explain(error))?;
    // Only the route for accessors reports an unknown token.
    let condition =
        if_it_existed(matches!(lookup, Lookup::Found(_)) || !matches!(token, TargetToken::Value(_)));
    let subject = match (lookup, token) {
        (Lookup::Found(details), _) => format!(
            "the token {} ({}; policies: {})",
            details.accessor,
            details.display_name,
            list_or_none(&details.all_policies())
        ),
        (_, TargetToken::Accessor(accessor)) => format!("the token {accessor}"),
        (_, TargetToken::Own) => "your own token".to_owned(),
        (_, TargetToken::Value(_)) => "the given token".to_owned(),
    };
    confirmation.require(&format!("Revoke {subject} and its children?"))?;
    // The only warning is that no token has the accessor.
    let response = session
        .send_quietly(token.request("auth/token/revoke", None))
        .await?;
    if !response.warnings().is_empty() {
        return Err(target::not_found());
    }
    format.print(&json!({"revoked": true}), || {
        format!("Revoked {subject} and its children{condition}.")
    })
}

async fn capabilities(
    session: &VaultSession,
    token: &TargetToken,
    paths: &[String],
    format: Format,
) -> Result<(), CliError> {
    let request = token.request("sys/capabilities", Some(("paths", json!(paths))));
    let response = session.send(request.idempotent()).await;
    let mut by_path: BTreeMap<String, Vec<String>> =
        response.map_err(|error| token.explain(error))?.data()?;
    // The response repeats a single path's capabilities under another key.
    if by_path.len() == 2 && paths.len() == 1 {
        by_path.remove("capabilities");
    }
    let row = |(path, capabilities): (&String, &Vec<String>)| [path.clone(), capabilities.join(", ")];
    let rows: Vec<_> = by_path.iter().map(row).collect();
    format.print(&by_path, || table(["PATH", "CAPABILITIES"], &rows))
}
