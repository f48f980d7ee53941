//! The ordinary life of a cluster: its start, its backups, and clients that write, delete and read records.

use std::ops::Range;
use std::sync::Arc;

use base::ids::NodeId;
use base::sync::Mutex;
use bytes::Bytes;
use client::admin::{NewTopic, OffsetSpec};
use client::{ConsumerRecord, Record, TopicPartition};
use recovery::{Backup, ClusterApi};

use super::api::Api;
use super::model::{TABLE, table};
use super::store::CheckedStore;
use super::{BACKUP_INTERVAL_MS, Checked, GRACE_MS, World, broken};
use crate::cluster::check::Promises;
use crate::cluster::machine::Machine;

pub(super) const EVENTS: &str = "events";
const KEYS: u64 = 8;

impl World {
    pub(super) fn api(&mut self, cluster: usize) -> Api {
        Api::new(self.scheduler.mailbox.clone(), cluster, self.plan.brokers, self.random.fork())
    }

    /// Returns a cluster's access to the store, or for `None` an unmounted store.
    pub(super) fn store(&mut self, cluster: Option<usize>, may_fail: bool) -> Arc<CheckedStore> {
        Arc::new(CheckedStore {
            store: if cluster.is_some() { &self.scheduler.store } else { &self.scheduler.empty_store }
                .clone(),
            cluster,
            model: self.model.clone(),
            mailbox: self.scheduler.mailbox.clone(),
            faults: may_fail.then(|| Mutex::new(self.random.fork())),
        })
    }

    /// Runs a client's request, which must succeed.
    pub(super) fn expect<T>(
        &mut self,
        what: &str,
        request: impl Future<Output = cluster_access::Result<T>>,
    ) -> Checked<T> {
        let result = self.scheduler.block_on(what, request)?;
        result.or_else(|error| broken("every client is served", format!("{what}: {error}")))
    }

    pub(super) fn sleep(&mut self, ms: i64) -> Checked {
        let api = self.api(0);
        self.scheduler.block_on("a pause", async { api.sleep_ms(ms).await })
    }

    pub(super) fn wait_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Checked {
        for _ in 0..1_200 {
            if is_done(self) {
                return Ok(());
            }
            self.sleep(50)?;
        }
        broken("the cluster recovers", format!("no end of waiting for {what}"))
    }

    pub(super) fn new_machine(&mut self, cluster: usize, place: usize) -> Machine {
        let mut machine = Machine::new(place, &self.plan, &mut self.random);
        machine.store = Some(self.store(Some(cluster), true));
        machine.format(&self.cluster_id, self.plan.initial_voters(place), &mut self.random);
        machine
    }

    /// Starts an empty cluster, and returns its index.
    pub(super) fn add_cluster(&mut self) -> Checked<usize> {
        let cluster = self.scheduler.clusters.len();
        let machines = (0..=self.plan.brokers).map(|place| self.new_machine(cluster, place)).collect();
        self.scheduler.clusters.push(machines);
        self.start_cluster(cluster)?;
        self.settle(cluster).map(|()| cluster)
    }

    /// Starts a cluster's machines and its backups.
    pub(super) fn start_cluster(&mut self, cluster: usize) -> Checked {
        (0..=self.plan.brokers).try_for_each(|place| self.scheduler.start(cluster, place))?;
        let (api, model) = (self.api(cluster), self.model.clone());
        let backup = Backup::of_store(self.store(Some(cluster), true), String::new(), NodeId(1), i64::MAX)
            .with_interval_ms(BACKUP_INTERVAL_MS);
        self.scheduler.spawn(cluster, async move {
            loop {
                api.sleep_ms(BACKUP_INTERVAL_MS).await;
                let (offsets, writes, is_paused) = {
                    let model = model.lock();
                    (model.offsets(), model.backup_writes, model.are_backups_paused)
                };
                let is_whole =
                    !is_paused && backup.run_on(&api).await.is_ok_and(|left_out| left_out.is_empty());
                let mut model = model.lock();
                if is_whole && model.owner == cluster && model.backup_writes > writes {
                    (model.backed_up, model.backups) = (offsets, model.backups + 1);
                }
            }
        });
        Ok(())
    }

