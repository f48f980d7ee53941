//! Collects the records of a poll. The good records that precede a corrupt batch or another error of a
//! partition are returned first, and a later poll returns the error.

use bytes::Bytes;

use super::{Position, SubscriptionState, no_position};
use crate::error::Result;
use crate::record::{ConsumerRecord, TopicPartition};

/// With a decompression limit, a poll ends once its records exceed that limit divided by this number.
const POLL_SIZE_DIVISOR: usize = 8;

/// Returns the approximate size of a record's key, value and headers, in bytes.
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
        let mut order = self.poll_order();
        let limit = self.decompression_limit;
        let max_bytes = limit.map_or(usize::MAX, |limit| limit / POLL_SIZE_DIVISOR);
        let mut bytes = 0;

        // Under a limit, the partition that was served last first finishes its open batch. Otherwise every
        // partition could keep a decompressed batch in memory.
        let mut is_finishing = limit.is_some() && self.last_partition_has_open_batch();
        if is_finishing {
            order.rotate_right(1);
        }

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

            // An error is returned only by a poll that has no records to return.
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

    /// Returns all partitions, beginning after the one that was served last and ending with it.
    fn poll_order(&self) -> Vec<TopicPartition> {
        use std::ops::Bound::{Excluded, Included, Unbounded};

        let Some(last) = &self.last else { return self.partitions.keys().cloned().collect() };
        let after = self.partitions.range((Excluded(last.clone()), Unbounded));
        let before = self.partitions.range((Unbounded, Included(last.clone())));
        after.chain(before).map(|(partition, _)| partition.clone()).collect()
    }

    /// Returns whether the partition that was served last stopped within a batch, and is not paused.
    fn last_partition_has_open_batch(&mut self) -> bool {
        let last = self.last.as_ref().and_then(|last| self.partitions.get_mut(last));
        last.is_some_and(|last| !last.paused && last.is_inside_batch())
    }
}
