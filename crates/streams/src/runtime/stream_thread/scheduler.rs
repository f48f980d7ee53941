//! Processes the buffered records of a thread's tasks in event-time order.
//!
//! Invariant: the output of a merged stage reaches the producer in the order in which its records were processed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{ActiveTask, Worker, now};
use crate::error::Result;
use crate::runtime::event_time_order::Stage;
use crate::runtime::repartition_in_flight::InFlight;
use crate::runtime::task_idling::{BACKLOG_AGE, Gate, Policy};
use crate::task::TaskId;

/// A task's records are sent once its outbox has this many. The number is small, so that the allocator can reuse their
/// memory at once.
const OUTBOX_RECORDS_MAX: usize = 4;

/// A turn starts no further record after this time.
pub(super) const SLICE: Duration = Duration::from_millis(25);

/// How far in event time new records may run ahead of the records that are in a loop of topics. Each advance by this
/// much costs a round trip through the loop.
const LOOP_LEAD_MS: i64 = 1000;

/// The time slice of one turn.
pub(super) struct Turn {
    deadline: Instant,
    pub(super) is_over: bool,
    /// Whether the next turn should start without waiting for new records.
    pub(super) has_more: bool,
    /// Which task is stepped first. The value differs from turn to turn.
    pub(super) rotation: usize,
}

impl Turn {
    pub(super) fn new(deadline: Instant, rotation: usize) -> Self {
        Self { deadline, is_over: false, has_more: false, rotation }
    }

    /// Ends the turn if its deadline has passed. Called after each record.
    pub(super) fn check(&mut self) {
        self.is_over = Instant::now() >= self.deadline;
    }
}

/// Shares the turns among the groups of merged tasks, so that a slow one cannot starve the others.
#[derive(Default)]
pub(super) struct Schedule {
    /// The group that used up the last turn, as its stage's index and its first task. The next turn skips the groups
    /// up to this one.
    resume_after: Option<(usize, TaskId)>,
    pub(super) has_more: bool,
    rounds: usize,
}

/// How far this thread's tasks of a stage have come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// The timestamp of the next record that the stage's tasks will process, as far as it is known.
    watermark: i64,
    /// The timestamp of the last record that the stage has processed.
    last_timestamp: i64,
    /// When this stage or one upstream last had a backlog.
    backlog_at: Option<Instant>,
    /// Records from this timestamp on wait until the loop has returned the earlier ones.
    loop_horizon: i64,
    /// Whether the loop has returned all records before `loop_horizon`, and no record has entered the loop since.
    is_loop_empty: bool,
    /// The recent average time to forward the result of an async call.
    pub(super) forward_time: Duration,
}

