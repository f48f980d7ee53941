//! Loads like those of production on three nodes: many partitions, small batches, a consumer at the tail, and retention.
//!
//! Both clusters stay up, and take turns after the baseline's warm-up. Each pass has a new topic, or a new
//! [`Floor`].

mod generator;
mod loads;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use base::ids::TopicId;
use clap::ValueEnum;
use client::Admin;
use client::admin::{NewTopic, TopicName};
use tokio::runtime::Runtime;

use self::generator::{LedTopic, Outcome};
pub use self::loads::TrafficLoad;
use crate::args::TrafficArguments;
use crate::batch;
use crate::broker::cluster::Cluster;
use crate::broker::{Contender, Launch};
use crate::cluster::{connect, create, leaders};
use crate::compare::report::{Line, Report, Series};
use crate::control::Control;
use crate::error::{Error, Result, Tried};
use crate::floor::Floor;

/// Segments expire and are deleted within a pass.
const SETTINGS: [(&str, &str); 3] = [
    ("log.retention.check.interval.ms", "5000"),
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "1000"),
];
/// About 4 GB on the three replicas.
const EXPIRING_RECORDS: u64 = 2_500_000;
/// The first writes create the files of each partition.
const LEAD_IN: Duration = Duration::from_secs(2);
const DELETION_TIMEOUT: Duration = Duration::from_secs(300);
const TOPIC_PREFIX: &str = "traffic";

/// One contender's cluster.
struct Site<'a> {
    name: String,
    dir: PathBuf,
    cluster: Cluster,
    admin: Admin,
    runtime: &'a Runtime,
    pass: Duration,
    /// The number of topics that were created.
    topics: u32,
}

/// Runs the loads and returns the report.
///
/// # Errors
/// A cluster does not start, rejects a request, or delivers other records than it has acknowledged.
pub fn traffic(arguments: &TrafficArguments) -> Result<Report> {
    let runtime = Runtime::new().tried(|| "start threads".to_owned())?;
    let contenders = &arguments.contenders;
    let loads = if arguments.only.is_empty() { TrafficLoad::value_variants() } else { &arguments.only };
    let mut sites = vec![Site::start(&contenders.a, arguments, &runtime)?];
    if let Some(baseline) = &contenders.b {
        let mut site = Site::start(baseline, arguments, &runtime)?;
        site.warm_up(loads, Duration::from_secs(60) * arguments.warm_minutes)?;
        sites.push(site);
    }
    let mut lines = Vec::new();
    for load in loads {
        let mut series = [Series::default(), Series::default()];
        let mut limit = Series::default();
        for _ in 0..arguments.rounds {
            if arguments.floor && load.reports_cpu() {
                limit.0.push(measure_floor(*load, arguments)?);
            }
            for (site, series) in sites.iter_mut().zip(&mut series) {
                series.0.push(site.measure(*load)?);
            }
        }
        let [a, b] = series;
        let goal = load.goal();
        lines.push(Line { limit, ..Line::of_brokers(goal.title.to_owned(), goal.unit, a, b, goal.bounds) });
    }
    let b = contenders.b.as_ref().map_or("–".to_owned(), |baseline| baseline.name.clone());
    Ok(Report { a: contenders.a.name.clone(), b, lines, conditions: Vec::new() })
}

/// Returns the floor's CPU time per record.
fn measure_floor(load: TrafficLoad, arguments: &TrafficArguments) -> Result<f64> {
    let dir = arguments.contenders.dir.join("floor-traffic");
    let floor = Floor::start(&dir)?;
    let mut topic = LedTopic::of_floor(&floor.addresses);
    load.shape().run(&mut topic, LEAD_IN.min(arguments.seconds))?;
    rustix::fs::sync();
    let before = floor.cpu()?;
    let outcome = load.shape().run(&mut topic, arguments.seconds)?;
    let figures = Figures::of(&outcome, floor.cpu()?.saturating_sub(before));
    eprintln!("floor {load:?}: {figures:.2?}");
    drop(floor);
    std::fs::remove_dir_all(&dir).tried(|| format!("remove {}", dir.display()))?;
    Ok(figures.cpu_us_per_record)
}

