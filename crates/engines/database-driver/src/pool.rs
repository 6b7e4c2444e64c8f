//! A bounded pool of connections to one database.

use crate::{ConnectionDetails, ConnectionField, Failure, FieldKind, InvalidInput, TargetFuture};
use std::{
    ops::{Deref, DerefMut},
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout, timeout_at},
};

const OPEN_DEFAULT: usize = 4;
const OPEN_MAX: usize = 256;
/// A connection that was idle for longer is tested before use, because a firewall or a failover can break it silently.
const IDLE_UNTESTED_MAX: Duration = Duration::from_millis(500);
const TEST_TIMEOUT: Duration = Duration::from_secs(2);

pub const MAX_OPEN_CONNECTIONS: ConnectionField = ConnectionField::new(
    "max_open_connections",
    FieldKind::Integer,
    "The most connections of each node, up to 256. 0 means 4, and a negative number 256.",
);
pub const MAX_IDLE_CONNECTIONS: ConnectionField = ConnectionField::new(
    "max_idle_connections",
    FieldKind::Integer,
    "The most idle connections of each node. 0 means max_open_connections, and a negative number none.",
);
pub const MAX_CONNECTION_LIFETIME: ConnectionField = ConnectionField::new(
    "max_connection_lifetime",
    FieldKind::Duration,
    "How long a connection is reused. 0 means without limit.",
);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PoolLimits {
    open_max: usize,
    idle_max: usize,
    lifetime: Option<Duration>,
}

impl PoolLimits {
    pub fn of(details: &ConnectionDetails) -> Result<Self, InvalidInput> {
        let open_max = match details.integer(MAX_OPEN_CONNECTIONS.name)?.map(usize::try_from) {
            None | Some(Ok(0)) => OPEN_DEFAULT,
            Some(Err(_)) => OPEN_MAX,
            Some(Ok(count)) if count <= OPEN_MAX => count,
            Some(Ok(_)) => {
                return Err(InvalidInput(format!(
                    "max_open_connections must be at most {OPEN_MAX}"
                )));
            }
        };
        let idle_max = match details.integer(MAX_IDLE_CONNECTIONS.name)? {
            None | Some(0) => open_max,
            Some(count) => usize::try_from(count).unwrap_or(0),
        };
        let lifetime = details.duration(MAX_CONNECTION_LIFETIME.name)?;
        Ok(Self {
            open_max,
            idle_max,
            lifetime: lifetime.filter(|lifetime| !lifetime.is_zero()),
        })
    }
}

/// Opens and tests the connections of a [`Pool`].
pub trait ConnectionSource: Send + Sync {
    type Connection: Send;

    /// Logs in at a server that accepts changes.
    fn connect(&self) -> impl Future<Output = Result<Self::Connection, Failure>> + Send;

    /// Whether the connection is known to be unusable, without I/O.
    fn is_closed(&self, connection: &Self::Connection) -> bool;

    /// True if only [`Self::is_usable`] notices that the server has closed a connection or become a replica.
    fn needs_test_before_each_use(&self) -> bool {
        false
    }

    /// Whether the server responds and still accepts changes.
    fn is_usable(&self, connection: &mut Self::Connection) -> impl Future<Output = bool> + Send;
}

pub struct Pool<Source: ConnectionSource> {
    source: Source,
    limits: PoolLimits,
    permits: Semaphore,
    idle_connections: Mutex<Vec<IdleConnection<Source::Connection>>>,
}

struct IdleConnection<Connection> {
    connection: Connection,
    opened_at: Instant,
    idle_since: Instant,
}

/// A connection in use. Dropping it closes it, so that a cancelled or failed operation leaves no state to the next one.
pub struct PooledConnection<'a, Source: ConnectionSource> {
    pool: &'a Pool<Source>,
    connection: Source::Connection,
    opened_at: Instant,
    _permit: SemaphorePermit<'a>,
}

impl<Source: ConnectionSource> Pool<Source> {
    pub fn new(source: Source, limits: PoolLimits) -> Self {
        Self {
            source,
            limits,
            permits: Semaphore::new(limits.open_max),
            idle_connections: Mutex::default(),
        }
    }

    pub fn source(&self) -> &Source {
        &self.source
    }

