//! The TTL limits that an auth mount sets for its tokens.

use conclave_api::AppState;
use conclave_service::{
    mounts::{Engine, LocatedMount, MountSettings, Namespace},
    operations::OperationError,
};
use std::{sync::Arc, time::Duration};

/// A mount's `default_lease_ttl` and `max_lease_ttl`, with the system's value where the mount sets none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MountTtls {
    pub default: Duration,
    pub max: Duration,
}

impl Default for MountTtls {
    fn default() -> Self {
        Self {
            default: MAX,
            max: MAX,
        }
    }
}

impl MountTtls {
    pub fn from_config(config: &MountSettings) -> Self {
        let effective_ttl = |ttl_s| {
            if ttl_s == 0 {
                MAX
            } else {
                Duration::from_secs(ttl_s)
            }
        };
        let max = effective_ttl(config.max_lease_ttl);
        Self {
            default: effective_ttl(config.default_lease_ttl),
            max: if config.overrides_system_max {
                max
            } else {
                max.min(MAX)
            },
        }
    }

    /// The limits of the mount with this accessor, or of the token mount, and the cluster's time in milliseconds.
    ///
    /// The mount that a request was routed to may be stale. A read barrier makes every acknowledged tune apply.
    pub async fn current(
        app: &AppState,
        namespace: &Namespace,
        accessor: Option<&str>,
    ) -> Result<(Self, u64), OperationError> {
        let (located_mount, now_ms) = current_mount(app, namespace, accessor).await?;
        Ok((Self::from_config(&located_mount.mount.config), now_ms))
    }
}

/// Like [`MountTtls::current`], but returns the whole mount.
pub(crate) async fn current_mount(
    app: &AppState,
    namespace: &Namespace,
    accessor: Option<&str>,
) -> Result<(Arc<LocatedMount>, u64), OperationError> {
    let deadline = app.deadline();
    let now_ms = app.cluster.read_barrier(deadline).await?.now_ms();
    let located_mount = match accessor {
        Some(accessor) => {
            let mounts = app.mounts.by_accessor(namespace, deadline).await?;
            mounts.get(accessor).cloned()
        }
        None => {
            let is_token = |engine: Engine| engine == Engine::Token;
            app.mounts.of_type(namespace, is_token, deadline).await?.pop()
        }
    };
    // The mount was disabled after the request was authorized. A retry gets the proper error.
    let located_mount = located_mount.ok_or(OperationError::JudgedAnew)?;
    located_mount.mount.check_supported()?;
    Ok((located_mount, now_ms))
}

/// The system's default and maximum TTL. They apply to a mount that sets none.
pub const MAX: Duration = Duration::from_secs(32 * 24 * 3_600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_maximum_stored_by_an_earlier_version_stays_capped() {
        let year = Duration::from_secs(8_760 * 3_600);
        let mut config: MountSettings = serde_json::from_str(r#"{"max_lease_ttl":31536000}"#).unwrap();
        assert_eq!(MountTtls::from_config(&config), MountTtls::default());
        config.overrides_system_max = true;
        let expected = MountTtls {
            default: MAX,
            max: year,
        };
        assert_eq!(MountTtls::from_config(&config), expected);
    }
}
