//! Benchmarks of a three-node cluster: the cost of replication, and failover times.
//!
//! ```text
//! start ─► first write with three replicas
//! the loads of `replication`; batches with acks=all, alone and beside many idle partitions
//! a record every 2 ms ─► the leader is killed or stopped ─► the longest time without an ack
//! the leader is killed ─► thousands of clients reconnect to another node at once ─► the slowest
//! the active controller is killed ─► the next topic is created
//! ```

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::TopicId;
use base::sync::Mutex;
use client::admin::{NewTopic, TopicName};
use client::{Admin, ClientOptions, Producer, Record};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::args::ClusterArguments;
use crate::broker::Contender;
use crate::broker::cluster::{Cluster, NODES};
use crate::compare::goals;
use crate::compare::report::{Line, Report, Series};
use crate::error::{Error, Result, Tried};
use crate::frames;
use crate::load::{Produce, Topic};
use crate::replication::replication;

const TOPIC: &str = "replicated";
/// Warm-up passes of a load, which are not counted.
const WARM: u32 = 3;
/// The byte limit of a pass. The three nodes share one disk.
const PASS_BYTES: u64 = 250_000_000;
/// The number of idle partitions per topic.
const IDLE_OF_A_TOPIC: i32 = 1_000;
/// The interval between two records during a leader failure.
const STEP: Duration = Duration::from_millis(2);
/// How long to produce before a failure. Producing continues for at least twice as long after it.
const AROUND: Duration = Duration::from_secs(1);
/// The timeout for the cluster to accept a request.
const PATIENCE: Duration = Duration::from_secs(90);

/// The kind of leader failure.
#[derive(Clone, Copy)]
enum End {
    Killed,
    Restarted,
    Stopped,
}

/// The results of one contender.
#[derive(Default)]
struct Found {
    start: Series,
    idle_share: Series,
    killed: Series,
    restarted: Series,
    stopped: Series,
    reconnects: Series,
    controller_killed: Series,
}

/// Runs the cluster benchmarks and returns the report.
///
/// # Errors
/// If the cluster under test does not start or rejects a request. A failure of the baseline leaves its
/// results empty.
pub fn cluster(arguments: &ClusterArguments) -> Result<Report> {
    let runtime = Runtime::new().tried(|| "start threads".to_owned())?;
    let measure = |contender: &Contender, found: &mut Found| measure(contender, arguments, &runtime, found);
    let mut report = replication(&arguments.contenders, arguments.rounds, arguments.seconds)?;
    report
        .lines
        .extend(Report::of_each(&arguments.contenders, measure, |a, b| lines(arguments, a, b))?.lines);
    Ok(report)
}

fn lines(arguments: &ClusterArguments, a: Found, b: Found) -> Vec<Line> {
    let line = |title: &str, unit, a, b, goal| Line::of_brokers(title.to_owned(), unit, a, b, goal);
    let idle = format!("beside {} idle partitions, share of the rate", arguments.partitions);
    let reconnects = format!("{} clients reconnect to another node at once, the slowest", arguments.clients);
    vec![
        line(&idle, "of 1", a.idle_share, b.idle_share, goals::IDLE_SHARE),
        line("leader killed, until the next ack", "ms", a.killed, b.killed, goals::LEADER_KILLED),
        line(
            "leader killed and restarted at once, until the next ack",
            "ms",
            a.restarted,
            b.restarted,
            goals::LEADER_RESTARTED,
        ),
        line(
            "leader stopped, the longest time without an ack",
            "ms",
            a.stopped,
            b.stopped,
            goals::LEADER_STOPPED,
        ),
        line(&reconnects, "ms", a.reconnects, b.reconnects, goals::RECONNECTS),
        line(
            "active controller killed, until a topic is created",
            "ms",
            a.controller_killed,
            b.controller_killed,
            goals::CONTROLLER_KILLED,
        ),
        line("three empty nodes, start to the first ack", "ms", a.start, b.start, goals::CLUSTER_START),
    ]
}