    /// Waits until all brokers serve, and all replicas are in sync.
    pub(super) fn settle(&mut self, cluster: usize) -> Checked {
        self.wait_until("all replicas to be in sync", |world| {
            world.scheduler.clusters[cluster].iter().all(|machine| {
                let is_whole = |image: Arc<metadata::image::Image>| {
                    image.brokers().filter(|broker| !broker.fenced).count() == world.plan.brokers
                        && Promises::unsettled(&image).is_none()
                };
                machine.is_serving() && machine.image().is_some_and(is_whole)
            })
        })
    }

    /// Waits for a backup that begins after this call.
    pub(super) fn await_backup(&mut self) -> Checked {
        let before = self.model().backups;
        self.wait_until("a backup", |world| world.model().backups >= before + 2)
    }

    pub(super) fn await_uploads(&mut self) -> Checked {
        self.wait_until("the uploads", |world| {
            let model = world.model();
            model.logs.keys().all(|partition| model.not_stored(partition).is_empty())
        })?;
        // The model learns of an object when it is requested.
        self.sleep(100)
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        self.model().logs.keys().cloned().collect()
    }

    pub(super) fn create_topics(&mut self) -> Checked {
        let (cluster, partitions) = (self.owner(), self.random.range(1, 2) as i32);
        self.create_tiered(cluster, EVENTS, partitions)?;
        let mut topic = NewTopic::new(TABLE)
            .partitions(1)
            .config("cleanup.policy", "compact")
            .config("delete.retention.ms", *self.random.pick(&["300", "1000"]))
            .config("segment.ms", "100")
            .config("min.cleanable.dirty.ratio", "0");
        topic.replication_factor = Some(self.plan.brokers as i16);
        let api = self.api(cluster);
        self.expect("creating a topic", api.create_topic(topic))
    }

    pub(super) fn create_tiered(&mut self, cluster: usize, name: &str, partitions: i32) -> Checked {
        let mut topic = NewTopic::new(name)
            .partitions(partitions)
            .config("remote.storage.enable", "true")
            .config("retention.ms", "-1")
            .config("local.retention.bytes", "0")
            .config("internal.segment.bytes", "400")
            .config("file.delete.delay.ms", "100");
        topic.replication_factor = Some(self.factor);
        if cluster == self.owner() {
            let partitions =
                (0..partitions).map(|index| (TopicPartition::new(name, index), Default::default()));
            self.model().logs.extend(partitions);
        }
        let api = self.api(cluster);
        self.expect("creating a topic", api.create_topic(topic))
    }

    fn fresh_value(&mut self) -> Bytes {
        self.next_value += 1;
        format!("v{}", self.next_value).into()
    }

    /// Writes a record to a tiered partition of any cluster. Returns whether it was acknowledged.
    pub(super) fn try_append(
        &mut self,
        cluster: usize,
        partition: &TopicPartition,
        patience_ms: i64,
    ) -> Checked<bool> {
        let (mut api, value, is_owner) = (self.api(cluster), self.fresh_value(), cluster == self.owner());
        api.patience_ms = patience_ms;
        let floor = self.model().logs.get_mut(partition).filter(|_| is_owner).map(|log| {
            log.uncertain.insert(value.clone());
            log.end.max(log.uploaded_end)
        });
        let records = [Record::new(&*partition.topic).value(value.clone())];
        let result = self.scheduler.block_on("a write", api.produce(partition, &records))?;
        self.note(&format!("{value:?} to {partition} of cluster {cluster}: {result:?}"));
        if let (Ok(offset), Some(floor)) = (&result, floor) {
            if *offset < floor {
                return broken(
                    "no offset is used twice",
                    format!("{partition} was at {floor}, and gives out {offset}"),
                );
            }
            let mut model = self.model();
            let log = model.logs.get_mut(partition).expect("it has a floor");
            log.acked.insert(*offset, value);
            log.end = offset + 1;
        }
        Ok(result.is_ok())
    }

    /// Writes up to `most` records to each tiered partition.
    pub(super) fn append(&mut self, most: i64) -> Checked {
        for partition in self.partitions() {
            for _ in 0..self.random.range(1, most) {
                if !self.try_append(self.owner(), &partition, 20_000)? {
                    return broken("every client is served", format!("{partition} takes no records"));
                }
            }
        }
        Ok(())
    }

