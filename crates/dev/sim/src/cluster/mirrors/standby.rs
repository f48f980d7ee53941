//! What a standby adds to the story: a local topic of the copy's name, and a stop that is undone.

use reports::mirrors::{Action, State};

use super::{Checked, TOPIC, World, broken};

impl World {
    /// Writes to the local topic while a new mirror is about to replace it. If that succeeds, the operator must delete it.
    pub(super) fn race_the_replacement(&mut self) -> Checked {
        let ms = self.random.range(0, 40);
        self.pass(ms)?;
        let is_acknowledged = self.produce(1, 0, None)?.is_some();
        let value = self.last_value();
        self.pass(4000)?;
        let last = self.leader_log(1, 0).and_then(|mut log| log.batches.pop());
        let is_kept = last.is_some_and(|last| String::from_utf8_lossy(&last).contains(&value));
        // A write that has failed may be in the log all the same.
        if !is_acknowledged && !is_kept {
            return Ok(());
        }
        if !is_kept || self.image(1).is_read_only(TOPIC) {
            return broken("a local topic with a record is left alone", self.describe());
        }
        self.until("the topic is deleted", |world| world.delete_topic(1))
    }

    /// Stops the mirror, uses both clusters, and returns to mirroring.
    pub(super) fn rehearse(&mut self) -> Checked {
        let source = self.source;
        let copy = self.copy();
        self.stop()?;
        for _ in 0..self.random.range(0, 8) {
            let index = self.random.below(self.partitions as u64) as i32;
            self.produce(copy, index, None)?;
            self.write(1)?;
        }
        self.let_uploads_run()?;
        let is_purged = self.random.chance(1, 4);
        if is_purged {
            // As Kafka Streams purges a repartition topic.
            for cluster in [copy, source] {
                let end = self.until("the topic accepts records", |world| world.produce(cluster, 0, None))?;
                self.until("records are deleted", |world| world.delete_records(cluster, end))?;
            }
            self.let_uploads_run()?;
        }
        let progress = self.random.range(0, self.stopped_at(copy, 0));
        self.until("the source accepts a commit", |world| world.commit(source, progress))?;
        if self.random.chance(1, 5) {
            // The new copy has the same id, and so the same folder in the store.
            self.until("the topic is deleted", |world| world.delete_topic(copy))?;
            self.until("it is copied again", |world| {
                Ok(world.state().filter(|state| *state == State::Mirroring))
            })?;
        } else {
            self.act(Action::Rejoin)?;
            self.counts.truncations += 1;
        }
        (0..self.random.range(0, 4)).try_for_each(|_| self.disturb())?;
        self.settle()?;
        // The group has missed what the source got and purged meanwhile. Until that is accepted, a promotion waits.
        if is_purged && self.has_local_reader && self.image(copy).partition_mirror(TOPIC, 0).loss().is_some()
        {
            self.act(Action::Resume { truncate: false, accept_loss: true })?;
        }
        let start = self.leader_log(copy, 0).expect("it has settled").ends.log_start.0;
        let offset = self.committed(copy)?;
        if offset > progress.max(start) {
            return broken(
                "a group forgets what it has read in a rehearsal",
                format!("{offset} here, {progress} at the source"),
            );
        }
        Ok(())
    }

    /// Sometimes waits until the last records are uploaded, or only in the store.
    pub(super) fn let_uploads_run(&mut self) -> Checked {
        if !self.is_tiered {
            return Ok(());
        }
        let ms = *self.random.pick(&[0, 500, 2000]);
        self.pass(ms)
    }
}
