//! `conclave aws credentials`.

use super::{Mount, MountArgs, roles::ROLE};
use crate::view::advise;
use clap::{Args, ValueEnum};
use conclave_cli_connection::{location::shell_word, vault::VaultRequest};
use conclave_cli_io::{
    CliError,
    output::{Format, one_line},
    units,
};
use conclave_proto::tasks::SecretText;
use serde::{Deserialize, Serialize};

/// Issue AWS credentials, and print them for a shell or for AWS's tools
///
/// STS credentials cannot be revoked. An IAM user is deleted when its lease ends, or your token does.
/// `conclave run --credentials` hands them to a program instead. A token needs `read` on creds/ROLE.
#[derive(Args, Debug)]
pub(super) struct Credentials {
    /// The role, as NAME or MOUNT/NAME
    role: String,
    /// How to print them
    #[arg(long = "format", value_name = "FORMAT", value_enum, default_value_t)]
    output_format: OutputFormat,
    /// How long they are valid. STS requires at least 15m. Default: the role's or the mount's TTL
    #[arg(long = "ttl", value_name = "DURATION", value_parser = units::seconds(1..=u32::MAX.into()))]
    ttl_s: Option<u64>,
    /// The IAM role to assume, if the role has several
    #[arg(long, value_name = "ARN")]
    role_arn: Option<String>,
    /// The name of an assumed role's session. Default: a generated one
    #[arg(long, value_name = "NAME")]
    session_name: Option<String>,
    /// The current code of the role's MFA device
    #[arg(long, value_name = "CODE")]
    mfa_code: Option<String>,
    #[command(flatten)]
    mount: MountArgs,
}

#[derive(ValueEnum, Clone, Copy, Debug, Default)]
enum OutputFormat {
    /// Commands that set a POSIX shell's variables, for `eval`
    #[default]
    Shell,
    /// The JSON for credential_process in ~/.aws/config. AWS's CLI runs it for every command
    Process,
}

#[derive(Deserialize)]
struct Response {
    lease_id: String,
    data: Keys,
}

#[derive(Deserialize, Serialize)]
struct Keys {
    access_key: String,
    secret_key: SecretText,
    /// `None` for an IAM user.
    session_token: Option<SecretText>,
    expiration: String,
}

#[derive(Serialize)]
struct View<'a> {
    #[serde(flatten)]
    keys: &'a Keys,
    lease_id: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ProcessView<'a> {
    version: u8,
    access_key_id: &'a str,
    secret_access_key: &'a SecretText,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_token: Option<&'a SecretText>,
    expiration: &'a str,
}

impl Credentials {
    pub(super) async fn run(&self, format: Format) -> Result<(), CliError> {
        let Response { lease_id, data: keys } = &self
            .mount
            .selection()
            .run_named(ROLE.name, &self.role, format, async |mount, role| {
                self.request(mount, role).await
            })
            .await?;
        match self.output_format {
            OutputFormat::Shell => {
                if keys.session_token.is_none() {
                    advise(
                        format,
                        "The IAM user is deleted early if your token expires or is revoked.",
                    );
                }
                format.print(&View { keys, lease_id }, || shell_commands(keys, lease_id))
            }
            OutputFormat::Process => {
                let view = ProcessView {
                    version: 1,
                    access_key_id: &keys.access_key,
                    secret_access_key: &keys.secret_key,
                    session_token: keys.session_token.as_ref(),
                    expiration: &keys.expiration,
                };
                Format::Json.print(&view, String::new)
            }
        }
    }

    async fn request(&self, mount: &Mount<'_>, role: &str) -> Result<Response, CliError> {
        let mut request = VaultRequest::read(&mount.object_route("creds", role)?).long_running();
        let parameters = [
            ("ttl", &self.ttl_s.map(|seconds| seconds.to_string())),
            ("role_arn", &self.role_arn),
            ("role_session_name", &self.session_name),
            ("mfa_code", &self.mfa_code),
        ];
        for (name, value) in parameters {
            if let Some(value) = value {
                request = request.query(name, value);
            }
        }
        let response: Response = mount.session.send(request).await?.parse()?;
        // A caller may lack the permission to read the role's type beforehand.
        if response.data.session_token.is_none() && mount.session.is_temporary() {
            return Err(CliError::Usage(
                "an IAM user ends with the token that obtained it, and you have none: run `conclave login`, or set CONCLAVE_TOKEN".to_owned(),
            ));
        }
        Ok(response)
    }
}

fn shell_commands(keys: &Keys, lease_id: &str) -> String {
    let export = |name: &str, value: &str| format!("export {name}={}", shell_word(value));
    let expiration = one_line(&keys.expiration);
    let (token_command, note) = match &keys.session_token {
        Some(token) => (
            export("AWS_SESSION_TOKEN", token.as_str()),
            format!("# Valid until {expiration}. These credentials cannot be revoked."),
        ),
        // AWS rejects an IAM user's key together with an earlier session's token.
        None => (
            "unset AWS_SESSION_TOKEN".to_owned(),
            format!(
                "# The lease {} ends at {expiration}, unless it is renewed.",
                one_line(lease_id)
            ),
        ),
    };
    // The comment comes last, because `eval` without quotes joins the lines.
    [
        export("AWS_ACCESS_KEY_ID", &keys.access_key),
        export("AWS_SECRET_ACCESS_KEY", keys.secret_key.as_str()),
        token_command,
    ]
    .map(|command| format!("{command};\n"))
    .concat()
        + &note
}
