//! Handlers that list the secrets of a project and region, browse one directory, and list tags and types.

use super::{
    HandlerResult,
    argument::{ArgumentError, Reason},
    caller::Call,
    ephemeral::EphemeralPolicy,
    errors::ScalewayError,
    location::Location,
    query::{Page, ScalewayQuery},
    responses::{self, Secret, SecretSummary, uuid},
    time_text::format_time,
    types::SecretType,
};
use conclave_service::{
    metric_definitions,
    operations::{Kind, OrderBy, Pagination, SelectedSecret, Selection, SelectionPage},
};
use conclave_types::name::{Folder, Uuid};
use serde::Serialize;

pub(super) async fn secrets(call: Call, query: ScalewayQuery) -> HandlerResult {
    let location = &call.location;
    check_project(location, &query)?;
    let selection = Selection {
        name: query.text("name").map(ToOwned::to_owned),
        folder: folder(&query, "path")?,
        is_ephemeral: query.flag("ephemeral")?,
        is_deleted: query.flag("scheduled_for_deletion")?.unwrap_or(false),
        ..parse_selection(&query)?
    };
    let is_deleted = selection.is_deleted;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let page = operations
        .select(&call.caller, &location.store, selection, deadline)
        .await?;
    if !is_deleted {
        update_omitted_gauge(location, &page);
    }
    let secrets = page.secrets.iter().map(SecretSummary::from);
    Ok(responses::json_response(&SecretList {
        secrets: secrets
            .filter_map(|summary| Secret::new(location, summary))
            .collect(),
        total_count: page.total,
    }))
}

/// Lists a directory: subdirectories first, then secrets. The project is optional, because two of the SDKs
/// omit it by default.
pub(super) async fn browse(call: Call, query: ScalewayQuery) -> HandlerResult {
    let location = &call.location;
    names_project(location, &query)?;
    let folder = folder(&query, "prefix")?.unwrap_or_default();
    let (current_path, selection) = (folder.to_string(), parse_selection(&query)?);
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let level = operations
        .browse(&call.caller, &location.store, folder, selection, deadline)
        .await?;
    update_omitted_gauge(location, &level.selected);
    let folders = level.folders.iter().map(|name| BrowseItem::from_folder(name));
    let secrets = level.selected.secrets.iter().filter_map(BrowseItem::from_secret);
    Ok(responses::json_response(&BrowseResponse {
        items: folders.chain(secrets).collect(),
        current_path,
        total_count: level.selected.total,
    }))
}

pub(super) async fn tags(call: Call, query: ScalewayQuery) -> HandlerResult {
    check_project(&call.location, &query)?;
    let page = query.page()?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let tags = operations
        .tags(&call.caller, &call.location.store, deadline)
        .await?;
    Ok(responses::json_response(&TagList {
        tags: paginate(&tags, page),
        total_count: tags.len(),
    }))
}

pub(super) async fn types(call: Call, query: ScalewayQuery) -> HandlerResult {
    check_project(&call.location, &query)?;
    call.check_key().await?;
    let types = SecretType::ALL.map(SecretType::as_str);
    Ok(responses::json_response(&TypeList {
        types: paginate(&types, query.page()?),
        total_count: types.len(),
    }))
}

#[derive(Serialize)]
struct SecretList<'a> {
    secrets: Vec<Secret<'a>>,
    total_count: usize,
}

#[derive(Serialize)]
struct BrowseResponse<'a> {
    items: Vec<BrowseItem<'a>>,
    current_path: String,
    total_count: usize,
}

#[derive(Serialize)]
struct TagList<'a> {
    tags: &'a [String],
    total_count: usize,
}

#[derive(Serialize)]
struct TypeList<'a> {
    types: &'a [&'static str],
    total_count: usize,
}

/// One entry of a directory.
#[derive(Serialize)]
struct BrowseItem<'a> {
    name: &'a str,
    /// `None` for a directory, which exists only implicitly.
    created_at: Option<String>,
    updated_at: Option<String>,
    #[serde(flatten)]
    details: BrowseItemDetails<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum BrowseItemDetails<'a> {
    Folder {},
    Secret {
        id: Uuid,
        tags: &'a [String],
        version_count: u32,
        protected: bool,
        ephemeral_policy: Option<EphemeralPolicy>,
        #[serde(rename = "type")]
        secret_type: &'static str,
    },
}

impl<'a> BrowseItem<'a> {
    const fn from_folder(name: &'a str) -> Self {
        Self {
            name,
            created_at: None,
            updated_at: None,
            details: BrowseItemDetails::Folder {},
        }
    }

    /// `None` if the secret's name cannot be expressed as a Scaleway path and name.
    fn from_secret(secret: &'a SelectedSecret) -> Option<Self> {
        let (_, name) = Folder::of(&secret.name)?;
        Some(Self {
            name,
            created_at: Some(format_time(secret.made_ms)),
            updated_at: Some(format_time(secret.updated_ms)),
            details: BrowseItemDetails::Secret {
                id: uuid(secret.secret),
                tags: &secret.tags,
                version_count: secret.version_count,
                protected: secret.settings.protected,
                ephemeral_policy: EphemeralPolicy::from_settings(&secret.settings),
                secret_type: SecretType::from_kind(&secret.kind).as_str(),
            },
        })
    }
}

impl<'a> From<&'a SelectedSecret> for SecretSummary<'a> {
    fn from(secret: &'a SelectedSecret) -> Self {
        Self {
            secret: secret.secret,
            name: &secret.name,
            created_ms: secret.made_ms,
            updated_ms: secret.updated_ms,
            version_count: secret.version_count as usize,
            settings: &secret.settings,
            deletion: secret.deletion,
            description: &secret.description,
            tags: secret.tags.iter().map(String::as_str).collect(),
            kind: &secret.kind,
            used_by: &secret.used_by,
        }
    }
}

