//! Processes the buffered records of a thread's tasks in event-time order.
//!
//! Invariant: the output of a merged stage reaches the producer in the order in which its records were processed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{Running, Worker, now};
use crate::error::Result;
use crate::runtime::event_time_order::Stage;
use crate::runtime::repartition_in_flight::InFlight;
use crate::runtime::task_idling::{BACKLOG_AGE, Gate, Policy};
use crate::task::TaskId;

/// The most records that a task buffers before they are sent.
const OUTBOX: usize = 1000;

/// How far this thread's tasks of a stage have come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// The timestamp of the next record that they will process, as far as it is known.
    watermark: i64,
    last_timestamp: i64,
    /// When this stage or one upstream last had a backlog.
    backlog_at: Option<Instant>,
}

impl Worker {
    pub(super) async fn process_stages(&mut self) -> Result<()> {
        self.own.values_mut().for_each(InFlight::end_batch);
        for stage in self.stages.clone().iter() {
            let id = |partition| TaskId { subtopology: stage.subtopology, partition };
            let mut tasks = std::mem::take(&mut self.tasks);
            let mut own: Vec<_> = tasks.range_mut(id(0)..=id(i32::MAX)).map(|(_, running)| running).collect();
            let result = self.process_stage(stage, &mut own).await;
            own.into_iter().for_each(|running| self.report(running));
            self.tasks = tasks;
            result?;
        }
        Ok(())
    }

    async fn process_stage(&mut self, stage: &Stage, tasks: &mut [&mut Running]) -> Result<()> {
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
        let mut watermark = i64::MAX;
        for merged in tasks.chunks_mut(if stage.is_merged { usize::MAX } else { 1 }) {
            watermark = watermark.min(self.merge(stage, merged, &policy, start).await?);
        }
        for running in tasks {
            running.task.settle(false)?;
            running.task.advance_clock(policy.now_ms)?;
            running.changed |= !running.task.state.outbox.is_empty();
            self.send(running).await?;
        }
        let progress = &mut self.progress[stage.subtopology];
        progress.watermark = watermark;
        progress.backlog_at =
            if has_backlog { Some(start) } else { progress.backlog_at.max(upstream_backlog) };
        Ok(())
    }

    /// Returns whether the task has a backlog.
    fn observe_arrivals(&self, running: &mut Running, now: Instant) -> bool {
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

    /// Processes the oldest record of these tasks until one must wait. Returns their watermark.
    async fn merge(
        &mut self,
        stage: &Stage,
        tasks: &mut [&mut Running],
        policy: &Policy,
        now: Instant,
    ) -> Result<i64> {
        let mut gate = tasks.iter().map(|running| self.gate(stage, running)).min().unwrap_or(Gate::Open);
        let mut heads: BinaryHeap<_> = tasks
            .iter()
            .enumerate()
            .filter_map(|(index, running)| Some(Reverse((running.task.peek()?.timestamp, index))))
            .collect();
        let (mut processed, mut waiting) = (0, i64::MAX);
        while waiting == i64::MAX
            && let Some(Reverse((_, index))) = heads.pop()
        {
            let running = &mut *tasks[index];
            let until = heads.peek().map_or(i64::MAX, |Reverse((timestamp, _))| *timestamp);
            while let Some(next) = running.task.peek() {
                if next.timestamp > until {
                    heads.push(Reverse((next.timestamp, index)));
                    break;
                }
                if !policy
                    .admits(gate, next.timestamp, || running.arrivals[next.input].waited(next.offset, now))
                {
                    waiting = next.timestamp;
                    break;
                }
                running.changed = true;
                running.task.process(policy.now_ms)?;
                processed += 1;
                self.progress[stage.subtopology].last_timestamp = next.timestamp;
                if running.task.buffered_offsets(next.input).is_none() {
                    gate = gate.min(self.gate(stage, running));
                }
                if running.task.state.outbox.len() >= OUTBOX {
                    self.send(running).await?;
                }
            }
            self.send(running).await?;
        }
        self.shared.metrics.processed.fetch_add(processed, Ordering::Relaxed);
        Ok(waiting.min(match gate {
            Gate::Lagging if stage.is_merged => self.progress[stage.subtopology].last_timestamp,
            Gate::Lagging => 0,
            Gate::Watermark(watermark) => watermark,
            Gate::Open => i64::MAX,
        }))
    }

    fn gate(&self, stage: &Stage, running: &Running) -> Gate {
        let empty = running
            .inputs
            .iter()
            .enumerate()
            .filter(|(index, _)| running.task.buffered_offsets(*index).is_none());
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
    fn report(&self, running: &mut Running) {
        if running.task.state.late > 0 {
            (self.shared.options.on_late)(std::mem::take(&mut running.task.state.late));
        }
        for (node, dropped) in running.task.state.dropped.iter().enumerate() {
            if *dropped != running.dropped[node] {
                self.shared.metrics.dropped(&running.task.plan.names[node], dropped - running.dropped[node]);
                running.dropped[node] = *dropped;
            }
        }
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
