//! The disasters, and what the operator does after each.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use base::config::NodeConfig;
use base::config::tiered_storage::RemoteSettings;
use client::TopicPartition;
use client::admin::ConfigChange;
use recovery::{ClusterApi, PartitionReport, Report, Restore};
use serde_json::json;
use storage::disk::remove_dir_with_files;

use super::api::Api;
use super::model::{TABLE, table};
use super::workload::EVENTS;
use super::{BACKUP_INTERVAL_MS, Checked, GRACE_MS, World, broken};
use crate::cluster::CONTROLLER;
use crate::cluster::machine::Machine;

/// Long enough for a broker to confirm that its metadata is current, and for the grace period of a deletion.
const DELETION_MS: i64 = 6_000 + GRACE_MS;
/// The `table_end` that stands for the whole history.
const EVERYTHING: i64 = i64::MAX;

impl World {
    pub(super) fn cause_disaster(&mut self) -> Checked {
        self.counts.disasters += 1;
        let has_sole_replicas = self.factor == 1 && self.plan.brokers > 1;
        match self.random.weighted(&[2, 2, 2, 2, 2, 2, 6 * u32::from(has_sole_replicas)]) {
            0 => {
                self.lose_and_restore()?;
                if !self.reported_gaps.is_empty() {
                    return Ok(());
                }
                self.await_backup()?;
                self.work()?;
                return self.lose_and_restore();
            }
            1 => return self.roll_back_controller(),
            2 => self.rehearse()?,
            3 => self.unmount_store()?,
            4 => self.roll_back_store()?,
            5 => return self.roll_back_cluster(),
            _ => self.replace_disk()?,
        }
        self.compare(EVERYTHING)?;
        self.await_backup()
    }

    /// Runs `ottla restore` once, and returns its report.
    fn try_restore(&mut self, cluster: usize, api: &Api) -> Checked<cluster_access::Result<Report>> {
        let config =
            NodeConfig::parse(self.plan.properties(1).into_iter().collect()).expect("brokers start with it");
        let settings =
            RemoteSettings::parse(&config.broker, &config.layers.static_broker).expect("they use it");
        let store = self.store(Some(cluster), false);
        let report = self.scheduler.block_on("a restore", async {
            let plan = Restore::plan_on(Some(api), store, &settings, None, BACKUP_INTERVAL_MS).await?;
            plan.execute_on(api, &|_: &str| {}).await
        })?;
        let printed = report.as_ref().map(|report| json!(report).to_string());
        self.note(&format!("restore into cluster {cluster}: {printed:?}"));
        Ok(report)
    }

    /// Runs a restore that must succeed, since no object is damaged. If no whole backup had records of the table, the
    /// store may have failed their first copy, and the restore may report that. It may also report records that were deleted
    /// after the backup and before their upload, because the store has no evidence that they were not lost.
    fn restore(&mut self, is_table_saved: bool) -> Checked<Report> {
        let (cluster, api) = (self.owner(), self.api(self.owner()));
        let mut report = self.try_restore(cluster, &api)?;
        let advice = "delete the topic and run the restore again";
        if report.as_ref().is_ok_and(|report| report.problems.iter().any(|problem| problem.contains(advice)))
        {
            self.expect("deleting a partly restored topic", api.delete_topic(TABLE))?;
            self.sleep(200)?;
            report = self.try_restore(cluster, &api)?;
        }
        self.counts.restores += 1;
        let gaps = self.model().deleted_gaps();
        let gap_of = |problem: &String| {
            gaps.iter().find(|(partition, gap)| {
                let text =
                    format!("{partition}: the store lacks the offsets {} to {}:", gap.start, gap.end - 1);
                problem.starts_with(&text)
            })
        };
        let is_expected = |problem: &String| {
            gap_of(problem).is_some() || !is_table_saved && problem.contains("records were not saved")
        };
        match report {
            Ok(report) if report.problems.iter().all(is_expected) => {
                let reported = report.problems.iter().filter_map(gap_of);
                self.reported_gaps = reported.map(|(partition, _)| partition.clone()).collect();
                Ok(report)
            }
            Ok(report) => broken("a restore succeeds", json!(report.problems).to_string()),
            Err(error) => broken("a restore succeeds", error.to_string()),
        }
    }

