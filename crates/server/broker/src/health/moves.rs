//! Finds reassignments that cannot finish, whichever tool started them.

use std::collections::BTreeMap;

use base::config::balancer_records;
use base::ids::{NodeId, PartitionIndex};
use base::time::MonoTime;
use metadata::image::{Image, Partition, Resource};

use super::{name_examples, partitions_where};
use crate::broker::Broker;
use crate::partition::TopicIdPartition;

/// The progress of the replicas that reassignments are adding to this broker.
#[derive(Debug, Default)]
pub(super) struct Moves(BTreeMap<TopicIdPartition, Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The lag at `since`; 0 before the first fetch.
    lag: i64,
    since: MonoTime,
    is_stuck: bool,
}

impl Progress {
    /// Returns the progress after another sample. A replica is stuck from the end of a window in which its lag never
    /// fell, until the lag falls.
    fn next(self, lag: i64, now: MonoTime, window_ms: i64) -> Self {
        let has_progressed = lag > 0 && (lag < self.lag || self.lag == 0);
        if has_progressed {
            Self { lag, since: now, is_stuck: false }
        } else if self.since.plus_ms(window_ms) <= now {
            Self { lag, since: now, is_stuck: true }
        } else {
            self
        }
    }
}

impl Moves {
    pub(super) fn sample(&mut self, broker: &Broker, now: MonoTime) {
        let (image, node, window_ms) = (broker.image(), broker.node(), window_ms(broker));
        let sampled = broker.partitions().into_iter().filter_map(|handle| {
            let (replica, lag) = (handle.shared.replica(), handle.shared.lag());
            let partition = image.partition(replica.0, replica.1)?;
            let is_copying = |id: &NodeId| !partition.isr.contains(id);
            // A replica that has caught up waits for the other new replicas, so it is not the one that is stuck.
            let is_next = is_copying(&node) || !partition.adding_replicas.iter().any(is_copying);
            if !partition.adding_replicas.contains(&node) || !is_next {
                return None;
            }

            let progress = match self.0.get(&replica) {
                Some(previous) => previous.next(lag, now, window_ms),
                None => Progress { lag, since: now, is_stuck: false },
            };
            Some((replica, progress))
        });
        self.0 = sampled.collect();
    }

    /// Returns the stuck moves to this broker, one sentence for each cause.
    pub(super) fn problems(&self, broker: &Broker) -> Vec<String> {
        let (image, node) = (broker.image(), broker.node());
        let mut by_cause = BTreeMap::<String, Vec<String>>::new();
        for (&(topic, index), progress) in &self.0 {
            let Some((handle, partition)) = broker.hosted(topic, index).zip(image.partition(topic, index))
            else {
                continue;
            };
            if !partition.adding_replicas.contains(&node) {
                continue;
            }

            let dir = handle.shared.log_dir();
            let is_in_sync = partition.isr.contains(&node);

            // A move that lacks space is reported at once, and the other causes only after a window without progress.
            // A new replica that is in sync is sampled only when all new replicas are, so the move then waits for the
            // remaining ones.
            let cause = if !is_in_sync && handle.shared.is_move_paused() {
                format!("log directory {} has no space for it", dir.path().display())
            } else if !progress.is_stuck {
                continue;
            } else if is_in_sync {
                "too few of the remaining replicas are in sync".to_owned()
            } else {
                format!(
                    "the new replica's lag has not fallen for {} s (is the throttle too low?)",
                    window_ms(broker) / 1000
                )
            };
            by_cause.entry(cause).or_default().push(handle.shared.name().to_string());
        }

        let sentence = |(cause, names)| name_examples(names, &format!("the move is stuck: {cause}"));
        by_cause.into_iter().filter_map(sentence).collect()
    }
}

/// Returns the reassignments that the metadata alone shows to be stuck.
pub(super) fn blocked(image: &Image) -> impl Iterator<Item = String> {
    let is_offline = |partition: &Partition| {
        let mut adding = partition.adding_replicas.iter().filter(|id| !partition.isr.contains(id));
        adding.any(|id| !image.is_active(*id) || !image.has_online_directory(partition, *id))
    };
    let has_no_source =
        |partition: &Partition| !partition.adding_replicas.is_empty() && partition.leader == NodeId::NONE;
    [
        name_examples(partitions_where(image, is_offline), "the move is stuck: its new replica is offline"),
        name_examples(
            partitions_where(image, has_no_source),
            "the move is stuck: there is no leader to copy from",
        ),
    ]
    .into_iter()
    .flatten()
}

/// Names the partitions whose lost replica was removed for a repair, and not added again.
pub(super) fn unfinished_repairs(image: &Image) -> Option<String> {
    let records = image.config(&Resource::broker(""));
    let short = records.keys().filter_map(|name| {
        let (topic, id, index, factor) = balancer_records::parse_factor(name)?;
        let partition = image
            .topic_by_name(topic)
            .filter(|topic| topic.id.to_string() == id)?
            .partition(PartitionIndex(index))?;
        (partition.replicas.len() < factor).then(|| format!("{topic}-{index}"))
    });
    let what = "a repair removed a replica and has not added it again: run `ottla cluster balance --execute`";
    name_examples(short.collect(), what)
}

/// Returns how long a new replica's lag may fail to fall before its move counts as stuck.
fn window_ms(broker: &Broker) -> i64 {
    broker.config().replica_lag_time_max_ms.saturating_mul(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_stuck_until_its_lag_falls() {
        for (lags, expected) in [
            ([0, 900, 800, 700, 600, 500], [false; 6]),
            ([0; 6], [false, false, false, true, true, true]),
            ([100, 200, 300, 400, 500, 600], [false, false, false, true, true, true]),
            ([100, 900, 800, 700, 600, 500], [false, false, false, true, false, false]),
        ] {
            let mut progress = Progress { lag: lags[0], since: MonoTime(0), is_stuck: false };
            let stuck: Vec<bool> = (0..)
                .zip(lags)
                .map(|(second, lag)| {
                    progress = progress.next(lag, MonoTime(0).plus_ms(second * 1000), 3000);
                    progress.is_stuck
                })
                .collect();
            assert_eq!(stuck, expected, "{lags:?}");
        }
    }
}
