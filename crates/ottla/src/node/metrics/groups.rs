//! Groups, consumer lag and transactions, reported by their coordinator.
//!
//! Lag in seconds is the age of the first batch that a group has not committed. Offsets and timestamps that only
//! another broker knows are requested with a deadline; a series that misses the deadline is left out, never guessed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{Offset, PartitionIndex};
use base::time::WallTime;
use broker::broker::Broker;
use broker::coordinator_metrics::{GroupStatistics, ShareProgress};
use broker::share::ShareStatistics;
use client::{Admin, Cluster, OffsetSpec, Secured, TopicPartition};
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use tokio::sync::{Mutex, OnceCell, oneshot};
use tokio::time::timeout;
use wire::batch::Batch;
use wire::piece::Piece;

use super::super::http::Observed;
use super::page::Page;

/// The timeout of each step of a scrape: asking the coordinators, listing end offsets, and reading timestamps.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// A topic, a partition and a group's offset in it.
type Position = (Arc<str>, i32, Offset);

/// Queries the leaders of partitions that this node does not lead.
pub(super) struct Leaders {
    options: Secured,
    admin: OnceCell<Admin>,
    /// The timestamps at the positions of the last scrape. They are cached so that a stalled group costs no reads.
    timestamps: Mutex<HashMap<Position, i64>>,
}

/// What this node's coordinators reported for one scrape, with the log ranges and timestamps that lag needs.
pub(super) struct Coordinated {
    groups: Vec<GroupStatistics>,
    share_progress: Vec<ShareProgress>,
    shares: ShareStatistics,
    transactions: Vec<(&'static str, Option<WallTime>)>,
    ends: HashMap<(Arc<str>, i32), Range<Offset>>,
    timestamps: HashMap<Position, i64>,
}

impl Leaders {
    pub(super) fn new(options: Secured) -> Self {
        Self { options, admin: OnceCell::new(), timestamps: Mutex::default() }
    }

    async fn admin(&self) -> Option<&Admin> {
        self.admin.get_or_try_init(|| self.options.clone().admin()).await.ok()
    }

    /// Returns the range from the log start offset to the high watermark of each position's partition.
    async fn ends(
        &self,
        broker: &Broker,
        positions: &BTreeSet<Position>,
    ) -> HashMap<(Arc<str>, i32), Range<Offset>> {
        let image = broker.image();
        let mut ends = HashMap::new();
        let mut remote = BTreeSet::new();
        for (name, index, _) in positions {
            let Some(topic) = image.topic_by_name(name) else { continue };

            // `led` fails unless this broker leads the partition. The other leaders are then asked with ListOffsets.
            match broker.led(topic.id, PartitionIndex(*index)) {
                Ok(handle) => {
                    let log = handle.shared.reader().ends();
                    ends.insert((name.clone(), *index), log.log_start..log.high_watermark);
                }
                // A leader id of -1 means that there is no leader. The client would retry such a partition until the
                // deadline.
                Err(_)
                    if image
                        .partition(topic.id, PartitionIndex(*index))
                        .is_some_and(|partition| partition.leader.0 >= 0) =>
                {
                    remote.insert((TopicPartition::new(name.clone(), *index), name.clone(), *index));
                }
                Err(_) => {}
            }
        }

        if !remote.is_empty() {
            let list = |spec| {
                let wanted: Vec<_> = remote.iter().map(|(partition, ..)| (partition.clone(), spec)).collect();
                timeout(STEP_TIMEOUT, async move { self.admin().await?.list_offsets(&wanted).await.ok() })
            };

            // A lookup that fails or times out gives no offsets, and its partitions are left out.
            let listed = tokio::join!(list(OffsetSpec::Earliest), list(OffsetSpec::Latest));
            let [mut starts, mut listed] =
                <[_; 2]>::from(listed).map(|result| result.ok().flatten().unwrap_or_default());
            ends.extend(remote.into_iter().filter_map(|(partition, name, index)| {
                Some((
                    (name, index),
                    starts.remove(&partition)?.ok()?.offset..listed.remove(&partition)?.ok()?.offset,
                ))
            }));
        }
        ends
    }