/// Rejects a request that names neither a project nor an organization.
fn check_project(location: &Location, query: &ScalewayQuery) -> Result<(), ScalewayError> {
    if names_project(location, query)? {
        return Ok(());
    }
    let help = "specify the project (project_id) or the organization (organization_id)";
    Err(Reason::Required.error(PROJECT, help).into())
}

/// Whether the request names a project or an organization. Fails if it is not the key's.
fn names_project(location: &Location, query: &ScalewayQuery) -> Result<bool, ScalewayError> {
    let parse_id = |argument: &'static str| {
        let id = query.text(argument).map(str::parse::<Uuid>).transpose();
        id.map_err(|error| Reason::Format.error(argument, error.to_string()))
    };
    let (project, organization) = (parse_id(PROJECT)?, parse_id("organization_id")?);
    if location.matches_ids(project, organization) {
        Ok(project.is_some() || organization.is_some())
    } else {
        Err(ScalewayError::OtherProject)
    }
}

const PROJECT: &str = "project_id";

fn folder(query: &ScalewayQuery, argument: &'static str) -> Result<Option<Folder>, ArgumentError> {
    let folder = query.text(argument).map(Folder::new).transpose();
    folder.map_err(|unsayable| Reason::Format.error(argument, unsayable.to_string()))
}

/// Parses the parameters that listing and browsing share: tags, type, order and page.
fn parse_selection(query: &ScalewayQuery) -> Result<Selection, ArgumentError> {
    let Page { skip, limit } = query.page()?;
    let (order, is_descending) = match query.text("order_by") {
        None | Some("name_asc") => (OrderBy::Name, false),
        Some("name_desc") => (OrderBy::Name, true),
        Some("created_at_asc") => (OrderBy::Made, false),
        Some("created_at_desc") => (OrderBy::Made, true),
        Some("updated_at_asc") => (OrderBy::Updated, false),
        Some("updated_at_desc") => (OrderBy::Updated, true),
        Some(_) => {
            let help = "must be name, created_at or updated_at, followed by _asc or _desc";
            return Err(Reason::Unknown.error("order_by", help));
        }
    };
    Ok(Selection {
        tags: query.texts("tags").map(ToOwned::to_owned).collect(),
        kind: parse_type_filter(query)?,
        part: Pagination {
            order,
            is_descending,
            skip,
            limit,
        },
        ..Selection::default()
    })
}

/// Parses the `type` filter. Clients send `unknown_type` to mean all types.
fn parse_type_filter(query: &ScalewayQuery) -> Result<Option<Kind>, ArgumentError> {
    let Some(type_name) = query
        .text("type")
        .filter(|type_name| *type_name != "unknown_type")
    else {
        return Ok(None);
    };
    let unknown = || {
        let type_names = SecretType::ALL.map(SecretType::as_str).join(", ");
        Reason::Unknown.error("type", format!("must be one of {type_names}"))
    };
    Ok(Some(match SecretType::parse(type_name).ok_or_else(unknown)? {
        // Kinds that other APIs set count as opaque too.
        SecretType::Opaque => {
            let others = SecretType::ALL
                .into_iter()
                .filter(|other| *other != SecretType::Opaque);
            Kind::IsNoneOf(others.map(|other| other.as_str().to_owned()).collect())
        }
        secret_type => Kind::Is(secret_type.as_str().to_owned()),
    }))
}

fn paginate<T>(items: &[T], page: Page) -> &[T] {
    let rest = items.get(page.skip..).unwrap_or_default();
    &rest[..page.limit.min(rest.len())]
}

/// Updates the gauge of secrets that this API omits, because their names cannot be expressed as a path and
/// name.
fn update_omitted_gauge(location: &Location, page: &SelectionPage) {
    metric_definitions::set_secrets_without_path(location.project_id, &location.region, page.left_out);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection_for(query: &str) -> Result<Selection, ArgumentError> {
        parse_selection(&ScalewayQuery::parse(query))
    }

    #[test]
    fn the_sdks_default_parameters_filter_nothing() {
        let all = selection_for("type=unknown_type&order_by=name_asc&tags=&page_size=0")
            .expect("the input is valid");
        assert!(all.kind.is_none() && all.tags.is_empty() && !all.part.is_descending);
        assert_eq!((all.part.order, all.part.skip), (OrderBy::Name, 0));
    }

    #[test]
    fn opaque_matches_every_unknown_kind() {
        let Some(Kind::IsNoneOf(others)) = selection_for("type=opaque").expect("the type is valid").kind
        else {
            panic!("kinds of other APIs are opaque too");
        };
        assert_eq!(others.len(), SecretType::ALL.len() - 1);
        let of_kind = selection_for("type=ssh_key").expect("the type is valid").kind;
        assert!(matches!(of_kind, Some(Kind::Is(kind)) if kind == "ssh_key"));
    }

    #[test]
    fn errors_name_the_invalid_parameter() {
        for (query, argument) in [
            ("type=secret", "type"),
            ("order_by=name", "order_by"),
            ("page=0", "page"),
            ("page_size=101", "page_size"),
        ] {
            let refused = selection_for(query).err().map(|refused| refused.argument);
            assert_eq!(refused, Some(argument), "{query}");
        }
    }

    #[test]
    fn a_page_past_the_end_is_empty() {
        let all = ["a", "b", "c"];
        let part = |skip, limit| paginate(&all, Page { skip, limit });
        assert_eq!(part(0, 2), ["a", "b"]);
        assert_eq!(part(2, 2), ["c"]);
        assert_eq!(part(4, 2), [""; 0]);
    }
}
