//! The command line.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use crate::broker::Contender;
use crate::load::{EndToEnd, Extent, Fetch, Load, Produce};
use crate::traffic::TrafficLoad;

/// Benchmarks brokers against each other and against the machine's limit.
#[derive(Debug, Parser)]
#[command(name = "bench", version)]
pub struct Arguments {
    /// What to measure.
    #[command(subcommand)]
    pub command: Command,
}

/// What to measure.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Produce batches of 1 KiB records to a running broker, with acks=1.
    Produce(ProduceArguments),
    /// Fetch recently written data from a running broker: 1 partition, 1 connection.
    Fetch(FetchArguments),
    /// Measure end-to-end latency through a running broker, at a steady rate.
    EndToEnd(EndToEndArguments),
    /// Measure the time from starting an empty node to the ack of its first produce.
    Start(StartArguments),
    /// Measure restarts, clean and after kill -9, with many partitions or much data.
    Starts(StartsArguments),
    /// Measure the cost of committed offsets and of idle consumer groups.
    Groups(GroupsArguments),
    /// Measure a rolling restart of a large consumer group, in both protocols.
    Rolling(RollingArguments),
    /// Measure replicated writes and leader failover on three nodes.
    Cluster(ClusterArguments),
    /// Only the replicated writes of `cluster`.
    Replication(ReplicationArguments),
    /// Measure three nodes under many partitions, small batches and retention.
    Traffic(TrafficArguments),
    /// Measure the cost of transactions.
    Transactions(TransactionsArguments),
    /// Measure the cost and delivery latency of share groups.
    Queues(QueuesArguments),
    /// Measure the memory and CPU of an idle process.
    Idle(IdleArguments),
    /// Run two brokers and the machine's limit in turn, and print the table of goals.
    Compare(CompareArguments),
    /// Serve the bare loop of system calls until standard input closes.
    Limit(LimitArguments),
    /// Serve as one node of the floor, for `bench traffic --floor`.
    #[command(hide = true)]
    Floor(FloorArguments),
}

/// A broker that is already running.
#[derive(Debug, Args)]
pub struct Target {
    /// The broker's address.
    #[arg(long, default_value = "127.0.0.1:9092", value_parser = address)]
    pub address: SocketAddr,
    /// The broker's process id, to report its CPU time too.
    #[arg(long)]
    pub pid: Option<u32>,
    /// The number of runs. Each run uses a new topic.
    #[arg(long, default_value_t = 3)]
    pub passes: u32,
    /// How long each run lasts.
    #[arg(long, default_value = "3", value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Duration,
}

/// `bench produce`
#[derive(Debug, Args)]
pub struct ProduceArguments {
    /// The broker.
    #[command(flatten)]
    pub target: Target,
    /// Records per batch. Each request has one batch.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub records: u32,
    /// Connections.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub connections: u32,
    /// Requests in flight on each connection.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub in_flight: u32,
    /// Partitions of the topic.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub partitions: u32,
    /// Fsync before each ack: sets flush.messages=1 on the topic.
    #[arg(long)]
    pub durable: bool,
}

/// `bench fetch`
#[derive(Debug, Args)]
pub struct FetchArguments {
    /// The broker.
    #[command(flatten)]
    pub target: Target,
    /// Records per batch in the log.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub records: u32,
    /// Megabytes in the log.
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u64).range(1..))]
    pub log_mb: u64,
}

/// `bench end-to-end`
#[derive(Debug, Args)]
pub struct EndToEndArguments {
    /// The broker.
    #[command(flatten)]
    pub target: Target,
    /// Records per second.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub rate: u32,
}

/// `bench start`
#[derive(Debug, Args)]
pub struct StartArguments {
    /// NAME=COMMAND with {dir}, {port}, {properties}, or NAME=oracle:SCRIPT.
    pub contender: Contender,
    /// The number of starts.
    #[arg(long, default_value_t = 5)]
    pub passes: u32,
    /// The parent of the data directories.
    #[arg(long, default_value = "target/bench-data")]
    pub dir: PathBuf,
}

/// The brokers to measure, one after the other, and their data directory.
#[derive(Debug, Args)]
pub struct Contenders {
    /// The broker under test, written as for `bench compare`. `bench cluster` runs NAME=PROGRAM as
    /// `PROGRAM cluster`.
    #[arg(long)]
    pub a: Contender,
    /// The baseline broker, in the same form.
    #[arg(long)]
    pub b: Option<Contender>,
    /// The parent of the data directories.
    #[arg(long, default_value = "target/bench-data")]
    pub dir: PathBuf,
}

/// `bench starts`
#[derive(Debug, Args)]
pub struct StartsArguments {
    /// The brokers to measure.
    #[command(flatten)]
    pub contenders: Contenders,
    /// The number of starts of each kind.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// The number of partitions, 1,000 per topic.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(i32).range(1..=200_000))]
    pub partitions: i32,
    /// Leave the partitions empty. By default each gets one batch before the starts.
    #[arg(long)]
    pub empty: bool,
    /// Megabytes written to ten partitions before the kill under load; 0 skips this measurement.
    #[arg(long, default_value_t = 4000)]
    pub load_mb: u64,
    /// Skip the starts with many partitions.
    #[arg(long)]
    pub only_load: bool,
}

