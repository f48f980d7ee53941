//! What happens in a run, and what must hold after each part of it.

use metadata::image::ResourceType;
use reports::mirrors::{
    Action, MirrorCommand, PartitionChange, PartitionState, State, TopicCommand, command_configs,
};

use super::check::header;
use super::{Checked, TOPIC, World, broken};
use crate::cluster::plan::port;

const RESUME: Action = Action::Resume { truncate: false, accept_loss: false };

impl World {
    pub(super) fn play(&mut self) -> Checked {
        self.connect(0).and_then(|()| self.connect(1))?;
        self.until("the topic is created", |world| world.create_topic(0))?;
        self.write(4)?;
        if self.random.chance(1, 3) {
            self.trim()?;
        }
        if self.is_name_taken {
            self.until("the local topic is created", |world| world.create_topic(1))?;
        }
        self.create_mirror("forward")?;
        if self.is_name_taken {
            self.race_the_replacement()?;
        }
        self.until("the topic is discovered", |world| Ok(world.state()))?;
        self.work()?;
        self.heal()?;
        match self.random.below(10) {
            0 => return self.recreate(),
            // A tiered source may get the records back from its store.
            1..=3 if self.brokers(0) == 2 && !self.is_tiered => self.lose_records_at_the_source()?,
            4 | 5 => self.trim().and_then(|()| self.settle())?,
            6 | 8 => self.overtake()?,
            7 => {
                self.partitions += 1;
                self.until("a partition is added", Self::create_partitions)?;
                self.write(4).and_then(|()| self.settle())?;
            }
            _ => {}
        }
        if self.is_rehearsed {
            self.rehearse()?;
        }
        self.stop()?;
        if self.random.chance(1, 2) {
            self.reverse()?;
            if self.is_rehearsed && self.random.chance(1, 3) {
                self.rehearse()?;
            }
            self.stop()?;
        }
        Ok(())
    }

