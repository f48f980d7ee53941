//! Finds share groups whose dead letters are not written.
//!
//! Waiting records are read from the share coordinators, because a partition's leader loads a group's state only while the
//! group has workers.

use std::collections::BTreeMap;
use std::sync::Arc;

use ::share::Key;
use ::share::state::{State, delivery};
use base::ids::PartitionIndex;
use base::sync::Mutex;
use base::time::MonoTime;

use super::dead_letters::destination;
use crate::broker::Broker;

/// A dead letter that has waited this long is reported.
const WAITING_MAX_MS: i64 = 5_000;

/// The dead letters that wait or were lost.
#[derive(Debug, Default)]
pub(crate) struct DeadLetterHealth {
    /// The waiting dead letters of each share partition, by partition of the state topic.
    waiting: Arc<Mutex<BTreeMap<PartitionIndex, BTreeMap<Key, Waiting>>>>,
    /// The records of each group that were deleted from the log while they waited.
    lost: Mutex<BTreeMap<Arc<str>, i64>>,
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    first_offset: i64,
    count: i64,
    /// Since when `first_offset` has been the first waiting offset.
    since: MonoTime,
    is_overdue: bool,
}

impl DeadLetterHealth {
    /// Asks this broker's share coordinators for the waiting records. The result arrives later.
    pub(crate) fn sample(&self, broker: &Broker, now: MonoTime) {
        let Some(shares) = broker.shares() else { return };
        let partitions = shares.coordinators.partitions();
        self.waiting.lock().retain(|partition, _| partitions.contains(partition));

        for partition in partitions {
            let waiting = self.waiting.clone();
            shares.coordinators.read_partition(partition, move |shard| {
                let Ok(shard) = shard else { return };
                let mut waiting = waiting.lock();
                let before = waiting.remove(&partition).unwrap_or_default();
                let states = shard.committed().states();
                let found = states
                    .filter_map(|(key, state)| Some((key.clone(), waiting_in(state, before.get(key), now)?)));
                waiting.insert(partition, found.collect());
            });
        }
    }

    pub(super) fn add_lost(&self, group: &Arc<str>, count: i64) {
        *self.lost.lock().entry(group.clone()).or_default() += count;
    }

    /// Returns a sentence for each group that has overdue dead letters, or has lost some and still cannot write any.
    pub(crate) fn problems(&self, broker: &Broker) -> Vec<String> {
        let image = broker.image();
        let mut overdue = BTreeMap::<Arc<str>, i64>::new();
        for (key, waiting) in self.waiting.lock().values().flatten() {
            if waiting.is_overdue && image.topic_by_id(key.topic).is_some() {
                *overdue.entry(key.group.clone()).or_default() += waiting.count;
            }
        }

        let waiting = overdue.into_iter().filter_map(|(group, count)| {
            let topic = dead_letter_topic(broker, &group)?;
            let cause = destination(broker, &topic)
                .err()
                .unwrap_or_else(|| format!("the group has no worker, or topic {topic} refuses the write"));
            Some(format!("share group {group}: {count} dead letters are waiting: {cause}"))
        });
        let lost = self.losses().into_iter().filter_map(|(group, loss)| {
            let cause = destination(broker, &dead_letter_topic(broker, &group)?).err()?;
            Some(format!("{loss}: {cause}"))
        });
        waiting.chain(lost).collect()
    }

    /// Returns each group that has lost dead letters since the broker started, with a sentence.
    pub(crate) fn losses(&self) -> Vec<(Arc<str>, String)> {
        let sentence = |(group, count): (&Arc<str>, &i64)| {
            let what = "records were deleted from the log while they waited for their dead letters";
            (group.clone(), format!("share group {group}: {count} {what}"))
        };
        self.lost.lock().iter().map(sentence).collect()
    }
}

fn waiting_in(state: &State, before: Option<&Waiting>, now: MonoTime) -> Option<Waiting> {
    let batches = || state.batches.iter().filter(|batch| batch.delivery_state == delivery::ARCHIVING);
    let first_offset = batches().next()?.first_offset;
    let since =
        before.filter(|before| before.first_offset == first_offset).map_or(now, |before| before.since);
    let count = batches().map(|batch| batch.last_offset - batch.first_offset + 1).sum();
    Some(Waiting { first_offset, count, since, is_overdue: since.plus_ms(WAITING_MAX_MS) <= now })
}

fn dead_letter_topic(broker: &Broker, group: &str) -> Option<String> {
    super::worker::settings(broker, group).dead_letter_topic.as_deref().map(str::to_owned)
}
