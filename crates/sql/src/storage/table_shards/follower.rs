//! The threads that fill replicas from their topics. One loads new replicas and hands them to the other, so that loading a
//! large table does not delay the updates of any other. A third merges their files.
//!
//! Invariant: a record that cannot be stored halts the tables of its topic, and no other.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::Offset;
use client::admin::TopicDescription;
use client::{Admin, AutoOffsetReset, Consumer, ConsumerRecord, IsolationLevel, TopicPartition};
use formats::schema_id::Part;
use service_runtime::suspension;
use streams::SerdeRef;
use tokio::sync::{Notify, mpsc, watch};

use super::halts::{self, Halts};
use super::replica::Replica;
use super::{SHARDS, key_prefix, shard_of};
use crate::budget::Budget;
use crate::data::sort_key;
use crate::data::value::Key;
use crate::error::{Error, Result};
use crate::ksql::catalog::{Source, Windowing};
use crate::ksql::streaming_query::{Place, key_serde};
use crate::record_formats::Codec;
use crate::server::throttle::record_size;
use crate::server::{topics, unreachable};
use crate::settings::limits;
use crate::storage::table_store::{Checkpoint, Entry, row};

/// The memory budget for all memtables of one thread.
const MEMTABLE_BYTES: isize = 24 << 20;
/// A restart reads at most about so many records of a topic again.
const CHECKPOINT_RECORDS: i64 = 4_000_000;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(3600);
/// How often topics are checked for new partitions, deletion and retention.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// If the service ends while a thread has this many bytes of one topic's records, its tables can be blamed.
const BLAMED_BYTES: usize = 4 << 20;
/// Starts the stored key of a record whose key cannot be deserialized, so that scans report it.
const UNREADABLE: u8 = 0xff;

/// A handle to the threads, which end when it is dropped.
pub(super) struct Followers {
    loader: mpsc::UnboundedSender<Vec<FollowedReplica>>,
    /// Each thread that uses the runtime holds a receiver.
    stop: watch::Sender<bool>,
}

impl Followers {
    /// Starts the three threads. `wake` is notified when a replica becomes ready or must be replaced.
    ///
    /// The threads tell the process supervisor whose work they run, with `suspension::enter`, so that it can blame a
    /// topic's tables for a crash. The empty name stands for no work.
    pub(super) async fn start(
        client: &client::Secured,
        budget: Budget,
        halts: Arc<Halts>,
        wake: Arc<Notify>,
    ) -> Result<Self> {
        let spawn = |name: &str, run: Box<dyn FnOnce() + Send>| {
            let spawned = std::thread::Builder::new()
                .name(name.to_owned())
                .stack_size(crate::STACK_BYTES)
                .spawn(move || {
                    service_runtime::panics::unwind_on_this_thread();
                    suspension::enter("");
                    run();
                });
            spawned.map(drop).map_err(|error| Error::server(format!("cannot start a thread: {error}")))
        };

        let (merges, due) = std::sync::mpsc::channel::<Arc<Replica>>();
        let merge = |replica: Arc<Replica>| {
            suspension::enter(&halts::work(&replica.source.topic));
            replica.store.compact().unwrap_or_else(|error| replica.discard(&error.to_string()));
            suspension::enter("");
        };
        spawn("sql-table-merge", Box::new(move || due.into_iter().for_each(merge)))?;

        // The live thread starts first, because the loader needs its sender.
        let (mut next, stop) = (None, watch::channel(false).0);
        for name in ["sql-table-live", "sql-table-load"] {
            let mut options = client.consumer();
            options.isolation_level = IsolationLevel::ReadCommitted;
            options.auto_offset_reset = AutoOffsetReset::Earliest;
            options.max_poll_records = 2000;
            options.fetch_max_bytes = 8 << 20;
            let consumer = options.build().await.map_err(unreachable)?;
            consumer.limit_decompression(budget.bytes());

            let (sender, inbox) = mpsc::unbounded_channel();
            let follower = Follower {
                admin: Admin::of(consumer.cluster().clone()),
                consumer,
                tables: BTreeMap::new(),
                live: next.replace(sender),
                merges: merges.clone(),
                wake: wake.clone(),
                budget,
                halts: halts.clone(),
                blamed: None,
                memtable_bytes: 0,
                refresh_at: Instant::now(),
            };

            let (runtime, mut stopped) = (tokio::runtime::Handle::current(), stop.subscribe());
            let run = async move {
                tokio::select! {
                    biased;
                    _ = stopped.changed() => {}
                    () = follower.run(inbox) => {}
                }
            };
            spawn(name, Box::new(move || runtime.block_on(run)))?;
        }
        Ok(Self { loader: next.expect("the loader was started"), stop })
    }

