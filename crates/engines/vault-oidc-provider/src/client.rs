//! Clients: the applications that sign their users in.

use crate::{
    assignment::Assignment,
    client_secret::{self, ClientSecret},
    redirect_uri,
    resource::{self, Resource, json_record, name_from_path, set_field, update},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{Draft, HistoryView, Record, Records};
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    listing,
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};
use conclave_vault_identity_tokens::keys::{self, KeyUser};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

const ID_CHARACTERS: usize = 32;
const DEFAULT_TTL_S: u64 = 24 * 60 * 60;
const TTL_MAX_S: u64 = 10 * 365 * DEFAULT_TTL_S;
const REDIRECT_URIS_MAX: usize = 256;
const ASSIGNMENTS_MAX: usize = 256;

const REDIRECT_URIS: Field = field(
    "redirect_uris",
    Kind::Texts,
    "The URIs to which a browser may return with a code. They must match exactly, except for the port of a loopback address.",
);
const ASSIGNMENTS: Field = field(
    "assignments",
    Kind::Texts,
    "The assignments whose entities and groups may sign in. `allow_all` includes everyone. Without any, no one may.",
);
const KEY: Field = field(
    "key",
    Kind::Text,
    "The key that signs its ID tokens. The key must allow the client's ID.",
)
.default_json("\"default\"")
.create_only();
const ID_TOKEN_TTL: Field = field(
    "id_token_ttl",
    Kind::Duration,
    "The TTL of its ID tokens, at most the key's `verification_ttl`.",
)
.default_json("86400");
const ACCESS_TOKEN_TTL: Field = field(
    "access_token_ttl",
    Kind::Duration,
    "The TTL of its access tokens. They also expire with the user's token.",
)
.default_json("86400");
const CLIENT_TYPE: Field = field(
    "client_type",
    Kind::Text,
    "A `confidential` client has a secret. A `public` one, such as a mobile app, has none and must use PKCE.",
)
.one_of(&["confidential", "public"])
.default_json("\"confidential\"")
.create_only();
pub(crate) const FIELDS: [Field; 6] = [
    REDIRECT_URIS,
    ASSIGNMENTS,
    KEY,
    ID_TOKEN_TTL,
    ACCESS_TOKEN_TTL,
    CLIENT_TYPE,
];

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ClientType {
    Confidential,
    Public,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Client {
    pub(crate) id: String,
    pub(crate) client_type: ClientType,
    /// The digest of its secret, which a record of its own holds. A public client has none.
    pub(crate) secret_digest: Option<String>,
    pub(crate) redirect_uris: BTreeSet<String>,
    pub(crate) assignments: BTreeSet<String>,
    pub(crate) key: String,
    pub(crate) id_token_ttl_s: u64,
    pub(crate) access_token_ttl_s: u64,
}

/// A client that was found by its ID.
#[derive(Clone)]
pub(crate) struct NamedClient {
    pub(crate) name: String,
    pub(crate) client: Arc<Client>,
}

/// The fields of a write. `None` keeps a setting.
pub(crate) struct ClientSettings {
    redirect_uris: Option<BTreeSet<String>>,
    assignments: Option<BTreeSet<String>>,
    key: Option<String>,
    id_token_ttl_s: Option<u64>,
    access_token_ttl_s: Option<u64>,
    client_type: Option<ClientType>,
}

#[derive(Serialize)]
struct ClientView<'a> {
    access_token_ttl: u64,
    assignments: &'a BTreeSet<String>,
    client_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_secret: Option<&'a ClientSecret>,
    client_type: ClientType,
    id_token_ttl: u64,
    key: &'a str,
    redirect_uris: &'a BTreeSet<String>,
}

json_record!(Client, "oidc client");

impl Resource for Client {
    const COUNT_MAX: usize = 4096;

    fn view_for_history(&self, name: &str) -> HistoryView {
        let mut view = resource::history_view("client", name, json!(self.view(None)));
        view.fields.remove("client_id");
        match &self.secret_digest {
            Some(digest) => view.with_secret("client_secret", digest),
            None => view,
        }
    }

