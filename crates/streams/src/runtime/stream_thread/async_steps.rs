//! Advances the pipelines of tasks with async operators, and drains them for a commit.
//!
//! Invariant: merged tasks write a topic in the order in which their records were admitted.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::scheduler::{SLICE, Turn};
use super::{ActiveTask, RECHECK, Worker, now};
use crate::error::Result;
use crate::runtime::event_time_order::Stage;
use crate::task::{Limits, Step};

/// The processing time that a commit should have to spend on records that are partly processed.
const DRAIN_TIME: Duration = Duration::from_millis(200);

impl Worker {
    /// Steps the pipelines of tasks that are merged with each other, until all of them wait or the turn is over. Only
    /// records with a sequence number up to `through` are stepped.
    pub(super) async fn step_pipelines(
        &mut self,
        stage: &Stage,
        tasks: &mut [&mut ActiveTask],
        through: u64,
        turn: &mut Turn,
    ) -> Result<()> {
        let (mut fronts, mut stepped, now) = (Vec::new(), true, now());
        while std::mem::take(&mut stepped) {
            // A front is the oldest sequence number that waits at an entry of a pipeline, which is a source or the
            // result of an async operator. `fronts` gets the oldest of all these tasks for each entry.
            fronts.clear();
            for running in &*tasks {
                fronts.resize(running.task.fronts().count(), u64::MAX);
                for (oldest, front) in fronts.iter_mut().zip(running.task.fronts()) {
                    *oldest = front.min(*oldest);
                }
            }

            for index in 0..tasks.len() {
                if turn.is_over {
                    return Ok(());
                }
                // Take turns among the tasks, also when each step uses up a turn of the thread.
                let progress = &mut self.progress[stage.subtopology];
                let running = &mut *tasks[(turn.rotation + index) % tasks.len()];

                // Limit the partly processed records to what a commit could finish within `DRAIN_TIME`, over all
                // inputs.
                let drain_cost = progress.forward_time.as_nanos().max(1) * self.owners.len().max(1) as u128;
                let unfinished_max =
                    usize::try_from(DRAIN_TIME.as_nanos() / drain_cost).unwrap_or(usize::MAX);

                running.task.state.now = now;
                let began = Instant::now();
                match running.task.step(&Limits { through, fronts: &fronts, unfinished_max })? {
                    None => continue,
                    Some(Step::Read) => _ = self.shared.metrics.processed.fetch_add(1, Ordering::Relaxed),
                    Some(Step::Forwarded) => {
                        let took = began.elapsed();
                        let average =
                            if progress.forward_time.is_zero() { took } else { progress.forward_time };

                        // This is a moving average, in which the new sample has a weight of 1/8.
                        progress.forward_time = (average * 7 + took) / 8;
                    }
                }

                running.changed = true;
                stepped = true;
                turn.has_more = true;
                self.send(running).await?;
                turn.check();
            }
        }
        Ok(())
    }

    /// Finishes the records that are partly processed. Queries are answered meanwhile.
    pub(super) async fn drain(&mut self) -> Result<()> {
        loop {
            let (mut turn, mut is_drained) = (Turn::new(Instant::now() + SLICE, 0), true);
            let mut tasks = std::mem::take(&mut self.tasks);
            let stepped: Result<()> = async {
                for stage in self.stages.clone().iter() {
                    let mut stage_tasks = Self::of_stage(&mut tasks, stage);
                    for merged in stage_tasks.chunks_mut(stage.merged_tasks()) {
                        // A record may have to wait for older ones of the other tasks. So all merged tasks must finish
                        // up to the highest sequence number that has had an effect. A front is the oldest number that
                        // still waits.
                        let through =
                            merged.iter().map(|running| running.task.effects_through()).max().unwrap_or(0);
                        let is_done =
                            |running: &&mut ActiveTask| running.task.fronts().all(|front| front > through);
                        if !merged.iter().all(is_done) {
                            is_drained = false;
                            self.step_pipelines(stage, merged, through, &mut turn).await?;
                        }
                    }
                }
                Ok(())
            }
            .await;
            self.tasks = tasks;
            stepped?;

            if is_drained {
                return Ok(());
            }

            self.membership.record_poll();
            self.answer_queries(None);

            // No step was possible, so wait for an async call to complete. A timeout only repeats the check.
            if !turn.has_more {
                let _ = tokio::time::timeout(RECHECK, self.completed_calls.notified()).await;
            }
        }
    }
}
