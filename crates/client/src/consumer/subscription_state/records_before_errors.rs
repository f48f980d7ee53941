//! Collects the records of a poll. The good records that precede a corrupt batch or another error of a
//! partition are returned first, and a later poll returns the error.

use bytes::Bytes;

use super::{Position, SubscriptionState, no_position};
use crate::error::Result;
use crate::record::{ConsumerRecord, TopicPartition};

/// With a decompression limit, a poll ends once its records have this fraction of it.
const POLLS_PER_LIMIT: usize = 8;

fn size(record: &ConsumerRecord) -> usize {
    let length = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|header| 2 + header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

impl SubscriptionState {
    /// Returns up to `max_records` buffered records, rotating through the partitions so that none starves. A
    /// partition's error is returned only if no record has been collected before it.
    pub(in crate::consumer) fn take(&mut self, max_records: usize) -> Result<Vec<ConsumerRecord>> {
        let mut records = Vec::new();
        let mut order: Vec<TopicPartition> = match &self.last {
            None => self.partitions.keys().cloned().collect(),
            Some(last) => {
                use std::ops::Bound::{Excluded, Included, Unbounded};
                let after = self.partitions.range((Excluded(last.clone()), Unbounded));
                let before = self.partitions.range((Unbounded, Included(last.clone())));
                after.chain(before).map(|(partition, _)| partition.clone()).collect()
            }
        };
        let (limit, mut bytes) = (self.decompression_limit, 0);
        let max_bytes = limit.map_or(usize::MAX, |limit| limit / POLLS_PER_LIMIT);
        // An open batch is finished first, or every partition could keep one in memory.
        let last =
            self.last.as_ref().filter(|_| limit.is_some()).and_then(|last| self.partitions.get_mut(last));
        let mut is_finishing = last.is_some_and(|last| !last.paused && last.is_inside_batch());
        order.rotate_right(usize::from(is_finishing));
        for partition in order {
            let assigned = self.partitions.get_mut(&partition).expect("the key was just read from this map");
            if assigned.paused {
                continue;
            }
            let before = records.len();
            let ends_with_batch = std::mem::take(&mut is_finishing);
            while records.len() < max_records && bytes <= max_bytes {
                match assigned.push_next(&mut records, &partition, &mut self.decompressors, limit) {
                    Ok(true) if limit.is_none() => {}
                    Ok(true) => {
                        bytes += records.last().map_or(0, size);
                        if !assigned.is_inside_batch() && ends_with_batch {
                            break;
                        }
                    }
                    Ok(false) => break,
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
            if records.len() >= max_records || bytes > max_bytes {
                break;
            }
        }
        match &self.subscription_error {
            Some(error) if records.is_empty() => Err(error.clone()),
            _ => Ok(records),
        }
    }
}
