//! Decides which accounts the cluster uses, and which of the others are Conclave's own.

use super::Mark;
use crate::{
    EffectEngine, EffectScope,
    job::lock,
    snapshot::{Snapshot, first_handle_at},
    tombstone::{self, StoredTombstone},
};
use conclave_cluster::model::LeaseId;
use conclave_vault::errors::VaultError;
use std::{
    collections::{HashMap, HashSet},
    sync::Mutex,
};

/// The effects' names by mount type, so that a node decrypts each once, however many connections it checks.
#[derive(Default)]
struct NameCache(Mutex<HashMap<&'static str, HashMap<LeaseId, String>>>);

/// The accounts that any mount of this type uses, after a read barrier. Several mounts can share a server, under different
/// host names.
pub async fn managed_names(
    scope: &EffectScope,
    engine: &EffectEngine,
) -> Result<HashSet<String>, VaultError> {
    let (app, mount_type) = (&scope.app, scope.mount.mount.engine);
    let cache = app.node_state::<NameCache>().await?;
    let read = move |snapshot: &Snapshot| {
        let (range, mut cache) = ((first_handle_at(0), usize::MAX), lock(&cache.0));
        let names = cache.entry(mount_type.name()).or_default();
        let mut known_names = std::mem::take(names);
        for (_, id) in snapshot.select(None, range, &|effect| {
            effect.origin.type_name == mount_type.name()
        })? {
            let name = match known_names.remove(&id) {
                None => snapshot.effect(id)?.map(|stored| stored.effect.name),
                name => name,
            };
            names.extend(name.map(|name| (id, name)));
        }
        Ok(names.values().cloned().collect::<HashSet<_>>())
    };
    let mut names = Snapshot::current(app).await?.scan(read).await?;
    for mount in app.mounts_of_type(|other| other == mount_type).await? {
        names.extend((engine.reconciler.permanent_accounts)(&EffectScope::for_job(app, mount)).await?);
    }
    Ok(names)
}

/// The names of those accounts that are Conclave's own. Only they may be dropped in bulk.
pub async fn own_names(
    scope: &EffectScope,
    accounts: Vec<(String, Mark)>,
) -> Result<HashSet<String>, VaultError> {
    let accessor = scope.mount.mount.accessor.clone();
    let select = move |snapshot: &Snapshot| {
        let mut names = HashSet::new();
        for (name, mark) in accounts {
            if is_own(&mark, &tombstone::find(snapshot, &accessor, &name)?) {
                names.insert(name);
            }
        }
        Ok(names)
    };
    Ok(Snapshot::applied(&scope.app).await?.scan(select).await?)
}

/// The tombstones of its name decide only at a server without marks. Elsewhere, an unmarked account is another with that name.
pub(super) fn is_own(mark: &Mark, tombstones: &[StoredTombstone]) -> bool {
    match mark {
        Mark::Present(_) => true,
        Mark::Absent => false,
        Mark::Unsupported => tombstones.iter().any(|stored| stored.tombstone.effect.is_created),
    }
}
