//! This node's open connections to a mount's databases. They are mount state, so they close when the node is sealed.

use super::Connection;
use conclave_cluster::model::{SecretId, Version};
use conclave_database_driver::Target;
use conclave_vault::errors::VaultError;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// By the secret of the connection's key.
#[derive(Default)]
pub(super) struct Pools(Mutex<HashMap<SecretId, Pool>>);

struct Pool {
    generation: Generation,
    target: Arc<dyn Target>,
}

/// The version of the secrets, and the number of resets.
type Generation = (Version, u64);

fn generation(connection: &Connection) -> Generation {
    (connection.key.record.latest(), connection.settings.resets)
}

impl Pools {
    /// Returns the pool of this revision of the connection. `open` must not block.
    pub(super) fn get_or_open(
        &self,
        connection: &Connection,
        open: impl FnOnce() -> Result<Arc<dyn Target>, VaultError>,
    ) -> Result<Arc<dyn Target>, VaultError> {
        let (secret, generation) = (connection.key.record.secret, generation(connection));
        let mut pools = self.lock();
        if let Some(pool) = pools.get(&secret).filter(|pool| pool.generation == generation) {
            return Ok(pool.target.clone());
        }
        let target = open()?;
        let pool = Pool {
            generation,
            target: target.clone(),
        };
        pools.insert(secret, pool);
        Ok(target)
    }

    /// Closes the pools of connections that were changed, reset or deleted. Running operations finish first.
    pub(super) fn retain(&self, connections: &[Connection]) {
        let entry = |connection: &Connection| (connection.key.record.secret, generation(connection));
        let current: HashMap<SecretId, Generation> = connections.iter().map(entry).collect();
        self.lock()
            .retain(|secret, pool| current.get(secret) == Some(&pool.generation));
    }

    pub(super) fn close(&self, connection: &Connection) {
        self.lock().remove(&connection.key.record.secret);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<SecretId, Pool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
