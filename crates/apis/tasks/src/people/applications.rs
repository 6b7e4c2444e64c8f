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

/// An auth method that applications use, and the directory of its roles.
struct RoleMount {
    mount: AuthMount,
    directory: String,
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
        let (mounts, mut roles) = (role_mounts(&inquiry).await?, Vec::new());
        // A policy's `pagination_limit` can deny a page, and a second request would spend another use of the token.
        let (api, token) = (&inquiry.api, inquiry.caller.token.as_ref());
        let has_use_limit = token.is_some_and(|token| token.uses_left.is_some());
        let needs_first_names = search.is_empty() && after.is_empty() && !has_use_limit;
        let is_unfiltered = needs_first_names && has_no_key_filter(api).await;
        for (index, role_mount) in mounts.iter().enumerate() {
            let names = match needs_first_names {
                true => role_mount.first_names(api, limit + 1, is_unfiltered).await,
                false => role_mount.candidates(api, &search, &after, limit + 1).await,
            };
            let subject = format!("The roles of {}", role_mount.mount.path);
            for name in inquiry.tolerate(&subject, names)?.unwrap_or_default() {
                if let Some(cursor) = role_mount.cursor_if_match(&name, &search, &after) {
                    roles.push((cursor, name, index));
                }
            }
            roles.sort_unstable();
            roles.truncate(limit + 1);
        }
        let next = (roles.len() > limit).then(|| roles[limit - 1].0.clone());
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

    /// Role names that include the first `count`. That takes one request, unless a policy restricts the list.
    async fn first_names(
        &self,
        api: &Api,
        count: usize,
        is_unfiltered: bool,
    ) -> Result<Vec<String>, TaskError> {
        match self.names_after(api, "", Some(count)).await {
            // A short page may not be the last, because a policy's filter of keys applies after the limit.
            Ok(names) if is_unfiltered || names.len() == count => Ok(names),
            // This also serves a caller whose policy denies the parameters.
            _ => api.list(&self.directory).await,
        }
    }

    /// Role names that include the first `count` matches after the cursor.
    ///
    /// Without a cursor it lists all names, because a search compares each of them.
    async fn candidates(
        &self,
        api: &Api,
        search: &str,
        after: &str,
        count: usize,
    ) -> Result<Vec<String>, TaskError> {
        if let Some(start) = list_start(after) {
            let mut limit = count + 1;
            while let Ok(names) = self.names_after(api, &start, Some(limit)).await
                && names.len() == limit
            {
                let match_count = names
                    .iter()
                    .filter_map(|name| self.cursor_if_match(name, search, after))
                    .count();
                if match_count >= count {
                    return Ok(names);
                }
                limit *= 4;
            }
            // A short page may not be the last, because a policy's filter of keys applies after the limit.
            if let Ok(names) = self.names_after(api, &start, None).await {
                return Ok(names);
            }
        }
        // This also serves a caller whose policy denies the parameters.
        api.list(&self.directory).await
    }

    async fn names_after(
        &self,
        api: &Api,
        start: &str,
        limit: Option<usize>,
    ) -> Result<Vec<String>, TaskError> {
        let limit = limit.map(|limit| limit.to_string());
        let mut parameters = vec![("list", "true"), ("after", start)];
        if let Some(limit) = &limit {
            parameters.push(("limit", limit.as_str()));
        }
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

/// Whether it is certain that no rule of the caller hides keys of a list. The request needs no permission and is not audited.
async fn has_no_key_filter(api: &Api) -> bool {
    let rules = api.read("sys/internal/ui/resultant-acl").await;
    matches!(rules, Ok(Some(rules)) if rules.get("filtered_paths").is_none())
}

/// A text that sorts just before a cursor's name, because another mount can have a role with the same name.
fn list_start(cursor: &str) -> Option<String> {
    let name = cursor.split(' ').next().filter(|name| is_record_name(name))?;
    let mut start = name.to_owned();
    let last = u8::try_from(start.pop()?).ok()?;
    start.extend([char::from(last - 1), '~']);
    Some(start)
}

async fn role_mounts(inquiry: &Inquiry) -> Result<Vec<RoleMount>, TaskError> {
    let mounts = inquiry.auth_mounts(inquiry.api.namespace()).await?;
    let with_directory = |mount: AuthMount| {
        if AuthKind::parse(&mount.method).is_none() {
            inquiry.note_unknown_kind(&mount.path, &mount.method);
        }
        let directory = Application::directory(&mount.path, &mount.method)?;
        Some(RoleMount { mount, directory })
    };
    Ok(mounts.into_iter().filter_map(with_directory).collect())
}

/// The one role with this path or name.
async fn resolve(inquiry: &Inquiry, text: &str) -> Result<(AuthMount, Application), TaskError> {
    let (mut matches, mut denial) = (Vec::new(), None);
    for role_mount in role_mounts(inquiry).await? {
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
        let secret_id = SecretId {
            mount: mount.clone(),
            role: application.name.clone(),
            accessor: accessor.clone(),
        };
        let lookup = inquiry.tolerate(SUBJECT, secret_id.look_up(&inquiry.api).await)?;
        if let Some(mut credential) = lookup.unwrap_or_else(|| Some(secret_id.to_credential())) {
            credential.last_use = secret_id.last_use(inquiry, credential.created_ms).await?;
            credentials.push(credential);
        }
    }
    Ok(Some((accessors.len(), credentials)))
}
