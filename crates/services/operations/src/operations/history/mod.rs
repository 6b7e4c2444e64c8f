//! History: what each change did, and by whom (rule 22).
//!
//! | module | purpose |
//! |---|---|
//! | `notes` | adds the contents of configuration records to their steps |
//! | `summary` | describes such a change in a few words |
//! | `read` | authorizes a query, and decrypts a stretch of history |
//! | `index` | finds the rows of few objects among many |
//! | `gaps` | what history cannot know |
//! | `retention` | shows and sets its limits |

mod gaps;
mod index;
mod notes;
mod read;
mod retention;
mod summary;

pub use index::HistoryKey;
pub use read::{
    ChangedObject, DecryptedEvent, HistoryCursor, HistoryLookup, HistoryReader, HistoryRows,
    HistorySelection, HistoryStretch,
};
