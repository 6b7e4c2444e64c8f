//! Lists the users or roles of an auth mount with their policies and limits, for the `access` report.

use super::{TokenParameters, issue::policies, role_mounts::RoleSelection};
use crate::policies::unreadable::RoleVisibility;
use conclave_api::AppState;
use conclave_catalog::registry::{FolderSet, Page, Record, RegistryError};
use conclave_proto::tasks::APP_KEY;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use futures::future::BoxFuture;
use ipnet::IpNet;
use std::{collections::BTreeSet, sync::Arc};

const PAGE_SIZE: usize = 256;
/// The index key of the roles whose requests can choose their policies.
const SELECTOR_KEY: &str = "selector";
/// That of the users and roles that no application owns.
const PEOPLE_KEY: &str = "people";

/// A request for one page of a mount's users or roles.
#[derive(Clone, Copy)]
pub struct RoleListing<'a> {
    pub(crate) app: &'a AppState,
    /// The storage path of the mount's namespace.
    pub(crate) home: &'a NamespacePath,
    pub(crate) accessor: &'a str,
    /// The last name of the previous page.
    pub(crate) after: Option<&'a str>,
    /// The stored name of the only user or role to list. A method with mappings ignores it.
    pub(crate) only: Option<&'a str>,
    pub(crate) holders: Option<HolderFilter<'a>>,
    /// Searches all mounts of the type instead. The results have only a name, which starts with the accessor and a slash.
    pub(crate) all_mounts: Option<MountSearch<'a>>,
}

#[derive(Clone, Copy)]
pub(crate) struct MountSearch<'a> {
    pub(super) folders: &'a FolderSet,
    pub(super) selection: RoleSelection<'a>,
}

/// Selects the users, roles or mappings that may give a policy, from an index. If the caller may not read them all, the first page also
/// has one that they may not read, so what they learn does not depend on who has the policy.
#[derive(Clone, Copy)]
pub(crate) struct HolderFilter<'a> {
    pub(crate) policy: &'a str,
    pub(crate) visibility: RoleVisibility<'a>,
}

/// A user or role, and the tokens that it issues.
pub struct RolePolicies {
    pub(crate) name: String,
    /// The policies of a token whose request names none.
    pub(crate) policies: Vec<String>,
    /// Set for a token role, whose requests can choose their policies.
    pub(crate) can_select: Option<PolicySelector>,
    /// The limits of its logins and tokens, for the report's conditions.
    pub(crate) conditions: Vec<String>,
    /// Set if it gives policies to the users of an external service.
    pub(crate) mapping: Option<MappedHolder>,
    pub(super) is_application: bool,
}

/// Whom a mapping or a mount's configuration gives its policies.
pub(crate) struct MappedHolder {
    /// `user:alice`, `group:devs`, or `user:*` for everyone who can log in.
    pub(crate) principal: String,
    /// The path within the mount at which it is read.
    pub(crate) path: String,
    own_policies: Vec<String>,
    pub(super) mount_parameters: TokenParameters,
}

impl MappedHolder {
    /// The directory within the mount that lists it. A name can have slashes. The configuration is in no list.
    pub(crate) fn directory(&self) -> Option<&str> {
        let (_, name) = self.principal.split_once(':')?;
        self.path.strip_suffix(name)
    }
}

/// Tells whether a request can get a token with only the named policy.
pub(crate) type PolicySelector = Box<dyn Fn(&str) -> bool + Send + Sync>;

impl RolePolicies {
    /// A role without a name yet, whose tokens have these policies and the limits of `parameters`.
    pub(crate) fn new(policies: Vec<String>, parameters: &TokenParameters) -> Self {
        let mut conditions = Vec::new();
        if !parameters.bound_cidrs.is_empty() {
            conditions.push(format!("from {}", list_networks(&parameters.bound_cidrs)));
        }
        if parameters.strictly_bind_ip {
            conditions.push("from the address of the login".to_owned());
        }
        if parameters.num_uses > 0 {
            conditions.push(format!("uses per token: {}", parameters.num_uses));
        }
        Self {
            name: String::new(),
            policies,
            can_select: None,
            conditions,
            mapping: None,
            is_application: parameters.alias_metadata.contains_key(APP_KEY),
        }
    }

