//! `applications/list` and `applications/show`: the roles with which applications log in, however they were created.

use super::{
    Running, activity,
    details::{self, SHOWN_MAX},
    directory::page_size,
    dynamic_credentials,
    holdings::Holdings,
    inquiry::{AuthMount, Inquiry, parse},
    secret_ids::SecretId,
};
use crate::{Api, TaskError, effective};
use conclave_proto::{
    kinds::AuthKind,
    tasks::{
        APP_KEY,
        people::{
            Application, ApplicationDetails, ApplicationRequest, Credential, LiveView, SearchPage,
            SearchRequest, is_record_name,
        },
    },
};
use conclave_vault_client::objects::Role;
use futures::FutureExt;
use serde_json::Value;

/// Each role of a page takes one request.
const PAGE_SIZE_DEFAULT: usize = 100;
const PAGE_SIZE_MAX: usize = 200;
/// A `limit` above the size of any list. A `pagination_limit` denies it, but would silently shorten a list without a `limit`.
const ALL_NAMES: usize = 1_000_000;

/// An auth method that applications use, and the directory of its roles.
struct RoleMount {
    mount: AuthMount,
    directory: String,
}

/// How the caller's rules may restrict a list.
struct ListRestrictions {
    has_key_filter: bool,
    has_pagination_limit: bool,
}

/// The cursor is a role's name, a space and its path, which is also the order of the list.
pub fn list_applications(api: Api, request: SearchRequest) -> Running<SearchPage<Application>> {
    async move {
        if request.details {
            return Err(TaskError::invalid("details: only the list of people has them"));
        }
        let limit = page_size(&request, PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX)?;
        let (search, after) = (
            Application::bare_name(request.search.trim()).to_lowercase(),
            request.after.unwrap_or_default(),
        );
        let inquiry = Inquiry::begin(api).await?;
        let count = (limit + 1).to_string();
        let selection = [("search", search.as_str()), ("after", &after), ("limit", &count)];
        let ((mounts, last_cursor), mut roles) = (role_mounts(&inquiry, &selection).await?, Vec::new());
        let restrictions = ListRestrictions::read(&inquiry.api).await;
        for (index, role_mount) in mounts.iter().enumerate() {
            let matches = role_mount.first_matches(&inquiry, &restrictions, &search, &after, limit + 1);
            let matches = inquiry.tolerate(&role_mount.subject(), matches.await)?;
            for (cursor, name) in matches.unwrap_or_default() {
                roles.push((cursor, name, index));
            }
            roles.sort_unstable();
            roles.truncate(limit + 1);
        }
        // If a role was deleted in the meantime, the page is short. Other mounts can have the roles after the last cursor.
        roles.retain(|(cursor, ..)| last_cursor.as_ref().is_none_or(|last| cursor <= last));
        let next = (roles.len() > limit)
            .then(|| roles[limit - 1].0.clone())
            .or(last_cursor);
        roles.truncate(limit);
        let mut items = Vec::new();
        for (_, name, index) in &roles {
            let role = inquiry
                .api
                .read(&format!("{}{name}", mounts[*index].directory))
                .await;
            match inquiry.tolerate("The settings of some roles", role)? {
                Some(Some(role)) => items.extend(mounts[*index].describe(name, Some(&role))?),
                Some(None) => {}
                None => items.extend(mounts[*index].describe(name, None)?),
            }
        }
        Ok(SearchPage {
            items,
            next,
            unknown: inquiry.unknown(),
        })
    }
    .boxed()
}

pub fn show_application(api: Api, request: ApplicationRequest) -> Running<ApplicationDetails> {
    async move {
        let inquiry = Inquiry::begin(api).await?;
        let (mount, application) =
            resolve(&inquiry, Application::bare_name(request.application.trim())).await?;
        let filter = vec![("role", format!("{}/{}", mount.accessor, application.name))];
        let tokens = details::valid_tokens(&inquiry, &filter).await?;
        let mut holdings = Holdings::default();
        let source = format!("role {}", application.name);
        holdings.add(application.policies.clone().unwrap_or_default(), &source);
        holdings.add_tokens(tokens.as_deref().unwrap_or_default());
        let mut selection = activity::of_identity(format!("role:{}", application.name));
        selection.auth_mount = Some(mount.accessor.clone());
        let queries = details::token_queries(tokens.as_deref());
        let access = effective::of_role(&inquiry.api, &application.id, queries).await;
        let mut entity_policies = Vec::from_iter(access.policies.iter().cloned());
        entity_policies.retain(|name| name != "default" && !holdings.policies.contains_key(name));
        holdings.add(entity_policies, "entity");
        let mut live = LiveView {
            effective_access: Some(access),
            leases: dynamic_credentials::leases(&inquiry, tokens.as_deref()).await?,
            policies: holdings.describe(&inquiry).await?,
            last_activity: activity::last_use(&inquiry, selection, None).await?,
            ..LiveView::default()
        };
        if let Some((count, credentials)) = secret_ids(&inquiry, &mount, &application).await? {
            (live.credential_count, live.credentials) = (count, Some(credentials));
        }
        if let Some(tokens) = tokens {
            live.credential_count += tokens.len();
            let credentials = details::newest_tokens(&inquiry, tokens).await?;
            live.credentials.get_or_insert_default().extend(credentials);
        }
        live.unknown = inquiry.unknown();
        Ok(ApplicationDetails { application, live })
    }
    .boxed()
}

