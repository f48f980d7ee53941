//! Three nodes at replication factor 3 with acks=all: CPU time per gigabyte, small records per second, and end-to-end latency.
//!
//! Each load is repeated until three passes agree, so that a JVM is measured warm. Every pass has a new topic.

mod bare;

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use base::ids::TopicId;
use client::Admin;
use client::admin::{NewTopic, TopicName};
use client::{Producer, Record};
use tokio::runtime::Runtime;

use crate::args::Contenders;
use crate::broker::Contender;
use crate::broker::cluster::{Cluster, NODES};
use crate::cluster::{connect, create, leaders};
use crate::compare::goals::{self, Bound};
use crate::compare::report::{Line, Report, Series};
use crate::error::{Result, Tried};
use crate::load::replicated::Replicated;
use crate::load::{EndToEnd, Topic, VALUE_SIZE};
use crate::warm_up::WarmUp;

const PARTITIONS: i32 = 6;
/// Three nodes share one disk.
const PASS_BYTES: u64 = 250_000_000;
/// Records and value size of a batch: 128 KiB, 16 KiB, and 16 KiB of small records.
const BATCHES: [(u32, usize); 3] = [(128, VALUE_SIZE), (16, VALUE_SIZE), (150, 100)];
const LATENCY_RATE: u32 = 10_000;

/// CPU ms/GB twice, thousands of records per second, and p99 in ms.
type Found = [Series; 4];

/// Measures `rounds` warm passes of at most `duration` for each load.
///
/// # Errors
/// If the cluster under test does not start or rejects a request.
pub fn replication(contenders: &Contenders, rounds: u32, duration: Duration) -> Result<Report> {
    let runtime = Runtime::new().tried(|| "start threads".to_owned())?;
    let loads = BATCHES.map(|(records, value_size)| Replicated {
        records,
        value_size,
        duration,
        bytes_max: PASS_BYTES,
    });
    let limit = measure_bare(contenders, loads, rounds)?;
    let measure = |contender: &Contender, found: &mut Found| {
        let dir = contenders.dir.join(format!("{}-replication", contender.name));
        let cluster = contender.start_cluster(&dir)?;
        let admin = runtime.block_on(connect(&cluster))?;
        let measured =
            Bench { name: &contender.name, dir: &contenders.dir, cluster, admin, runtime: &runtime, rounds }
                .measure(loads, found);
        let _ = std::fs::remove_dir_all(&dir);
        measured
    };
    Report::of_each(contenders, measure, |a, b| {
        let rows = [
            ("3 replicas, 128 KiB batches, acks=all, all nodes", "CPU ms/GB", goals::REPLICATED_CPU),
            ("3 replicas, 16 KiB batches, acks=all, all nodes", "CPU ms/GB", goals::REPLICATED_CPU),
            (
                "3 replicas, 100-byte records, acks=all",
                "1000/s",
                (Bound::AtLeastB(3.0), Bound::AtLeast(2000.0)),
            ),
            (
                "3 replicas, end to end at 10,000 records/s, p99",
                "ms",
                (Bound::AtMostBOver(4.0), Bound::AtMostBOver(10.0)),
            ),
        ];
        let series = a.into_iter().zip(b).zip(limit);
        let lines = rows.into_iter().zip(series);
        lines
            .map(|((title, unit, goal), ((a, b), limit))| Line {
                limit,
                ..Line::of_brokers(title.to_owned(), unit, a, b, goal)
            })
            .collect()
    })
}

fn measure_bare(contenders: &Contenders, loads: [Replicated; 3], rounds: u32) -> Result<Found> {
    let dir = contenders.dir.join("bare-replication");
    std::fs::create_dir_all(&dir).tried(|| format!("create {}", dir.display()))?;
    let mut found = Found::default();
    for (series, load) in found.iter_mut().zip(loads) {
        for pass in 0..=rounds {
            prepare_machine(&dir)?;
            let run = bare::run(load, &dir).tried(|| "run the bare loop".to_owned())?;
            if pass > 0 {
                series.0.push(figure(load, run.bytes, run.elapsed, run.cpu));
            }
        }
    }
    let _ = std::fs::remove_dir_all(&dir);
    Ok(found)
}

