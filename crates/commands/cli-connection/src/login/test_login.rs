//! What `conclave sso` and `conclave app` use of a login: the browser flow, the password prompt, and the reader of credentials.

use super::{
    api::AuthMount,
    method::{LoginOptions, Method, read_secret},
    oidc::BrowserOptions,
};
use crate::{CliError, connection::Connection};
use clap::Args;
use futures::{FutureExt, future::LocalBoxFuture};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub struct TestLogin {
    #[command(flatten)]
    browser: BrowserOptions,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug, Default)]
pub struct DirectoryTestLogin {
    /// The user's name. Default: a prompt
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// Read the password from this file ("-" is standard input). Default: standard input, or a hidden prompt on a terminal
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Default for TestLogin {
    fn default() -> Self {
        let browser = BrowserOptions {
            no_browser: false,
            callback_port: None,
        };
        Self { browser }
    }
}

impl TestLogin {
    /// Logs in with the default role of an OIDC auth method, and returns the token without storing it.
    pub fn log_in<'a>(
        &'a self,
        connection: &'a Connection,
        namespace: Option<&'a str>,
        path: &'a str,
    ) -> LocalBoxFuture<'a, Result<Zeroizing<String>, CliError>> {
        async move {
            let mount = AuthMount::new(&connection.anonymous_client()?, namespace, path.trim_matches('/'))?;
            Ok(self.browser.log_in(&mount, "").await?.token)
        }
        .boxed_local()
    }
}

impl DirectoryTestLogin {
    /// Logs in to an LDAP auth method, and returns the token without storing it.
    pub fn log_in<'a>(
        &'a self,
        connection: &'a Connection,
        namespace: Option<&'a str>,
        path: &'a str,
    ) -> LocalBoxFuture<'a, Result<Zeroizing<String>, CliError>> {
        async move {
            let options = LoginOptions::new(Method::Ldap, Some(path.to_owned()), None);
            let mut options = options.with_username(self.username.clone());
            let mount = AuthMount::new(&connection.anonymous_client()?, namespace, options.mount_path())?;
            Ok(options
                .log_in_with_password(&mount, self.file.as_deref())
                .await?
                .token)
        }
        .boxed_local()
    }
}

/// Reads a credential from a file, or for `None` and "-" from standard input or a hidden prompt.
pub fn read_credential(file: Option<&Path>, prompt: &str) -> Result<Zeroizing<String>, CliError> {
    read_secret(file, prompt)
}