fn measure(
    contender: &Contender,
    arguments: &ClusterArguments,
    runtime: &Runtime,
    found: &mut Found,
) -> Result<()> {
    let dir = arguments.contenders.dir.join(format!("{}-cluster", contender.name));
    for round in 0..arguments.rounds {
        let (cluster, admin) = start(contender, &dir, runtime, found)?;
        if round == 0 {
            beside_idle(contender, &cluster, &admin, arguments, runtime, found)?;
        }
        let gap = runtime.block_on(without_leader(&cluster, &admin, End::Stopped))?;
        found.stopped.note(contender, "leader stopped", gap);
        drop(cluster);
        let (cluster, admin) = start(contender, &dir, runtime, found)?;
        let gap = runtime.block_on(without_controller(&cluster, &admin))?;
        found.controller_killed.note(contender, "controller killed", gap);
        drop(cluster);
        let (cluster, admin) = start(contender, &dir, runtime, found)?;
        let gap = runtime.block_on(without_leader(&cluster, &admin, End::Restarted))?;
        found.restarted.note(contender, "leader restarted", gap);
        drop(cluster);
        let (cluster, admin) = start(contender, &dir, runtime, found)?;
        let gap = runtime.block_on(without_leader(&cluster, &admin, End::Killed))?;
        found.killed.note(contender, "leader killed", gap);
        let left = runtime.block_on(leader(&admin, TOPIC))?;
        let address = cluster.addresses[usize::from(left - 1)];
        let slowest = runtime.block_on(reconnect(address, arguments.clients))?;
        found.reconnects.note(contender, "the slowest client", slowest);
    }
    // Cleanup is best effort.
    let _ = std::fs::remove_dir_all(&dir);
    Ok(())
}

fn start(
    contender: &Contender,
    dir: &Path,
    runtime: &Runtime,
    found: &mut Found,
) -> Result<(Cluster, Admin)> {
    let cluster = contender.start_cluster(dir)?;
    let admin = runtime.block_on(connect(&cluster))?;
    runtime.block_on(first_write(&admin, &cluster.servers(), TOPIC))?;
    found.start.note(contender, "first ack of three nodes", cluster.started.elapsed());
    Ok((cluster, admin))
}

/// An admin client that reconnects quickly.
pub(crate) async fn connect(cluster: &Cluster) -> Result<Admin> {
    let mut options = ClientOptions::new(&cluster.servers());
    options.reconnect_backoff = Duration::from_millis(10);
    options.reconnect_backoff_max = Duration::from_millis(50);
    Ok(Admin::connect(options).await?)
}

/// Creates a topic as soon as three replicas are possible, and writes one record to it.
async fn first_write(admin: &Admin, servers: &str, name: &str) -> Result<Topic> {
    let topic = NewTopic::new(name).partitions(1).replication_factor(NODES as i16);
    let id = create(admin, &topic.config("min.insync.replicas", "2")).await?;
    let producer = Producer::builder(servers).build().await?;
    producer.send(Record::new(name).value("first")).await?.await?;
    producer.close().await?;
    Ok(Topic { name: name.to_owned(), id: id.0, log_end: 1 })
}

