//! Lists people, and resolves a name to exactly one of them.

use super::{
    Running, details,
    inquiry::{AuthMount, Inquiry, parse},
    links,
    memberships::DatedMembership,
    step,
};
use crate::{Api, TaskError, permissions::Permissions};
use conclave_proto::{
    kinds::AuthKind,
    messages::ErrorCode,
    tasks::{
        Step, StepOutcome,
        people::{
            ListedPerson, LoginMetadata, Person, PersonLogin, PersonRequest, SearchPage, SearchRequest,
            is_record_name,
        },
    },
};
use conclave_vault_client::objects::{Alias, Entity};
use futures::FutureExt;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const PAGE_SIZE_MAX: usize = 1_000;
/// The details of each person take a read and a search of the audit log.
const DETAILED_PAGE_SIZE_MAX: usize = 50;
const NAME_BYTES_MAX: usize = 1_024;
const CANDIDATES_SHOWN_MAX: usize = 10;
pub(super) const USERPASS: &str = "userpass";
pub(super) const ALIAS_PATH: &str = "identity/entity-alias";
/// In an alias's custom metadata: the entities from which it was unlinked, under which its earlier requests are audited.
pub(super) const FORMER_ENTITIES_KEY: &str = "conclave_former_entities";
/// Follows the name of an alias once its provider has given that name to another account.
pub(super) const FORMER_MARK: &str = " (former ";
/// The kinds of principals that can have a person's name.
pub(super) const PERSONAL_KINDS: [&str; 6] = ["cn", "email", "dns", "uri", "tailscale", "jwt"];

/// A person with the parts of their entity that a list lacks.
#[derive(Default)]
pub(crate) struct Account {
    pub person: Person,
    /// The entity's ID, then those of merged entities and `duplicates`. Empty if there is no entity.
    pub entity_ids: Vec<String>,
    /// By the accessor of each alias's mount. The entity's own are under the empty key.
    pub earlier_names: BTreeMap<String, Vec<String>>,
    pub policies: Vec<String>,
    pub direct_group_ids: Vec<String>,
    pub inherited_group_ids: Vec<String>,
    pub stale_group_ids: Vec<String>,
    pub memberships: Vec<DatedMembership>,
    pub metadata: BTreeMap<String, String>,
    /// By the accessors of their mounts.
    pub aliases: BTreeMap<String, Alias>,
    /// Each as `ACCESSOR/ID`.
    pub provider_ids: Vec<String>,
    /// Set by [`Self::include_duplicates`].
    pub duplicates: Vec<Account>,
}

