//! Backups, disaster recovery and standby members.

pub(crate) mod backup;
pub(crate) mod recovery;
pub(crate) mod standby;
