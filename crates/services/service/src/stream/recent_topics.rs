//! Remembers the topics of recent batches, so that a lagging change stream can skip those that do not concern it.
//!
//! Streams that wake together, as after a policy change, all lag behind a busy feed. If each then read every entry from the
//! state, none would catch up until the load ends.
//!
//! Invariant: it has every topic of the batches from its start on.

use super::interest::{Interest, Topic};
use std::collections::VecDeque;

/// Enough for more than ten seconds of writes at full load.
const TOPICS_MAX: usize = 65_536;

/// The topics after a position, oldest first.
#[derive(Default)]
pub(super) struct RecentTopics {
    start: u64,
    records: VecDeque<TopicRecord>,
}

struct TopicRecord {
    /// The positions before and after its batch.
    after: u64,
    end: u64,
    topic: StoredTopic,
}

enum StoredTopic {
    Change(Box<str>),
    Other(Topic<'static>),
}

impl RecentTopics {
    pub(super) fn starting_at(start: u64) -> Self {
        Self {
            start,
            records: VecDeque::new(),
        }
    }

    /// Adds a topic of the newest batch.
    pub(super) fn push(&mut self, (after, end): (u64, u64), topic: Topic<'_>) {
        if self.records.len() == TOPICS_MAX
            && let Some(oldest) = self.records.pop_front()
        {
            self.start = oldest.end;
        }
        let topic = match topic {
            Topic::Change(name) => StoredTopic::Change(name.into()),
            Topic::Lease(lease) => StoredTopic::Other(Topic::Lease(lease)),
            Topic::Certificates => StoredTopic::Other(Topic::Certificates),
            Topic::Access => StoredTopic::Other(Topic::Access),
        };
        self.records.push_back(TopicRecord { after, end, topic });
    }

    /// The first position from `position` on that a stream may have to read from. `None` if no batch concerns it.
    pub(super) fn first_concern(&self, position: u64, interest: &Interest) -> Option<u64> {
        if position < self.start {
            return Some(position);
        }
        let first = self.records.partition_point(|record| record.end <= position);
        let record = self.records.range(first..).find(|record| match &record.topic {
            StoredTopic::Change(name) => interest.may_match(name),
            StoredTopic::Other(topic) => interest.affects_caller(*topic),
        })?;
        Some(record.after.max(position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_skips_nothing_if_a_topic_after_its_position_is_forgotten() {
        let interest = Interest {
            patterns: vec!["app".to_owned()],
            leases: Vec::new(),
            has_certificate: false,
            due_ms: u64::MAX,
        };
        let mut topics = RecentTopics::starting_at(10);
        topics.push((10, 15), Topic::Change("app"));
        for _ in 0..TOPICS_MAX {
            topics.push((15, 20), Topic::Change("web"));
        }
        assert_eq!(topics.first_concern(14, &interest), Some(14));
        assert_eq!(topics.first_concern(15, &interest), None);
        assert_eq!(topics.records.len(), TOPICS_MAX);
    }
}