    /// Waits until the threads no longer use the runtime, whose timers panic once it shuts down.
    pub(super) async fn close(&self) {
        self.stop.send_replace(true);
        self.stop.closed().await;
    }

    pub(super) fn load(&self, replicas: Vec<Arc<Replica>>) {
        let held = |replica: Arc<Replica>| {
            let mut checkpoint = replica.store.checkpoint();
            if checkpoint.offsets.is_empty() {
                checkpoint.current_at = crate::clock_and_random::now();
            }
            FollowedReplica {
                flushed: (checkpoint.offsets.iter().sum(), Instant::now()),
                checkpoint,
                ends: None,
                memtable_bytes: 0,
                replica,
            }
        };
        if !replicas.is_empty() {
            let _ = self.loader.send(replicas.into_iter().map(held).collect());
        }
    }
}

/// A replica, with what only its writer knows.
struct FollowedReplica {
    replica: Arc<Replica>,
    /// How far the replica has read, including the records in its memtable.
    checkpoint: Checkpoint,
    /// The offsets that the replica must reach to count as loaded. `None` until the topic has been checked.
    ends: Option<Vec<i64>>,
    memtable_bytes: isize,
    /// The sum of the replica's offsets at the last flush, and when that was.
    flushed: (i64, Instant),
}

struct Table {
    source: Arc<Source>,
    keys: SerdeRef<Key>,
    change_events: Option<Box<dyn Codec>>,
    shards: BTreeMap<usize, FollowedReplica>,
    /// The partitions that the consumer reads for all of the table's shards. Empty while the consumer has yet to seek.
    partitions: Vec<TopicPartition>,
    /// The error of a record that the table cannot get past. The replicas are rebuilt once the topic no longer has
    /// that record.
    failure: Option<String>,
    is_halted: bool,
}

/// The state of the loading thread or of the live thread.
struct Follower {
    consumer: Consumer,
    admin: Admin,
    tables: BTreeMap<i64, Table>,
    /// Where the loader hands its replicas. `None` in the live thread itself.
    live: Option<mpsc::UnboundedSender<Vec<FollowedReplica>>>,
    merges: std::sync::mpsc::Sender<Arc<Replica>>,
    wake: Arc<Notify>,
    budget: Budget,
    halts: Arc<Halts>,
    /// The topic whose large records came with the last poll.
    blamed: Option<Arc<str>>,
    memtable_bytes: isize,
    refresh_at: Instant,
}

/// After a panic nothing updates the follower's replicas any more, so they must not serve rows.
impl Drop for Follower {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.held().for_each(|held| held.replica.close());
        }
    }
}