/// Retries CreateTopics until it succeeds or times out.
pub(crate) async fn create(admin: &Admin, topic: &NewTopic) -> Result<TopicId> {
    let begin = Instant::now();
    loop {
        match admin.create_topics(std::slice::from_ref(topic), false).await?.remove(0) {
            Ok(made) => return Ok(made.id),
            Err(error) if begin.elapsed() > PATIENCE => return Err(error.into()),
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}

/// Returns the address of each partition's leader, once the brokers know a new topic.
pub(crate) async fn leaders(admin: &Admin, cluster: &Cluster, name: &str) -> Result<Vec<SocketAddr>> {
    let begin = Instant::now();
    while begin.elapsed() < PATIENCE {
        if let Ok(mut topic) = admin.describe_topics(&[name.into()]).await?.remove(0) {
            topic.partitions.sort_by_key(|partition| partition.index);
            let leaders = topic.partitions.iter().map(|partition| {
                cluster.addresses.get(usize::try_from(partition.leader?.0 - 1).ok()?).copied()
            });
            if let Some(leaders) = leaders.collect() {
                return Ok(leaders);
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err(Error::Answer(format!("a partition of {name} has no leader")))
}

/// Kills the active controller and returns the time until a topic is created.
async fn without_controller(cluster: &Cluster, admin: &Admin) -> Result<Duration> {
    tokio::time::sleep(AROUND).await;
    let active = admin.describe_quorum().await?.leader;
    let active = u16::try_from(active.0).map_err(|_| Error::Answer(format!("controller {active}")))?;
    let process = cluster.process(active)?;
    let begin = Instant::now();
    process.kill()?;
    create(admin, &NewTopic::new("next").partitions(1).replication_factor(2)).await?;
    Ok(begin.elapsed())
}

async fn leader(admin: &Admin, name: &str) -> Result<u16> {
    let begin = Instant::now();
    while begin.elapsed() < PATIENCE {
        let topic = admin.describe_topics(&[name.into()]).await?.remove(0)?;
        if let Some(leader) = topic.partitions.first().and_then(|partition| partition.leader) {
            return u16::try_from(leader.0).map_err(|_| Error::Answer(format!("node {leader}")));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err(Error::Answer(format!("{name} has no leader")))
}

/// Measures how much idle partitions reduce the produce rate.
fn beside_idle(
    contender: &Contender,
    cluster: &Cluster,
    admin: &Admin,
    arguments: &ClusterArguments,
    runtime: &Runtime,
    found: &mut Found,
) -> Result<()> {
    let mut names = (0..).map(|number| format!("load-{number}"));
    // Returns MB/s. Each pass uses a new topic and starts after a sync of the previous pass's data.
    let mut passes = |records| {
        let mut rates = Series::default();
        for (pass, name) in (0..WARM + arguments.rounds).zip(&mut names) {
            let topic = runtime.block_on(first_write(admin, &cluster.servers(), &name))?;
            let address = cluster.addresses[usize::from(runtime.block_on(leader(admin, &name))? - 1)];
            let (duration, bytes_max) = (arguments.seconds, PASS_BYTES);
            let load = Produce {
                records,
                connections: 1,
                in_flight: 5,
                partitions: 1,
                durable: false,
                duration,
                bytes_max,
            };
            rustix::fs::sync();
            let outcome = load.run_replicated(address, &topic)?;
            let rate = outcome.bytes as f64 / 1e6 / outcome.elapsed.as_secs_f64();
            eprintln!("{} {records} records a batch: {rate:.0} MB/s", contender.name);
            if pass >= WARM {
                rates.0.push(rate);
            }
            runtime.block_on(admin.delete_topics(&[TopicName::Id(TopicId(topic.id))]))?.remove(0)?;
        }
        Ok::<_, Error>(rates)
    };
    if arguments.partitions > 0 {
        let alone = passes(128)?;
        for first in (0..arguments.partitions).step_by(IDLE_OF_A_TOPIC as usize) {
            let count = IDLE_OF_A_TOPIC.min(arguments.partitions - first);
            let idle = NewTopic::new(format!("idle-{first}")).partitions(count);
            runtime.block_on(create(admin, &idle.replication_factor(NODES as i16)))?;
        }
        let beside = passes(128)?;
        found.idle_share.0.extend(beside.0.iter().zip(&alone.0).map(|(beside, alone)| beside / alone));
    }
    Ok(())
}

/// Returns the longest time without an ack around a leader failure.
async fn without_leader(cluster: &Cluster, admin: &Admin, end: End) -> Result<Duration> {
    let producer = Producer::builder(&cluster.servers()).build().await?;
    let acks = Arc::new(Mutex::new(Vec::<Instant>::new()));
    let count = || acks.lock().len();
    let begin = Instant::now();
    let (mut ended, mut before) = (None::<Instant>, 0);
    let mut restarted = None;
    loop {
        let noted = acks.clone();
        let delivered = move |result: client::error::Result<_>| {
            if result.is_ok() {
                noted.lock().push(Instant::now());
            }
        };
        producer.send_then(Record::new(TOPIC).value("x"), delivered).await?;
        tokio::time::sleep(STEP).await;
        match ended {
            None if begin.elapsed() > AROUND => {
                let leader = leader(admin, TOPIC).await?;
                match end {
                    End::Killed => cluster.process(leader)?.kill()?,
                    End::Restarted => restarted = Some(cluster.restart_node(leader)?),
                    End::Stopped => cluster.stop_node(leader)?,
                }
                ended = Some(Instant::now());
                before = count();
            }
            // The first acks may have been in flight from the old leader, so wait for many more.
            Some(ended) if ended.elapsed() > AROUND * 2 && count() > before + 100 => break,
            Some(ended) if ended.elapsed() > PATIENCE => {
                return Err(Error::Answer("no write was acknowledged after the leader failed".to_owned()));
            }
            _ => {}
        }
    }
    producer.close().await?;
    if restarted.is_some_and(|mut node| !node.is_running()) {
        return Err(Error::Answer("the restarted node has exited".to_owned()));
    }
    let acks = acks.lock();
    let ended = ended.expect("the loop ends after the failure");
    let around = acks.windows(2).filter(|pair| pair[1] > ended);
    Ok(around.map(|pair| pair[1] - pair[0]).max().unwrap_or_default())
}

/// Connects `clients` clients at once, each with an ApiVersions request, and returns the slowest time.
async fn reconnect(address: SocketAddr, clients: u32) -> Result<Duration> {
    let mut all = JoinSet::new();
    for _ in 0..clients {
        all.spawn(async move {
            let begin = Instant::now();
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(&frames::api_versions()).await?;
            let length = stream.read_i32().await?;
            let mut answer = vec![0; usize::try_from(length).unwrap_or(0)];
            stream.read_exact(&mut answer).await?;
            Ok::<_, std::io::Error>((begin.elapsed(), stream))
        });
    }
    let mut slowest = Duration::ZERO;
    // All clients stay connected until the last one has its response.
    let mut connected = Vec::new();
    while let Some(one) = all.join_next().await {
        let one = one.map_err(std::io::Error::other).and_then(|one| one);
        let (took, stream) = one.tried(|| format!("connect to {address}"))?;
        slowest = slowest.max(took);
        connected.push(stream);
    }
    Ok(slowest)
}