    /// A user or role without a name yet, at which callers from `networks` can log in.
    pub(super) fn of_login(parameters: &TokenParameters, networks: &[IpNet]) -> Self {
        // A role with a forbidden policy issues no tokens.
        let mut role = Self::new(policies(parameters).unwrap_or_default(), parameters);
        if !networks.is_empty() {
            role.conditions
                .push(format!("after a login from {}", list_networks(networks)));
        }
        role
    }

    /// The holder `kind:name`, which is read at `path` within the mount. Its tokens get the mount's policies and these.
    pub(super) fn mapped(
        (kind, name): (&str, &str),
        path: String,
        mapped: &[String],
        parameters: &TokenParameters,
    ) -> Self {
        Self::of_mapping(MappedHolder {
            principal: format!("{kind}:{name}"),
            path,
            own_policies: mapped.to_vec(),
            mount_parameters: parameters.clone(),
        })
    }

    fn of_mapping(mapping: MappedHolder) -> Self {
        let mut parameters = mapping.mount_parameters.clone();
        parameters.policies.extend_from_slice(&mapping.own_policies);
        Self {
            name: mapping.principal.clone(),
            mapping: Some(mapping),
            ..Self::of_login(&parameters, &[])
        }
    }

    fn index_keys(&self) -> Vec<String> {
        let mut keys: Vec<String> = self.policies.iter().map(|policy| policy_key(policy)).collect();
        keys.extend(self.can_select.is_some().then(|| SELECTOR_KEY.to_owned()));
        keys.extend((!self.is_application).then(|| PEOPLE_KEY.to_owned()));
        keys
    }

    /// The same mapping under another configuration of its mount.
    pub(super) fn with_mount_parameters(self, parameters: &TokenParameters) -> Self {
        match self.mapping {
            Some(mapping) => Self::of_mapping(MappedHolder {
                mount_parameters: parameters.clone(),
                ..mapping
            }),
            None => self,
        }
    }
}

fn policy_key(policy: &str) -> String {
    format!("policy/{policy}")
}

/// The networks, separated by commas.
fn list_networks(networks: &[IpNet]) -> String {
    let networks: Vec<String> = networks.iter().map(ToString::to_string).collect();
    networks.join(", ")
}