/// Writes back dirty pages, then fills and frees as much page cache as a pass needs. A virtual machine may return free pages to
/// its host, and the first access to such a page costs several times as much as filling it.
fn prepare_machine(dir: &Path) -> Result<()> {
    rustix::fs::sync();
    let (path, block) = (dir.join("page-cache"), vec![1; 1_000_000]);
    let fill = || {
        let mut file = File::create(&path)?;
        std::fs::remove_file(&path)?;
        (0..4 * PASS_BYTES / block.len() as u64).try_for_each(|_| file.write_all(&block))
    };
    fill().tried(|| format!("write {}", path.display()))
}

/// Thousands of records per second for small records, otherwise CPU ms/GB.
fn figure(load: Replicated, bytes: u64, elapsed: Duration, cpu: Duration) -> f64 {
    match load.value_size {
        VALUE_SIZE => cpu.as_secs_f64() * 1e12 / bytes as f64,
        size => bytes as f64 / size as f64 / elapsed.as_secs_f64() / 1e3,
    }
}

struct Bench<'a> {
    name: &'a str,
    dir: &'a Path,
    cluster: Cluster,
    admin: Admin,
    runtime: &'a Runtime,
    rounds: u32,
}

impl Bench<'_> {
    fn measure(&self, loads: [Replicated; 3], found: &mut Found) -> Result<()> {
        for (index, load) in loads.into_iter().enumerate() {
            found[index] = self.passes(&format!("load-{index}"), PARTITIONS, |leaders, topic| {
                let before = self.cluster.cpu()?;
                let outcome = load.run(leaders, topic)?;
                let cpu = self.cluster.cpu()?.saturating_sub(before);
                Ok((
                    cpu.as_secs_f64() / outcome.bytes as f64,
                    figure(load, outcome.bytes, outcome.elapsed, cpu),
                ))
            })?;
        }
        let load = EndToEnd { rate: LATENCY_RATE, duration: loads[0].duration };
        found[3] = self.passes("latency", 1, |leaders, topic| {
            let p99 = load.run_replicated(leaders[0], topic)?.latency.percentile(99.0).as_secs_f64() * 1e3;
            Ok((p99, p99))
        })?;
        Ok(())
    }

    /// `pass` returns a cost, which shows when the cluster is warm, and the figure to report.
    fn passes(
        &self,
        load: &str,
        partitions: i32,
        pass: impl Fn(&[SocketAddr], &Topic) -> Result<(f64, f64)>,
    ) -> Result<Series> {
        let (mut warm_up, mut counted) = (WarmUp::default(), Series::default());
        while counted.0.len() < self.rounds as usize {
            let name = format!("{load}-{}", warm_up.passes() + counted.0.len());
            let (topic, leaders) = self.runtime.block_on(self.prepare(name, partitions))?;
            prepare_machine(self.dir)?;
            let (cost, figure) = pass(&leaders, &topic)?;
            eprintln!("{} {}: {figure:.2}", self.name, topic.name);
            if warm_up.is_over() {
                counted.0.push(figure)
            } else {
                warm_up.add(self.name, cost)
            }
            self.runtime
                .block_on(self.admin.delete_topics(&[TopicName::Id(TopicId(topic.id))]))?
                .remove(0)?;
        }
        Ok(counted)
    }

    /// Creates a topic with one record in each partition, and finds the leaders.
    async fn prepare(&self, name: String, partitions: i32) -> Result<(Topic, Vec<SocketAddr>)> {
        let topic = NewTopic::new(&name).partitions(partitions).replication_factor(NODES as i16);
        let id = create(&self.admin, &topic.config("min.insync.replicas", "2")).await?;
        let producer = Producer::builder(&self.cluster.servers()).build().await?;
        for partition in 0..partitions {
            producer.send(Record::new(name.as_str()).partition(partition).value("first")).await?.await?;
        }
        producer.close().await?;
        let leaders = leaders(&self.admin, &self.cluster, &name).await?;
        Ok((Topic { name, id: id.0, log_end: 1 }, leaders))
    }
}
