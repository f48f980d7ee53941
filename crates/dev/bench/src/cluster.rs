//! Three nodes: what a gigabyte with three replicas costs, and how long a producer waits when its leader goes.
//!
//! ```text
//! start ─► first write with three replicas
//! the loads of `replication`; batches with acks=all, alone and beside many idle partitions
//! a record every 2 ms ─► the leader is killed, or stopped ─► the longest time without an ack
//! the leader is killed ─► thousands of clients go to another node at once ─► the slowest of them
//! the active controller is killed ─► the next topic is made
//! ```

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use base::ids::TopicId;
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
/// Passes of a load that do not count.
const WARM: u32 = 3;
/// A pass ends after so many bytes at the latest: three nodes share one disk.
const PASS_BYTES: u64 = 250_000_000;
/// Idle partitions are made so many at a time.
const IDLE_OF_A_TOPIC: i32 = 1_000;
/// Between two records of a producer whose leader goes.
const STEP: Duration = Duration::from_millis(2);
/// How long it writes before, and after the next ack.
const AROUND: Duration = Duration::from_secs(1);
/// A cluster that does not take a write for so long never will.
const PATIENCE: Duration = Duration::from_secs(90);

/// How a leader goes.
#[derive(Clone, Copy)]
enum End {
    Killed,
    Restarted,
    Stopped,
}

/// What is found of one contender.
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

/// Measures all of it.
///
/// # Errors
/// When the judged cluster does not start, or refuses. What the other one does not do stays empty.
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
    let reconnects = format!("{} clients go to another node at once, the slowest", arguments.clients);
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
            "active controller killed, until a topic is made",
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
    // Nobody looks at it.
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

/// Makes a topic as soon as it can have three replicas, and writes to it.
async fn first_write(admin: &Admin, servers: &str, name: &str) -> Result<Topic> {
    let topic = NewTopic::new(name).partitions(1).replication_factor(NODES as i16);
    let id = create(admin, &topic.config("min.insync.replicas", "2")).await?;
    let producer = Producer::builder(servers).build().await?;
    producer.send(Record::new(name).value("first")).await?.await?;
    producer.close().await?;
    Ok(Topic { name: name.to_owned(), id: id.0, log_end: 1 })
}

/// Asks for a topic until it is made.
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

/// From the death of the active controller until a topic is made.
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
    Err(Error::Answer(format!("nobody leads {name}")))
}

/// What idle partitions take from the rate.
fn beside_idle(
    contender: &Contender,
    cluster: &Cluster,
    admin: &Admin,
    arguments: &ClusterArguments,
    runtime: &Runtime,
    found: &mut Found,
) -> Result<()> {
    let mut names = (0..).map(|number| format!("load-{number}"));
    // MB/s. Each pass has a new topic, and a disk that is done with the last one.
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

/// The longest time without an ack around the end of the leader.
async fn without_leader(cluster: &Cluster, admin: &Admin, end: End) -> Result<Duration> {
    let producer = Producer::builder(&cluster.servers()).build().await?;
    let acks = Arc::new(Mutex::new(Vec::<Instant>::new()));
    let count = || acks.lock().unwrap_or_else(PoisonError::into_inner).len();
    let begin = Instant::now();
    let (mut ended, mut before) = (None::<Instant>, 0);
    let mut restarted = None;
    loop {
        let noted = acks.clone();
        let delivered = move |result: client::error::Result<_>| {
            if result.is_ok() {
                noted.lock().unwrap_or_else(PoisonError::into_inner).push(Instant::now());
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
            // Acks that were under way already are not the next leader's.
            Some(ended) if ended.elapsed() > AROUND * 2 && count() > before + 100 => break,
            Some(ended) if ended.elapsed() > PATIENCE => {
                return Err(Error::Answer("no write is taken after the leader's end".to_owned()));
            }
            _ => {}
        }
    }
    producer.close().await?;
    if restarted.is_some_and(|mut node| !node.is_running()) {
        return Err(Error::Answer("the restarted node has exited".to_owned()));
    }
    let acks = acks.lock().unwrap_or_else(PoisonError::into_inner);
    let ended = ended.expect("it has ended");
    let around = acks.windows(2).filter(|pair| pair[1] > ended);
    Ok(around.map(|pair| pair[1] - pair[0]).max().unwrap_or_default())
}

/// As many clients connect at once and ask what the node can do; the slowest of them.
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
    // All stay connected until the last has its answer.
    let mut connected = Vec::new();
    while let Some(one) = all.join_next().await {
        let one = one.map_err(std::io::Error::other).and_then(|one| one);
        let (took, stream) = one.tried(|| format!("connect to {address}"))?;
        slowest = slowest.max(took);
        connected.push(stream);
    }
    Ok(slowest)
}