impl<'a> Site<'a> {
    fn start(contender: &Contender, arguments: &TrafficArguments, runtime: &'a Runtime) -> Result<Self> {
        let mut contender = contender.clone();
        contender.settings.extend(SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
        if arguments.journal && matches!(contender.launch, Launch::Command(_)) {
            contender.settings.push(("ottla.log.journal.enable".to_owned(), "true".to_owned()));
        }
        let dir = arguments.contenders.dir.join(format!("{}-traffic", contender.name));
        let cluster = contender.start_cluster(&dir)?;
        let admin = runtime.block_on(connect(&cluster))?;
        Ok(Self { name: contender.name, dir, cluster, admin, runtime, pass: arguments.seconds, topics: 0 })
    }

    /// Only the time under load counts.
    fn warm_up(&mut self, loads: &[TrafficLoad], duration: Duration) -> Result<()> {
        let passes = duration.div_duration_f64(self.pass).ceil() as usize;
        for load in loads.iter().cycle().take(passes) {
            self.run(*load)?;
        }
        Ok(())
    }

    /// Returns the figure of the load's goal.
    fn measure(&mut self, load: TrafficLoad) -> Result<f64> {
        match load {
            TrafficLoad::Small
            | TrafficLoad::Steady
            | TrafficLoad::Single
            | TrafficLoad::Large
            | TrafficLoad::Lz4 => Ok(self.run(load)?.cpu_us_per_record),
            TrafficLoad::Sustained | TrafficLoad::Saturated => Ok(self.run(load)?.p999_ms),
            TrafficLoad::Durable => {
                let ordinary = self.run(TrafficLoad::Small)?;
                Ok(self.run(load)?.records_per_second / ordinary.records_per_second)
            }
            TrafficLoad::Expiry => self.measure_expiry(),
        }
    }

    fn run(&mut self, load: TrafficLoad) -> Result<Figures> {
        let (_, mut topic) = self.prepare(load)?;
        let figures = self.timed_pass(load, &mut topic)?;
        self.delete(&[topic])?;
        Ok(figures)
    }

    fn measure_expiry(&mut self) -> Result<f64> {
        let (name, mut expiring) = self.prepare(TrafficLoad::Large)?;
        let mut records = 0;
        while records < EXPIRING_RECORDS {
            records += TrafficLoad::Large.shape().run(&mut expiring, LEAD_IN)?.records;
        }
        let (_, mut quiet) = self.prepare(TrafficLoad::Expiry)?;
        let at_rest = self.timed_pass(TrafficLoad::Expiry, &mut quiet)?;
        Control::connect(self.cluster.addresses[0])?.alter_topic(&name, &[("retention.ms", "1000")])?;
        let during = self.timed_pass(TrafficLoad::Expiry, &mut quiet)?;
        self.delete(&[expiring, quiet])?;
        Ok(during.slowest_ms / at_rest.slowest_ms)
    }

    fn timed_pass(&self, load: TrafficLoad, topic: &mut LedTopic) -> Result<Figures> {
        let before = self.cluster.cpu()?;
        let outcome = load.shape().run(topic, self.pass)?;
        let figures = Figures::of(&outcome, self.cluster.cpu()?.saturating_sub(before));
        eprintln!("{} {load:?}: {figures:.2?}", self.name);
        Ok(figures)
    }

    /// Creates a topic, writes to it briefly, and waits until the disk has that. Returns the topic with its name.
    fn prepare(&mut self, load: TrafficLoad) -> Result<(String, LedTopic)> {
        self.topics += 1;
        let name = format!("{TOPIC_PREFIX}{}", self.topics);
        let shape = load.topic();
        let mut new = NewTopic::new(&name).partitions(shape.partitions).replication_factor(shape.replicas);
        for (config, value) in shape.configs {
            new = new.config(*config, *value);
        }
        let id = self.runtime.block_on(create(&self.admin, &new))?.0;
        let mut topic = LedTopic { id, ends: BTreeMap::new() };
        let first = batch::prebuilt(1, 1);
        for (partition, leader) in
            (0..).zip(self.runtime.block_on(leaders(&self.admin, &self.cluster, &name))?)
        {
            let offset = Control::connect(leader)?.produce(id, partition, &first)?;
            topic.ends.entry(leader).or_default().insert(partition, offset + 1);
        }
        load.shape().run(&mut topic, LEAD_IN.min(self.pass))?;
        rustix::fs::sync();
        Ok((name, topic))
    }

    /// Deletes topics, and waits until their files are gone, so that the next pass has the disk to itself.
    fn delete(&self, topics: &[LedTopic]) -> Result<()> {
        let ids: Vec<_> = topics.iter().map(|topic| TopicName::Id(TopicId(topic.id))).collect();
        for deleted in self.runtime.block_on(self.admin.delete_topics(&ids))? {
            deleted?;
        }
        let begin = Instant::now();
        while has_partitions(&self.dir) {
            if begin.elapsed() > DELETION_TIMEOUT {
                return Err(Error::Answer(format!("{} still has deleted partitions", self.dir.display())));
            }
            thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }
}

/// Returns whether a partition of these loads is anywhere below `dir`.
fn has_partitions(dir: &Path) -> bool {
    let mut entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| {
        entry.file_name().to_string_lossy().starts_with(TOPIC_PREFIX) || has_partitions(&entry.path())
    })
}

#[derive(Debug)]
struct Figures {
    records_per_second: f64,
    cpu_us_per_record: f64,
    #[expect(dead_code, reason = "it is printed with each pass")]
    p99_ms: f64,
    p999_ms: f64,
    slowest_ms: f64,
}

impl Figures {
    fn of(outcome: &Outcome, cpu: Duration) -> Self {
        Self {
            records_per_second: outcome.records as f64 / outcome.elapsed.as_secs_f64(),
            cpu_us_per_record: cpu.as_secs_f64() * 1e6 / outcome.records as f64,
            p99_ms: outcome.latency.percentile(99.0).as_secs_f64() * 1e3,
            p999_ms: outcome.latency.percentile(99.9).as_secs_f64() * 1e3,
            slowest_ms: outcome.latency.longest().as_secs_f64() * 1e3,
        }
    }
}