impl Progress {
    pub(super) fn had_backlog_within(&self, time: Duration) -> bool {
        self.backlog_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Returns whether a stage that waits for its loop may process a record now.
    fn admit_to_loop(&mut self, timestamp: i64, is_looped: bool) -> bool {
        if !is_looped && timestamp >= self.loop_horizon {
            if !self.is_loop_empty {
                return false;
            }
            self.loop_horizon = timestamp.saturating_add(LOOP_LEAD_MS);
        }
        self.is_loop_empty = false;
        true
    }
}

impl Worker {
    /// Returns the tasks of a stage.
    pub(super) fn of_stage<'a>(
        tasks: &'a mut BTreeMap<TaskId, ActiveTask>,
        stage: &Stage,
    ) -> Vec<&'a mut ActiveTask> {
        let id = |partition| TaskId { subtopology: stage.subtopology, partition };
        tasks.range_mut(id(0)..=id(i32::MAX)).map(|(_, running)| running).collect()
    }

    /// Processes buffered records for one turn, stage by stage, with writers before their readers.
    pub(super) async fn process_stages(&mut self) -> Result<()> {
        self.open_topics.clear();
        self.own.values_mut().for_each(InFlight::end_batch);
        let skipped = self.schedule.resume_after.take();
        self.schedule.rounds += usize::from(skipped.is_none());
        let mut turn = Turn::new(Instant::now() + SLICE, self.schedule.rounds);

        for (index, stage) in self.stages.clone().iter().enumerate() {
            self.progress[stage.subtopology].is_loop_empty =
                stage.waits_for_loop && self.is_loop_empty(stage);
            let mut tasks = std::mem::take(&mut self.tasks);
            let mut stage_tasks = Self::of_stage(&mut tasks, stage);
            let result = self.process_stage((index, stage), &mut stage_tasks, skipped, &mut turn).await;
            stage_tasks.into_iter().for_each(|running| self.report(running));
            self.tasks = tasks;
            result?;
        }

        self.schedule.has_more = turn.has_more || turn.is_over || skipped.is_some();
        Ok(())
    }

    /// Returns whether this thread has processed all records before the horizon that are in a loop.
    fn is_loop_empty(&self, stage: &Stage) -> bool {
        let horizon = self.progress[stage.subtopology].loop_horizon;
        let is_empty = |running: &ActiveTask, loop_inputs: &BTreeSet<String>| {
            let mut inputs =
                running.inputs.iter().enumerate().filter(|(_, input)| loop_inputs.contains(&*input.topic));
            !running.task.has_pending()
                && inputs.all(|(index, input)| {
                    match (running.task.head_timestamp(index), self.own.get(&*input.topic)) {
                        // An operator may have given the record a timestamp beyond the horizon.
                        (Some(head), _) => head >= horizon,
                        (None, sent) => {
                            self.consumer.lag(input) == Some(0)
                                && sent.is_none_or(|sent| {
                                    !sent.has_unacknowledged() && !sent.has_unread(input.partition.0)
                                })
                        }
                    }
                })
        };

        self.stages.iter().filter(|stage| !stage.loop_inputs.is_empty()).all(|stage| {
            let mut tasks = self.tasks.values().filter(|running| running.id.subtopology == stage.subtopology);
            tasks.all(|running| is_empty(running, &stage.loop_inputs))
        })
    }

    /// Processes the buffered records and the punctuations of one stage, and updates the stage's [`Progress`]. `index`
    /// is the stage's position in the plan. The groups of merged tasks up to `skipped`, which used up the previous
    /// turn, process no records in this one.
    async fn process_stage(
        &mut self,
        (index, stage): (usize, &Stage),
        tasks: &mut [&mut ActiveTask],
        skipped: Option<(usize, TaskId)>,
        turn: &mut Turn,
    ) -> Result<()> {
        let start = Instant::now();
        let upstream_backlog =
            stage.writers.values().flatten().filter_map(|id| self.progress[*id].backlog_at).max();
        let policy = Policy {
            idle: self.shared.options.max_task_idle,
            delays_replays: stage.is_time_sensitive,
            since_upstream_backlog: upstream_backlog.map_or(Duration::MAX, |at| start - at),
            now_ms: now(),
        };

        let mut has_backlog = false;
        for running in &mut *tasks {
            has_backlog |= self.observe_arrivals(running, start);
        }

        // The watermark is the timestamp of the next record that the stage will process, as far as it is known.
        let mut watermark = i64::MAX;
        for merged in tasks.chunks_mut(stage.merged_tasks()) {
            let group = Some((index, merged[0].id));
            // A group without time still reports its watermark.
            let (mut no_time, has_time) = (Turn { is_over: true, ..*turn }, group > skipped && !turn.is_over);
            let turn = if has_time { &mut *turn } else { &mut no_time };
            watermark = watermark.min(self.merge(stage, merged, &policy, start, turn).await?);
            if merged[0].task.is_pipelined() {
                self.step_pipelines(stage, merged, u64::MAX, turn).await?;
            }
            if has_time && turn.is_over {
                self.schedule.resume_after = group;
            }
        }

        // Account for async calls in flight, run the wall-clock punctuations, and send the remaining output.
        for running in tasks {
            // A record in flight counts as unprocessed.
            if let Some((timestamp, admitted_at)) = running.task.oldest_pending() {
                watermark = watermark.min(timestamp);
                has_backlog |= policy.now_ms - admitted_at >= BACKLOG_AGE.as_millis() as i64;
            }
            // Changes of a store without a changelog leave no record in the outbox. `advance_clock` returns whether a
            // punctuation has run.
            running.changed |= running.task.advance_clock(policy.now_ms)?
                && running.task.state.stores.iter().any(|store| !store.log().enabled);
            running.changed |= running.task.state.commit_requested || !running.task.state.outbox.is_empty();
            self.send(running).await?;
        }

        let progress = &mut self.progress[stage.subtopology];
        progress.watermark = watermark;
        progress.backlog_at =
            if has_backlog { Some(start) } else { progress.backlog_at.max(upstream_backlog) };
        Ok(())
    }

    /// Notes when the task's buffered records arrived. Returns whether the task has a backlog.
    fn observe_arrivals(&self, running: &mut ActiveTask, now: Instant) -> bool {
        let mut has_backlog = false;
        for (index, (input, arrivals)) in running.inputs.iter().zip(&mut running.arrivals).enumerate() {
            let lag = self.consumer.lag(input);
            has_backlog |= lag.is_none();
            if let Some(buffered) = running.task.buffered_offsets(index) {
                arrivals.observe(buffered.end + lag.unwrap_or(0), now);
                has_backlog |= arrivals.waited(buffered.start, now) >= BACKLOG_AGE;
            }
        }
        has_backlog
    }

    /// Processes the oldest record of these tasks until one must wait or the turn is over. Returns their watermark.
    /// Tasks with async operators only admit their records here.
    async fn merge(
        &mut self,
        stage: &Stage,
        tasks: &mut [&mut ActiveTask],
        policy: &Policy,
        now: Instant,
        turn: &mut Turn,
    ) -> Result<i64> {
        // The gate says what the tasks' empty inputs may still deliver: records that are not fetched yet (`Lagging`),
        // records from some timestamp on (`Watermark`), or nothing, because no input is empty (`Open`).
        let mut gate = tasks.iter().map(|running| self.gate(stage, running)).min().unwrap_or(Gate::Open);

        // The heap holds each task's next timestamp. The task with the oldest record runs until another task's record
        // is older.
        let mut heads: BinaryHeap<_> = tasks
            .iter()
            .enumerate()
            .filter_map(|(index, running)| Some(Reverse((running.task.peek()?.timestamp, index))))
            .collect();

        let (mut processed, mut waiting) = (0, None);
        while waiting.is_none()
            && let Some(Reverse((_, index))) = heads.pop()
        {
            let running = &mut *tasks[index];
            let until = heads.peek().map_or(i64::MAX, |Reverse((timestamp, _))| *timestamp);
            while let Some(next) = running.task.peek() {
                if next.timestamp > until {
                    heads.push(Reverse((next.timestamp, index)));
                    break;
                }

                let is_looped =
                    stage.waits_for_loop && stage.loop_inputs.contains(&*running.inputs[next.input].topic);
                // A record that returns from the loop is older than any record that is still to come from another
                // input.
                let own_gate = if is_looped && gate != Gate::Lagging { Gate::Open } else { gate };
                if turn.is_over
                    || running.task.is_pipelined() && !running.task.can_admit()
                    || !policy.admits(own_gate, next.timestamp, || {
                        running.arrivals[next.input].waited(next.offset, now)
                    })
                {
                    waiting = Some(next.timestamp);
                    break;
                }

                // In a stage that reads its own output again, a new record must not run ahead of those that are still
                // in that loop. `idle` is `None` if `max.task.idle.ms` is -1, and then nothing waits.
                if stage.waits_for_loop
                    && policy.idle.is_some()
                    && !self.progress[stage.subtopology].admit_to_loop(next.timestamp, is_looped)
                {
                    // A commit sends the records without lingering, and makes those of a transaction visible.
                    running.task.state.commit_requested |=
                        self.own.values().any(InFlight::has_unacknowledged);
                    waiting = Some(next.timestamp);
                    break;
                }

                if running.task.is_pipelined() {
                    self.sequence += 1;
                    running.task.admit(policy.now_ms, self.sequence)?;
                } else {
                    running.changed = true;
                    running.task.process(policy.now_ms)?;
                    processed += 1;
                    turn.check();
                }

                self.progress[stage.subtopology].last_timestamp = next.timestamp;

                // If this record was the last one buffered for its input, that input may now close the gate.
                if running.task.buffered_offsets(next.input).is_none() {
                    gate = gate.min(self.gate(stage, running));
                }
                if running.task.state.outbox.len() >= OUTBOX_RECORDS_MAX {
                    self.send(running).await?;
                }
            }
            self.send(running).await?;
        }

        self.shared.metrics.processed.fetch_add(processed, Ordering::Relaxed);

        // The watermark is the timestamp of the record that has to wait, or the earliest that an empty input may
        // deliver. For a lagging input that is unknown. A merged stage runs in timestamp order, so it reports its last
        // timestamp, and any other reports 0.
        Ok(waiting.unwrap_or(i64::MAX).min(match gate {
            Gate::Lagging if stage.is_merged => self.progress[stage.subtopology].last_timestamp,
            Gate::Lagging => 0,
            Gate::Watermark(watermark) => watermark,
            Gate::Open => i64::MAX,
        }))
    }

    /// Returns what the task's empty inputs may still deliver. Inputs from a loop are not waited for.
    fn gate(&self, stage: &Stage, running: &ActiveTask) -> Gate {
        let empty = running.inputs.iter().enumerate().filter(|(index, input)| {
            running.task.buffered_offsets(*index).is_none() && !stage.loop_inputs.contains(&*input.topic)
        });
        let gates = empty.map(|(_, input)| {
            let sent = self.own.get(&*input.topic);
            if self.consumer.lag(input) != Some(0)
                || sent.is_some_and(|sent| sent.has_unread(input.partition.0))
            {
                return Gate::Lagging;
            }
            let upstream =
                stage.writers.get(&*input.topic).into_iter().flatten().map(|id| self.progress[*id].watermark);
            Gate::Watermark(upstream.fold(sent.map_or(i64::MAX, InFlight::watermark), i64::min))
        });
        gates.min().unwrap_or(Gate::Open)
    }

    /// Publishes a task's counts of late and dropped records.
    pub(super) fn report(&self, running: &mut ActiveTask) {
        if running.task.state.late > 0 {
            (self.shared.options.on_late)(std::mem::take(&mut running.task.state.late));
        }
        self.shared.metrics.report_dropped(&running.task, &mut running.dropped);
    }

    /// Pauses the inputs whose buffers are full, and resumes the others.
    pub(super) fn pause_full_inputs(&mut self) -> Result<()> {
        for running in self.tasks.values() {
            for (input, (_, _, buffered)) in running.inputs.iter().zip(running.task.waiting()) {
                if buffered > self.shared.options.buffered_records {
                    if self.paused.insert(input.clone()) {
                        self.consumer.pause(std::slice::from_ref(input))?;
                    }
                } else if self.paused.remove(input) {
                    self.consumer.resume(std::slice::from_ref(input))?;
                }
            }
        }
        Ok(())
    }
}
