//! The options that `run` and `export` share: which secrets to read, where, and as whom.

use crate::{
    CliError,
    connection::Connection,
    fallback::FallbackArgs,
    fetcher::Fetcher,
    location::LocationArgs,
    output::Format,
    project::{FILE_NAME, Project},
    selection::{Layer, Selection},
    session::Session,
};
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_connection::login::AutomaticLoginArgs;
use std::path::PathBuf;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct SecretArgs {
    /// Set a variable for each secret in this directory, such as app/dev/ or MOUNT//app/dev/. Can be repeated
    #[arg(long, value_name = "PREFIX")]
    prefix: Vec<String>,
    /// Make one variable per field of each JSON object below a prefix, instead of one with the whole object
    #[arg(long, requires = "prefix")]
    split_fields: bool,
    /// Set a variable for each field of this secret, which must be a JSON object. Can be repeated
    #[arg(long, value_name = "NAME")]
    fields_of: Vec<String>,
    /// If several prefixes set a variable, use the last one instead of failing. Fields and references come after prefixes
    #[arg(long = "override")]
    is_overriding: bool,
    /// Leave out this variable or secret, or with a final slash this directory. * matches any characters. Can be repeated
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    exclude: Vec<String>,
    /// Let a secret set this variable although it controls loaders, interpreters, proxies or CAs. Can be repeated
    #[arg(long, value_name = "VARIABLE")]
    allow: Vec<String>,
    /// Use this stage of the project file instead of its default stage
    #[arg(long, value_name = "NAME")]
    stage: Option<String>,
    /// Use this project file, without asking for approval. Default, if no option selects secrets: the nearest .conclave.toml
    #[arg(long, value_name = "FILE")]
    project: Option<PathBuf>,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct AccessArgs {
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    login: AutomaticLoginArgs,
    #[command(flatten)]
    connection: Connection,
}

impl SecretArgs {
    /// Completes `selection`, which has the command's own options, and logs in if that is requested. Everything that can
    /// fail without a request comes before the login, because a secret ID may be valid only once.
    pub(crate) async fn open<'a>(
        &self,
        selection: Selection,
        access: &'a AccessArgs,
        format: Format,
    ) -> Result<Fetcher<'a>, CliError> {
        self.open_with_fallback(selection, access, None, format).await
    }

    /// Like [`Self::open`]. A fallback replaces both the login and the first read, so with one this also reads.
    pub(crate) async fn open_with_fallback<'a>(
        &self,
        mut selection: Selection,
        access: &'a AccessArgs,
        fallback: Option<&FallbackArgs>,
        format: Format,
    ) -> Result<Fetcher<'a>, CliError> {
        selection.check_options()?;
        let layers = Layer::of(&self.prefix, self.split_fields, &self.fields_of);
        selection.layers.splice(..0, layers);
        selection.is_overriding = self.is_overriding;
        selection.excluded.clone_from(&self.exclude);
        selection.allowed.clone_from(&self.allow);
        let project = self.project(&selection)?;

        let AccessArgs {
            location,
            login,
            connection,
        } = access;
        let (resolved_connection, login) = login.resolve(connection, location.namespace())?;
        let location = match project {
            Some(project) => {
                let location = project.location(location, &resolved_connection);
                if self.project.is_none() {
                    project.require_approval(&location, &resolved_connection, format)?;
                }
                project.add_to(&mut selection);
                location
            }
            None => location.or_defaults(resolved_connection.namespace.as_deref(), None),
        };
        selection.stores.base = location;
        let mut session = Session::new(connection, resolved_connection, login)?;
        let fallback = match fallback {
            Some(fallback) => {
                fallback.open(&mut session, &selection, access.location.is_literal(), format)?
            }
            None => None,
        };
        let mut fetcher = Fetcher::new(session, &access.location, selection, format);
        match fallback {
            Some(fallback) => fetcher.start_with(fallback, format).await?,
            None => fetcher.log_in_first().await?,
        }
        Ok(fetcher)
    }

    /// A command line that selects secrets ignores the project file, unless it names that or a stage.
    fn project(&self, selection: &Selection) -> Result<Option<Project>, CliError> {
        let stage = self.stage.as_deref();
        if let Some(path) = &self.project {
            return Project::read(path, stage).map(Some);
        }
        if (selection.has_secrets() || selection.has_credentials) && stage.is_none() {
            return Ok(None);
        }
        let project = Project::find(stage)?.ok_or_else(|| {
            CliError::Usage(format!(
                "there is no {FILE_NAME} in this directory or repository; create one, or select the secrets with --prefix \
                 or --fields-of"
            ))
        })?;
        Ok(Some(project))
    }
}