    fn create_mirror(&mut self, name: &str) -> Checked {
        let servers: Vec<_> =
            (1..=self.brokers(self.source)).map(|place| format!("127.0.0.1:{}", port(place))).collect();
        let fetch_bytes = *self.random.pick(&["100", "100000"]);
        let settings = [
            ("bootstrap.servers", &*servers.join(",")),
            ("fetch.max.bytes", fetch_bytes),
            ("fetch.wait.max.ms", "400"),
            ("promote.idle.ms", "100"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let commands = [(name, MirrorCommand::Create { settings: settings.into(), started: None })];
        self.mirror = name.to_owned();
        self.until("the mirror is created", |world| {
            world.command(ResourceType::Broker, command_configs(&commands))?;
            Ok(world.image(world.copy()).mirror(name).map(drop))
        })
    }

    pub(super) fn act(&mut self, action: Action) -> Checked {
        self.note(format_args!("{action:?}"));
        self.until("the controller accepts the action", |world| {
            world.command(ResourceType::Topic, command_configs(&[TopicCommand::Act(action)]))
        })
    }

    /// Uses the source, without waiting for it to be available.
    pub(super) fn write(&mut self, steps: i64) -> Checked {
        for _ in 0..steps {
            let index = self.random.below(self.partitions as u64) as i32;
            match self.random.below(6) {
                0 => {
                    self.transactions.push((index, 5000 + self.next_value));
                    self.produce(self.source, index, Some(5000 + self.next_value))?;
                }
                1 => self.end_transaction()?,
                _ => {
                    if let (0, Some(offset)) = (index, self.produce(self.source, index, None)?) {
                        self.commit(self.source, offset + 1)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn write_each(&mut self) -> Checked {
        (0..self.partitions).try_for_each(|index| {
            self.until("the source accepts records", |world| world.produce(world.source, index, None))
                .map(drop)
        })
    }

    pub(super) fn disturb(&mut self) -> Checked {
        let cluster = self.random.below(2) as usize;
        let place = self.random.below(self.brokers(cluster) as u64 + 1) as usize;
        match self.random.below(6) {
            0 | 1 if self.scheduler.clusters[cluster][place].is_up() => self.crash(cluster, place),
            2 => self.link.is_cut.set(!self.link.is_cut.get()),
            _ => self.start_all(cluster)?,
        }
        let ms = *self.random.pick(&[0, 1, 3, 20, 300, 1200]);
        self.pass(ms)
    }

    fn work(&mut self) -> Checked {
        for _ in 0..self.random.range(2, 8) {
            self.write(3)?;
            self.disturb()?;
            self.check_copies()?;
        }
        let sequences = self.producers[self.copy()].sequences.clone();
        if self.produce(self.copy(), 0, None)?.is_some() {
            return broken("a mirror topic is read-only", self.describe());
        }
        self.producers[self.copy()].sequences = sequences;
        Ok(())
    }

    /// Waits until the copy equals the source.
    pub(super) fn settle(&mut self) -> Checked {
        self.heal()?;
        self.until("the copy equals the source", |world| {
            Ok((world.state() == Some(State::Mirroring)
                && world.equals(world.copy(), world.source)
                && world.equals(world.source, world.source))
            .then_some(()))
        })?;
        self.check_store()?;
        self.check_copies()
    }

    /// Deletes records at the source, possibly up to the middle of a batch.
    fn trim(&mut self) -> Checked {
        self.until("the source is in sync", |world| {
            Ok(world.equals(world.source, world.source).then_some(()))
        })?;
        let end = self.leader_log(self.source, 0).map_or(0, |log| log.ends.high_watermark.0);
        let offset = self.random.range(0, end);
        self.until("records are deleted", |world| world.delete_records(world.source, offset))
    }

    fn copies(&self) -> Vec<Option<Vec<bytes::Bytes>>> {
        (0..self.partitions).map(|index| Some(self.leader_log(self.copy(), index)?.batches)).collect()
    }

    fn overtake(&mut self) -> Checked {
        self.settle()?;
        self.act(Action::Pause)?;
        self.pass(1000)?;
        let before = self.leader_log(1, 0).expect("it has settled").ends.log_end.0;
        let has_reader = self.random.chance(1, 3);
        if has_reader {
            self.has_local_reader = true;
            self.until("the copy accepts a commit", |world| world.commit_as("local", 1, before))?;
        }
        self.end_transaction()?;
        self.write_each()?;
        let start = self.until("the source accepts records", |world| world.produce(0, 0, None))?;
        self.until("records are deleted", |world| world.delete_records(0, start))?;
        self.act(RESUME)?;
        self.disturb().and_then(|()| self.settle())?;
        let stored = self.image(1).partition_mirror(TOPIC, 0);
        if stored.missed_offsets() != start - before || stored.loss().is_some() != has_reader {
            return broken(
                "missed records are counted, and are a loss only to a group of this cluster",
                format!("{before} to {start}, with a reader: {has_reader}; {stored:?}"),
            );
        }
        if has_reader {
            self.act(Action::Resume { truncate: false, accept_loss: true })?;
        }
        Ok(())
    }

    /// Waits until all partitions have failed, with the records that they had.
    fn expect_failure(&mut self, before: &[Option<Vec<bytes::Bytes>>]) -> Checked {
        self.until("the partitions fail", |world| {
            if world.copies() != before {
                return broken("another history never changes the copy", world.describe());
            }
            let reports = world.scheduler.clusters[1]
                .iter()
                .filter_map(|machine| Some(machine.node()?.broker().mirrors().reports()));
            let failed = reports.map(|all| {
                all.iter()
                    .flat_map(|one| &one.partitions)
                    .filter(|one| one.state == PartitionState::Failed)
                    .count()
            });
            Ok((failed.sum::<usize>() == world.partitions as usize).then_some(()))
        })
    }

    fn recreate(&mut self) -> Checked {
        self.settle()?;
        let before = self.copies();
        self.link.is_cut.set(self.random.chance(1, 2));
        self.until("the topic is deleted", |world| world.delete_topic(0))?;
        self.until("the topic is created", |world| world.create_topic(0))?;
        (0..15).try_for_each(|_| self.write_each())?;
        self.heal()?;
        self.pass(2500)?;
        self.expect_failure(&before)
    }

    fn lose_records_at_the_source(&mut self) -> Checked {
        // A restarted controller may still fence the broker that is to take over.
        self.pass(2500)?;
        self.settle()?;
        self.crash(0, 2);
        self.write_each()?;
        self.until("the last records are copied", |world| Ok(world.equals(1, 0).then_some(())))?;
        let before = self.copies();
        self.link.is_cut.set(self.random.chance(1, 2));
        self.crash(0, 1);
        self.start(0, 2)?;
        self.until("the stale replica leads", |world| {
            world.elect_uncleanly()?;
            Ok((0..world.partitions).all(|index| world.leader(0, TOPIC, index) == Some((0, 2))).then_some(()))
        })?;
        (0..self.random.range(0, 4)).try_for_each(|_| self.write_each())?;
        self.heal()?;
        self.expect_failure(&before)?;
        self.act(Action::Resume { truncate: true, accept_loss: false })?;
        self.counts.truncations += 1;
        self.disturb().and_then(|()| self.settle())
    }

    pub(super) fn stop(&mut self) -> Checked {
        let (is_planned, source, copy) = (self.random.chance(1, 2), self.source, self.copy());
        self.work()?;
        self.start_all(copy)?;
        if is_planned {
            self.start_all(source)?;
            self.until("the transactions end", |world| {
                world.end_transaction().map(|()| world.transactions.is_empty().then_some(()))
            })?;
            self.write_each()?;
            let last = self.until("the source accepts records", |world| world.produce(source, 0, None))?;
            self.until("the source accepts a commit", |world| world.commit(source, last + 1))?;
        }
        self.act(if is_planned { Action::Promote } else { Action::Failover })?;
        (0..self.random.range(0, 3)).try_for_each(|_| self.disturb())?;
        if is_planned { self.heal() } else { self.start_all(copy) }?;
        self.until("the topic becomes writable", |world| {
            Ok((world.state() == Some(State::Stopped)).then_some(()))
        })?;
        self.counts.stops += 1;
        self.disturb().and_then(|()| self.heal())?;
        self.until("the replicas agree", |world| {
            Ok((world.equals(copy, copy) && world.equals(source, source)).then_some(()))
        })?;
        self.check_stopped(is_planned)?;
        self.check_writable()
    }

    pub(super) fn stopped_at(&self, cluster: usize, index: i32) -> i64 {
        self.image(cluster).partition_mirror(TOPIC, index).stopped_at.expect("the topic has stopped")
    }

    fn check_stopped(&mut self, is_planned: bool) -> Checked {
        for index in 0..self.partitions {
            let [source, copy] = [self.source, self.copy()]
                .map(|cluster| self.leader_log(cluster, index).expect("the replicas agree"));
            let end = self.stopped_at(self.copy(), index);
            let (copied, own) = copy
                .batches
                .split_at(copy.batches.partition_point(|batch| header(batch).base_offset().0 < end));
            let expected =
                source.batches.iter().filter(|batch| is_planned || header(batch).base_offset().0 < end);
            // A copy that begins inside a batch has it only once it has fetched.
            if !(expected.eq(copied) || (!is_planned && end == source.ends.log_start.0))
                || !own.iter().all(|batch| header(batch).attributes().is_control())
            {
                return broken(
                    "a stop loses only what it reports",
                    format!("partition {index} stopped at {end}: {}", self.describe()),
                );
            }
            let is_open = |(place, batch): &(usize, &bytes::Bytes)| {
                let (batch, mut later) = (header(batch), copied[*place..].iter().map(header));
                batch.attributes().is_transactional()
                    && !later
                        .any(|one| one.producer_id() == batch.producer_id() && one.attributes().is_control())
            };
            let open =
                copied.iter().enumerate().find(is_open).map(|(_, batch)| header(batch).base_offset().0);
            let reported = self.image(self.copy()).partition_mirror(TOPIC, index).aborted_from;
            if open.is_some_and(|open| reported.is_none_or(|reported| reported > open)) {
                return broken(
                    "aborted transactions are reported",
                    format!("partition {index}: {reported:?}, not {open:?}"),
                );
            }
            if copy.ends.last_stable < copy.ends.log_end {
                return broken("no transaction stays open", self.describe());
            }
        }
        let (source, copy, end) =
            (self.committed(self.source)?, self.committed(self.copy())?, self.stopped_at(self.copy(), 0));
        if copy > end || (is_planned && copy != source) {
            return broken(
                "the group continues where it was",
                format!("{source} at the source, {copy} in a copy that ends at {end}"),
            );
        }
        Ok(())
    }

    fn check_writable(&mut self) -> Checked {
        let copy = self.copy();
        for index in 0..self.partitions {
            // A tiered leader that has restarted first compares its log with the store.
            let offset = self.until("the former copy accepts a first batch", |world| {
                world.producers[copy].sequences.remove(&index);
                world.produce(copy, index, None)
            })?;
            let value = self.last_value();
            let last = self.leader_log(copy, index).and_then(|mut log| log.batches.pop());
            if !last.is_some_and(|last| {
                header(&last).base_offset().0 == offset && String::from_utf8_lossy(&last).contains(&value)
            }) {
                return broken(
                    "a producer whose id the source also used can write",
                    format!("{value} at {offset}: {}", self.describe()),
                );
            }
        }
        let progress = self.stopped_at(copy, 0) + 1;
        self.until("the copy accepts a commit", |world| world.commit(copy, progress))?;
        for late in self.link.commits.take().iter().rev().take(2) {
            self.send(reports::mirrors::CLIENT_ID, self.coordinator(copy), i16::MAX, late)?;
        }
        match self.committed(copy)? {
            offset if offset == progress => Ok(()),
            offset => {
                broken("a late commit of the mirror is fenced", format!("{offset} replaced {progress}"))
            }
        }
    }

    fn reverse(&mut self) -> Checked {
        let steps = self.random.range(0, 6);
        self.write(steps)?;
        self.let_uploads_run()?;
        self.record_history();
        self.source = 1;
        self.transactions.clear();
        self.write(steps)?;
        self.create_mirror("back")?;
        let image = self.image(1);
        let id = image.topic_by_name(TOPIC).expect("it exists").id.to_string();
        let stop_epoch =
            image.topic_mirror(TOPIC).and_then(|topic| topic.stop).expect("it has stopped").leader_epoch;
        let mut commands = vec![TopicCommand::Reverse { mirror: self.mirror.clone(), id, stop_epoch }];
        commands.extend((0..self.partitions).map(|index| {
            TopicCommand::Partition(index, PartitionChange::TruncateTo(self.stopped_at(1, index)))
        }));
        self.until("the topic is reversed", |world| {
            world.command(ResourceType::Topic, command_configs(&commands)).map(|_| world.state())
        })?;
        self.counts.truncations += 1;
        (0..self.random.range(0, 3)).try_for_each(|_| self.disturb())?;
        self.settle()
    }
}
