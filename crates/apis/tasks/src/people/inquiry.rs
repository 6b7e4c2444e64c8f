//! The reads of one task. Most may fail without failing the task, whose result then says what is unknown.

use super::directory::USERPASS;
use crate::{Api, TaskError, api::typed};
use conclave_proto::{
    kinds::AuthKind,
    messages::ErrorCode,
    mount_query::MountQuery,
    views::{CallerDescription, MountDescription, MountList, NamespaceList},
};
use conclave_vault_client::{
    Reason,
    objects::{Mount, MountTable},
};
use jiff::Timestamp;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicBool, Ordering},
};

/// Each namespace takes a scan of its tokens and entities.
const NAMESPACES_MAX: usize = 100;
const PARAMETERS_PER_SELECTION: usize = 200;
const OTHER_METHODS: &str = "Auth methods that you cannot use";

pub(super) struct Inquiry {
    pub api: Api,
    pub caller: CallerDescription,
    /// Sentences by their subject, in the order in which they were noted.
    unknown: Mutex<Vec<(String, String)>>,
    has_failed_read: AtomicBool,
}

/// An auth method.
#[derive(Clone, Deserialize)]
pub(super) struct AuthMount {
    #[serde(default)]
    pub namespace: String,
    /// Such as `auth/userpass/`.
    pub path: String,
    #[serde(rename = "type")]
    pub method: String,
    pub accessor: String,
    /// Only a list of `mounts/list` has them.
    #[serde(default)]
    pub former_paths: Vec<String>,
}

#[derive(Default, Deserialize)]
pub(super) struct MountSelection {
    pub mounts: Vec<AuthMount>,
    /// The cursor of the last role, if the selection reached its limit.
    pub last: Option<String>,
    /// The accessor at which a selection of userpass methods continues.
    pub next: Option<String>,
    sees_all_mounts: bool,
}

impl Inquiry {
    pub(super) async fn begin(api: Api) -> Result<Self, TaskError> {
        Ok(Self {
            caller: api.native_get("whoami").await?,
            api,
            unknown: Mutex::default(),
            has_failed_read: AtomicBool::default(),
        })
    }

    /// An inquiry of the same caller, with unknowns of its own.
    pub(super) fn fork(&self) -> Self {
        Self {
            api: self.api.clone(),
            caller: self.caller.clone(),
            unknown: Mutex::default(),
            has_failed_read: AtomicBool::default(),
        }
    }

    /// Notes that `subject` is unknown. Only its first reason is kept.
    pub(super) fn note(&self, subject: &str, reason: &str) {
        let mut unknown = self.lock();
        if !unknown.iter().any(|(known_subject, _)| known_subject == subject) {
            let sentence = format!("{subject}: {}.", reason.trim_end_matches('.'));
            unknown.push((subject.to_owned(), sentence));
        }
    }

    /// Notes a mount that the table of kinds does not describe.
    pub(super) fn note_unknown_kind(&self, path: &str, kind: &str) {
        self.note(
            &format!("{path} was not checked"),
            &format!("this version does not know the type {kind}"),
        );
    }

