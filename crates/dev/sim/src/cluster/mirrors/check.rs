//! Compares the logs of both clusters.

use base::ids::Offset;
use bytes::Bytes;
use reports::mirrors::State;
use storage::Ends;
use wire::batch::Batch;

use super::{Checked, TOPIC, World, broken};

pub(super) struct Log {
    pub(super) ends: Ends,
    pub(super) batches: Vec<Bytes>,
}

pub(super) fn header(batch: &Bytes) -> Batch<'_> {
    Batch::parse(batch).expect("it was read as a batch")
}

impl Log {
    fn from(&self, offset: Offset) -> impl Iterator<Item = &Bytes> {
        self.batches.iter().filter(move |batch| header(batch).last_offset() >= offset)
    }
}

impl World {
    pub(super) fn log(&self, (cluster, place): (usize, usize), index: i32) -> Option<Log> {
        let (ends, batches) = self.scheduler.clusters[cluster][place].batches(TOPIC, index)?;
        Some(Log { ends, batches: [self.remote_batches((cluster, place), index)?, batches].concat() })
    }

    pub(super) fn leader_log(&self, cluster: usize, index: i32) -> Option<Log> {
        self.log(self.leader(cluster, TOPIC, index)?, index)
    }

    fn replicas(&self, cluster: usize) -> impl Iterator<Item = (i32, Option<Log>)> {
        (0..self.partitions).flat_map(move |index| {
            (1..=self.brokers(cluster)).map(move |place| (index, self.log((cluster, place), index)))
        })
    }

    pub(super) fn state(&self) -> Option<State> {
        Some(self.image(self.copy()).topic_mirror(TOPIC).filter(|topic| topic.mirror == self.mirror)?.state)
    }

    pub(super) fn record_history(&mut self) {
        let logs = self.replicas(self.source).filter_map(|(index, log)| Some((index, log?.batches)));
        let batches: Vec<_> =
            logs.flat_map(|(index, batches)| batches.into_iter().map(move |batch| (index, batch))).collect();
        self.history.extend(batches);
    }

    /// Every replica of the copy has only the source's batches, and no gap.
    pub(super) fn check_copies(&mut self) -> Checked {
        self.record_history();
        for (index, log) in
            self.replicas(self.copy()).filter_map(|(index, log)| Some((index, log?))).collect::<Vec<_>>()
        {
            let mut next = log.ends.log_start.0;
            for batch in log.batches {
                let base = header(&batch).base_offset().0;
                if base > next {
                    return broken("a copy has no gap", format!("partition {index} lacks {next} to {base}"));
                }
                next = header(&batch).next_offset().0;
                self.counts.compared += 1;
                if !self.history.contains(&(index, batch)) {
                    return broken("batches are byte-identical", format!("partition {index}, offset {base}"));
                }
            }
        }
        Ok(())
    }

    /// Returns whether all replicas of `cluster` equal those of the leaders in `model`, and everything is committed.
    pub(super) fn equals(&self, cluster: usize, model: usize) -> bool {
        let is_equal = |(index, log): (i32, Option<Log>)| {
            let (log, model) = (log?, self.leader_log(model, index)?);
            let offsets = |ends: Ends| (ends.log_start, ends.log_end);
            let leader = self.leader_log(cluster, index)?.ends;
            Some(
                offsets(log.ends) == offsets(model.ends)
                    && leader.high_watermark == leader.log_end
                    && log.from(model.ends.log_start).eq(model.from(model.ends.log_start)),
            )
        };
        let image = self.image(cluster);
        let is_in_sync = image
            .topics()
            .flat_map(|topic| topic.partitions.values())
            .all(|one| one.isr.len() == one.replicas.len());
        let are_current = self.scheduler.clusters[cluster].iter().all(|one| {
            one.is_serving()
                && one.image().is_some_and(|own| own.topic_by_name(TOPIC) == image.topic_by_name(TOPIC))
        });
        is_in_sync && are_current && self.replicas(cluster).all(|replica| is_equal(replica) == Some(true))
    }

    pub(super) fn describe(&self) -> String {
        let ends = |cluster| {
            Vec::from_iter(self.replicas(cluster).map(|(index, log)| {
                (index, log.map(|log| [log.ends.log_start.0, log.ends.high_watermark.0, log.ends.log_end.0]))
            }))
        };
        let reports = self.scheduler.clusters[self.copy()]
            .iter()
            .filter_map(|machine| Some(machine.node()?.broker().mirrors().reports()));
        let reports: Vec<_> = reports
            .flat_map(|reports| reports.to_vec())
            .filter(|report| report.name == self.mirror)
            .collect();
        let partitions = Vec::from_iter(
            reports.iter().flat_map(|one| &one.partitions).map(|one| (one.partition, one.state, &one.error)),
        );
        let waiting = Vec::from_iter(
            reports.iter().flat_map(|one| &one.coordinator).map(|one| (&one.waiting_for, &one.problems)),
        );
        format!(
            "{:?}; source {:?}; copy {:?}; {partitions:?}; {waiting:?}",
            self.state(),
            ends(self.source),
            ends(self.copy())
        )
    }
}
