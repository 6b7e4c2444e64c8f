//! Invariant: once a node has measured its free space, it appends no ordinary entry after a third of the
//! space between its two reserves is used, and no proposal at all below the last reserve (rule 7 of
//! docs/dev/rules.md).

use super::Invariant;
use crate::{
    history::{Event, SimTimeUs, SpaceClass},
    machine::RESERVES,
};
use std::collections::BTreeMap;

/// Nodes measure twice a second.
const MEASURED_WITHIN_US: u64 = 1_000_000;

#[derive(Default)]
pub(crate) struct FullDisks {
    /// Each machine's free disk space, and since when.
    free: BTreeMap<usize, (u64, SimTimeUs)>,
}

impl Invariant for FullDisks {
    fn see(&mut self, at: SimTimeUs, event: &Event) -> Result<(), String> {
        match event {
            Event::Space { node, free_bytes } => {
                self.free.insert(*node, (*free_bytes, at));
            }
            Event::Appended {
                directory,
                index,
                weight,
                ..
            }
            | Event::AppendFailed {
                directory,
                index,
                weight,
            } => {
                let Some((free_bytes, since)) = self.free.get(&directory.node) else {
                    return Ok(());
                };
                let too_full = match weight {
                    SpaceClass::Nothing => false,
                    SpaceClass::Small => *free_bytes < RESERVES.relieving_bytes,
                    SpaceClass::Ordinary => *free_bytes < RESERVES.draining_bytes(),
                };
                if too_full && at > since + MEASURED_WITHIN_US {
                    return Err(format!(
                        "{directory:?} took entry {index} ({weight:?}) with {free_bytes} bytes free since {since} us"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::made_up::holds, *};
    use crate::history::Directory;

    #[test]
    fn a_full_disk_accepts_only_what_its_reserves_allow() {
        let space = |free_bytes| (0, Event::Space { node: 0, free_bytes });
        let append = |at, weight| {
            let event = Event::Appended {
                directory: Directory { node: 0, wiped: 0 },
                index: 7,
                term: 3,
                previous_term: None,
                content: 5,
                weight,
            };
            (at, event)
        };
        let holds = |free_bytes, weight| {
            let later = [space(free_bytes), append(MEASURED_WITHIN_US + 1, weight)];
            let at_once = [space(free_bytes), append(MEASURED_WITHIN_US, weight)];
            assert!(
                holds(FullDisks::default(), &at_once).is_ok(),
                "it was not measured yet"
            );
            holds(FullDisks::default(), &later).is_ok()
        };
        let last = RESERVES.relieving_bytes;
        assert!(holds(RESERVES.ordinary_bytes, SpaceClass::Ordinary));
        assert!(!holds(last, SpaceClass::Ordinary));
        assert!(holds(last, SpaceClass::Small));
        assert!(!holds(last - 1, SpaceClass::Small));
        assert!(holds(0, SpaceClass::Nothing));
    }
}