    /// Returns the timestamp of the batch at each position: from the cache, from a local replica, or else from the
    /// leader.
    async fn timestamps(&self, broker: &Arc<Broker>, lagging: BTreeSet<Position>) -> HashMap<Position, i64> {
        let mut known = self.timestamps.lock().await;
        known.retain(|position, _| lagging.contains(position));
        let missing: Vec<_> = lagging.into_iter().filter(|position| !known.contains_key(position)).collect();

        let deadline = std::time::Instant::now() + STEP_TIMEOUT;
        let local = broker.clone();
        let read = move || {
            missing
                .into_iter()
                .take_while(|_| std::time::Instant::now() < deadline)
                .map(|position| (read_local(&local, &position), position))
                .collect()
        };
        let read: Vec<_> = tokio::task::spawn_blocking(read).await.unwrap_or_default();

        for (timestamp, position) in read {
            let remote = async { fetch_remote(self.admin().await?.cluster(), broker, &position).await };
            let timestamp = match timestamp {
                None if std::time::Instant::now() < deadline => {
                    tokio::time::timeout_at(deadline.into(), remote).await.ok().flatten()
                }
                local => local,
            };
            known.extend(timestamp.map(|timestamp| (position.clone(), timestamp)));
        }
        known.clone()
    }
}

fn read_local(broker: &Broker, (name, index, offset): &Position) -> Option<i64> {
    let handle = broker.hosted(broker.image().topic_by_name(name)?.id, PartitionIndex(*index))?;
    let (reader, ends) = (handle.shared.reader(), handle.shared.reader().ends());
    first_timestamp(reader.read(ends.log_start.max(*offset), ends.high_watermark, 1, true).ok()?.records?)
}

async fn fetch_remote(cluster: &Cluster, broker: &Broker, (name, index, offset): &Position) -> Option<i64> {
    let image = broker.image();
    let id = image.topic_by_name(name)?.id;
    let leader = image.partition(id, PartitionIndex(*index))?.leader;
    let mut fetch_offset = offset.0;
    // The second attempt is for an offset that retention has passed.
    for _ in 0..2 {
        let partitions = vec![FetchPartition {
            partition: *index,
            fetch_offset,
            partition_max_bytes: 1,
            ..Default::default()
        }];
        let topics = vec![FetchTopic { topic: name.to_string(), topic_id: id.0, partitions }];
        let response =
            cluster.call(leader, &FetchRequest { topics, max_bytes: 1, ..Default::default() }).await.ok()?;
        let data = response.responses.into_iter().next()?.partitions.into_iter().next()?;
        if data.error_code.is_none() {
            return first_timestamp(data.records?);
        }

        let earliest = [(TopicPartition::new(name.clone(), *index), OffsetSpec::Earliest)];
        let listed = Admin::of(cluster.clone()).list_offsets(&earliest).await.ok()?;
        let log_start = listed.into_values().next()?.ok()?.offset;
        fetch_offset = fetch_offset.max(log_start.0);
    }
    None
}

fn first_timestamp(records: Piece) -> Option<i64> {
    Some(Batch::parse_header(&records.to_bytes().ok()?).ok()?.max_timestamp())
}

impl Coordinated {
    /// Asks this node's coordinators for their statistics, and the leaders for the offsets and timestamps that lag
    /// needs. A part that does not answer within `STEP_TIMEOUT` counts as empty.
    pub(super) async fn collect(observed: &Observed) -> Self {
        let (broker, leaders) = (&observed.broker, &observed.exporter.leaders);

        let (for_groups, groups) = oneshot::channel();
        let (for_transactions, transactions) = oneshot::channel();
        broker.group_statistics(|groups| drop(for_groups.send(groups)));
        broker.transaction_statistics(|transactions| drop(for_transactions.send(transactions)));
        let (for_progress, progress) = oneshot::channel();
        let (for_shares, shares) = oneshot::channel();
        broker.share_progress(|progress| drop(for_progress.send(progress)));

        // Without a share worker the sender is dropped, so that the wait below ends at once.
        match broker.shares() {
            Some(worker) => worker.statistics(|shares| drop(for_shares.send(shares))),
            None => drop(for_shares),
        }

        let (groups, transactions, progress, shares) = tokio::join!(
            timeout(STEP_TIMEOUT, groups),
            timeout(STEP_TIMEOUT, transactions),
            timeout(STEP_TIMEOUT, progress),
            timeout(STEP_TIMEOUT, shares)
        );
        let share_progress: Vec<ShareProgress> = progress.ok().and_then(Result::ok).unwrap_or_default();
        let groups: Vec<GroupStatistics> = groups.ok().and_then(Result::ok).unwrap_or_default();

        let offsets = groups.iter().flat_map(|group| &group.offsets);
        let mut positions: BTreeSet<Position> =
            offsets.map(|(topic, index, offset)| (topic.as_str().into(), *index, *offset)).collect();
        positions.extend(
            share_progress
                .iter()
                .map(|progress| (progress.topic.clone(), progress.partition, progress.start_offset)),
        );

        let ends = leaders.ends(broker, &positions).await;

        // Only a position with records after it needs a timestamp.
        positions.retain(|(topic, index, offset)| {
            ends.get(&(topic.clone(), *index)).is_some_and(|log| log.start.max(*offset) < log.end)
        });
        let timestamps = leaders.timestamps(broker, positions).await;
        Self {
            groups,
            share_progress,
            shares: shares.ok().and_then(Result::ok).unwrap_or_default(),
            transactions: transactions.ok().and_then(Result::ok).unwrap_or_default(),
            ends,
            timestamps,
        }
    }

