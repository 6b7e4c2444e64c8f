//! `conclave keys`: keys by which callers of other APIs are known, and machines that join.

use super::{
    Failure,
    audit::time::parse_pause,
    connection::Connection,
    new_file::NewFile,
    output::{Format, say, table},
};
use clap::{Args, Subcommand, ValueEnum};
use conclave_audit::written;
use conclave_proto::{
    Permission,
    messages::{
        ApiKeyEntry, CreateApiKey, CreateAuthKey, CreateScalewayKey, DeleteApiKey, KeyAllows, MadeKey,
    },
    tailnet_rights::{EnrolsMachines, Scopes, TailnetRights},
};
use conclave_types::name::{Tag, Tags};
use serde_json::json;
use std::{io::Write, path::PathBuf, time::Duration};

/// Makes, lists and deletes keys: those that machines join with, and those of APIs whose callers are known by one.
#[derive(Args, Debug)]
pub struct Keys {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Makes a key with which a machine joins (`conclave join`), and prints it: it is shown only now. Needs `operate`, and with
    /// tags all other rights on all secrets: what tags are granted can be read with it.
    Create {
        /// More than one machine can join with it
        #[arg(long)]
        reusable: bool,
        /// Its machines are removed once they have been away for 30 minutes
        #[arg(long)]
        ephemeral: bool,
        /// Its machines need nobody's approval, where that is asked for
        #[arg(long)]
        preauthorized: bool,
        #[command(flatten)]
        said: Said,
    },
    /// Makes a key to call Tailscale's API with, and others too with the scope `secrets`, and prints it: it is shown only now.
    /// Needs `operate`, and all other rights on all secrets, unless the key can neither read them nor give tags away.
    CreateApi {
        /// What it opens: auth_keys, oauth_keys, devices:core, api_access_tokens or all, each also with `:read` behind it, or
        /// secrets. Can be repeated
        #[arg(long, value_name = "SCOPE", required = true)]
        scope: Vec<String>,
        #[command(flatten)]
        said: Said,
    },
    /// Makes a key for Scaleway's API, and prints its access key and its secret key: the latter is shown only now. Needs
    /// `operate`, and the key's permissions on all secrets in the project's mounts; an administrator can create any key.
    CreateScaleway {
        /// The project's id. Default: the default project
        #[arg(long, value_name = "ID")]
        project: Option<String>,
        /// What may be done: `read` values and all that is said of secrets; `write` as well; `full`: also delete.
        #[arg(long, value_name = "WHAT")]
        permission: May,
        /// With the secrets in this folder and below it. Default: with all of the project
        #[arg(long, value_name = "PATH")]
        path: Option<String>,
        /// How long it lives: 12h, 30d. Default: until it is deleted
        #[arg(long, value_name = "TIME", value_parser = parse_pause)]
        ttl: Option<Duration>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Lists the keys that live. Needs `operate`.
    List {
        #[command(flatten)]
        connection: Connection,
    },
    /// Deletes a key: once that is answered, no node lets its holder do anything. Needs `operate`.
    Delete {
        /// Its id: what stands between the second and the last hyphen of `tskey-auth-…`; for Scaleway's API the access key
        id: String,
        /// Delete the machines too that joined with it. Without this they stay
        #[arg(long)]
        with_devices: bool,
        #[command(flatten)]
        connection: Connection,
    },
}

/// What is said of every key of Tailscale's API.
#[derive(Args, Debug)]
struct Said {
    /// A tag, like tag:ci: grants name it. Can be repeated
    #[arg(long, value_name = "TAG")]
    tag: Vec<Tag>,
    /// How long it lives: 1h, 30d. Default: 90 days, which is the longest
    #[arg(long, value_name = "TIME", value_parser = parse_pause)]
    ttl: Option<Duration>,
    /// What it is for
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    /// Write the key into this file, which only its owner reads. Default: standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// What a key allows.
#[derive(Clone, Copy, ValueEnum, Debug)]
enum May {
    Read,
    Write,
    Full,
}

impl Keys {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        match self.action {
            Action::Create {
                reusable,
                ephemeral,
                preauthorized,
                said,
            } => {
                let request = CreateAuthKey {
                    reusable,
                    ephemeral,
                    preauthorized,
                    tags: said.tags()?,
                    ttl_ms: said.ttl.map(in_ms),
                    description: said.description.clone(),
                };
                let file = said.file()?;
                let made = said.connection.client()?.create_auth_key(&request).await?;
                hand_over(&made, file, format)
            }
            Action::CreateApi { scope, said } => {
                let scopes =
                    Scopes::read(&scope).map_err(|error| Failure::Usage(format!("--scope: {error}")))?;
                let request = CreateApiKey {
                    scopes,
                    tags: said.tags()?,
                    ttl_ms: said.ttl.map(in_ms),
                    description: said.description.clone(),
                };
                let file = said.file()?;
                let made = said.connection.client()?.create_api_key(&request).await?;
                hand_over(&made, file, format)
            }
            Action::CreateScaleway {
                project,
                permission,
                path,
                ttl,
                connection,
            } => {
                let request = CreateScalewayKey {
                    project_id: project,
                    permission: permission.into(),
                    path,
                    ttl_ms: ttl.map(in_ms),
                };
                let made = connection.client()?.create_scaleway_key(&request).await?;
                format.print(&made, || {
                    format!(
                        "access key: {}\nsecret key: {}\nproject:    {}",
                        made.access_key, *made.secret_key, made.project_id
                    )
                })
            }
            Action::List { connection } => {
                let list = connection.client()?.api_keys().await?;
                let rows: Vec<_> = list.keys.iter().map(row).collect();
                format.print(&list, || {
                    table(
                        [
                            "ID",
                            "KIND",
                            "ALLOWS",
                            "OWNER",
                            "CREATED",
                            "EXPIRES",
                            "DESCRIPTION",
                        ],
                        &rows,
                    )
                })?;
                if list.has_more && format == Format::Text {
                    say("There are more.");
                }
                Ok(())
            }
            Action::Delete {
                id,
                with_devices,
                connection,
            } => {
                let request = DeleteApiKey { id, with_devices };
                let deleted = connection.client()?.delete_api_key(&request).await?;
                format.print(&deleted, || match deleted.devices {
                    0 => format!("{} is deleted.", deleted.id),
                    1 => format!("{} is deleted, and the machine that joined with it.", deleted.id),
                    devices => format!(
                        "{} is deleted, and {devices} machines that joined with it.",
                        deleted.id
                    ),
                })
            }
        }
    }
}

impl Said {
    /// Where the key is to lie. Begun before one is made: a key that cannot be written down is nobody's, and lives.
    fn file(&self) -> Result<Option<NewFile>, Failure> {
        let file = self.out.as_deref().map(|path| NewFile::begin(path, 0o600));
        Ok(file.transpose()?)
    }

