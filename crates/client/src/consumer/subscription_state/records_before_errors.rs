//! Collects the records of a poll. The good records that precede a corrupt batch or another error of a
//! partition are returned first, and a later poll returns the error.

use super::{Position, SubscriptionState, no_position};
use crate::error::Result;
use crate::record::{ConsumerRecord, TopicPartition};

impl SubscriptionState {
    /// Returns up to `max_records` buffered records, rotating through the partitions so that none starves. A
    /// partition's error is returned only if no record has been collected before it.
    pub(in crate::consumer) fn take(&mut self, max_records: usize) -> Result<Vec<ConsumerRecord>> {
        let mut records = Vec::new();
        let order: Vec<TopicPartition> = match &self.last {
            None => self.partitions.keys().cloned().collect(),
            Some(last) => {
                use std::ops::Bound::{Excluded, Included, Unbounded};
                let after = self.partitions.range((Excluded(last.clone()), Unbounded));
                let before = self.partitions.range((Unbounded, Included(last.clone())));
                after.chain(before).map(|(partition, _)| partition.clone()).collect()
            }
        };
        for partition in order {
            let assigned = self.partitions.get_mut(&partition).expect("the key was just read from this map");
            if assigned.paused {
                continue;
            }
            let before = records.len();
            while records.len() < max_records {
                match assigned.next(&partition, &mut self.decompressors) {
                    Ok(Some(record)) => records.push(record),
                    Ok(None) => break,
                    Err(error) => {
                        assigned.stop(error.at(&partition, assigned.offset()));
                        break;
                    }
                }
            }
            if records.len() > before {
                assigned.returned_topic_id = self.topics.get(&partition.topic).map(|topic| topic.id);
            }
            if records.is_empty() {
                if let Some(error) = &assigned.error {
                    // The next poll serves the other partitions before it returns this error again.
                    self.last = Some(partition);
                    return Err(error.clone());
                }
                if assigned.position == Position::Missing {
                    return Err(no_position(&partition));
                }
            } else {
                self.last = Some(partition);
            }
            if records.len() >= max_records {
                break;
            }
        }
        match &self.subscription_error {
            Some(error) if records.is_empty() => Err(error.clone()),
            _ => Ok(records),
        }
    }
}
