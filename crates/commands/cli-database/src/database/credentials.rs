//! `conclave database credentials`.

use super::{Mount, MountArgs, roles::ROLE, static_roles::STATIC_ROLE};
use crate::view::advise;
use clap::Args;
use conclave_cli_admin::text::{details, duration};
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{CliError, output::Format};
use conclave_proto::tasks::SecretText;
use serde::{Deserialize, Serialize};

/// Issue a database user and print its password, or print that of a static role
///
/// A new user is dropped when its lease ends, or your token does. `conclave run --credentials` hands it to a program
/// instead. A token needs `read` on creds/ROLE or static-creds/ROLE.
#[derive(Args, Debug)]
pub(super) struct Credentials {
    /// The role, as NAME or MOUNT/NAME
    role: String,
    /// The role is a static role
    #[arg(long = "static")]
    is_static: bool,
    #[command(flatten)]
    mount: MountArgs,
}

#[derive(Deserialize)]
struct Response {
    lease_id: String,
    lease_duration: u64,
    data: Account,
}

#[derive(Deserialize)]
struct Account {
    username: String,
    password: SecretText,
    /// The time until a static role's next rotation.
    ttl: Option<u64>,
    verified: Option<bool>,
    unverified_reason: Option<String>,
}

#[derive(Serialize)]
struct View<'a> {
    username: &'a str,
    password: &'a str,
    /// `None` for a static role.
    lease_id: Option<&'a str>,
    ttl_s: u64,
    /// Whether a static role's password is known to log in.
    #[serde(skip_serializing_if = "Option::is_none")]
    verified: Option<bool>,
}

impl Credentials {
    pub(super) async fn run(&self, format: Format) -> Result<(), CliError> {
        let kind = if self.is_static() {
            STATIC_ROLE.name
        } else {
            ROLE.name
        };
        let Response {
            lease_id,
            lease_duration,
            data,
        } = self
            .mount
            .selection()
            .run_named(kind, &self.role, format, async |mount, role| {
                self.request(mount, role).await
            })
            .await?;
        let view = View {
            username: &data.username,
            password: data.password.as_str(),
            lease_id: (!self.is_static()).then_some(&lease_id),
            ttl_s: data.ttl.unwrap_or(lease_duration),
            verified: data.verified,
        };
        if let Some(reason) = &data.unverified_reason {
            format.warn(&format!("this password is unverified: {reason}"));
        }
        format.print(&view, || {
            details(&[
                ("Username", view.username.to_owned()),
                ("Password", view.password.to_owned()),
                ("Lease", lease_id.clone()),
                (
                    if self.is_static() {
                        "Rotates in"
                    } else {
                        "Expires in"
                    },
                    duration(view.ttl_s),
                ),
            ])
        })?;
        if !self.is_static() {
            advise(
                format,
                "The user is dropped earlier if your token expires or is revoked.",
            );
        }
        Ok(())
    }

    /// Reports name a static role with its directory. In `MOUNT//NAME`, the segment before the name is empty.
    fn is_static(&self) -> bool {
        let segments: Vec<&str> = self.role.split('/').collect();
        self.is_static
            || matches!(segments[..], [_, .., directory, _] if STATIC_ROLE.name.directories.contains(&directory))
    }

    async fn request(&self, mount: &Mount<'_>, role: &str) -> Result<Response, CliError> {
        let request = if self.is_static() {
            VaultRequest::read(&mount.object_route("static-creds", role)?)
        } else if mount.session.is_temporary() {
            return Err(CliError::Usage(
                "a database user ends with the token that obtained it, and you have none: run `conclave login`, or set \
                 CONCLAVE_TOKEN"
                    .to_owned(),
            ));
        } else {
            // Each attempt would create a user, so a slow database gets the time that it needs.
            VaultRequest::read(&mount.object_route("creds", role)?).long_running()
        };
        mount.session.send(request).await?.parse()
    }
}
