//! Takes one case through its schedule.

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, SystemTime};

use testkit::Deadline;

use super::cluster::{Cluster, Offsets};
use super::compare::compare;
use super::input::{self, Input};
use super::instance::{Instance, LOG, Launch, PROGRESS, state_directory};
use super::model;
use super::plan::{Boundary, Event, Phase, Plan};
use crate::node::Node;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const HOUR_MS: u64 = 3_600_000;
const COMMIT_INTERVAL_MS: u64 = 100;
/// The number of state directories, and thus the most instances at a time.
const SLOTS: usize = 3;

/// Calls `pending` until it no longer names something to wait for.
pub(crate) async fn wait_for(
    interval_ms: u64,
    mut pending: impl AsyncFnMut() -> Result<Option<String>>,
) -> Result<()> {
    let deadline = Deadline::start();
    while let Some(what) = pending().await? {
        if deadline.has_passed() {
            return Err(format!("timed out waiting for {what}").into());
        }
        tokio::time::sleep(Duration::from_millis(interval_ms) + deadline.elapsed() / 50).await;
    }
    Ok(())
}

/// Runs a case. Returns the number of results, if they are right.
pub(crate) fn check(node: &Node, plan: &Plan) -> Result<usize> {
    let phases = input::generate(plan);
    let directory = tempfile::tempdir()?;
    // Windows align with it. It is recent, because retention deletes old records from changelogs.
    let origin = (SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as u64 / HOUR_MS - 2) * HOUR_MS;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let output = runtime.block_on(async {
        let mut run = Run {
            plan,
            servers: node.address(),
            origin: origin as i64,
            directory: directory.path(),
            cluster: Cluster::prepare(&node.address(), plan).await?,
            instances: VecDeque::new(),
            stopped: vec![0],
            step: String::new(),
        };
        let output = run.all(&phases).await.map_err(|error| run.diagnose(&*error));
        run.instances.clear();
        let cleaned = run.cluster.clean_up().await;
        let output = output?;
        cleaned.map(|()| output)
    })?;
    Ok(compare(plan, model::run(plan, &phases).results, output)?)
}

struct Run<'a> {
    plan: &'a Plan,
    servers: String,
    origin: i64,
    directory: &'a Path,
    cluster: Cluster,
    /// Oldest first.
    instances: VecDeque<Instance>,
    /// The slots of the instances that start with the next phase.
    stopped: Vec<usize>,
    /// The current step of the schedule, for diagnostics.
    step: String,
}

