//! Raises and checks the file descriptor limit (`RLIMIT_NOFILE`).
//!
//! Unauthenticated clients can open connections, and each uses a descriptor. If they used them all, RocksDB
//! could not create its next file and the node would halt.
//!
//! Invariant: even at `limits.connections`, enough descriptors remain for the node itself. A node whose hard
//! limit is too low for that reduces the default, or does not start.

use super::{ConfigSource, LOG_TARGET};
use conclave_config::{Config, LimitsSection, is_set};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The most descriptors that a node uses apart from client connections: 512 table files for each of three
/// databases (the current state, one that a reader still holds, and a snapshot being scanned), 256
/// connections to other nodes, and 768 for everything else, including 130 audit files per database.
const NODE_DESCRIPTORS: u64 = 3 * 512 + 256 + 768;
/// The default of `limits.connections` is not reduced below this.
const DEFAULT_CONNECTIONS_MIN: usize = 4_096;

/// Raises the limit, and fails if it is too low for the configuration.
pub(super) fn ensure_limit(source: &ConfigSource, config: &Config) -> Result<(), String> {
    let (limit, files_each) = (raise(), files_per_connection(config));
    let is_explicit = is_set(&source.path, &source.overrides, "limits", "connections");
    let connections = match is_explicit.map_err(|error| error.to_string())? {
        true => config.limits.connections,
        false => fit_default(limit, config.limits.connections, files_each),
    };
    check(limit, u64::try_from(connections).unwrap_or(u64::MAX), files_each)
}

/// The configured limits, with the default of `connections` reduced to fit the file descriptor limit in effect.
/// An explicit value has passed [`ensure_limit`], so it fits.
pub(super) fn effective_limits(config: &Config) -> LimitsSection {
    let limit = getrlimit(Resource::Nofile).current;
    let connections = fit_default(limit, config.limits.connections, files_per_connection(config));
    if connections < config.limits.connections {
        tracing::info!(target: LOG_TARGET, connections, "reduced limits.connections to fit the file descriptor limit");
    }
    LimitsSection {
        connections,
        ..config.limits.clone()
    }
}

fn files_per_connection(config: &Config) -> u64 {
    // Each connection may also need one to tailscaled.
    let files_each = if config.tailscale.enabled { 2 } else { 1 };
    // `pki.listen` accepts as many connections again.
    files_each + u64::from(config.pki.listen.is_some())
}

/// The number of connections to allow. Only the default is reduced.
fn fit_default(limit: Option<u64>, connections: usize, files_each: u64) -> usize {
    let Some(limit) = limit.filter(|_| connections == LimitsSection::default().connections) else {
        return connections;
    };
    let capacity = limit.saturating_sub(NODE_DESCRIPTORS) / files_each;
    usize::try_from(capacity)
        .unwrap_or(usize::MAX)
        .clamp(DEFAULT_CONNECTIONS_MIN, connections)
}

/// Raises the soft limit to the hard limit, and returns the limit in effect. `None` means unlimited.
fn raise() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let new_limit = Rlimit {
        current: maximum,
        maximum,
    };
    match setrlimit(Resource::Nofile, new_limit) {
        Ok(()) => maximum,
        Err(_) => current,
    }
}

fn check(limit: Option<u64>, connections: u64, files_each: u64) -> Result<(), String> {
    let required_files = connections
        .saturating_mul(files_each)
        .saturating_add(NODE_DESCRIPTORS);
    match limit {
        Some(limit) if limit < required_files => Err(format!(
            "limits.connections: {connections} connections and the node's own files need {required_files} open \
             files, but this process is limited to {limit}; raise its hard limit (LimitNOFILE= in \
             systemd, ulimit -Hn) or allow at most {} connections",
            limit.saturating_sub(NODE_DESCRIPTORS) / files_each
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_is_raised_to_the_hard_one() {
        let maximum = getrlimit(Resource::Nofile).maximum;
        let lowered = Rlimit {
            // Enough for the tests that run concurrently.
            current: Some(maximum.map_or(4096, |maximum| maximum - 1)),
            maximum,
        };
        setrlimit(Resource::Nofile, lowered).unwrap();
        assert_eq!(raise(), maximum);
        assert_eq!(getrlimit(Resource::Nofile).current, maximum);
    }

    #[test]
    fn the_defaults_admit_ten_thousand_streams_and_fit_a_lower_limit() {
        let LimitsSection {
            connections, streams, ..
        } = LimitsSection::default();
        assert!((10_000..connections).contains(&streams));
        assert_eq!(fit_default(None, connections, 3), connections);
        assert_eq!(fit_default(Some(16_384), connections, 1), connections);
        assert_eq!(fit_default(Some(16_384), connections, 2), 6_912);
        assert_eq!(fit_default(Some(1_024), connections, 1), DEFAULT_CONNECTIONS_MIN);
        assert_eq!(fit_default(Some(16_384), 20_000, 1), 20_000);
    }

    #[test]
    fn connections_leave_the_node_its_own_files() {
        assert_eq!(check(None, u64::MAX, 2), Ok(()));
        assert_eq!(check(Some(NODE_DESCRIPTORS + 10), 10, 1), Ok(()));
        assert_eq!(check(Some(NODE_DESCRIPTORS + 10), 5, 2), Ok(()));
        for (limit, connections, files_each, fits) in [
            (NODE_DESCRIPTORS + 10, 11, 1, "at most 10 connections"),
            (NODE_DESCRIPTORS + 11, 6, 2, "at most 5 connections"),
            (1_024, 512, 1, "at most 0 connections"),
            (1_024, u64::MAX, 2, "at most 0 connections"),
        ] {
            let refused = check(Some(limit), connections, files_each).unwrap_err();
            assert!(refused.contains(fits), "{refused}");
        }
    }
}