impl Follower {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<Vec<FollowedReplica>>) {
        loop {
            let is_idle = self.tables.is_empty();
            let is_loading = self.live.is_some() && self.tables.values().any(|table| !table.is_halted);
            let wait = Duration::from_millis(if is_loading { 10 } else { 500 });
            let polled = tokio::select! {
                biased;
                added = inbox.recv() => {
                    let Some(added) = added else { return };
                    self.add(added);
                    Ok(())
                }
                polled = self.consumer.poll(wait), if !is_idle => polled.map(|records| self.apply(&records)),
            };

            let polled = polled.or_else(|error| self.fail_tables().then_some(()).ok_or(error));
            if let Err(error) = self.maintain(polled).await {
                tracing::warn!(%error, "cannot read the topics of tables");
                self.held().for_each(|held| held.replica.set_problem(Some(error.to_string())));
                self.refresh_at = Instant::now();
                // The runtime may be shutting down, so this does not use its timers.
                std::thread::sleep(RETRY_DELAY);
            }
        }
    }

    fn held(&mut self) -> impl Iterator<Item = &mut FollowedReplica> {
        self.tables.values_mut().flat_map(|table| table.shards.values_mut())
    }

    fn add(&mut self, added: Vec<FollowedReplica>) {
        for held in added {
            let source = held.replica.source.clone();
            let keys = key_serde(&source, None).expect("the formats of a source were checked");
            let table = self.tables.entry(source.id).or_insert(Table {
                change_events: source.change_event_codec().expect("the formats of a source were checked"),
                source,
                keys,
                shards: BTreeMap::new(),
                partitions: Vec::new(),
                failure: None,
                is_halted: false,
            });
            table.failure = None;
            table.partitions.clear();
            table.shards.insert(held.replica.shard, held);
        }
        self.refresh_at = Instant::now();
    }

    /// Stores the records of one poll in all tables that read their topics.
    fn apply(&mut self, records: &[ConsumerRecord]) {
        let chunks = || records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic);
        let size = |record: &ConsumerRecord| record_size(record.key.as_ref(), record.value.as_ref());

        // If the process crashes while this thread holds many bytes of one topic, the supervisor may blame that
        // topic's tables and suspend them. `suspension::enter` tells it which topic that is, or that there is none.
        let large = chunks().find(|records| records.iter().map(size).sum::<usize>() >= BLAMED_BYTES);
        let blamed = large.map(|records| records[0].topic.clone());
        if blamed != self.blamed {
            suspension::enter(&blamed.as_deref().map(halts::work).unwrap_or_default());
            self.blamed = blamed;
        }

        for records in chunks() {
            let (topic, partition) = (&records[0].topic, records[0].partition.0 as usize);

            // Headers count toward the memory budget of a row by their number. A record beyond it halts the topic's
            // tables: `fail` clears their partitions, so the filter below leaves them out.
            let headers = |record: &ConsumerRecord| record.headers.len() * size_of::<client::RecordHeader>();
            if let Some(record) = records.iter().find(|record| self.budget.admit(headers(record)).is_err()) {
                self.fail(
                    topic,
                    &format!("offset {} of partition {partition} has too many headers", record.offset),
                );
            }

            let readers = self
                .tables
                .iter()
                .filter(|(_, table)| *table.source.topic == **topic && table.partitions.len() > partition);
            for id in readers.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.memtable_bytes += self.tables.get_mut(&id).map_or(0, |table| table.apply(records));
                // Any number of tables can each keep a copy of the records.
                if self.memtable_bytes > MEMTABLE_BYTES {
                    self.flush();
                }
            }
        }
    }

    /// Halts the tables whose next batch is too large or corrupt. Returns whether there are any.
    fn fail_tables(&mut self) -> bool {
        let mut failures = self.consumer.failures();
        failures.retain(|(_, _, error)| matches!(error, client::Error::Corrupt(_)));
        for (partition, _, error) in &failures {
            self.fail(&partition.topic, &error.to_string());
        }
        !failures.is_empty()
    }

    fn fail(&mut self, topic: &str, cause: &str) {
        for table in self.tables.values_mut().filter(|table| table.source.topic == topic) {
            table.failure = Some(format!(
                "It stops at a batch of the topic {topic}: {cause}. Delete those records, or if they are too large, raise {}.",
                limits::ROW_MEMORY.0
            ));
            table.partitions.clear();
        }
        self.refresh_at = Instant::now();
    }

    async fn maintain(&mut self, polled: client::error::Result<()>) -> client::error::Result<()> {
        let is_due = Instant::now() >= self.refresh_at;
        if is_due {
            self.refresh().await?;
        }
        polled?;
        if is_due || self.memtable_bytes > MEMTABLE_BYTES {
            self.flush();
        }
        if self.live.is_some() { self.hand_over().await } else { self.pass_markers().await }
    }

    /// Advances the replicas' offsets to the consumer's position. A query of a table waits for the end of its topic,
    /// which may be the marker of a transaction.
    async fn pass_markers(&mut self) -> client::error::Result<()> {
        for table in self.tables.values().filter(|table| !table.is_halted) {
            let Some(first) = table.partitions.first() else { continue };
            let position = self.consumer.position(first).await?.0;
            for held in table.shards.values() {
                held.replica.set_offset(position.max(held.checkpoint.offsets[0]));
            }
        }
        Ok(())
    }

    /// Makes the consumer read what the replicas need.
    async fn refresh(&mut self) -> client::error::Result<()> {
        for table in self.tables.values_mut() {
            table.shards.retain(|_, held| !held.replica.is_closed());
        }
        self.tables.retain(|_, table| !table.shards.is_empty());
        self.refresh_at = Instant::now() + REFRESH_INTERVAL;

        let names: Vec<Arc<str>> =
            self.tables.values().map(|table| table.source.topic.as_str().into()).collect();
        let described =
            if names.is_empty() { Vec::new() } else { self.admin.describe_topics(&names).await? };
        let topics: HashMap<_, _> = described.iter().flatten().map(|topic| (&*topic.name, topic)).collect();

        // A halted table is no longer followed. `prepare_halt` makes its replicas count as new, so that they are
        // checked again: the topic may lose what they still need. `self.live` is `None` in the live thread, and set in
        // the loader.
        for table in self.tables.values_mut() {
            let halt = table.failure.clone().or_else(|| self.halts.reason(&table.source));
            table.prepare_halt(halt.as_deref(), self.live.is_none());
            let refreshed = match topics.get(&*table.source.topic) {
                Some(topic) => {
                    table.refresh(topic, &self.consumer, &self.admin).await.map_err(|error| error.to_string())
                }
                None => Err(format!(
                    "the topic {} does not exist, or this server may not read it",
                    table.source.topic
                )),
            };
            for held in table.shards.values() {
                held.replica.set_problem(refreshed.clone().err().or(halt.clone()));
                held.replica.set_halt(halt.clone());
            }

            // A table without partitions is not read. After a failed refresh, only the live thread continues to read a
            // table, and only if it has been reading it and the topic still exists.
            if halt.is_some() {
                table.partitions.clear();
            } else if refreshed.is_err()
                && (self.live.is_some()
                    || table.partitions.is_empty()
                    || !topics.contains_key(&*table.source.topic))
            {
                table.partitions.clear();
                self.refresh_at = Instant::now() + RETRY_DELAY;
            }
        }

        // Each partition is read from the lowest offset that any replica needs.
        let mut needed: HashMap<TopicPartition, i64> = HashMap::new();
        for table in self.tables.values() {
            for (index, partition) in table.partitions.iter().enumerate() {
                let first =
                    table.shards.values().map(|held| held.checkpoint.offsets[index]).min().unwrap_or(0);
                needed
                    .entry(partition.clone())
                    .and_modify(|offset| *offset = first.min(*offset))
                    .or_insert(first);
            }
        }

        let assigned = self.consumer.assignment();
        self.consumer.assign(needed.keys().cloned())?;

        // A partition that is being read is never moved forward, only back to an offset that a replica still needs.
        for (partition, offset) in needed {
            if !assigned.contains(&partition)
                || self.consumer.position(&partition).await.map_or(true, |position| position.0 > offset)
            {
                self.consumer.seek(&partition, Offset(offset))?;
            }
        }

        // A replica that the refresh has discarded must be replaced, which `wake` asks for.
        if self.held().any(|held| held.replica.is_closed()) {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Flushes the largest memtables while they exceed their budget, and those whose checkpoint is old.
    fn flush(&mut self) {
        let (merges, is_live) = (self.merges.clone(), self.live.is_none());
        let mut all: Vec<&mut FollowedReplica> = self.held().collect();
        all.sort_by_key(|held| std::cmp::Reverse(held.memtable_bytes));
        let mut total: isize = all.iter().map(|held| held.memtable_bytes).sum();

        for held in all {
            let progress = held.checkpoint.offsets.iter().sum::<i64>();
            let is_old = progress - held.flushed.0 > CHECKPOINT_RECORDS
                || held.flushed.1.elapsed() > CHECKPOINT_INTERVAL && held.replica.store.size() > 0;
            if total <= MEMTABLE_BYTES && !is_old {
                continue;
            }
            if is_live && held.replica.problem().is_none() {
                held.checkpoint.current_at = crate::clock_and_random::now();
            }
            total -= held.memtable_bytes;
            held.memtable_bytes = 0;
            held.flushed = (progress, Instant::now());
            match held.replica.store.flush(held.checkpoint.clone()) {
                Ok(()) => drop(merges.send(held.replica.clone())),
                Err(error) => held.replica.discard(&format!("cannot write to state.dir: {error}")),
            }
        }
        self.memtable_bytes = total;
    }

    /// Passes the replicas that have finished loading to the live thread.
    async fn hand_over(&mut self) -> client::error::Result<()> {
        let mut loaded = Vec::new();
        for table in self.tables.values_mut().filter(|table| !table.partitions.is_empty()) {
            // The last offsets may belong to transaction markers, which no poll returns.
            for (index, partition) in table.partitions.iter().enumerate() {
                let position = self.consumer.position(partition).await?.0;
                for held in table.shards.values_mut() {
                    held.checkpoint.offsets[index] = position.max(held.checkpoint.offsets[index]);
                }
            }
            let is_loaded = |_: &usize, held: &mut FollowedReplica| {
                held.ends.as_ref().is_some_and(|ends| {
                    held.checkpoint.offsets.iter().zip(ends).all(|(next, end)| next >= end)
                })
            };
            loaded.extend(table.shards.extract_if(.., is_loaded).map(|(_, held)| held));
        }

        if let Some(live) = self.live.as_ref().filter(|_| !loaded.is_empty()) {
            for held in &loaded {
                held.replica.set_offset(held.checkpoint.offsets[0]);
                held.replica.set_loaded();
            }
            let _ = live.send(loaded);
            self.wake.notify_one();
            self.refresh().await?;
        }
        Ok(())
    }
}

impl Table {
    /// While the table is halted and when the halt ends, its replicas are checked like new ones: the topic may lose
    /// what they still need.
    fn prepare_halt(&mut self, reason: Option<&str>, is_live: bool) {
        let was_halted = std::mem::replace(&mut self.is_halted, reason.is_some());
        if reason.is_some() && !was_halted {
            tracing::warn!(table = self.source.name, reason, "no longer following the topic of a table");
        }
        for held in self.shards.values_mut().filter(|_| was_halted || reason.is_some()) {
            if is_live && !was_halted && held.replica.problem().is_none() {
                held.checkpoint.current_at = crate::clock_and_random::now();
            }
            held.ends = None;
        }
    }

    /// Stores records of one partition, of which there must be at least one. A record is skipped if it has no key, if
    /// its shard is not held here, or if that replica has it already. Returns by how many bytes the memtables grew.
    fn apply(&mut self, records: &[ConsumerRecord]) -> isize {
        let (mut entries, mut scratch): ([Vec<Entry>; SHARDS], _) = Default::default();
        let partition = records[0].partition.0;
        let end = records[records.len() - 1].offset.0 + 1;
        for record in records {
            let Some(raw) = &record.key else { continue };
            let header = Part::Key.consumed_header(&record.headers);
            let (key, shard) = self.stored_key(raw, header.as_deref());
            if self
                .shards
                .get(&shard)
                .is_some_and(|held| record.offset.0 >= held.checkpoint.offsets[partition as usize])
            {
                let headers: Vec<_> = record.headers.iter().collect();
                let place = Place {
                    timestamp: record.timestamp,
                    partition,
                    offset: record.offset.0,
                    headers: &headers,
                };
                let is_delete =
                    |value| self.change_events.as_ref().is_some_and(|codec| codec.is_delete(value));
                let value = record.value.as_ref().filter(|value| !is_delete(value));
                entries[shard].push((
                    key[..].into(),
                    row::encode(raw, value.map(|value| &value[..]), &place, &mut scratch),
                ));
            }
        }

        let latest = records.iter().map(|record| record.timestamp).max().unwrap_or(0);
        let apply = |(shard, held): (&usize, &mut FollowedReplica)| {
            let next = &mut held.checkpoint.offsets[partition as usize];
            *next = end.max(*next);
            held.advance_time(latest);
            let growth = if entries[*shard].is_empty() {
                0
            } else {
                held.replica.store.apply(entries[*shard].drain(..))
            };
            held.memtable_bytes += growth;

            // A read can require that a replica has reached an offset. Only views and the tables of standard SQL are
            // read that way, and their topics have one partition.
            held.replica.set_offset(held.checkpoint.offsets[0]);
            growth
        };
        self.shards.iter_mut().map(apply).sum()
    }

    /// Returns the stored key of a record, and its shard. Keys are stored by value, so that two spellings of a JSON
    /// key, or two schema versions of an Avro key, are one row.
    fn stored_key(&self, raw: &bytes::Bytes, header: Option<&[u8]>) -> (Vec<u8>, usize) {
        let (mut stored, window) = match self.keys.deserialize_with_schema_id(&self.source.topic, raw, header)
        {
            Ok(key) => (key_prefix(&key.columns), key.window),
            Err(_) => ([&[UNREADABLE], &raw[..]].concat(), None),
        };
        let shard = shard_of(&stored);
        if let Some(window) = window {
            sort_key::put_i64(&mut stored, window.start);
            sort_key::put_i64(&mut stored, window.end);
        }
        (stored, shard)
    }

    /// Follows changes of the topic, and checks that new replicas can continue from their checkpoints.
    async fn refresh(
        &mut self,
        topic: &TopicDescription,
        consumer: &Consumer,
        admin: &Admin,
    ) -> client::error::Result<()> {
        let partitions: Vec<_> = (0..topic.partitions.len() as i32)
            .map(|index| TopicPartition::new(topic.name.clone(), index))
            .collect();
        let in_order = |offsets: HashMap<TopicPartition, Offset>| {
            partitions.iter().map(|partition| offsets[partition].0).collect::<Vec<_>>()
        };

        // A replica without `ends` is new: it has yet to learn which offsets it must reach to count as loaded.
        let has_new = self.shards.values().any(|held| held.ends.is_none());
        let starts = if has_new || self.source.windowing.is_some() {
            in_order(consumer.beginning_offsets(&partitions).await?)
        } else {
            Vec::new()
        };
        let ends = if has_new { in_order(consumer.end_offsets(&partitions).await?) } else { Vec::new() };

        // One day is Kafka's default of `delete.retention.ms`.
        let mut tombstone_retention = 86_400_000;

        // The actual retention matters only to a replica that has rows from before: that replica may have missed
        // tombstones which have been compacted away since.
        if has_new && self.shards.values().any(|held| held.replica.store.size() > 0) {
            let configured = topics::config(admin, &topic.name, "delete.retention.ms").await;
            tombstone_retention =
                configured.ok().and_then(|ms| ms.parse().ok()).unwrap_or(tombstone_retention);
        }

        // The history is a number that changes when a cluster mirror promotes or reverses a partition. The topic keeps
        // its id then, but an offset may name another record.
        let topic_id = match partitions.first().map_or(0, |first| streams::history(consumer.cluster(), first))
        {
            0 => topic.id.to_string(),
            history => format!("{}/{history}", topic.id),
        };

        for held in self.shards.values_mut() {
            if let Some(reason) = held.invalidity(&topic_id, &starts, &ends, tombstone_retention) {
                held.replica.discard(reason);
            }
            held.checkpoint.topic_id.clone_from(&topic_id);
            held.checkpoint.offsets.resize(partitions.len().max(held.checkpoint.offsets.len()), 0);
            if held.ends.is_none() {
                for (next, start) in held.checkpoint.offsets.iter_mut().zip(&starts) {
                    *next = (*next).max(*start);
                }
                held.ends = Some(ends.clone());
            }
            held.replica.store.set_partitioning(partitions.len(), Windowing::bytes(self.source.windowing));
            // Other tables keep a row for as long as their replica exists, like a state store.
            if self.source.windowing.is_some() {
                held.replica.store.expire_below(&starts);
                held.advance_time(0);
            }
        }
        self.partitions = partitions;
        Ok(())
    }
}

impl FollowedReplica {
    fn advance_time(&mut self, timestamp: i64) {
        self.checkpoint.stream_time = self.checkpoint.stream_time.max(timestamp);
        if let Some(retention) = self.replica.source.retention {
            self.replica.store.expire_windows(self.checkpoint.stream_time - retention);
        }
    }

    /// Returns why the replica cannot continue from its checkpoint, or `None` if it can.
    fn invalidity(
        &self,
        topic_id: &str,
        starts: &[i64],
        ends: &[i64],
        tombstone_retention: i64,
    ) -> Option<&'static str> {
        let Checkpoint { topic_id: own, offsets, current_at, .. } = &self.checkpoint;
        if !own.is_empty() && own != topic_id {
            return Some("the topic was recreated");
        }

        if self.ends.is_some() || offsets.is_empty() {
            return None;
        }
        if offsets
            .iter()
            .zip(starts.iter().zip(ends))
            .any(|(next, (start, end))| !(start..=end).contains(&next))
        {
            return Some("the topic no longer has the offsets after its checkpoint");
        }
        (offsets != ends && crate::clock_and_random::now() - current_at > tombstone_retention)
            .then_some("its checkpoint is older than delete.retention.ms")
    }
}