    /// Adds the metrics of groups, share groups and transactions to `page`.
    pub(super) fn add(&self, page: &mut Page, broker: &broker::broker::Broker, now: base::time::Now) {
        // The partitions are asked too, because a coordinator does not know a transaction whose records it has lost.
        let in_partitions =
            broker.oldest_open_transaction().map_or(0, |since| now.mono.since(since).as_secs());
        let now = now.wall;

        let family = page.gauge("ottla_group_members", "Members of a group", &["group"]);
        self.groups.iter().for_each(|group| family.add([group.id.as_str().into()], group.members as f64));
        let family = page.gauge("ottla_groups", "Groups that this node coordinates", &["state"]);
        for (state, count) in tally(self.groups.iter().map(|group| group.state.as_str())) {
            family.add([state.into()], count);
        }
        self.add_lag(page, now);
        super::share_groups::add(page, &self.shares);

        let family =
            page.gauge("ottla_transactions", "Transactional ids that this node coordinates", &["state"]);
        for (state, count) in tally(self.transactions.iter().map(|(state, _)| *state)) {
            family.add([state.into()], count);
        }

        // A transaction in `PrepareCommit` or `PrepareAbort` is decided, but not yet complete.
        let open =
            self.transactions.iter().filter(|(state, _)| *state == "Ongoing" || state.starts_with("Prepare"));
        let oldest = open.filter_map(|(_, began)| *began).min();
        page.gauge(
            "ottla_oldest_open_transaction_seconds",
            "Age of the oldest transaction that is not complete",
            &[],
        )
        .add([], oldest.map_or(0.0, |began| seconds_since(began.0, now)).max(in_partitions as f64));
    }

    /// Adds the committed offset, the lag and the deleted unread records of each group and partition. A share group's
    /// start offset counts as its committed offset.
    fn add_lag(&self, page: &mut Page, now: WallTime) {
        // The last field counts the records above the offset whose delivery is complete. Only a share group has any. A
        // negative offset means that the group has none.
        let committed = self.groups.iter().flat_map(|group| {
            let id: Arc<str> = group.id.as_str().into();
            group
                .offsets
                .iter()
                .map(move |(topic, index, offset)| (id.clone(), topic.as_str().into(), *index, *offset, 0))
        });
        let shared = self.share_progress.iter().map(|progress| {
            (
                progress.group.clone(),
                progress.topic.clone(),
                progress.partition,
                progress.start_offset,
                progress.complete,
            )
        });

        let mut rows = Vec::new();
        for (group, topic, index, offset, complete) in
            committed.chain(shared).filter(|(_, _, _, offset, _)| offset.0 >= 0)
        {
            let log = self.ends.get(&(topic.clone(), index));

            // The lag cannot exceed the number of offsets that are still in the log.
            let lag = log.map(|log| {
                (log.end.0 - offset.0).saturating_sub(complete).min(log.end.0 - log.start.0).max(0) as f64
            });
            let deleted = log.filter(|log| offset < log.start).map(|log| (log.start.0 - offset.0) as f64);

            // A negative timestamp is unknown, and gives no sample. A group without lag is 0 seconds behind, and needs
            // no timestamp.
            let timestamp =
                self.timestamps.get(&(topic.clone(), index, offset)).filter(|timestamp| **timestamp >= 0);
            let seconds = if lag == Some(0.0) {
                lag
            } else {
                timestamp.map(|timestamp| seconds_since(*timestamp, now))
            };
            rows.push((
                [group, topic, index.to_string().into()],
                [Some(offset.0 as f64), lag, seconds, deleted],
            ));
        }

        // These families are in the order of the values in a row.
        let families = [
            ("ottla_group_committed_offset", "Committed offset of a group"),
            ("ottla_group_lag_records", "Offsets after the committed one that are still in the log"),
            ("ottla_group_lag_seconds", "Age of the first batch that the group has not committed"),
            (
                "ottla_group_deleted_unread_records",
                "Offsets after the committed one that have been deleted, if any",
            ),
        ];
        for (column, (name, help)) in families.into_iter().enumerate() {
            let family = page.gauge(name, help, &["group", "topic", "partition"]);
            for (labels, values) in &rows {
                values[column].into_iter().for_each(|value| family.add(labels.clone(), value));
            }
        }
    }
}

fn seconds_since(timestamp: i64, now: WallTime) -> f64 {
    now.0.saturating_sub(timestamp).max(0) as f64 / 1000.0
}

fn tally<'a>(names: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, f64> {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1.0);
    counts
}