    /// Turns a failed read into an unknown, unless the caller's credential has ended, which interrupts the task.
    pub(super) fn tolerate<T>(
        &self,
        subject: &str,
        result: Result<T, TaskError>,
    ) -> Result<Option<T>, TaskError> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if has_credential_ended(&error) => Err(error),
            Err(error) => {
                self.note(subject, &error.message);
                self.has_failed_read.store(true, Ordering::Relaxed);
                Ok(None)
            }
        }
    }

    pub(super) fn unknown(&self) -> Vec<String> {
        self.lock().iter().map(|(_, sentence)| sentence.clone()).collect()
    }

    pub(super) fn is_unknown(&self, subject: &str) -> bool {
        self.lock()
            .iter()
            .any(|(known_subject, _)| known_subject == subject)
    }

    pub(super) fn has_unknown(&self) -> bool {
        !self.lock().is_empty()
    }

    /// Whether a request failed. Other unknowns, such as a pruned audit log, would be the same in a repetition.
    pub(super) fn has_failed_read(&self) -> bool {
        self.has_failed_read.load(Ordering::Relaxed)
    }

    /// Whether the caller may read the audit log. Otherwise `subject` is unknown.
    pub(super) fn can_audit(&self, subject: &str) -> bool {
        if !self.caller.can_audit {
            self.note(subject, "you lack the audit permission");
        }
        self.caller.can_audit
    }

    /// The same for `operate`.
    pub(super) fn can_operate(&self, subject: &str) -> bool {
        if !self.caller.can_operate {
            self.note(subject, "you lack the operate permission");
        }
        self.caller.can_operate
    }

    /// The accessor of the caller's token. Empty for the root token of a development cluster.
    pub(super) fn caller_accessor(&self) -> &str {
        self.caller.token.as_ref().map_or("", |token| &token.accessor)
    }

    /// The auth methods of a namespace that the caller can see, by path.
    async fn auth_mounts(&self, namespace: &str) -> Result<Vec<AuthMount>, TaskError> {
        self.auth_mounts_by(namespace, MountQuery::AUTH_METHODS_ROUTE, &[])
            .await
    }

    /// This namespace's userpass methods that the caller can see.
    pub(super) async fn userpass_mounts(&self) -> Result<Vec<AuthMount>, TaskError> {
        let route = MountQuery::route_for_types(|_| false, |kind| kind == AuthKind::Userpass);
        let filter = [("types", USERPASS)];
        let mut mounts = self.auth_mounts_by(self.api.namespace(), &route, &filter).await?;
        mounts.retain(|mount| mount.method == USERPASS);
        Ok(mounts)
    }

    /// The auth method of this namespace that has this accessor, if the caller can see it.
    pub(super) async fn auth_mount_with(&self, accessor: &str) -> Result<Option<AuthMount>, TaskError> {
        let (route, filter) = (
            MountQuery::default().with_accessor(accessor).route(),
            [("accessor", accessor)],
        );
        let mounts = self.auth_mounts_by(self.api.namespace(), &route, &filter).await?;
        Ok(mounts.into_iter().find(|mount| mount.accessor == accessor))
    }

    /// The same for the one that contains a path.
    pub(super) async fn auth_mount_above(&self, path: &str) -> Result<Option<AuthMount>, TaskError> {
        let (route, filter) = (MountQuery::default().with_path(path).route(), [("path", path)]);
        let mounts = self.auth_mounts_by(self.api.namespace(), &route, &filter).await?;
        Ok(mounts
            .into_iter()
            .find(|mount| path.starts_with(&mount.path) && path != mount.path))
    }

    /// The auth methods of `api`'s namespace that a search must ask, from a route such as `role-mounts`.
    pub(super) async fn select_mounts(
        &self,
        api: &Api,
        route: &str,
        query: &[(&str, &str)],
    ) -> Result<MountSelection, TaskError> {
        let data = match api.query(&format!("sys/internal/ui/{route}"), query).await {
            Err(error) if error.is_denied() || error.code == ErrorCode::InvalidRequest => None,
            data => data?,
        };
        let Some(mut selection) = data.map(parse::<MountSelection>).transpose()? else {
            let mounts = self.auth_mounts(api.namespace()).await?;
            return Ok(MountSelection {
                mounts,
                ..MountSelection::default()
            });
        };
        if !selection.sees_all_mounts {
            self.tolerate(OTHER_METHODS, api.read("sys/auth").await)?;
        }
        for mount in &mut selection.mounts {
            api.namespace().clone_into(&mut mount.namespace);
        }
        Ok(selection)
    }

    /// `route` is the native one, and `filter` the same selection for `sys/auth`.
    async fn auth_mounts_by(
        &self,
        namespace: &str,
        route: &str,
        filter: &[(&str, &str)],
    ) -> Result<Vec<AuthMount>, TaskError> {
        let mut mounts = self.list_auth_mounts(namespace, route).await?;
        mounts.retain(|mount| mount.namespace == namespace && mount.path.starts_with("auth/"));
        if !self.sees_all_mounts() {
            let api = self.api.in_namespace(namespace);
            let table = match api.query("sys/auth", filter).await {
                // The caller's policy may allow the read only without parameters.
                Err(error) if error.is_denied() && !filter.is_empty() => api.read("sys/auth").await,
                table => table,
            };
            let table = table.and_then(|data| data.map(parse::<MountTable>).transpose());
            if let Some(Some(table)) = self.tolerate(OTHER_METHODS, table)? {
                let to_mount = |(path, mount): (String, Mount)| AuthMount {
                    namespace: namespace.to_owned(),
                    path: format!("auth/{path}"),
                    method: mount.kind,
                    accessor: mount.accessor,
                    former_paths: Vec::new(),
                };
                mounts = table.into_iter().map(to_mount).collect();
            }
        }
        Ok(mounts)
    }

    /// The mounts at or below a namespace that the route of a [`MountQuery`] lists: those in which the caller has a
    /// permission, or with `audit` or `operate` all.
    pub(super) async fn list_mounts(
        &self,
        namespace: &str,
        route: &str,
    ) -> Result<Vec<MountDescription>, TaskError> {
        let list: MountList = self.api.native_post(route, &namespace_body(namespace)).await?;
        Ok(list.mounts)
    }

    /// The same for auth methods.
    pub(super) async fn list_auth_mounts(
        &self,
        namespace: &str,
        route: &str,
    ) -> Result<Vec<AuthMount>, TaskError> {
        let to_mount = |mount: MountDescription| AuthMount {
            namespace: mount.namespace,
            path: mount.path,
            method: mount.kind,
            accessor: mount.accessor,
            former_paths: mount.former_paths,
        };
        let mounts = self.list_mounts(namespace, route).await?;
        Ok(mounts.into_iter().map(to_mount).collect())
    }

    /// A namespace, and then those below it.
    pub(super) async fn namespaces_from(&self, top: &str) -> Result<Vec<String>, TaskError> {
        const SUBJECT: &str = "Other namespaces";
        let list = self
            .api
            .native_post("namespaces/list", &namespace_body(top))
            .await;
        let list: NamespaceList = self.tolerate(SUBJECT, list)?.unwrap_or_default();
        if !self.sees_all_mounts() {
            self.note(
                SUBJECT,
                "without audit or operate, only those that your policies name were searched",
            );
        }
        if list.namespaces.len() > NAMESPACES_MAX {
            self.note(SUBJECT, &format!("only the first {NAMESPACES_MAX} were searched"));
        }
        let paths = list.namespaces.into_iter().map(|namespace| namespace.path);
        Ok([top.to_owned()]
            .into_iter()
            .chain(paths.take(NAMESPACES_MAX))
            .collect())
    }

    pub(super) fn sees_all_mounts(&self) -> bool {
        self.caller.can_audit || self.caller.can_operate
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(String, String)>> {
        self.unknown.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Splits the parameters of `token-leases` or `certificate-mounts` at their limit. Without any, there is one empty batch.
pub(super) fn selection_batches<T>(parameters: &[T]) -> impl Iterator<Item = &[T]> {
    parameters
        .chunks(PARAMETERS_PER_SELECTION)
        .chain(parameters.is_empty().then_some(parameters))
}

fn namespace_body(namespace: &str) -> Value {
    json!({ "namespace": Some(namespace).filter(|path| !path.is_empty()) })
}

/// Whether a request was denied because the caller's token or session is no longer valid.
pub(super) fn has_credential_ended(error: &TaskError) -> bool {
    error.reason == Reason::InvalidToken
}

/// Parses the `data` of a response.
pub(super) fn parse<T: DeserializeOwned>(data: Value) -> Result<T, TaskError> {
    typed("a request within the task", data)
}

/// A JSON string. Empty for anything else.
pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// One of Vault's times in Unix milliseconds. `None` for Go's zero time, which stands for never.
pub(super) fn time_ms(text: &str) -> Option<u64> {
    u64::try_from(text.parse::<Timestamp>().ok()?.as_millisecond()).ok()
}