impl Run<'_> {
    /// Returns the output's keys and values.
    async fn all(&mut self, phases: &[Vec<Input>]) -> Result<Vec<(String, Option<String>)>> {
        let (mut written, mut output_starts) = (0, Offsets::new());
        if let Some(reset) = self.plan.reset {
            self.step = "before the reset".to_owned();
            written = phases[0].len() * reset.percent / 100;
            self.cluster.write(self.origin, &phases[0][..written]).await?;
            self.start_stopped(COMMIT_INTERVAL_MS)?;
            self.drain().await?;
            self.close_all().await?;
            self.cluster.reset().await?;
            if !reset.keeps_state {
                std::fs::remove_dir_all(state_directory(self.directory, 0))?;
            }
            output_starts = self.cluster.output_ends().await?;
        }
        for (index, (phase, inputs)) in self.plan.phases.iter().zip(phases).enumerate() {
            self.step = format!("phase {index}");
            self.phase(phase, inputs, std::mem::take(&mut written)).await?;
        }
        self.step = "the end".to_owned();
        self.close_all().await?;
        let records = self.cluster.read(&output_starts, &self.cluster.output_ends().await?).await?;
        let text = |bytes: bytes::Bytes| String::from_utf8_lossy(&bytes).into_owned();
        Ok(records
            .into_iter()
            .map(|record| (text(record.key.unwrap_or_default()), record.value.map(text)))
            .collect())
    }

    /// `written` of the inputs are in their topics already.
    async fn phase(&mut self, phase: &Phase, inputs: &[Input], written: usize) -> Result<()> {
        match phase.boundary {
            Boundary::KeepRunning => {}
            Boundary::Close => self.close_all().await?,
            Boundary::Kill => self.kill_all(),
        }
        let before = self.progress();
        self.cluster.write(self.origin, &inputs[written..]).await?;
        let commits = phase.events.iter().all(|(_, event)| *event != Event::KillBeforeCommit);
        self.start_stopped(if commits { COMMIT_INTERVAL_MS } else { HOUR_MS })?;
        let values = inputs.iter().filter(|input| input.topic == 'a' && input.value.is_some()).count();
        for (percent, event) in &phase.events {
            let target = before + values * percent / 100;
            wait_for(5, async || {
                self.instances.iter_mut().try_for_each(Instance::check_alive)?;
                let rest = target.saturating_sub(self.progress());
                Ok((rest > 0).then(|| format!("{rest} more records before {event:?}")))
            })
            .await?;
            self.apply(*event).await?;
        }
        self.drain().await
    }

    async fn apply(&mut self, event: Event) -> Result<()> {
        let is_free = |slot: &usize| self.instances.iter().all(|instance| instance.slot != *slot);
        let free = (0..SLOTS).find(is_free);
        match event {
            Event::Restart | Event::Kill | Event::Failover => {
                let oldest = self.instances.pop_front().unwrap();
                let slot = oldest.slot;
                match event {
                    Event::Restart => oldest.close().await?,
                    _ => drop(oldest),
                }
                let slot = if event == Event::Failover { free } else { Some(slot) };
                slot.map_or(Ok(()), |slot| self.start(slot, COMMIT_INTERVAL_MS))
            }
            Event::KillBeforeCommit => {
                // Lets the producer send. The result must be right however much it has sent.
                tokio::time::sleep(Duration::from_millis(200)).await;
                self.kill_all();
                self.start_stopped(COMMIT_INTERVAL_MS)
            }
            Event::ScaleOut => free.map_or(Ok(()), |slot| self.start(slot, COMMIT_INTERVAL_MS)),
            Event::ScaleIn => {
                if let Some(slot) = free.filter(|_| self.instances.len() == 1) {
                    self.start(slot, COMMIT_INTERVAL_MS)?;
                }
                self.instances.pop_front().unwrap().close().await
            }
        }
    }

    /// Waits until all input is processed and committed.
    async fn drain(&mut self) -> Result<()> {
        let ends = self.cluster.source_ends().await?;
        wait_for(50, async || {
            self.instances.iter_mut().try_for_each(Instance::check_alive)?;
            self.cluster.backlog(&ends).await
        })
        .await
    }

    fn start(&mut self, slot: usize, commit_interval_ms: u64) -> Result<()> {
        self.instances.push_back(Instance::start(&Launch {
            seed: self.plan.seed,
            servers: self.servers.clone(),
            origin: self.origin,
            directory: self.directory.to_owned(),
            slot,
            commit_interval_ms,
        })?);
        Ok(())
    }

    fn start_stopped(&mut self, commit_interval_ms: u64) -> Result<()> {
        std::mem::take(&mut self.stopped)
            .into_iter()
            .try_for_each(|slot| self.start(slot, commit_interval_ms))
    }

    async fn close_all(&mut self) -> Result<()> {
        self.instances.iter_mut().for_each(Instance::request_close);
        while let Some(instance) = self.instances.pop_front() {
            self.stopped.push(instance.slot);
            instance.close().await?;
        }
        Ok(())
    }

    fn kill_all(&mut self) {
        self.stopped.extend(self.instances.drain(..).map(|instance| instance.slot));
    }

    /// How many values the instances have read from the topic `a`, with repeats.
    fn progress(&self) -> usize {
        std::fs::metadata(self.directory.join(PROGRESS)).map_or(0, |file| file.len() as usize)
    }

    fn diagnose(&self, error: &dyn std::error::Error) -> String {
        let log = std::fs::read_to_string(self.directory.join(LOG)).unwrap_or_default();
        let lines: Vec<_> = log.lines().filter(|line| !line.is_empty()).collect();
        let last = lines[lines.len().saturating_sub(5)..].join(" / ");
        format!("{}: {error}; {} records read; the log ends with: {last}", self.step, self.progress())
    }
}