    /// Loses the production cluster, and restores it into an empty one with the same cluster id.
    pub(super) fn lose_and_restore(&mut self) -> Checked {
        self.counts.disasters += 1;
        if !self.scheduler.may_halt && self.random.chance(1, 3) {
            self.append(3)?;
            let pause_ms = self.random.range(0, 600);
            self.sleep(pause_ms)?;
        } else if !self.scheduler.may_halt && self.random.chance(1, 4) {
            self.write_during_slow_backup()?;
        }
        self.note("the cluster is lost");
        let (old, backed_up, mut lost) = (self.owner(), self.model().backed_up.clone(), BTreeMap::new());
        self.scheduler.kill_all(old);
        self.scheduler.may_halt = false;
        self.sleep(100)?;
        for partition in self.partitions() {
            let (mut model, saved) = (self.model(), backed_up.get(&partition).cloned().unwrap_or(0..0));
            let mut offsets = model.lose_replicas(&partition);
            offsets.retain(|offset| saved.contains(offset));
            let log = model.logs.entry(partition.clone()).or_default();
            (log.start, log.end) = (saved.start, saved.end);
            lost.insert(partition, offsets);
        }
        // After so long, a restore does not first watch the store for a running owner.
        if self.random.chance(3, 4) {
            self.scheduler.clock.pass_ns(3_600_000_000_000);
        }
        let cluster = self.add_cluster()?;
        self.model().owner = cluster;
        if self.random.chance(1, 2) {
            self.interrupt_restore()?;
        }
        let saved_end = backed_up[&table()].end;
        let report = self.restore(saved_end > 0)?;
        let table_end = reported(&report, &table()).map_or(-1, |table| table.end);
        if table_end < saved_end {
            return broken(
                "the latest backup is restored",
                format!("the table ends at {table_end}, not {saved_end}"),
            );
        }
        self.compare(table_end)?;
        for (partition, mut offsets) in lost {
            offsets.retain(|offset| !self.model().logs[&partition].acked.contains_key(offset));
            let is_listed = reported(&report, &partition).is_some_and(|row| row.lost >= offsets.len() as i64)
                && !report.differences.is_empty();
            if !offsets.is_empty() && !is_listed {
                return broken(
                    "differences are reported",
                    format!("{partition} lacks {offsets:?}: {}", json!(report)),
                );
            }
        }
        if !self.reported_gaps.is_empty() {
            return Ok(());
        }
        self.append(3)?;
        self.update_table()?;
        if self.random.chance(1, 4) {
            self.revive(old)?;
        }
        if self.random.chance(1, 2) {
            self.restore(saved_end > 0)?;
        }
        self.compare(EVERYTHING)
    }

    /// Kills a restore after a few of its requests. Producers may find a topic open by then.
    fn interrupt_restore(&mut self) -> Checked {
        let (cluster, api) = (self.owner(), self.api(self.owner()));
        api.changes_left.store(self.random.range(1, 10), Relaxed);
        let _ = self.try_restore(cluster, &api)?;
        self.counts.interruptions += u64::from(api.is_killed());
        self.partitions().iter().try_for_each(|partition| self.try_append(cluster, partition, 200).map(drop))
    }

    /// The lost cluster comes back, takes records, and deletes its tiered topic.
    fn revive(&mut self, old: usize) -> Checked {
        self.note("the old cluster comes back");
        self.scheduler.may_halt = true;
        self.start_cluster(old)?;
        self.try_append(old, &TopicPartition::new(EVENTS, 0), 4_000)?;
        self.sleep(1_000)?;
        let mut api = self.api(old);
        api.patience_ms = 1_000;
        let deleted = self.scheduler.block_on("deleting a topic", api.delete_topic(EVENTS))?;
        self.note(&format!("it deletes its topic: {deleted:?}"));
        self.sleep(GRACE_MS + 1_000)?;
        self.scheduler.kill_all(old);
        self.scheduler.may_halt = false;
        Ok(())
    }

    /// A second cluster restores from the store while production runs. It then writes to the topic and deletes it.
    fn rehearse(&mut self) -> Checked {
        self.note("a restore is rehearsed");
        let scratch = self.add_cluster()?;
        let api = self.api(scratch);
        if self.try_restore(scratch, &api)?.is_err() {
            self.create_tiered(scratch, EVENTS, 1)?;
        }
        self.try_append(scratch, &TopicPartition::new(EVENTS, 0), 1_000)?;
        self.sleep(1_000)?;
        self.expect("deleting a topic", api.delete_topic(EVENTS))?;
        self.sleep(GRACE_MS + 1_000)?;
        self.scheduler.kill_all(scratch);
        Ok(())
    }