/// The directory of a kind of mapping within its mount, and the policies that one gives.
pub type MappingKind<R> = (&'static str, fn(&R) -> Vec<String>);

type Describe<R> = Arc<dyn Fn(Arc<R>) -> RolePolicies + Send + Sync>;

/// For an index. That outlives the mount's configuration, so its keys must not depend on it.
fn describe_mapping<R: Record>(mapped: fn(&R) -> Vec<String>) -> Describe<R> {
    Arc::new(move |record| {
        RolePolicies::mapped(
            ("", ""),
            String::new(),
            &mapped(&record),
            &TokenParameters::default(),
        )
    })
}

/// Yields one page of users or roles.
pub type RolesFuture<'a> = BoxFuture<'a, Result<Page<RolePolicies>, OperationError>>;

impl<'a> RoleListing<'a> {
    /// The first page of all of a mount's users or roles.
    pub(crate) fn new(app: &'a AppState, home: &'a NamespacePath, accessor: &'a str) -> Self {
        Self {
            app,
            home,
            accessor,
            after: None,
            only: None,
            holders: None,
            all_mounts: None,
        }
    }

    /// Lists records of type `R`, whose logins get the policies of these token parameters.
    pub fn with_parameters<R: Record>(self, parameters: fn(&R) -> &TokenParameters) -> RolesFuture<'a> {
        self.with_login_networks(parameters, |_| &[])
    }

    /// Like [`Self::with_parameters`], for roles that also limit the networks from which a caller can log in.
    pub fn with_login_networks<R: Record>(
        self,
        parameters: fn(&R) -> &TokenParameters,
        networks: fn(&R) -> &[IpNet],
    ) -> RolesFuture<'a> {
        self.with_policies(move |record: Arc<R>| {
            RolePolicies::of_login(parameters(&record), networks(&record))
        })
    }

    /// Lists a method that maps the users (`U`) and groups (`G`) of an external service to policies, in one page. Everyone who
    /// logs in also gets the policies of the configuration (`C`), which is the record `config`. Each kind comes with its
    /// directory within the mount, such as `users/`.
    pub fn with_mappings<C: Record, U: Record, G: Record>(
        self,
        parameters: fn(&C) -> &TokenParameters,
        users: MappingKind<U>,
        groups: MappingKind<G>,
    ) -> RolesFuture<'a> {
        Box::pin(async move {
            if let Some(search) = self.all_mounts {
                let describe_config: Describe<C> =
                    Arc::new(move |config| RolePolicies::of_login(parameters(&config), &[]));
                let mut page = self.search_mounts(search, describe_config).await?;
                page.picked.extend(
                    self.search_mounts(search, describe_mapping(users.1))
                        .await?
                        .picked,
                );
                page.picked.extend(
                    self.search_mounts(search, describe_mapping(groups.1))
                        .await?
                        .picked,
                );
                return Ok(page);
            }
            let (registry, name) = (
                self.app.operations.registry(),
                format!("{}/config", self.accessor),
            );
            let config = registry
                .lookup::<C>(self.home, &name, self.app.deadline())
                .await?
                .record;
            let default_parameters = TokenParameters::default();
            let parameters = config.as_deref().map_or(&default_parameters, parameters);
            let mut picked = vec![RolePolicies::mapped(
                ("user", "*"),
                "config".to_owned(),
                &[],
                parameters,
            )];
            picked.extend(self.mappings("user", users, parameters).await?);
            picked.extend(self.mappings("group", groups, parameters).await?);
            Ok(Page {
                picked,
                has_more: false,
            })
        })
    }

    async fn mappings<R: Record>(
        self,
        kind: &'static str,
        (directory, mapped): MappingKind<R>,
        parameters: &TokenParameters,
    ) -> Result<Vec<RolePolicies>, OperationError> {
        // If the mount's configuration gives the policy, every mapping does.
        let common_policies = RolePolicies::of_login(parameters, &[]).policies;
        let filter = self
            .holders
            .filter(|filter| !common_policies.iter().any(|policy| policy == filter.policy));
        let parameters = parameters.clone();
        let pick = move |name: &str, record: Arc<R>| {
            let (_, name) = name.split_once('/')?;
            Some(RolePolicies::mapped(
                (kind, name),
                format!("{directory}{name}"),
                &mapped(&record),
                &parameters,
            ))
        };
        if let Some(filter) = filter {
            let describe = describe_mapping(mapped);
            let names = self.holder_names(filter, Some(directory), &describe).await?;
            return Ok(self.read_page(names, usize::MAX, pick).await?.picked);
        }
        let (registry, deadline) = (self.app.operations.registry(), self.app.deadline());
        let page = registry.page::<R, _>(self.home, self.accessor, None, usize::MAX, pick, deadline);
        let mut mappings = page.await?.picked;
        if self.holders.is_some() {
            mappings.sort_unstable_by(|mapping, other| mapping.name.cmp(&other.name));
        }
        Ok(mappings)
    }

    pub(crate) fn with_policies<R: Record>(
        self,
        describe: impl Fn(Arc<R>) -> RolePolicies + Send + Sync + 'static,
    ) -> RolesFuture<'a> {
        let describe: Describe<R> = Arc::new(describe);
        let describe_picked = describe.clone();
        let pick = move |name: &str, role: Arc<R>| {
            Some(RolePolicies {
                name: name.split_once('/')?.1.to_owned(),
                ..describe_picked(role)
            })
        };
        Box::pin(async move {
            let (registry, deadline) = (self.app.operations.registry(), self.app.deadline());
            if let Some(search) = self.all_mounts {
                return Ok(self.search_mounts(search, describe).await?);
            }
            let selected_names = match (self.only, self.holders) {
                (Some(name), _) => Some(vec![format!("{}/{name}", self.accessor)]),
                (None, Some(filter)) => Some(self.holder_names(filter, None, &describe).await?),
                (None, None) => None,
            };
            if let Some(names) = selected_names {
                return Ok(self.read_page(names, PAGE_SIZE, pick).await?);
            }
            let after = self.after.map(|name| format!("{}/{name}", self.accessor));
            let page = registry.page::<R, _>(
                self.home,
                self.accessor,
                after.as_deref(),
                PAGE_SIZE,
                pick,
                deadline,
            );
            page.await.map_err(OperationError::from)
        })
    }

    async fn search_mounts<R: Record>(
        self,
        MountSearch { folders, selection }: MountSearch<'a>,
        describe: Describe<R>,
    ) -> Result<Page<RolePolicies>, RegistryError> {
        let (registry, deadline) = (self.app.operations.registry(), self.app.deadline());
        let keys_of = move |role: Arc<R>| describe(role).index_keys();
        let names = match selection {
            RoleSelection::Policy(policy) => {
                let keys = [&policy_key(policy), SELECTOR_KEY];
                let names = registry.names_in_folders_with_keys(self.home, folders, keys_of, &keys, deadline);
                names.await?
            }
            RoleSelection::People => {
                let names =
                    registry.names_in_folders_with_keys(self.home, folders, keys_of, &[PEOPLE_KEY], deadline);
                names.await?
            }
            RoleSelection::Names {
                prefix,
                after,
                limit,
                is_match,
            } => {
                let names = registry.labelled_names::<R>(self.home, folders, deadline).await?;
                let entries = names.entries().range("", prefix.max(after), None);
                let entries = entries.take_while(|(cursor, _)| cursor.starts_with(prefix));
                let matches = entries.filter_map(|(cursor, secrets)| {
                    let (record_name, (name, path)) = (names.name(secrets.first()?), cursor.split_once(' ')?);
                    let (accessor, _) = record_name.split_once('/')?;
                    (cursor > after && is_match(accessor, name, path)).then(|| record_name.to_owned())
                });
                matches.take(limit).collect()
            }
        };
        let to_role = |name| RolePolicies {
            name,
            ..RolePolicies::new(Vec::new(), &TokenParameters::default())
        };
        Ok(Page {
            picked: names.into_iter().map(to_role).collect(),
            has_more: false,
        })
    }

    /// Reads records by name, until `limit` are picked.
    async fn read_page<R: Record>(
        self,
        names: Vec<String>,
        limit: usize,
        pick: impl Fn(&str, Arc<R>) -> Option<RolePolicies>,
    ) -> Result<Page<RolePolicies>, RegistryError> {
        let (registry, deadline) = (self.app.operations.registry(), self.app.deadline());
        let (mut names, mut picked) = (names.into_iter(), Vec::new());
        while picked.len() < limit
            && let Some(name) = names.next()
        {
            let record = match registry.lookup::<R>(self.home, &name, deadline).await {
                // A page skips a corrupt record too.
                Err(RegistryError::Damaged(_)) => None,
                lookup => lookup?.record,
            };
            picked.extend(record.and_then(|record| pick(&name, record)));
        }
        let has_more = names.next().is_some();
        Ok(Page { picked, has_more })
    }

    /// The record names that `filter` selects after the cursor.
    async fn holder_names<R: Record>(
        self,
        filter: HolderFilter<'a>,
        mapping_directory: Option<&str>,
        describe: &Describe<R>,
    ) -> Result<Vec<String>, RegistryError> {
        let mut holder_names =
            BTreeSet::from_iter(self.names_with_key(&policy_key(filter.policy), describe).await?);
        holder_names.extend(self.names_with_key(SELECTOR_KEY, describe).await?);
        let prefix = format!("{}/", self.accessor);
        let mut names = Vec::new();
        match self.after {
            Some(after) => holder_names.retain(|name| name[prefix.len()..] > *after),
            None => {
                let visibility = filter.visibility;
                names.extend(
                    visibility
                        .first_unreadable::<R>(self.accessor, mapping_directory)
                        .await?,
                );
            }
        }
        names.extend(holder_names);
        Ok(names)
    }

    async fn names_with_key<R: Record>(
        self,
        key: &str,
        describe: &Describe<R>,
    ) -> Result<Vec<String>, RegistryError> {
        let (registry, describe) = (self.app.operations.registry(), describe.clone());
        let keys_of = move |role: Arc<R>| describe(role).index_keys();
        registry
            .names_in_folder_with_key(
                self.home,
                self.accessor,
                keys_of,
                key,
                usize::MAX,
                self.app.deadline(),
            )
            .await
    }
}
