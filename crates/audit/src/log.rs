//! Which log of records a cluster signs.
//!
//! Witnesses and monitors know a log by its name, and take two histories of one name for a fraud. A cluster that was
//! founded on the state of another, by a restore or a recovery, may have lost records that were signed, and makes others
//! in their place. So its log has a name of its own, and each of its checkpoints says which logs it goes on from, and
//! after how many records: whoever kept a checkpoint of one of those can prove that this one begins with it.

use conclave_cluster::state::StateView;
use conclave_seal::Keyring;
use std::io;

/// A log that a cluster signs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Log {
    /// What C2SP calls its origin.
    pub name: String,
    /// The logs that it goes on from, the oldest first.
    pub continues: Vec<Continued>,
}

/// A log that another one begins with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Continued {
    /// Its name.
    pub log: String,
    /// The two have so many records in common.
    pub records: u64,
}

impl Log {
    /// So many that it goes on from are named, the newest.
    const CONTINUED: usize = 16;

    /// That of a cluster which was founded on no other.
    pub fn first(keyring: &Keyring) -> Self {
        Self {
            name: log_name(keyring),
            continues: Vec::new(),
        }
    }

    /// That of a state.
    pub fn of(view: &StateView, keyring: &Keyring) -> io::Result<Self> {
        let mut log = Self::first(keyring);
        for founded in view.renamed_logs()? {
            log.continues.push(Continued {
                log: log.name,
                records: founded.records,
            });
            log.name = format!("conclave/{}", founded.cluster);
        }
        let excess = log.continues.len().saturating_sub(Self::CONTINUED);
        log.continues.drain(..excess);
        Ok(log)
    }
}

/// The first name of a cluster's log of records, which its streams keep.
pub fn log_name(keyring: &Keyring) -> String {
    format!("conclave/{}", hex::encode(keyring.id()))
}