    fn on_delete(&self, call: &Call, draft: &mut Draft<'_>, name: &str) -> Result<(), OperationError> {
        client_secret::store(call, draft, name, None)?;
        keys::set_user(
            draft,
            &call.address.mounted,
            KeyUser::Client(name),
            Some(&self.key),
            None,
        )
    }
}

impl Client {
    /// A client with the default settings, and no secret yet.
    pub(crate) fn new(id: String) -> Self {
        Self {
            id,
            client_type: ClientType::Confidential,
            secret_digest: None,
            redirect_uris: BTreeSet::new(),
            assignments: BTreeSet::new(),
            key: keys::DEFAULT.to_owned(),
            id_token_ttl_s: DEFAULT_TTL_S,
            access_token_ttl_s: DEFAULT_TTL_S,
        }
    }

    /// Checks that its assignments and key exist, and drafts its use of the key.
    pub(crate) fn link(
        &self,
        call: &Call,
        draft: &mut Draft<'_>,
        name: &str,
        stored_client: Option<&Self>,
    ) -> Result<(), OperationError> {
        let records = draft.records(call.namespace_path())?;
        for assignment in &self.assignments {
            if resource::find::<Assignment>(&records, assignment)?.is_none() {
                return Err(OperationError::Invalid(format!(
                    "assignment {assignment:?} does not exist"
                )));
            }
        }
        let previous_key = stored_client.map(|client| client.key.as_str());
        let key_use = Some((self.key.as_str(), self.id_token_ttl_s * 1000));
        keys::set_user(
            draft,
            &call.address.mounted,
            KeyUser::Client(name),
            previous_key,
            key_use,
        )
    }

    fn view<'a>(&'a self, client_secret: Option<&'a ClientSecret>) -> ClientView<'a> {
        ClientView {
            access_token_ttl: self.access_token_ttl_s,
            assignments: &self.assignments,
            client_id: &self.id,
            client_secret,
            client_type: self.client_type,
            id_token_ttl: self.id_token_ttl_s,
            key: &self.key,
            redirect_uris: &self.redirect_uris,
        }
    }
}

/// A namespace's clients by ID.
pub(crate) struct ClientIndex(HashMap<String, NamedClient>);

impl ClientIndex {
    pub(crate) fn of(records: &Records) -> Result<Arc<Self>, OperationError> {
        records.index_of(&[Client::KIND], || {
            let clients = resource::all::<Client>(records)?.into_iter();
            let entries = clients.map(|(name, client)| (client.id.clone(), NamedClient { name, client }));
            Ok(Self(entries.collect()))
        })
    }

    pub(crate) fn get(&self, client_id: &str) -> Option<NamedClient> {
        self.0.get(client_id).cloned()
    }

    pub(crate) fn clients(&self) -> impl Iterator<Item = &Client> {
        self.0.values().map(|named_client| &*named_client.client)
    }
}

impl ClientSettings {
    pub(crate) fn parse(fields: &Fields) -> Result<Self, VaultError> {
        let redirect_uris = set_field(fields, REDIRECT_URIS.name, REDIRECT_URIS_MAX)?;
        for uri in redirect_uris.iter().flatten() {
            let to_error = |reason| VaultError::field(REDIRECT_URIS.name, format!("{uri:?} {reason}"));
            redirect_uri::check(uri).map_err(to_error)?;
        }
        let client_type = match fields.string(CLIENT_TYPE.name)?.as_deref().map(String::as_str) {
            None => None,
            Some("confidential") => Some(ClientType::Confidential),
            Some("public") => Some(ClientType::Public),
            Some(_) => {
                return Err(invalid(
                    "invalid client_type: it must be \"confidential\" or \"public\"",
                ));
            }
        };
        Ok(Self {
            redirect_uris,
            assignments: set_field(fields, ASSIGNMENTS.name, ASSIGNMENTS_MAX)?,
            key: fields.string(KEY.name)?.map(|key| key.to_string()),
            id_token_ttl_s: ttl_s(fields, ID_TOKEN_TTL.name)?,
            access_token_ttl_s: ttl_s(fields, ACCESS_TOKEN_TTL.name)?,
            client_type,
        })
    }