impl RoleMount {
    /// A role's cursor, if the role matches `search` and follows the cursor `after`.
    fn cursor_if_match(&self, name: &str, search: &str, after: &str) -> Option<String> {
        // Only a text with a slash can be a path.
        if !name.contains(search) && !search.contains('/') {
            return None;
        }
        let path = format!("{}{name}", self.directory);
        let cursor = format!("{name} {path}");
        let is_match = name.contains(search) || path.to_lowercase() == search;
        (is_match && cursor.as_str() > after).then_some(cursor)
    }

    fn subject(&self) -> String {
        format!("The roles of {}", self.mount.path)
    }

    /// The cursors and names of at least the first `count` roles that match `search` and follow the cursor `after`.
    async fn first_matches(
        &self,
        inquiry: &Inquiry,
        restrictions: &ListRestrictions,
        search: &str,
        after: &str,
        count: usize,
    ) -> Result<Vec<(String, String)>, TaskError> {
        let (mut start, mut matches) = (list_start(after).unwrap_or_default(), Vec::new());
        let mut limit = Some(match (search, after) {
            ("", "") => count,
            // A search usually has to compare every name.
            (_, "") => ALL_NAMES,
            // The list starts with the cursor's own name.
            _ => count + 1,
        });
        loop {
            let names = match self.names_after(&inquiry.api, &start, limit).await {
                Err(error) if error.is_denied() && restrictions.has_pagination_limit && limit.is_some() => {
                    limit = None;
                    continue;
                }
                result => result?,
            };
            for name in &names {
                if let Some(cursor) = self.cursor_if_match(name, search, after) {
                    matches.push((cursor, name.clone()));
                }
            }
            if matches.len() >= count {
                return Ok(matches);
            }
            // A short page may not be the last, because a filter of keys applies after the limit.
            limit = match limit {
                Some(size) if names.len() == size => Some(ALL_NAMES.min(size * 4)),
                Some(size) if size < ALL_NAMES && restrictions.has_key_filter => Some(ALL_NAMES),
                Some(_) => return Ok(matches),
                None if names.is_empty() => {
                    if restrictions.has_key_filter {
                        let reason = "more may follow, because your policies both limit and filter lists";
                        inquiry.note(&self.subject(), reason);
                    }
                    return Ok(matches);
                }
                None => None,
            };
            if let Some(last) = names.last() {
                start.clone_from(last);
            }
        }
    }

    /// Without a `limit`, it lists as many names as the caller's `pagination_limit` allows.
    async fn names_after(
        &self,
        api: &Api,
        start: &str,
        limit: Option<usize>,
    ) -> Result<Vec<String>, TaskError> {
        let limit = limit.map_or_else(|| "max".to_owned(), |limit| limit.to_string());
        let parameters = [("list", "true"), ("after", start), ("limit", limit.as_str())];
        match api
            .query(self.directory.trim_end_matches('/'), &parameters)
            .await?
        {
            Some(mut data) => parse(data["keys"].take()),
            None => Ok(Vec::new()),
        }
    }

    /// `role` is `None` if it cannot be read. The result is `None` for a role with which people log in.
    fn describe(&self, name: &str, role: Option<&Value>) -> Result<Option<Application>, TaskError> {
        let settings: Option<Role> = role.cloned().map(parse).transpose()?;
        if settings
            .as_ref()
            .map_or(&self.mount.method, |role| &role.role_type)
            == "oidc"
        {
            return Ok(None);
        }
        let app_name = settings
            .as_ref()
            .and_then(|role| role.alias_metadata.get(APP_KEY));
        let is_binding = |(key, value): &(&String, &Value)| {
            let is_set = match value {
                Value::String(text) => !text.is_empty(),
                Value::Array(items) => !items.is_empty(),
                Value::Object(pairs) => !pairs.is_empty(),
                _ => false,
            };
            is_set && (key.starts_with("bound_") || key.starts_with("allowed_")) && !key.ends_with("_type")
        };
        let bindings = role
            .and_then(Value::as_object)
            .into_iter()
            .flatten()
            .filter(is_binding);
        Ok(Some(Application {
            id: format!("{}{name}", self.directory),
            name: name.to_owned(),
            mount: self.mount.path.clone(),
            method: self.mount.method.clone(),
            is_managed: app_name.is_some_and(|app_name| app_name == name),
            policies: settings.map(|role| role.token_policies),
            bindings: bindings
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect(),
        }))
    }
}