    /// Sets or deletes a key of the compacted topic.
    pub(super) fn update_table(&mut self) -> Checked {
        let (api, key) = (self.api(self.owner()), Bytes::from(format!("k{}", self.random.below(KEYS))));
        let value = self.random.chance(2, 3).then(|| self.fresh_value());
        let records = [Record { key: Some(key.clone()), value: value.clone(), ..Record::new(TABLE) }];
        let offset = self.expect("a write to the table", api.produce(&table(), &records))?;
        self.note(&format!("{key:?} is {value:?} at offset {offset}"));
        self.model().history.insert(offset, (key, value));
        Ok(())
    }

    /// Deletes some or all records of a tiered partition.
    fn delete_records(&mut self) -> Checked {
        let (api, partitions) = (self.api(self.owner()), self.partitions());
        let partition = self.random.pick(&partitions).clone();
        let offsets = self.model().offsets()[&partition].clone();
        let offset = if self.random.chance(1, 2) {
            offsets.end
        } else {
            self.random.range(offsets.start, offsets.end)
        };
        self.note(&format!("the records of {partition} below {offset} are deleted"));
        self.model().logs.entry(partition.clone()).or_default().deleted_to = offset;
        self.expect("DeleteRecords", api.delete_records(partition.clone(), offset))?;
        self.model().logs.entry(partition).or_default().start = offset;
        Ok(())
    }

    /// Runs the clients for a few seconds.
    pub(super) fn work(&mut self) -> Checked {
        for _ in 0..self.random.range(1, 3) {
            self.append(4)?;
            (0..self.random.range(1, 5)).try_for_each(|_| self.update_table())?;
            let pause_ms = self.random.range(0, 700);
            self.sleep(pause_ms)?;
        }
        if self.random.chance(1, 3) {
            self.note("backups stop for longer than tombstones stay");
            self.model().are_backups_paused = true;
            for _ in 0..8 {
                self.update_table()?;
                self.sleep(250)?;
            }
            self.model().are_backups_paused = false;
            self.await_backup()?;
        }
        if self.random.chance(1, 2) {
            self.delete_records()?;
            let pause_ms = self.random.range(0, 2 * GRACE_MS);
            self.sleep(pause_ms)?;
        }
        Ok(())
    }

    /// Stalls a backup between its listing of offsets and its copy, while keys are overwritten and compacted.
    pub(super) fn write_during_slow_backup(&mut self) -> Checked {
        self.note("a backup is slow");
        self.await_backup()?;
        self.scheduler.mailbox.lock().read_delay_ms = Some(1_500);
        self.update_table()?;
        self.wait_until("a backup", |world| world.scheduler.mailbox.lock().read_delay_ms.is_none())?;
        let before = self.model().backups;
        for _ in 0..6 {
            self.update_table()?;
            self.sleep(150)?;
        }
        self.wait_until("a backup", |world| world.model().backups > before)
    }

    /// Reads a whole partition of the production cluster.
    fn read(&mut self, partition: &TopicPartition) -> Checked<(Range<i64>, Vec<ConsumerRecord>)> {
        let api = self.api(self.owner());
        let (offsets, records) = self.expect(&format!("reading {partition}"), async {
            let offsets = api.offset(partition, OffsetSpec::Earliest).await?
                ..api.offset(partition, OffsetSpec::Latest).await?;
            Ok((offsets.clone(), api.read(partition.clone(), offsets, usize::MAX).await?.0))
        })?;
        self.note(&format!("{partition} has {} records at {offsets:?}", records.len()));
        self.counts.compared += records.len() as u64;
        Ok((offsets, records))
    }

    /// Compares the production cluster with the model. The table has its history below `table_end`.
    pub(super) fn compare(&mut self, table_end: i64) -> Checked {
        for partition in self.partitions() {
            if self.reported_gaps.contains(&partition) {
                continue;
            }
            let (offsets, records) = self.read(&partition)?;
            self.model().compare_log(&partition, offsets, &records)?;
        }
        let (_, records) = self.read(&table())?;
        self.model().compare_table(table_end, &records)
    }
}