    pub(crate) fn apply_to(&self, mut client: Client) -> Client {
        update(&mut client.redirect_uris, &self.redirect_uris);
        update(&mut client.assignments, &self.assignments);
        update(&mut client.key, &self.key);
        update(&mut client.id_token_ttl_s, &self.id_token_ttl_s);
        update(&mut client.access_token_ttl_s, &self.access_token_ttl_s);
        update(&mut client.client_type, &self.client_type);
        client
    }
}

/// Parses a TTL. Zero selects the default.
fn ttl_s(fields: &Fields, name: &'static str) -> Result<Option<u64>, VaultError> {
    if !fields.has(name) {
        return Ok(None);
    }
    let ttl = fields.lifetime(name)?;
    match ttl.as_secs() {
        _ if ttl.is_zero() => Ok(Some(DEFAULT_TTL_S)),
        ttl_s @ 1..=TTL_MAX_S => Ok(Some(ttl_s)),
        _ => Err(VaultError::field(
            name,
            "it must be between one second and ten years",
        )),
    }
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let clients = || {
        RouteSpec::new("Lists the OIDC provider's clients, without their secrets.").list(Action::List, list)
    };
    let client =
        RouteSpec::new("A client: an application that signs its users in. A read returns its ID and secret.")
            .read(Action::Get, read)
            .write(Action::Put, write)
            .delete(Action::Delete, resource::delete::<Client>)
            .fields(&FIELDS)
            .with_options(RouteOptions::with_existence_check(resource::exists::<Client>));
    let rotation = RouteSpec::new("Replaces a client's secret. The old one stops working immediately.")
        .write(Action::Put, client_secret::rotate);
    vec![
        ("/identity/oidc/client", clients()),
        ("/identity/oidc/client/", clients()),
        ("/identity/oidc/client/{name}", client),
        ("/identity/oidc/client/{name}/rotate-secret", rotation),
    ]
}

async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let clients = resource::audited_all::<Client>(&call).await?.into_iter();
    let views = clients.map(|(name, client)| (name, serde_json::json!(client.view(None))));
    listing::key_info_response(&call, views.collect(), |names| call.bearer.retain_visible(names))
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let (client, secret) = client_secret::audited_read(&call, name_from_path(&name)?).await?;
    Ok(envelope::ok(&call.caller, &client.view(secret.as_deref())))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    let settings = ClientSettings::parse(&fields)?;
    let (records, _) = resource::current_records(&call).await?;
    if resource::find::<Client>(&records, name)?.is_none() {
        keys::prepare(&call, settings.key.as_deref().unwrap_or(keys::DEFAULT)).await?;
    }
    resource::write::<Client>(&call, name, |stored_client, _, draft| {
        let new_client = || Client::new(client_secret::random_text(ID_CHARACTERS).to_string());
        let mut client = settings.apply_to(stored_client.cloned().unwrap_or_else(new_client));
        let immutable = |field: Field| {
            Err(OperationError::Invalid(format!(
                "{} modification is not allowed",
                field.name
            )))
        };
        match stored_client {
            Some(stored_client) if stored_client.key != client.key => return immutable(KEY),
            Some(stored_client) if stored_client.client_type != client.client_type => {
                return immutable(CLIENT_TYPE);
            }
            None if client.client_type == ClientType::Confidential => {
                client.secret_digest =
                    client_secret::store(&call, draft, name, Some(&ClientSecret::generate()))?;
            }
            _ => {}
        }
        client.link(&call, draft, name, stored_client)?;
        Ok(client)
    })
    .await?;
    Ok(envelope::no_content(&call.caller, &fields.warnings(&FIELDS)))
}