    /// One broker runs for a while with an empty directory in place of the store.
    fn unmount_store(&mut self) -> Checked {
        let cluster = self.owner();
        let place = Machine::any_broker(&self.scheduler.clusters[cluster], &mut self.random);
        for mounted in [None, Some(cluster)] {
            self.note(&format!("m{place} restarts with the store of {mounted:?}"));
            self.scheduler.kill(cluster, place);
            self.scheduler.clusters[cluster][place].store = Some(self.store(mounted, true));
            self.scheduler.start(cluster, place)?;
            self.settle(cluster)?;
            self.partitions()
                .iter()
                .try_for_each(|partition| self.try_append(cluster, partition, 1_000).map(drop))?;
            self.sleep(1_500)?;
        }
        Ok(())
    }

    /// The store loses its latest objects, whose records the brokers still have.
    fn roll_back_store(&mut self) -> Checked {
        self.await_uploads()?;
        self.set_local_retention("-1")?;
        let (objects, segments) = (self.scheduler.store.objects().clone(), self.model().segments.clone());
        self.append(12)?;
        self.update_table()?;
        self.sleep(1_500)?;
        self.note("the store is rolled back");
        *self.scheduler.store.objects() = objects;
        self.model().segments = segments;
        self.set_local_retention("0")?;
        self.await_uploads()
    }

    fn set_local_retention(&mut self, bytes: &str) -> Checked {
        let changes = [("local.retention.bytes".to_owned(), ConfigChange::Set(bytes.to_owned()))];
        let api = self.api(self.owner());
        self.expect("changing a config", api.alter_topic(EVENTS, &changes))?;
        self.sleep(200)
    }

    /// The controller's disk goes back to before a tiered topic was created. A restore brings the topic back.
    fn roll_back_controller(&mut self) -> Checked {
        let cluster = self.owner();
        let copy = self.scheduler.clusters[cluster][CONTROLLER].disk.copy();
        self.create_tiered(cluster, "later", 1)?;
        self.append(3)?;
        self.await_uploads()?;
        self.note("the controller is rolled back");
        self.scheduler.kill_all(cluster);
        self.scheduler.clusters[cluster][CONTROLLER].disk = copy;
        // With their copies of the metadata log, brokers can notice the rollback and halt.
        if self.random.chance(2, 3) {
            for broker in &self.scheduler.clusters[cluster][1..] {
                remove_dir_with_files(&*broker.patient_disk(), Path::new("/data/__cluster_metadata-0"))
                    .expect("the disk works");
            }
        }
        self.scheduler.may_halt = true;
        self.start_cluster(cluster)?;
        self.sleep(self.plan.session_ms + DELETION_MS)?;
        self.lose_and_restore()
    }

    /// All disks go back to before some uploads. A partition then continues after the store, or takes no records.
    fn roll_back_cluster(&mut self) -> Checked {
        let cluster = self.owner();
        let copies: Vec<_> =
            self.scheduler.clusters[cluster].iter().map(|machine| machine.disk.copy()).collect();
        self.append(12)?;
        self.await_uploads()?;
        self.note("all disks are rolled back");
        self.scheduler.kill_all(cluster);
        self.scheduler.clusters[cluster]
            .iter_mut()
            .zip(copies)
            .for_each(|(machine, copy)| machine.disk = copy);
        self.scheduler.may_halt = true;
        self.start_cluster(cluster)?;
        for partition in self.partitions() {
            self.try_append(cluster, &partition, self.plan.session_ms + 3_000)?;
        }
        self.sleep(1_500)?;
        self.lose_and_restore()
    }

    /// A broker with the only replica of tiered partitions gets an empty disk.
    fn replace_disk(&mut self) -> Checked {
        let cluster = self.owner();
        let place = Machine::any_broker(&self.scheduler.clusters[cluster], &mut self.random);
        self.append(2)?;
        self.note(&format!("m{place} gets a new disk"));
        let node = self.scheduler.clusters[cluster][place].node().expect("it is up");
        let mut hosted = self.partitions();
        hosted.retain(|partition| node.hosted(&partition.topic, partition.partition).is_some());
        self.scheduler.kill(cluster, place);
        hosted.iter().for_each(|partition| _ = self.model().lose_replicas(partition));
        self.scheduler.clusters[cluster][place].disk = self.new_machine(cluster, place).disk;
        self.scheduler.start(cluster, place)?;
        self.settle(cluster)?;
        self.append(2)
    }
}

/// Returns a partition's row in a restore's report.
fn reported<'a>(report: &'a Report, partition: &TopicPartition) -> Option<&'a PartitionReport> {
    let index = partition.partition.0 as usize;
    report.partitions.iter().find(|row| row.topic == *partition.topic && row.partition == index)
}
