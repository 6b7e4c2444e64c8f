//! `conclave identity client add`. Everything is read and checked before the first write, and `--update` completes a run that
//! was interrupted.

use super::{Client, KIND, own_assignment, settings::SettingsArgs};
use crate::{objects, roles::warn_unless_allowed};
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultSession};
use conclave_cli_io::{CliError, output::Format};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The assignment that every namespace has, which admits all entities.
const EVERYONE: &str = "allow_all";
/// The scopes that most applications request, with their templates.
const SCOPES: [(&str, &str); 3] = [
    (
        "profile",
        r#"{"name": {{identity.entity.name}}, "preferred_username": {{identity.entity.name}}}"#,
    ),
    ("email", r#"{"email": {{identity.entity.metadata.email}}}"#),
    ("groups", r#"{"groups": {{identity.entity.groups.names}}}"#),
];

/// Register an application, and print the settings to paste into it
///
/// It also creates the scopes profile, email and groups if they are missing, and offers them to all clients of the provider.
/// The email address is the `email` in an entity's metadata. A token needs `list` on client and scope, `read` on the named
/// groups and entities, and `read`, `create` and `update` on client/NAME, assignment/client-NAME, scope/* and provider/PROVIDER.
#[derive(Args, Debug)]
pub(super) struct Add {
    /// The client's name
    name: String,
    /// Where the application receives the sign-in, such as https://grafana.example.com/login/generic_oauth. Repeatable
    #[arg(long = "redirect-uri", value_name = "URL", required_unless_present = "update")]
    redirect_uris: Vec<String>,
    /// A group whose members may sign in. Repeatable
    #[arg(long = "group", value_name = "NAME", required_unless_present_any = ["entities", "everyone", "update"])]
    groups: Vec<String>,
    /// An entity that may sign in. Repeatable
    #[arg(long = "entity", value_name = "NAME")]
    entities: Vec<String>,
    /// Let every entity of the namespace sign in, also applications
    #[arg(long, conflicts_with_all = ["groups", "entities"])]
    everyone: bool,
    /// The application cannot keep a secret, like a CLI or a single-page application. It must use PKCE
    #[arg(long)]
    public: bool,
    /// The key that signs its ID tokens. Default: default
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Leave the scopes as they are
    #[arg(long)]
    no_scopes: bool,
    /// Change an existing client. The redirect URIs, and the groups and entities, replace those that it has
    #[arg(long)]
    update: bool,
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    pub(super) scope: NamespaceArgs,
}

#[derive(Deserialize)]
struct Provider {
    allowed_client_ids: Vec<String>,
    scopes_supported: Vec<String>,
}

impl Add {
    pub(super) async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let (name, path) = (&self.name, objects::path(KIND, &self.name)?);
        let clients = objects::list::<Client>(session, KIND).await?;
        match (clients.contains_key(name), self.update) {
            (true, false) => {
                return Err(CliError::Invalid(format!(
                    "the client {name} exists; --update changes it"
                )));
            }
            (false, true) => return Err(objects::missing(KIND, name)),
            _ => {}
        }
        let provider: Provider = objects::require(session, "provider", &self.settings.provider).await?;
        let members = self.members(session, &clients).await?;
        let scope_names = match self.no_scopes {
            true => None,
            false => Some(session.list("identity/oidc/scope").await?),
        };

        // A new client admits nobody until its assignment follows, so a rejected one leaves nothing behind.
        let fields = json!({
            "redirect_uris": Some(&self.redirect_uris).filter(|uris| !uris.is_empty()),
            "client_type": self.public.then_some("public"),
            "key": self.key,
            "assignments": self.everyone.then_some([EVERYONE]),
        });
        session
            .send(objects::partial_write(&path, fields).long_running())
            .await?;
        let mut steps = vec![format!(
            "The client {name} is {}.",
            if self.update { "updated" } else { "created" }
        )];
        let completion = async {
            if let Some(members) = members {
                let assignment = own_assignment(name);
                session
                    .send(objects::partial_write(
                        &objects::path("assignment", &assignment)?,
                        members,
                    ))
                    .await?;
                session
                    .send(objects::partial_write(
                        &path,
                        json!({ "assignments": [assignment] }),
                    ))
                    .await?;
            }
            let client: Client = objects::require(session, KIND, name).await?;
            self.update_provider(
                session,
                provider,
                scope_names.as_deref(),
                &client.client_id,
                &mut steps,
            )
            .await?;
            warn_unless_allowed(session, &client.key, &client.client_id).await?;
            Ok((self.settings.endpoints(session).await?, client))
        };
        let (endpoints, client) = completion.await.inspect_err(|_: &CliError| {
            session.warn(&format!(
                "the client {name} exists, but its setup is incomplete; repeat the command with --update"
            ));
        })?;
        self.settings.print(&endpoints, &client, &steps, format)
    }

    /// The fields of the client's own assignment, if groups or entities are given.
    async fn members(
        &self,
        session: &VaultSession,
        clients: &BTreeMap<String, Client>,
    ) -> Result<Option<Value>, CliError> {
        if self.groups.is_empty() && self.entities.is_empty() {
            return Ok(None);
        }
        let assignment = own_assignment(&self.name);
        let mut others = clients.iter().filter(|(name, _)| **name != self.name);
        if let Some((other, _)) = others.find(|(_, client)| client.assignments.contains(&assignment)) {
            return Err(CliError::Invalid(format!(
                "the client {other} uses the assignment {assignment}, so this would change who may sign in there; nothing was done"
            )));
        }
        Ok(Some(json!({
            "group_ids": find_ids(session, "group", &self.groups).await?,
            "entity_ids": find_ids(session, "entity", &self.entities).await?,
        })))
    }

    /// Makes the provider admit the client. With `scope_names`, which are those that exist, it also offers the usual scopes.
    async fn update_provider(
        &self,
        session: &VaultSession,
        mut provider: Provider,
        scope_names: Option<&[String]>,
        client_id: &str,
        steps: &mut Vec<String>,
    ) -> Result<(), CliError> {
        let (provider_name, mut fields) = (&self.settings.provider, json!({}));
        if let Some(scope_names) = scope_names {
            let is_offered = |name: &str| provider.scopes_supported.iter().any(|offered| offered == name);
            let new_scopes: Vec<_> = SCOPES.into_iter().filter(|(name, _)| !is_offered(name)).collect();
            for (name, template) in &new_scopes {
                if !scope_names.iter().any(|existing_name| existing_name == name) {
                    session
                        .send(objects::partial_write(
                            &objects::path("scope", name)?,
                            json!({ "template": template }),
                        ))
                        .await?;
                }
            }
            let names: Vec<String> = new_scopes.iter().map(|(name, _)| (*name).to_owned()).collect();
            if !names.is_empty() {
                steps.push(format!(
                    "The provider {provider_name} now offers the scopes {}.",
                    names.join(", ")
                ));
                fields["scopes_supported"] = json!([provider.scopes_supported, names].concat());
            }
        }
        if !provider
            .allowed_client_ids
            .iter()
            .any(|id| id == "*" || id == client_id)
        {
            provider.allowed_client_ids.push(client_id.to_owned());
            steps.push(format!("The provider {provider_name} now admits the client."));
            fields["allowed_client_ids"] = json!(provider.allowed_client_ids);
        }
        if fields != json!({}) {
            session
                .send(objects::partial_write(
                    &objects::path("provider", provider_name)?,
                    fields,
                ))
                .await?;
        }
        Ok(())
    }
}

/// The IDs of the groups or entities with these names.
async fn find_ids(session: &VaultSession, kind: &str, names: &[String]) -> Result<Vec<String>, CliError> {
    #[derive(Deserialize)]
    struct Identified {
        id: String,
    }
    let mut ids = Vec::new();
    for name in names {
        let object: Option<Identified> = session
            .find(VaultRequest::read(&format!("identity/{kind}/name/{name}")))
            .await?;
        ids.push(object.ok_or_else(|| objects::missing(kind, name))?.id);
    }
    Ok(ids)
}