    /// Returns an idle connection that works, or a new one.
    pub async fn get(&self, deadline: Instant) -> Result<PooledConnection<'_, Source>, Failure> {
        let Ok(Ok(permit)) = timeout_at(deadline, self.permits.acquire()).await else {
            return Err(Failure::Unreachable(format!(
                "all {} connections stayed busy (max_open_connections)",
                self.limits.open_max
            )));
        };
        let (connection, opened_at) = connect_before(deadline, self.reuse_or_connect()).await?;
        Ok(PooledConnection {
            pool: self,
            connection,
            opened_at,
            _permit: permit,
        })
    }

    /// Runs an action on a connection. The action is a function with an input, because a closure's future could not borrow
    /// both the connection and what the closure captures.
    pub async fn run<Input, T>(
        &self,
        deadline: Instant,
        input: Input,
        action: for<'a> fn(&'a mut Source::Connection, &'a Input) -> TargetFuture<'a, T>,
    ) -> Result<T, Failure> {
        let mut connection = self.get(deadline).await?;
        let result = finish_before(deadline, action(&mut connection, &input)).await;
        let is_broken = matches!(result, Err(Failure::OutcomeUnknown(_) | Failure::Unreachable(_)));
        if !is_broken && !self.source.is_closed(&connection) {
            connection.release();
        }
        result
    }

    async fn reuse_or_connect(&self) -> Result<(Source::Connection, Instant), Failure> {
        while let Some(mut idle) = self.with_idle(Vec::pop) {
            let is_too_old = self
                .limits
                .lifetime
                .is_some_and(|lifetime| idle.opened_at.elapsed() >= lifetime);
            if is_too_old || self.source.is_closed(&idle.connection) {
                continue;
            }
            if !self.source.needs_test_before_each_use() && idle.idle_since.elapsed() < IDLE_UNTESTED_MAX
                || timeout(TEST_TIMEOUT, self.source.is_usable(&mut idle.connection)).await == Ok(true)
            {
                return Ok((idle.connection, idle.opened_at));
            }
            // The others have been idle for longer, and testing each could use up the deadline.
            self.with_idle(Vec::clear);
        }
        Ok((self.source.connect().await?, Instant::now()))
    }

    fn with_idle<T>(&self, action: impl FnOnce(&mut Vec<IdleConnection<Source::Connection>>) -> T) -> T {
        action(
            &mut self
                .idle_connections
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }
}

impl<Source: ConnectionSource> PooledConnection<'_, Source> {
    /// Returns the connection to the pool. It must have no open transaction and no unread response.
    pub fn release(self) {
        let idle_max = self.pool.limits.idle_max;
        let idle = IdleConnection {
            connection: self.connection,
            opened_at: self.opened_at,
            idle_since: Instant::now(),
        };
        self.pool.with_idle(|connections| {
            if connections.len() < idle_max {
                connections.push(idle);
            }
        });
    }
}

impl<Source: ConnectionSource> Deref for PooledConnection<'_, Source> {
    type Target = Source::Connection;

    fn deref(&self) -> &Self::Target {
        &self.connection
    }
}

impl<Source: ConnectionSource> DerefMut for PooledConnection<'_, Source> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.connection
    }
}

/// Limits a login, which changes nothing.
pub async fn connect_before<T>(
    deadline: Instant,
    login: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let result = timeout_at(deadline, login).await;
    result.unwrap_or_else(|_| Err(Failure::Unreachable("the connection timed out".into())))
}

/// Limits an operation that may change something.
pub async fn finish_before<T>(
    deadline: Instant,
    operation: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let result = timeout_at(deadline, operation).await;
    result.unwrap_or_else(|_| {
        Err(Failure::OutcomeUnknown(
            "the server did not respond in time".into(),
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    /// Numbers its connections. Those up to `broken_up_to` do not respond.
    #[derive(Default)]
    struct Counter {
        opened: AtomicU32,
        broken_up_to: AtomicU32,
    }

    impl ConnectionSource for Counter {
        type Connection = u32;

        async fn connect(&self) -> Result<u32, Failure> {
            Ok(self.opened.fetch_add(1, Relaxed) + 1)
        }

        fn is_closed(&self, _: &u32) -> bool {
            false
        }

        async fn is_usable(&self, connection: &mut u32) -> bool {
            *connection > self.broken_up_to.load(Relaxed) || std::future::pending().await
        }
    }

    fn pool(settings: serde_json::Value) -> Pool<Counter> {
        let limits = PoolLimits::of(&serde_json::from_value(settings).unwrap());
        Pool::new(Counter::default(), limits.unwrap())
    }

    async fn get(pool: &Pool<Counter>) -> Result<PooledConnection<'_, Counter>, Failure> {
        pool.get(Instant::now() + Duration::from_secs(3)).await
    }

    #[tokio::test(start_paused = true)]
    async fn only_released_connections_are_reused_and_their_number_is_limited() {
        let pool = pool(json!({"max_open_connections": 1}));
        get(&pool).await.unwrap().release();
        let connection = get(&pool).await.unwrap();
        assert_eq!(*connection, 1);
        assert!(matches!(get(&pool).await, Err(Failure::Unreachable(_))));
        drop(connection);
        assert_eq!(*get(&pool).await.unwrap(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_and_old_connections_are_replaced_within_the_deadline() {
        let pool = pool(json!({"max_connection_lifetime": "1m"}));
        let connections = [get(&pool).await.unwrap(), get(&pool).await.unwrap()];
        connections.into_iter().for_each(PooledConnection::release);
        pool.source().broken_up_to.store(2, Relaxed);
        for (idle_s, expected) in [(1, 3), (1, 3), (60, 4)] {
            tokio::time::advance(Duration::from_secs(idle_s)).await;
            let connection = get(&pool).await.unwrap();
            assert_eq!(*connection, expected);
            connection.release();
        }
    }
}
