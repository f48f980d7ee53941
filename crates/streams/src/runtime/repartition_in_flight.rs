//! Tracks the records that a thread has sent to a topic of its own application and not yet read back.

use std::collections::HashMap;
use std::sync::Arc;

use base::ids::Offset;
use base::sync::Mutex;

/// The last acknowledged offset of each partition.
type Acknowledged = Arc<Mutex<HashMap<i32, Offset>>>;

/// The records in flight to one topic.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// The first timestamp of each batch of sends. Every unacknowledged record holds its batch's receipt.
    batches: Vec<(i64, Arc<Receipt>)>,
    is_batch_open: bool,
    acknowledged: Acknowledged,
    /// The last offset that this thread has read back from each partition.
    read: HashMap<i32, Offset>,
}

/// Held by the delivery observers of one batch of sends, which record the acknowledged offsets through it.
#[derive(Debug)]
pub(super) struct Receipt(Acknowledged);

impl Receipt {
    pub(super) fn acknowledge(&self, partition: i32, offset: Offset) {
        let mut acknowledged = self.0.lock();
        let last = acknowledged.entry(partition).or_insert(offset);
        *last = offset.max(*last);
    }
}

impl InFlight {
    /// Notes that a record is being sent, and returns the receipt of the open batch.
    pub(super) fn send(&mut self, timestamp: i64) -> Arc<Receipt> {
        if !std::mem::replace(&mut self.is_batch_open, true) {
            self.batches.push((timestamp, Arc::new(Receipt(self.acknowledged.clone()))));
        }
        self.batches.last().expect("a batch is open").1.clone()
    }

    /// Ends the current batch and forgets the acknowledged ones.
    pub(super) fn end_batch(&mut self) {
        self.is_batch_open = false;
        self.batches.retain_mut(|(_, receipt)| Arc::get_mut(receipt).is_none());
    }

    /// Forgets the partitions that have no running task. A new task fetches before it decides that it is idle.
    pub(super) fn retain(&mut self, is_running: impl Fn(i32) -> bool) {
        self.batches.clear();
        self.is_batch_open = false;
        self.read.retain(|partition, _| is_running(*partition));
        let mut acknowledged = self.acknowledged.lock().clone();
        acknowledged.retain(|partition, _| is_running(*partition));
        self.acknowledged = Arc::new(Mutex::new(acknowledged));
    }

    pub(super) fn mark_read(&mut self, partition: i32, offset: Offset) {
        self.read.insert(partition, offset);
    }

    /// Returns the timestamp from which unacknowledged records may follow, in any partition.
    pub(super) fn watermark(&self) -> i64 {
        self.batches.iter().map(|(timestamp, _)| *timestamp).min().unwrap_or(i64::MAX)
    }

    pub(super) fn has_unacknowledged(&self) -> bool {
        !self.batches.is_empty()
    }

    /// Returns whether a partition has acknowledged records that this thread has not read back.
    pub(super) fn has_unread(&self, partition: i32) -> bool {
        self.acknowledged.lock().get(&partition) > self.read.get(&partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_in_flight_until_it_is_read() {
        let mut topic = InFlight::default();
        let first = topic.send(10);
        topic.end_batch();
        let _second = topic.send(20);
        assert_eq!((topic.watermark(), topic.has_unread(0)), (10, false));
        first.acknowledge(0, Offset(7));
        drop(first);
        topic.end_batch();
        assert_eq!((topic.watermark(), topic.has_unread(0), topic.has_unread(1)), (20, true, false));
        topic.mark_read(0, Offset(7));
        assert!(!topic.has_unread(0));
    }
}
