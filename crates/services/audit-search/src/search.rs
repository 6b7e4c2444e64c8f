//! The entry point for searches: authorization, resolving a selection, snapshots and pages.

use crate::{
    archive::ArchiveReader,
    caller::{ENTITY, IdentityFilter, find_auth_mounts, moved_auth_mounts},
    gaps, invalid,
    location::LocationFilter,
    location_index::LocationIndexes,
    mount_source::read_directory,
    mounts::MountDirectory,
    scan::{FoundEntry, LogSnapshot, ScanOptions},
    selector::Selector,
};
use conclave_audit::{
    Archive, AuditQuery, CommitmentCache,
    entry_id::{format_entry_id, parse_entry_id},
};
use conclave_cluster::node::Cluster;
use conclave_process::telemetry::in_current_span;
use conclave_proto::audit_search::{AuditSearchPage, AuditSearchRequest, AuditSelection};
use conclave_seal::Sealer;
use conclave_service::{
    mounts::Mounts,
    operations::{Caller, FairSemaphore, OperationError, Operations},
};
use conclave_types::name::{NamespacePath, StorePath, Uuid};
use futures::future::BoxFuture;
use std::{ops::ControlFlow, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// Finds an entity by ID, merged ID or name, given its namespace's storage path. Returns its ID and then those of the
/// entities that were merged into it, or nothing. For `user:NAME`, it returns those IDs of the people who have that name and
/// may have logged in under another. Entities belong to the Vault API, which this crate cannot depend on.
pub type EntityLookup = dyn Fn(NamespacePath, String, Instant) -> BoxFuture<'static, Result<Vec<String>, OperationError>>
    + Send
    + Sync;

/// The audit log searches of one node.
pub struct AuditSearch {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    operations: Arc<Operations>,
    mounts: Arc<Mounts>,
    entities: Box<EntityLookup>,
    archive: Option<Arc<ArchiveReader>>,
    commitments: CommitmentCache,
    locations: Arc<LocationIndexes>,
    slots: FairSemaphore,
}

/// The maximum number of concurrent scans. Each uses a thread. It is twice the number of reports, so that reports cannot
/// block searches.
const SCANS_MAX: usize = 8;
/// The default number of entries per page.
const DEFAULT_LIMIT: usize = 100;
/// How long a search looks for more entries before it returns a short page.
const PAGE_TIME_LIMIT: Duration = Duration::from_secs(1);

impl AuditSearch {
    /// `archive` is the audit archive, if there is one.
    pub fn new(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        operations: Arc<Operations>,
        mounts: Arc<Mounts>,
        entities: Box<EntityLookup>,
        archive: Option<Archive>,
    ) -> Self {
        Self {
            cluster,
            sealer,
            operations,
            mounts,
            entities,
            archive: archive.map(|archive| Arc::new(ArchiveReader::new(archive))),
            commitments: CommitmentCache::default(),
            locations: Arc::default(),
            slots: FairSemaphore::new(SCANS_MAX),
        }
    }

    /// Checks `audit` and audits its use as `audit_detail`. Call it before [`Self::resolve`], whose errors
    /// reveal what exists.
    pub async fn authorize(
        &self,
        caller: &Caller,
        audit_detail: &str,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        Box::pin(
            self.operations
                .authorize_audit_read(caller, audit_detail, deadline),
        )
        .await
    }

    /// The current and deleted mounts, from this node's applied state.
    pub async fn mounts(&self, deadline: Instant) -> Result<Arc<MountDirectory>, OperationError> {
        Box::pin(read_directory(&self.mounts, &self.operations, deadline)).await
    }

    /// Resolves the paths and names in a selection, against this node's applied state.
    ///
    /// # Errors
    /// `Invalid`: a filter cannot match.
    pub async fn resolve(
        &self,
        selection: &AuditSelection,
        deadline: Instant,
    ) -> Result<Selector, OperationError> {
        let mut selector = Selector::parse(selection)?;
        let calendar = self.cluster.calendar();
        selector.since_ms = calendar.state_bound_ms(selection.since_ms);
        selector.until_ms = calendar.state_bound_ms(selection.until_ms);
        let mounts = self.mounts(deadline).await?;
        let keyring = self.sealer.keyring()?;
        let was_used = |store: &StorePath| {
            let key = keyring.store_name_key(store);
            let names = self
                .cluster
                .view()
                .list_name_keys_after(key.namespace, key.store, &[], None, 1);
            names.is_ok_and(|names| !names.is_empty())
        };
        selector.location = LocationFilter::resolve(selection, &mounts, &was_used, &mut selector.notices)?;
        // A filter on names matches no entry by its path.
        if selection.mount.is_some() && selection.secret.is_none() {
            selector
                .location
                .paths
                .read_history(&self.cluster.view(), &keyring)?;
        }
        selector.gaps = std::mem::take(&mut selector.location.moved_mounts);
        if let Some(text) = &selection.auth_mount {
            let names = find_auth_mounts(text, &mounts)?;
            selector.gaps.extend(moved_auth_mounts(text, &names, &mounts));
            selector.auth_mounts = Some(names);
        }
        let entity = selection
            .identity
            .as_deref()
            .and_then(|text| text.strip_prefix(ENTITY));
        if let (Some(entity), Some(IdentityFilter::Indexed { keys, .. })) = (entity, &mut selector.identity) {
            *keys = self
                .entity_keys(entity, &mounts, &mut selector.notices, deadline)
                .await?;
            if keys.is_empty() {
                if !Uuid::is_valid(entity.as_bytes()) {
                    return Err(invalid(
                        "identity",
                        "no entity has this name; select a deleted entity by its ID",
                    ));
                }
                selector
                    .notices
                    .push(format!("no entity has the ID {entity} now"));
                keys.push(format!("{ENTITY}{entity}"));
            }
        }
        selector.mounts = mounts;
        if let Some(text) = selection.identity.as_deref().filter(|text| !text.contains(':')) {
            self.resolve_plain_identity(text, &mut selector, deadline).await?;
        }
        // An auth mount selects one login, not a person.
        if let Some(text) = &selection.identity
            && selector.auth_mounts.is_none()
        {
            self.add_other_logins(text, &mut selector, deadline).await?;
        }
        // A secret such as `database/password` stays an indexed lookup next to a mount `database/` with keys.
        if selector.has_secret_path() {
            let (view, mut is_literal_used) = (self.cluster.view(), false);
            for name in selector.literal_secrets().unwrap_or_default() {
                is_literal_used |= view.name_key_secrets(&keyring.name_key(&name))?.is_some();
            }
            if !is_literal_used {
                selector.location.match_keys_by_path(&selector.mounts);
            }
        }
        Ok(selector)
    }

    /// Completes the filter for a person or application that is named as `conclave user` and `conclave app` print it.
    async fn resolve_plain_identity(
        &self,
        text: &str,
        selector: &mut Selector,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        if let Some((identity, auth_mounts)) = IdentityFilter::in_auth_mount(text, &selector.mounts) {
            selector.identity = Some(identity);
            selector.auth_mounts = Some(match &selector.auth_mounts {
                Some(selected_mounts) => selected_mounts & &auth_mounts,
                None => auth_mounts,
            });
            return Ok(());
        }
        let (mounts, notices) = (&selector.mounts, &mut selector.notices);
        match &mut selector.identity {
            Some(IdentityFilter::Indexed {
                keys,
                principal: None,
            }) => {
                keys.extend(self.entity_keys(text, mounts, notices, deadline).await?);
                notices.push(
                    "every user, role and entity with exactly this name is included, if there is any"
                        .to_owned(),
                );
            }
            // An entity's ID looks like the accessor of a secret ID. An entity that is only named so must not hide that.
            identity if Uuid::is_valid(text.as_bytes()) => {
                let keys = self.entity_keys(text, mounts, notices, deadline).await?;
                if keys.contains(&format!("{ENTITY}{text}")) {
                    *identity = Some(IdentityFilter::Indexed {
                        keys,
                        principal: None,
                    });
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Extends the filter for a user's name to what its holders did with linked logins, and before a rename.
    async fn add_other_logins(
        &self,
        text: &str,
        selector: &mut Selector,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let user_key = format!("user:{}", text.strip_prefix("user:").unwrap_or(text));
        let Some(IdentityFilter::Indexed { keys, .. }) = &mut selector.identity else {
            return Ok(());
        };
        if !keys.contains(&user_key) {
            return Ok(());
        }
        let mut entity_keys = Vec::new();
        for home in selector.mounts.homes() {
            let ids = (self.entities)(home.clone(), user_key.clone(), deadline).await?;
            entity_keys.extend(ids.iter().map(|id| format!("{ENTITY}{id}")));
        }
        entity_keys.retain(|key| !keys.contains(key));
        if !entity_keys.is_empty() {
            selector.notices.push(format!(
                "the linked logins and former names of everyone who has this name are included: {}",
                entity_keys.join(", ")
            ));
            keys.extend(entity_keys);
        }
        Ok(())
    }

    /// The index keys of the entities with this ID or name in any namespace, and of those that they were merged with.
    async fn entity_keys(
        &self,
        entity: &str,
        mounts: &MountDirectory,
        notices: &mut Vec<String>,
        deadline: Instant,
    ) -> Result<Vec<String>, OperationError> {
        let (mut ids, mut entities) = (Vec::new(), 0);
        for home in mounts.homes() {
            let entity_ids = (self.entities)(home.clone(), entity.to_owned(), deadline).await?;
            if let [id, merged_ids @ ..] = &entity_ids[..] {
                entities += 1;
                if !merged_ids.is_empty() {
                    let merged_ids = merged_ids.join(", ");
                    notices.push(format!(
                        "the entity {id} was merged with {merged_ids}; the entries of all are included"
                    ));
                }
            }
            ids.extend(entity_ids);
        }
        if entities > 1 {
            notices.push(format!(
                "{entities} namespaces have an entity with this name; all are included"
            ));
        }
        Ok(ids.iter().map(|id| format!("{ENTITY}{id}")).collect())
    }

    /// Waits for a scan slot, and takes a snapshot of this node's applied state.
    pub async fn snapshot(&self, caller: &Caller, deadline: Instant) -> Result<LogSnapshot, OperationError> {
        let slot = self.slots.acquire(caller.account(), deadline).await?;
        // Read before the state, so that a denial is in at least one of the two.
        let pending_denials = self.operations.pending_denials();
        let view = self.cluster.view();
        let keyring = self
            .sealer
            .keyring_as_of(view.applied_index().unwrap_or(0), deadline)
            .await?;
        Ok(LogSnapshot {
            cluster: self.cluster.clone(),
            view,
            keyring,
            commitments: self.commitments.clone(),
            locations: self.locations.clone(),
            archive: self.archive.clone(),
            pending_denials,
            _slot: slot,
        })
    }

    /// Returns one page of a search. Requires `audit`. The request is audited as `audit_detail`, and may
    /// find its own entry.
    pub async fn page(
        &self,
        caller: &Caller,
        audit_detail: &str,
        request: &AuditSearchRequest,
        deadline: Instant,
    ) -> Result<AuditSearchPage, OperationError> {
        let limit = request.limit.unwrap_or(DEFAULT_LIMIT);
        if !(1..=AuditQuery::LIMIT).contains(&limit) {
            return Err(invalid("limit", format!("must be 1 to {}", AuditQuery::LIMIT)));
        }
        let cursor = request.cursor.as_deref().map(|text| {
            parse_entry_id(text)
                .ok_or_else(|| invalid("cursor", "must be the `next` value of a previous page"))
        });
        let options = ScanOptions {
            newest_first: request.newest_first,
            cursor: cursor.transpose()?,
            time_limit: Some(PAGE_TIME_LIMIT.min(deadline.saturating_duration_since(Instant::now()) / 4)),
        };
        Selector::check(&request.selection)?;
        self.authorize(caller, audit_detail, deadline).await?;
        let selector = self.resolve(&request.selection, deadline).await?;
        let log = self.snapshot(caller, deadline).await?;
        let read = move || read_page(&log, &selector, options, limit);
        match timeout_at(deadline, tokio::task::spawn_blocking(in_current_span(read))).await {
            Err(_) => Err(OperationError::Overloaded),
            Ok(Err(_)) => Err(OperationError::Damaged("the search was interrupted".to_owned())),
            Ok(Ok(page)) => page,
        }
    }

    /// Fails if a secret of the default mount does not exist and its name starts with the path of a mount. This explains an
    /// empty result to an authorized caller who cannot be sent a notice.
    pub async fn reject_mount_path(
        &self,
        caller: &Caller,
        secret: &str,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let mut selection = AuditSelection::default();
        selection.secret = Some(secret.to_owned());
        let selector = self.resolve(&selection, deadline).await?;
        let log = self.snapshot(caller, deadline).await?;
        let names = selector.literal_secrets().unwrap_or_default();
        let row = names
            .first()
            .map(|name| log.view.name_key_secrets(&log.keyring.name_key(name)));
        let by_path = selector.location.secrets_by_path.first();
        let by_path = by_path.map(|(store, rest)| (selector.mounts.mount_path(store), rest.as_str()));
        match (row.transpose()?.flatten(), by_path) {
            (None, Some((mount, rest))) => Err(invalid(
                "secret",
                format!(
                    "the default mount never had this name; for the mount {mount}, set store to {mount:?} and secret to {rest:?}"
                ),
            )),
            _ => Ok(()),
        }
    }
}

fn read_page(
    log: &LogSnapshot,
    selector: &Selector,
    options: ScanOptions,
    limit: usize,
) -> Result<AuditSearchPage, OperationError> {
    let mut page = AuditSearchPage::default();
    let mut add = |hit: FoundEntry| {
        if page.records.len() == limit {
            return ControlFlow::Break(());
        }
        page.records.push(hit.to_wire(selector.mounts()));
        ControlFlow::Continue(())
    };
    let result = log.scan(selector, options, &mut add, &mut |_| ControlFlow::Continue(()))?;
    page.next = result.next.as_ref().map(format_entry_id);
    page.coverage = result.coverage;
    if options.cursor.is_none() {
        for gap in gaps::of_identity(log, selector, page.coverage.is_archive_used)? {
            page.coverage.add_gap(gap);
        }
    }
    Ok(page)
}