impl ListRestrictions {
    /// The request needs no permission, is not audited and spends no use of a token. If it fails, any restriction may apply.
    async fn read(api: &Api) -> Self {
        let rules = api.read("sys/internal/ui/resultant-acl").await.ok().flatten();
        let may_have = |field: &str| rules.as_ref().is_none_or(|rules| rules.get(field).is_some());
        Self {
            has_key_filter: may_have("filtered_paths"),
            has_pagination_limit: may_have("paginated_paths"),
        }
    }
}

/// A text that sorts just before a cursor's name, because another mount can have a role with the same name.
fn list_start(cursor: &str) -> Option<String> {
    let name = cursor.split(' ').next().filter(|name| is_record_name(name))?;
    let mut start = name.to_owned();
    let last = u8::try_from(start.pop()?).ok()?;
    start.extend([char::from(last - 1), '~']);
    Some(start)
}

/// At least the auth methods that have one of the selected roles, or whose roles the caller may not all see. If the selection
/// reached its limit, also the cursor of its last role.
async fn role_mounts(
    inquiry: &Inquiry,
    selection: &[(&str, &str)],
) -> Result<(Vec<RoleMount>, Option<String>), TaskError> {
    let selection = inquiry
        .select_mounts(&inquiry.api, "role-mounts", selection)
        .await?;
    let with_directory = |mount: AuthMount| {
        if AuthKind::parse(&mount.method).is_none() {
            inquiry.note_unknown_kind(&mount.path, &mount.method);
        }
        let directory = Application::directory(&mount.path, &mount.method)?;
        Some(RoleMount { mount, directory })
    };
    let mounts = selection.mounts.into_iter().filter_map(with_directory).collect();
    Ok((mounts, selection.last))
}

/// The one role with this path or name.
async fn resolve(inquiry: &Inquiry, text: &str) -> Result<(AuthMount, Application), TaskError> {
    let (mut matches, mut denial) = (Vec::new(), None);
    let (mounts, _) = role_mounts(inquiry, &[("search", text), ("exact", "true")]).await?;
    for role_mount in mounts {
        let name = text
            .strip_prefix(&role_mount.directory)
            .unwrap_or(text)
            .to_lowercase();
        if is_record_name(&name) {
            let role = inquiry.api.read(&format!("{}{name}", role_mount.directory)).await;
            denial = denial.or(role.as_ref().err().cloned());
            let Some(role) = inquiry.tolerate("Other roles with this name", role)?.flatten() else {
                continue;
            };
            let application = role_mount.describe(&name, Some(&role))?;
            matches.extend(application.map(|application| (role_mount.mount, application)));
        }
    }
    if matches.len() > 1 {
        let ids: Vec<&str> = matches
            .iter()
            .map(|(_, application)| application.id.as_str())
            .collect();
        let message = format!(
            "several roles are called {text:?}, so give one's path: {}",
            ids.join(", ")
        );
        return Err(TaskError::conflict(message));
    }
    let missing = || {
        TaskError::not_found(format!(
            "no application or role that you can see is called {text:?}"
        ))
    };
    matches.pop().ok_or_else(|| denial.unwrap_or_else(missing))
}

/// The number of an AppRole's secret IDs, and some of them. `None` for another role, or if they are unknown.
async fn secret_ids(
    inquiry: &Inquiry,
    mount: &AuthMount,
    application: &Application,
) -> Result<Option<(usize, Vec<Credential>)>, TaskError> {
    const SUBJECT: &str = "Secret IDs";
    if mount.method != "approle" {
        return Ok(None);
    }
    let accessors = inquiry.api.list(&format!("{}/secret-id", application.id)).await;
    let Some(accessors) = inquiry.tolerate(SUBJECT, accessors)? else {
        return Ok(None);
    };
    let mut credentials = Vec::new();
    for accessor in accessors.iter().take(SHOWN_MAX) {
        let secret_id = SecretId::new(mount, &application.name, accessor);
        let lookup = inquiry.tolerate(SUBJECT, secret_id.look_up(&inquiry.api).await)?;
        if let Some(mut credential) = lookup.unwrap_or_else(|| Some(secret_id.to_credential())) {
            credential.last_use = secret_id.last_use(inquiry, credential.created_ms).await?;
            credentials.push(credential);
        }
    }
    Ok(Some((accessors.len(), credentials)))
}