/// `bench groups`
#[derive(Debug, Args)]
pub struct GroupsArguments {
    /// The brokers to measure.
    #[command(flatten)]
    pub contenders: Contenders,
    /// Groups; each commits the offsets of 100 partitions.
    #[arg(long, default_value_t = 10_000)]
    pub groups: usize,
    /// How long to measure groups that only send heartbeats.
    #[arg(long, default_value = "15", value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Duration,
}

/// `bench rolling`
#[derive(Debug, Args)]
pub struct RollingArguments {
    /// The brokers to measure.
    #[command(flatten)]
    pub contenders: Contenders,
    /// Members of the group.
    #[arg(long, default_value_t = 200)]
    pub members: usize,
    /// The pause between two restarts.
    #[arg(long, default_value = "0.1", value_parser = seconds, value_name = "SECONDS")]
    pub pause: Duration,
}

/// `bench cluster`
#[derive(Debug, Args)]
pub struct ClusterArguments {
    /// The brokers to measure.
    #[command(flatten)]
    pub contenders: Contenders,
    /// The number of leader failures of each kind.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// How long each load runs.
    #[arg(long, default_value = "5", value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Duration,
    /// Idle partitions, with three replicas each, to add beside a load; 0 skips this measurement.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(i32).range(0..=100_000))]
    pub partitions: i32,
    /// The number of clients that reconnect to another node at once.
    #[arg(long, default_value_t = 4000, value_parser = clap::value_parser!(u32).range(1..=16_000))]
    pub clients: u32,
}

/// `bench transactions`
#[derive(Debug, Args)]
pub struct TransactionsArguments {
    /// The brokers to measure.
    #[command(flatten)]
    pub contenders: Contenders,
    /// Rounds that are counted; one before them warms up.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// How long each load runs in a round.
    #[arg(long, default_value = "3", value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Duration,
    /// The number of transactional ids to register.
    #[arg(long, default_value_t = 100_000)]
    pub ids: u32,
}

/// `bench replication`
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct ReplicationArguments {
    /// The brokers to measure.
    #[command(flatten)]
    pub contenders: Contenders,
    /// Passes that are counted, after the warm-up.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// The maximum duration of a pass.
    #[arg(long, default_value = "3", value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Duration,
}

/// `bench traffic`
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct TrafficArguments {
    /// The brokers to measure.
    #[command(flatten)]
    pub contenders: Contenders,
    /// The loads; by default all.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<TrafficLoad>,
    /// Start Ottla with ottla.log.journal.enable.
    #[arg(long)]
    pub journal: bool,
    /// Also measure a minimal replicator, as the limit of the loads that report CPU time.
    #[arg(long)]
    pub floor: bool,
    /// How long the baseline runs the loads before it is measured.
    #[arg(long, default_value_t = 10)]
    pub warm_minutes: u32,
    /// Passes of each load on each broker.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// The duration of a pass.
    #[arg(long, default_value = "20", value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Duration,
}

/// `bench queues`
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct QueuesArguments {
    /// The brokers to measure.
    #[command(flatten)]
    pub contenders: Contenders,
    /// Rounds that warm up.
    #[arg(long, default_value_t = 3)]
    pub warm: u32,
    /// Rounds that are counted.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// The maximum duration of each load in a round.
    #[arg(long, default_value = "4", value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Duration,
    /// Records in the backlog, of 100 bytes each.
    #[arg(long, default_value_t = 3_000_000)]
    pub records: u64,
}

/// `bench idle`
#[derive(Debug, Args)]
pub struct IdleArguments {
    /// The process.
    #[arg(long)]
    pub pid: u32,
    /// How long to measure.
    #[arg(long, default_value = "5", value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Duration,
}

/// `bench limit`
#[derive(Debug, Args)]
pub struct LimitArguments {
    /// The address to listen on.
    #[arg(value_parser = address)]
    pub address: SocketAddr,
    /// The directory for the log files. It must exist.
    pub dir: PathBuf,
}

/// `bench floor`
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct FloorArguments {
    /// The node's number.
    #[arg(value_parser = clap::value_parser!(u8).range(0..3))]
    pub id: u8,
    /// The directory for the log files. It must exist.
    pub dir: PathBuf,
}

