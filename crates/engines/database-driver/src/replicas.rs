//! Reaches a connection's other hosts, because dropping an account on the primary leaves its sessions on replicas open.

use crate::{
    Failure, TargetFuture, default_deadline,
    hosts::{Host, HostList},
    pool::{ConnectionSource, Pool, PoolLimits},
};
use futures::future::join_all;
use std::{fmt, time::Duration};
use tokio::time::{Instant, sleep};

/// How long a replica may take to respond, and to catch up with a revocation.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const NAMES_MAX: usize = 16;

pub fn replica_deadline() -> Instant {
    Instant::now() + REPLICA_TIMEOUT
}

/// A reason why a revoked user may still have a session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionGap {
    /// The names include those of listed replicas, because a server does not know its replicas by their hosts.
    UnlistedReplicas {
        count: usize,
        names: Vec<String>,
    },
    UncheckedHost {
        host: String,
        reason: String,
    },
    DroppedUserSessions {
        host: String,
        count: usize,
    },
}

impl fmt::Display for SessionGap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnlistedReplicas { count, names } => write!(
                formatter,
                "connection_url does not reach {count} of the database's replicas ({}), so revoked users keep \
                 their sessions there; add every replica to its hosts",
                names.join(", ")
            ),
            Self::UncheckedHost { host, reason } => write!(
                formatter,
                "sessions of revoked users cannot be closed on {host}; repair it, or remove it from connection_url: {reason}"
            ),
            Self::DroppedUserSessions { host, count } => write!(
                formatter,
                "dropped users still have sessions on {host} ({count}); close them there"
            ),
        }
    }
}

/// What one server reports about its sessions.
pub struct SessionSurvey {
    pub host: Host,
    /// Identifies the server, since two hosts can lead to the same one.
    pub run: Option<String>,
    /// The replicas that stream from this server.
    pub replica_names: Vec<String>,
    pub dropped_user_sessions: usize,
}

/// A pool for each host. That of the current primary is not used.
pub struct ReplicaPools<Source: ConnectionSource>(Vec<(Host, Pool<Source>)>);

impl<Source: ConnectionSource> ReplicaPools<Source> {
    pub fn new(hosts: &HostList, limits: PoolLimits, source: impl Fn(Host) -> Source) -> Self {
        let pool = |host: &Host| (host.clone(), Pool::new(source(host.clone()), limits));
        Self(hosts.hosts.iter().map(pool).collect())
    }

    fn except(&self, primary: &Host) -> Vec<&(Host, Pool<Source>)> {
        self.0.iter().filter(|(host, _)| host != primary).collect()
    }

    /// Repeats `close` on each replica until it returns true, which means that the account has no access there.
    pub async fn close_sessions<'a>(
        &'a self,
        primary: &Host,
        close: impl Fn(&'a Pool<Source>) -> TargetFuture<'a, bool>,
    ) -> Result<(), Failure> {
        let (close, mut closings) = (&close, Vec::new());
        for (host, pool) in self.except(primary) {
            closings.push(async move {
                // A dead host, such as the primary before a failover, must not prevent revocations. `gaps` reports it.
                if close(pool).await != Ok(false) {
                    return Ok(());
                }
                let deadline = replica_deadline();
                while Instant::now() < deadline {
                    sleep(POLL_INTERVAL).await;
                    if close(pool).await == Ok(true) {
                        return Ok(());
                    }
                }
                Err(Failure::Rejected(format!(
                    "the user cannot log in to the primary, but still has access to the replica {host}, which lags \
                     or does not let the connection's user close sessions"
                )))
            });
        }
        join_all(closings).await.into_iter().collect()
    }

    pub async fn gaps<'a>(
        &'a self,
        primary: &'a Pool<Source>,
        survey: impl Fn(&'a Pool<Source>, Instant) -> TargetFuture<'a, SessionSurvey>,
    ) -> Result<Vec<SessionGap>, Failure> {
        let primary = survey(primary, default_deadline()).await?;
        let replicas = self.except(&primary.host);
        let requests: Vec<_> = replicas
            .iter()
            .copied()
            .map(|(_, pool)| survey(pool, replica_deadline()))
            .collect();
        let results = join_all(requests).await;
        let (mut surveys, mut gaps) = (vec![primary], Vec::new());
        for ((host, _), result) in replicas.into_iter().zip(results) {
            match result {
                Ok(survey)
                    if surveys
                        .iter()
                        .any(|other| other.run.is_some() && other.run == survey.run) => {}
                Ok(survey) => surveys.push(survey),
                Err(failure) => gaps.push(SessionGap::UncheckedHost {
                    host: host.to_string(),
                    reason: failure.to_string(),
                }),
            }
        }
        let (listed_count, mut names) = (surveys.len() - 1, Vec::new());
        for survey in surveys {
            names.extend(survey.replica_names);
            if let count @ 1.. = survey.dropped_user_sessions {
                let host = survey.host.to_string();
                gaps.push(SessionGap::DroppedUserSessions { host, count });
            }
        }
        if let count @ 1.. = names.len().saturating_sub(listed_count) {
            names.sort();
            names.truncate(NAMES_MAX);
            gaps.push(SessionGap::UnlistedReplicas { count, names });
        }
        Ok(gaps)
    }
}