/// The fields of an entity that Vault lacks.
#[derive(Default, Deserialize)]
#[serde(default)]
struct EntityExtras {
    verified_name: Option<String>,
    verified_email: Option<String>,
    certificate_principals: Vec<String>,
    stale_group_ids: Vec<String>,
    memberships: Vec<DatedMembership>,
    earlier_names: Vec<String>,
    aliases: Vec<AliasExtras>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AliasExtras {
    mount_accessor: String,
    provider_id: Option<String>,
    earlier_names: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FoundPage {
    keys: Vec<String>,
    key_info: BTreeMap<String, Person>,
    next: Option<String>,
    unreadable: usize,
}

/// Everyone with one of some names.
pub(super) struct Candidates {
    pub people: Vec<Person>,
    /// Whether every entity was examined.
    is_complete: bool,
}

impl Account {
    fn of_entity(data: Value) -> Result<Self, TaskError> {
        let (entity, extras): (Entity, EntityExtras) = (parse(data.clone())?, parse(data)?);
        let mut person = Person::of_entity(&entity.id, &entity.name, &entity.metadata, entity.disabled);
        let mut aliases = BTreeMap::new();
        for alias in entity.aliases {
            aliases.insert(alias.mount_accessor.clone(), alias.clone());
            let is_role_id = alias.mount_accessor.starts_with("auth_approle_");
            let login = PersonLogin {
                mount: alias.mount_path,
                method: alias.mount_type,
                accessor: alias.mount_accessor,
                name: if is_role_id {
                    "(redacted)".to_owned()
                } else {
                    alias.name
                },
                role: None,
            };
            let metadata = LoginMetadata {
                reported: &alias.metadata,
                custom: &alias.custom_metadata,
            };
            person.add_login(login, metadata);
        }
        for name in extras.verified_name.iter().chain(&extras.verified_email) {
            person.add_name(name);
        }
        person.name = extras.verified_name.unwrap_or(person.name);
        person.certificate_principals = extras.certificate_principals;
        let mut earlier_names = BTreeMap::from([(String::new(), extras.earlier_names)]);
        let mut provider_ids = Vec::new();
        for alias in extras.aliases {
            provider_ids.extend(
                alias
                    .provider_id
                    .map(|id| format!("{}/{id}", alias.mount_accessor)),
            );
            earlier_names.insert(alias.mount_accessor, alias.earlier_names);
        }
        Ok(Self {
            person,
            entity_ids: [entity.id].into_iter().chain(entity.merged_entity_ids).collect(),
            earlier_names,
            policies: entity.policies,
            direct_group_ids: entity.direct_group_ids,
            inherited_group_ids: entity.inherited_group_ids,
            stale_group_ids: extras.stale_group_ids,
            memberships: extras.memberships,
            metadata: entity.metadata,
            aliases,
            duplicates: Vec::new(),
            provider_ids,
        })
    }

    /// A login that has no entity.
    pub(super) fn of_user(mount: &AuthMount, name: &str) -> Self {
        let mut person = Person::of_user(&mount.path, &mount.accessor, name);
        person.logins[0].method.clone_from(&mount.method);
        Self {
            person,
            ..Self::default()
        }
    }

    pub(super) fn entity_path(&self) -> String {
        format!(
            "identity/entity/id/{}",
            self.entity_ids.first().map_or("*", String::as_str)
        )
    }

    /// Notes what [`Self::ensure_entity`] needs.
    pub(super) fn require_entity_permission(&self, permissions: &mut Permissions) {
        if !self.person.has_entity() {
            permissions.require(ALIAS_PATH, &["update"]);
        }
    }

    pub(super) async fn ensure_entity(
        &mut self,
        inquiry: &Inquiry,
        dry_run: bool,
        steps: &mut Vec<Step>,
    ) -> Result<(), TaskError> {
        let Some((accessor, name)) = self.person.id.split_once('/') else {
            return Ok(());
        };
        if !dry_run {
            // If a first login has just created the alias, this keeps its entity.
            inquiry
                .api
                .write(ALIAS_PATH, &json!({ "name": name, "mount_accessor": accessor }))
                .await?;
            *self = load_existing(inquiry, &self.person.id).await?;
        }
        steps.push(step("entity", ALIAS_PATH, StepOutcome::Created));
        Ok(())
    }

    /// Adds the other entities of the same account at a provider. Before state machine version 15, each rename created one.
    pub(super) async fn include_duplicates(&mut self, inquiry: &Inquiry) -> Result<(), TaskError> {
        if self.provider_ids.is_empty() {
            return Ok(());
        }
        let candidates = with_names(inquiry, &inquiry.api, &self.provider_ids, &[]).await;
        let Some(candidates) = inquiry.tolerate("Their account under other names", candidates)? else {
            return Ok(());
        };
        for person in candidates.people {
            // Anyone may be able to choose a name that looks like such an ID.
            if person.id != self.person.id
                && let Some(other) = load(inquiry, &person.id).await?
                && other.provider_ids.iter().any(|id| self.provider_ids.contains(id))
            {
                self.entity_ids.extend_from_slice(&other.entity_ids);
                self.duplicates.push(other);
            }
        }
        Ok(())
    }

    /// The other enabled people who have one of their accounts' IDs at an auth method of the same type. That may have another
    /// server, at which the ID is a stranger's.
    pub(crate) async fn with_same_id(&self, api: &Api) -> Result<Vec<Person>, TaskError> {
        let mut people = Vec::new();
        for term in self.search_terms() {
            let filter = [("exact", "true"), ("search", term.as_str())];
            let page = found_page(api, "identity/entity/id", &filter, "", PAGE_SIZE_MAX).await?;
            for person in page.key_info.into_values() {
                if !person.is_disabled
                    && !self.entity_ids.contains(&person.id)
                    && let Some(other) = load_entity(api, &person.id).await?
                    && other.search_terms().contains(&term)
                {
                    people.push(person);
                }
            }
        }
        Ok(people)
    }

    fn search_terms(&self) -> BTreeSet<String> {
        let accounts = self.provider_ids.iter().filter_map(|id| id.split_once('/'));
        BTreeSet::from_iter(accounts.filter_map(|(accessor, id)| AuthKind::account_search_term(accessor, id)))
    }

    pub(super) fn is_caller(&self, inquiry: &Inquiry) -> bool {
        let entity_id = inquiry.api.facts().entity_id.as_ref();
        entity_id.is_some_and(|id| self.entity_ids.contains(id))
            || self
                .certificates()
                .any(|principal| is_behind_caller(inquiry, principal))
    }

    /// The principals of their linked certificates.
    pub(super) fn certificates(&self) -> impl Iterator<Item = &String> {
        self.duplicates
            .iter()
            .chain([self])
            .flat_map(|account| &account.person.certificate_principals)
    }

    pub(super) fn has_login_at(&self, accessor: &str) -> bool {
        self.person.logins.iter().any(|login| login.accessor == accessor)
    }

    /// Whether they had this name at a removed auth method with this one's kind of provider, and have no login here.
    pub(super) fn had_login_like(&self, mount: &AuthMount, name: &str) -> bool {
        let provider = AuthKind::parse(&mount.method).and_then(AuthKind::account_provider);
        let is_match = |login: &PersonLogin| login.name == name && removed_provider(login) == provider;
        provider.is_some() && !self.has_login_at(&mount.accessor) && self.person.logins.iter().any(is_match)
    }

    /// Their current and former names, those of their certificates, and the local parts of all, in lowercase.
    pub(super) fn similar_names(&self) -> BTreeSet<String> {
        let certificates = self
            .person
            .certificate_principals
            .iter()
            .filter_map(|principal| Some(principal.split_once(':')?.1));
        let names = self.person.names.iter().map(String::as_str);
        let names = names.chain(certificates).chain(self.former_names());
        let names = names.flat_map(|name| [name, name.split('@').next().unwrap_or(name)]);
        names
            .filter(|name| !name.is_empty() && !name.starts_with("entity_"))
            .map(str::to_lowercase)
            .collect()
    }

    /// The names that they had and no longer have.
    pub(super) fn former_names(&self) -> impl Iterator<Item = &str> {
        let names = self.earlier_names.values().flatten().map(String::as_str);
        let names = names.chain(self.aliases.values().filter_map(former_name));
        let current_names = &self.person.names;
        names.filter(|name| !current_names.iter().any(|own| own.eq_ignore_ascii_case(name)))
    }

    /// Their former name at an auth method, if its provider has given that to another account.
    pub(super) fn passed_name(&self, accessor: &str) -> Option<&str> {
        self.aliases.get(accessor).and_then(former_name)
    }

    /// The name by which an LDAP or GitHub method maps them. An LDAP alias can be a DN instead.
    pub(super) fn user_name<'a>(&'a self, login: &'a PersonLogin) -> &'a str {
        let alias = self
            .aliases
            .get(&login.accessor)
            .filter(|_| login.method == "ldap");
        alias
            .filter(|alias| former_name(alias).is_none())
            .and_then(|alias| alias.metadata.get("name"))
            .unwrap_or(&login.name)
    }

    /// Their userpass users, each as `ACCESSOR/NAME`.
    pub(super) fn user_ids(&self) -> Vec<String> {
        let users = self.person.logins.iter().filter(|login| login.method == USERPASS);
        users.map(user_id).collect()
    }

    /// The principals of the grants file that are linked to them or have one of their names, in lowercase.
    pub(super) fn principals(&self) -> BTreeSet<String> {
        let mut principals = BTreeSet::from_iter(
            self.person
                .certificate_principals
                .iter()
                .map(|principal| principal.to_lowercase()),
        );
        for name in &self.person.names {
            principals.extend(PERSONAL_KINDS.map(|kind| format!("{kind}:{}", name.to_lowercase())));
        }
        principals
    }
}

/// Whether the caller's token comes from this certificate, without a login in between.
pub(super) fn is_behind_caller(inquiry: &Inquiry, principal: &str) -> bool {
    let chain = inquiry
        .caller
        .identity
        .iter()
        .flat_map(|identity| identity.chain());
    chain
        .take_while(|link| link.entity_id.is_none())
        .any(|link| link.principal.as_deref() == Some(principal))
}

/// The kind of provider that has a login's account, if its auth method was removed.
pub(super) fn removed_provider(login: &PersonLogin) -> Option<AuthKind> {
    AuthKind::provider_of_accessor(&login.accessor).filter(|_| login.mount.is_empty())
}

/// The name that an account had until it passed to someone else.
fn former_name(alias: &Alias) -> Option<&str> {
    alias.name.strip_suffix(&format!("{FORMER_MARK}{})", alias.id))
}

pub(super) fn former_entities(alias: &Alias) -> BTreeSet<&str> {
    let ids = alias.custom_metadata.get(FORMER_ENTITIES_KEY);
    ids.into_iter().flat_map(|ids| ids.split_whitespace()).collect()
}

pub(super) fn user_id(login: &PersonLogin) -> String {
    format!("{}/{}", login.accessor, login.name.to_lowercase())
}

/// `people/list`: first the entities, then the users who have none. The cursor is `:ID` or `ACCESSOR:NAME`.
pub fn list(api: Api, request: SearchRequest) -> Running<SearchPage<ListedPerson>> {
    async move {
        let mut limit = page_size(&request, PAGE_SIZE_MAX, PAGE_SIZE_MAX)?;
        if request.details {
            limit = limit.min(DETAILED_PAGE_SIZE_MAX);
        }
        let cursor = request.after.as_deref().unwrap_or(":").split_once(':');
        let (accessor, after) =
            cursor.ok_or_else(|| TaskError::invalid("after: it is not the next of a page"))?;
        let (inquiry, search) = (
            Inquiry::begin(api).await?,
            Person::bare_name(request.search.trim()),
        );
        let (mut items, mut next) = (Vec::new(), None);
        if accessor.is_empty() {
            let filter = [("search", search), ("people_only", "true")];
            let page = found_page(&inquiry.api, "identity/entity/id", &filter, after, limit).await?;
            note_unreadable(&inquiry, &page);
            items.extend(page.key_info.into_values());
            next = page.next.map(|id| format!(":{id}"));
        }
        let mut mounts = Vec::new();
        if next.is_none() {
            // The cursor's own mount may have no further user.
            let count = (limit - items.len() + 1).to_string();
            let query = [("search", search), ("from", accessor), ("limit", &count)];
            let selection = inquiry.select_mounts(&inquiry.api, "user-mounts", &query).await?;
            let end = selection.next;
            mounts = selection.mounts;
            mounts.retain(|mount| {
                mount.method == USERPASS
                    && mount.accessor.as_str() >= accessor
                    && end.as_ref().is_none_or(|end| mount.accessor < *end)
            });
            next = end.map(|accessor| format!("{accessor}:"));
            mounts.sort_by(|mount, other| mount.accessor.cmp(&other.accessor));
        }
        for mount in &mounts {
            let after = if mount.accessor == accessor { after } else { "" };
            let filter = [("search", search), ("without_entity", "true")];
            let path = format!("{}users", mount.path);
            let page = found_page(&inquiry.api, &path, &filter, after, limit - items.len()).await;
            let subject = format!("The users of {} who never logged in", mount.path);
            let page = inquiry.tolerate(&subject, page)?.unwrap_or_default();
            items.extend(
                page.keys
                    .iter()
                    .map(|name| Person::of_user(&mount.path, &mount.accessor, name)),
            );
            // A full page always has a cursor, so the next request's limit is not 0.
            if let Some(name) = page.next {
                next = Some(format!("{}:{name}", mount.accessor));
                break;
            }
        }
        let listed = |person| ListedPerson {
            person,
            teams: None,
            last_activity: None,
        };
        let mut items: Vec<_> = sorted(items).into_iter().map(listed).collect();
        if request.details {
            // What is unknown about a person does not make the list incomplete.
            details::summarize(&inquiry.fork(), &mut items).await?;
        }
        Ok(SearchPage {
            items,
            next,
            unknown: inquiry.unknown(),
        })
    }
    .boxed()
}

/// `people/disabled`: the disabled people of `people/list`, from an index. A user without an entity is never disabled.
pub fn list_disabled(api: Api, request: SearchRequest) -> Running<SearchPage<Person>> {
    async move {
        if request.details {
            return Err(TaskError::invalid("details: only people/list has them"));
        }
        let limit = page_size(&request, PAGE_SIZE_MAX, PAGE_SIZE_MAX)?;
        let inquiry = Inquiry::begin(api).await?;
        let filter = [
            ("search", Person::bare_name(request.search.trim())),
            ("people_only", "true"),
            ("disabled_only", "true"),
        ];
        let after = request.after.as_deref().unwrap_or_default();
        let page = found_page(&inquiry.api, "identity/entity/id", &filter, after, limit).await?;
        note_unreadable(&inquiry, &page);
        let mut people = Vec::from_iter(page.key_info.into_values());
        // An older node ignores `disabled_only`.
        people.retain(|person| person.is_disabled);
        Ok(SearchPage {
            items: sorted(people),
            next: page.next,
            unknown: inquiry.unknown(),
        })
    }
    .boxed()
}

/// `people/find`.
pub fn find(api: Api, request: PersonRequest) -> Running<SearchPage<Person>> {
    async move {
        let (inquiry, name) = (Inquiry::begin(api).await?, checked_name(&request.person)?);
        let people = match load_if_id(&inquiry, name).await? {
            Some(account) => vec![account.person],
            None => called(&inquiry, name).await?.people,
        };
        Ok(SearchPage {
            items: sorted(people),
            next: None,
            unknown: inquiry.unknown(),
        })
    }
    .boxed()
}

/// The one person with this ID or name.
pub(super) async fn resolve(inquiry: &Inquiry, name: &str) -> Result<Account, TaskError> {
    let name = checked_name(name)?;
    if let Some(account) = load_if_id(inquiry, name).await? {
        return Ok(account);
    }
    let Candidates {
        mut people,
        is_complete,
    } = called(inquiry, name).await?;
    if people.iter().any(|person| person.id == name) {
        people.retain(|person| person.id == name);
    } else if !is_complete {
        return Err(TaskError::conflict(format!(
            "who is called {name:?} is unknown, because you may not read every entity; give the ID"
        )));
    }
    match people.as_slice() {
        [] => Err(TaskError::not_found(match inquiry.unknown().first() {
            None => format!(
                "no one is called {name:?} in this namespace; see `conclave user list`. People who have only a certificate, \
                 a tailnet login, or a single sign-on, LDAP or GitHub account that has not logged in are not known here, and may still have access"
            ),
            Some(unknown) => format!("no one that you can see is called {name:?}. {unknown}"),
        })),
        [person] => load_existing(inquiry, &person.id).await,
        people => {
            let shown: Vec<String> = people.iter().take(CANDIDATES_SHOWN_MAX).map(describe).collect();
            Err(TaskError::conflict(format!(
                "{} people are called {name:?}, so give one's ID: {}",
                people.len(),
                shown.join("; ")
            )))
        }
    }
}

/// The person that a change is about. Only a dry run may give a name, so that what was confirmed is what is changed.
pub(super) async fn resolve_target(
    inquiry: &Inquiry,
    person: &str,
    dry_run: bool,
) -> Result<Account, TaskError> {
    if dry_run {
        return resolve(inquiry, person).await;
    }
    load_existing(inquiry, checked_name(person)?).await
}

pub(super) async fn load_existing(inquiry: &Inquiry, id: &str) -> Result<Account, TaskError> {
    let missing = || TaskError::not_found(format!("no one has the ID {id:?}; only a dry run takes a name"));
    load(inquiry, id).await?.ok_or_else(missing)
}

/// The person with this ID.
pub(super) async fn load(inquiry: &Inquiry, id: &str) -> Result<Option<Account>, TaskError> {
    let api = &inquiry.api;
    let Some((accessor, name)) = id.split_once('/') else {
        if !is_record_name(id) {
            return Ok(None);
        }
        return load_entity(api, id).await;
    };
    match inquiry.auth_mount_with(accessor).await? {
        Some(mount) if mount.method == USERPASS && is_record_name(name) => {
            load_user(api, &mount, &name.to_lowercase()).await
        }
        _ => Ok(None),
    }
}

pub(crate) async fn load_entity(api: &Api, id: &str) -> Result<Option<Account>, TaskError> {
    let entity = api.read(&format!("identity/entity/id/{id}")).await?;
    entity.map(Account::of_entity).transpose()
}

/// The entity that has a user's alias, or otherwise the user.
pub(super) async fn load_user(
    api: &Api,
    mount: &AuthMount,
    name: &str,
) -> Result<Option<Account>, TaskError> {
    if let Some(account) = entity_of_user(api, mount, name).await? {
        return Ok(Some(account));
    }
    let user = api.read(&format!("{}users/{name}", mount.path)).await?;
    Ok(user.map(|_| Account::of_user(mount, name)))
}

pub(super) async fn entity_of_user(
    api: &Api,
    mount: &AuthMount,
    name: &str,
) -> Result<Option<Account>, TaskError> {
    let alias = json!({ "alias_name": name, "alias_mount_accessor": mount.accessor });
    look_up(api, &alias).await
}

pub(super) async fn look_up(api: &Api, criteria: &Value) -> Result<Option<Account>, TaskError> {
    let entity = api.write("identity/lookup/entity", criteria).await?.data()?;
    entity.map(Account::of_entity).transpose()
}

/// Loads a person directly if the text has the form of an ID. That needs no permission to list, and no name can shadow it.
async fn load_if_id(inquiry: &Inquiry, text: &str) -> Result<Option<Account>, TaskError> {
    match Person::id_in(text) {
        Some(id) => load(inquiry, id).await,
        None => Ok(None),
    }
}

/// Everyone whom a name can mean. A person who calls themselves `user:ada` is Ada's namesake, and so cannot take her place.
async fn called(inquiry: &Inquiry, name: &str) -> Result<Candidates, TaskError> {
    if name.starts_with("auth/") {
        return owner_of_login(inquiry, name).await;
    }
    let bare_name = Person::bare_name(name);
    let mut names = vec![name.to_owned(), bare_name.to_owned()];
    names.dedup();
    let mut candidates = with_names(inquiry, &inquiry.api, &names, &[]).await?;
    if name.starts_with("entity:") {
        let (name, bare_name) = (name.to_lowercase(), bare_name.to_lowercase());
        candidates.people.retain(|person| {
            // An entity's own name is its first.
            let entity_name = person.names.first().filter(|_| person.has_entity());
            entity_name.is_some_and(|own| own.to_lowercase() == bare_name)
                || person.id == bare_name
                || person.matches(&name, true)
        });
    }
    Ok(candidates)
}

/// The person with the login `auth/MOUNT/NAME`. Except for a userpass user, nobody has one before its first use.
async fn owner_of_login(inquiry: &Inquiry, path: &str) -> Result<Candidates, TaskError> {
    let mut people = match links::account_at(inquiry, path).await {
        Err(error) if error.code == ErrorCode::NotFound => Vec::new(),
        account => vec![account?.person],
    };
    people.retain(|person| person.has_entity() || person.logins.iter().any(|login| login.method == USERPASS));
    Ok(Candidates {
        people,
        is_complete: true,
    })
}

/// The entities and users of `api`'s namespace that have one of these names, in any case, and the entities with a name
/// that starts with one of `prefixes`.
pub(super) async fn with_names(
    inquiry: &Inquiry,
    api: &Api,
    names: &[String],
    prefixes: &[String],
) -> Result<Candidates, TaskError> {
    let mut filter = vec![("exact", "true")];
    filter.extend(names.iter().map(|name| ("search", name.as_str())));
    filter.extend(prefixes.iter().map(|prefix| ("prefix", prefix.as_str())));
    let (mut people, mut is_complete, mut after) = (Vec::new(), true, String::new());
    loop {
        let page = found_page(api, "identity/entity/id", &filter, &after, PAGE_SIZE_MAX).await?;
        note_unreadable(inquiry, &page);
        is_complete &= page.unreadable == 0;
        people.extend(page.key_info.into_values());
        match page.next {
            Some(_) if people.len() >= PAGE_SIZE_MAX => {
                inquiry.note(
                    "People with the same name",
                    &format!("there are more than {PAGE_SIZE_MAX}"),
                );
                break;
            }
            Some(next) => after = next,
            None => break,
        }
    }
    let logins = people.iter().flat_map(|person| &person.logins);
    let known_ids: BTreeSet<String> = logins.map(user_id).collect();
    let mut user_names: BTreeSet<String> = names
        .iter()
        .chain(prefixes)
        .map(|name| name.to_lowercase())
        .collect();
    user_names.retain(|name| is_record_name(name));
    let mut query = vec![("exact", "true")];
    query.extend(user_names.iter().map(|name| ("search", name.as_str())));
    let mounts = inquiry.select_mounts(api, "user-mounts", &query).await?.mounts;
    for mount in mounts.iter().filter(|mount| mount.method == USERPASS) {
        for name in &user_names {
            let user = Person::of_user(&mount.path, &mount.accessor, name);
            if !known_ids.contains(&user.id) {
                let record = api.read(&format!("{}users/{name}", mount.path)).await;
                let subject = format!("The users of {} who never logged in", mount.path);
                people.extend(inquiry.tolerate(&subject, record)?.flatten().map(|_| user));
            }
        }
    }
    Ok(Candidates { people, is_complete })
}

/// An ID, and what tells its owner from a namesake.
pub(super) fn describe(person: &Person) -> String {
    format!("{} ({})", person.id, distinguish(person))
}

pub(super) fn distinguish(person: &Person) -> String {
    let mut facts: Vec<String> = person
        .logins
        .iter()
        .map(|login| match login.mount.as_str() {
            "" => format!("{} at a removed auth method", login.name),
            mount => format!("{} at {mount}", login.name),
        })
        .collect();
    if facts.is_empty() {
        facts.push(format!("{}, no login", person.name));
    }
    facts.extend(person.is_disabled.then(|| "disabled".to_owned()));
    facts.join(", ")
}

/// The validated `limit` of a search.
pub(super) fn page_size(request: &SearchRequest, default: usize, max: usize) -> Result<usize, TaskError> {
    if request.search.len() > NAME_BYTES_MAX {
        return Err(TaskError::invalid(format!(
            "search: it has more than {NAME_BYTES_MAX} bytes"
        )));
    }
    let limit = Some(request.limit.unwrap_or(default)).filter(|limit| (1..=max).contains(limit));
    limit.ok_or_else(|| TaskError::invalid(format!("limit: must be 1 to {max}")))
}

fn checked_name(name: &str) -> Result<&str, TaskError> {
    let name = Some(name.trim()).filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
    name.ok_or_else(|| {
        TaskError::invalid(format!(
            "person: give a name or ID of 1 to {NAME_BYTES_MAX} bytes"
        ))
    })
}

async fn found_page(
    api: &Api,
    path: &str,
    filter: &[(&str, &str)],
    after: &str,
    limit: usize,
) -> Result<FoundPage, TaskError> {
    let limit = limit.to_string();
    let parameters = [
        &[("list", "true"), ("after", after), ("limit", limit.as_str())][..],
        filter,
    ]
    .concat();
    let data = api.query(path, &parameters).await?;
    parse(data.ok_or_else(|| TaskError::not_found(format!("{path}: its namespace or mount does not exist")))?)
}

fn note_unreadable(inquiry: &Inquiry, page: &FoundPage) {
    if page.unreadable > 0 {
        inquiry.note("Other people", "you may not read every entity");
    }
}

fn sorted(mut people: Vec<Person>) -> Vec<Person> {
    people.sort_by_cached_key(|person| (person.name.to_lowercase(), person.id.clone()));
    people
}