    fn tags(&self) -> Result<Tags, Failure> {
        Tags::new(self.tag.iter().cloned()).map_err(|error| Failure::Usage(format!("--tag: {error}")))
    }
}

/// Prints the key alone, so that it can be led into a file.
fn hand_over(made: &MadeKey, file: Option<NewFile>, format: Format) -> Result<(), Failure> {
    if let Some(mut file) = file {
        file.write_all(made.key.as_bytes())?;
        file.write_all(b"\n")?;
        file.finish()?;
        if format == Format::Json {
            let rest = json!({ "id": made.id, "expires_ms": made.expires_ms });
            return format.print(&rest, String::new);
        }
    } else {
        format.print(made, || made.key.to_string())?;
    }
    if format == Format::Text {
        let until = made
            .expires_ms
            .map(|time_ms| format!(", lives until {}", written(time_ms)));
        say(&format!("Key {}{}.", made.id, until.unwrap_or_default()));
    }
    Ok(())
}

fn in_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn row(key: &ApiKeyEntry) -> [String; 7] {
    let (kind, allows) = match &key.allows {
        KeyAllows::Scaleway {
            project_id,
            permission,
            path,
        } => (
            "scaleway",
            format!("{} {path} of project {project_id}", permission.as_str()),
        ),
        KeyAllows::Auth(enrols) => ("auth", told(enrols)),
        KeyAllows::Api(rights) => ("api", told_of_caller(rights)),
        KeyAllows::Client(rights) => ("client", told_of_caller(rights)),
    };
    [
        key.id.clone(),
        kind.to_owned(),
        allows,
        key.owner.clone().unwrap_or_default(),
        written(key.created_ms),
        key.expires_ms.map_or_else(|| "never".to_owned(), written),
        key.description.clone(),
    ]
}

fn told(enrols: &EnrolsMachines) -> String {
    let count = if enrols.reusable {
        "machines"
    } else {
        "one machine"
    };
    let flags = [
        (enrols.ephemeral, "ephemeral"),
        (enrols.preauthorized, "preauthorized"),
    ];
    let flags = flags.iter().filter(|(is_so, _)| *is_so).map(|(_, word)| *word);
    let tags = enrols.tags.iter().map(Tag::as_str);
    [count]
        .into_iter()
        .chain(flags)
        .chain(tags)
        .collect::<Vec<_>>()
        .join(" ")
}

fn told_of_caller(rights: &TailnetRights) -> String {
    let tags = rights.tags.iter().map(ToString::to_string);
    rights.scopes.texts().chain(tags).collect::<Vec<_>>().join(" ")
}

impl From<May> for Permission {
    fn from(may: May) -> Self {
        match may {
            May::Read => Self::Read,
            May::Write => Self::Write,
            May::Full => Self::Full,
        }
    }
}