/// `bench compare`
#[derive(Debug, Args)]
pub struct CompareArguments {
    /// The broker under test: NAME=COMMAND with {dir}, {port}, {properties}, or NAME=oracle:SCRIPT. A program
    /// without placeholders is run as `PROGRAM server {properties}`.
    #[arg(long)]
    pub a: Contender,
    /// The baseline broker, in the same form.
    #[arg(long)]
    pub b: Option<Contender>,
    /// Rounds that warm up and are not counted.
    #[arg(long, default_value_t = 2)]
    pub warm: u32,
    /// Rounds that are counted.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// How long each load runs in a round.
    #[arg(long, default_value = "3", value_parser = seconds, value_name = "SECONDS")]
    pub seconds: Duration,
    /// How long to measure the idle brokers.
    #[arg(long, default_value = "10", value_parser = seconds, value_name = "SECONDS")]
    pub idle_seconds: Duration,
    /// How often to start the broker under test on an empty directory.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub starts: u32,
    /// Run only these loads. The log's loads (cold-fetch, cold-beside, compaction, retention) run only when
    /// named here.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<String>,
    /// Do not measure the machine's limit.
    #[arg(long)]
    pub no_limit: bool,
    /// The parent of the data directories, so that all are on one disk.
    #[arg(long, default_value = "target/bench-data")]
    pub dir: PathBuf,
}

impl ProduceArguments {
    /// Returns the load that the arguments describe.
    pub fn load(&self) -> Load {
        Load::Produce(Produce {
            records: self.records,
            connections: self.connections,
            in_flight: self.in_flight,
            partitions: self.partitions,
            durable: self.durable,
            duration: self.target.seconds,
            bytes_max: u64::MAX,
        })
    }
}

impl FetchArguments {
    /// Returns the load that the arguments describe.
    pub fn load(&self) -> Load {
        let log_bytes = self.log_mb * 1_000_000;
        Load::Fetch(Fetch { log_bytes, records: self.records, extent: Extent::Again(self.target.seconds) })
    }
}

impl EndToEndArguments {
    /// Returns the load that the arguments describe.
    pub fn load(&self) -> Load {
        Load::EndToEnd(EndToEnd { rate: self.rate, duration: self.target.seconds })
    }
}

fn seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds > 0.0 && seconds <= 3600.0 => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("expected seconds, above 0 and up to 3600".to_owned()),
    }
}

fn address(text: &str) -> Result<SocketAddr, String> {
    let mut found = text.to_socket_addrs().map_err(|error| error.to_string())?;
    found.next().ok_or_else(|| "no such host".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, String> {
        let words = std::iter::once("bench").chain(line.split_whitespace());
        Arguments::try_parse_from(words).map(|arguments| arguments.command).map_err(|error| error.to_string())
    }

    #[test]
    fn a_line_becomes_a_load() {
        let check = |line: &str, expect: &str| {
            let load = match parse(line).unwrap_or_else(|error| panic!("{line}: {error}")) {
                Command::Produce(arguments) => arguments.load(),
                Command::Fetch(arguments) => arguments.load(),
                Command::EndToEnd(arguments) => arguments.load(),
                other => panic!("{line}: {other:?}"),
            };
            let found = match load {
                Load::Produce(load) => format!(
                    "{}×{}×{} on {} {} {:?}",
                    load.records,
                    load.connections,
                    load.in_flight,
                    load.partitions,
                    load.durable,
                    load.duration
                ),
                Load::Fetch(load) => format!("{} of {} {:?}", load.log_bytes, load.records, load.extent),
                Load::EndToEnd(load) => format!("{}/s {:?}", load.rate, load.duration),
                other => panic!("{line}: {other:?}"),
            };
            assert_eq!(found, expect, "{line}");
        };
        check("produce", "128×1×5 on 1 false 3s");
        check(
            "produce --records 1 --connections 32 --partitions 4 --durable --seconds 0.5",
            "1×32×5 on 4 true 500ms",
        );
        check("fetch --log-mb 64", "64000000 of 128 Again(3s)");
        check("end-to-end --rate 500 --seconds 2", "500/s 2s");
    }

    #[test]
    fn what_cannot_be_done_is_refused() {
        let check = |line: &str, expect: &str| {
            let error = parse(line).expect_err(line);
            assert!(error.contains(expect), "{line}: {error}");
        };
        check("", "Usage");
        check("produce --seconds 0", "expected seconds");
        check("produce --seconds soon", "expected seconds");
        check("produce --in-flight 0", "in-flight");
        check("produce --records 0", "records");
        check("produce --address nowhere", "address");
        check("compare", "--a");
        check("compare --a ottla", "NAME=COMMAND");
        check("compare --a o=x --rounds 0", "rounds");
    }

    #[test]
    fn a_comparison_names_its_contenders() {
        let line = "compare --a ottla=./ottla --b kafka=oracle:./apache-kafka --only fetch,produce-1k";
        let Ok(Command::Compare(compare)) = parse(line) else { panic!("{line}") };
        assert_eq!(compare.a.name, "ottla");
        assert_eq!(compare.b.map(|b| b.name).as_deref(), Some("kafka"));
        assert_eq!(compare.only, ["fetch", "produce-1k"]);
        assert_eq!((compare.warm, compare.rounds), (2, 3));
    }
}
