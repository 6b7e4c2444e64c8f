//! Integration tests of complete nodes over loopback sockets, in one process. They share one binary, because
//! linking dominates the build time.

mod certificates;
mod distance;
mod incarnations;
mod membership;
mod replication;
mod support;
