//! A rolling restart of a large consumer group, as the application sees it: each member in turn leaves and is
//! replaced while the group is still rebalancing.
//!
//! ```text
//! balanced ─► restart member 0, 1, 2 … ─► balanced again
//!             └──── time until stable ────┘    and, per partition, the time without an owner
//! ```
//! All brokers are measured with this project's client, with Kafka's default settings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::sync::{Mutex, MutexGuard};
use client::{Consumer, GroupProtocol, ListenerFuture, RebalanceListener, TopicPartition};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::args::RollingArguments;
use crate::broker::Contender;
use crate::compare::goals;
use crate::compare::report::{Line, Report, Series};
use crate::control::Control;
use crate::error::{Error, Result, Tried};

/// Partitions of each member when the group is stable.
const SHARE: usize = 2;
/// The timeout for the group to become stable.
const PATIENCE: Duration = Duration::from_secs(180);
const TOPIC: &str = "rolling";

/// A protocol with its name.
type Protocol = (&'static str, GroupProtocol);
const PROTOCOLS: [Protocol; 2] = [("classic", GroupProtocol::Classic), ("KIP-848", GroupProtocol::Consumer)];

/// The result of a member's task, which ends only on an error.
type Ended = std::result::Result<(), client::Error>;

/// The results of one contender, by protocol.
#[derive(Default)]
struct Found {
    stable: [Series; 2],
    unread: [Series; 2],
}

/// The current partition assignment.
struct Owners {
    /// For each partition, the number of owners and the time of its last revocation.
    partitions: Vec<(usize, Instant)>,
    /// The number of partitions of each member.
    shares: Vec<usize>,
    /// The time without an owner, summed over all partitions.
    unread: Duration,
}

/// The state that the members of a run share.
struct Group {
    owners: Mutex<Owners>,
    /// Notified when a partition is assigned or revoked.
    moved: Notify,
}

/// Records a member's assignment in the [`Group`].
struct Listener {
    group: Arc<Group>,
    member: usize,
}

/// Measures both protocols on each broker.
///
/// # Errors
/// If the broker under test does not start, or its group does not become stable.
pub fn rolling(arguments: &RollingArguments) -> Result<Report> {
    let measure = |contender: &Contender, found: &mut Found| measure(contender, arguments, found);
    Report::of_each(&arguments.contenders, measure, |a, b| lines(arguments, a, b))
}

fn lines(arguments: &RollingArguments, a: Found, b: Found) -> Vec<Line> {
    let both = |series: [Series; 2], others: [Series; 2]| series.into_iter().zip(others).zip(PROTOCOLS);
    let title = |(name, _): Protocol, what: &str| format!("{} members, {name}, {what}", arguments.members);
    let stable = both(a.stable, b.stable).map(|((a, b), protocol)| {
        Line::of_brokers(title(protocol, "rolling restart until stable"), "s", a, b, goals::ROLLING)
    });
    let unread = both(a.unread, b.unread).map(|((a, b), protocol)| {
        Line::of_brokers(title(protocol, "a partition is not read for"), "s", a, b, goals::ROLLING)
    });
    stable.chain(unread).collect()
}

fn measure(contender: &Contender, arguments: &RollingArguments, found: &mut Found) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.tried(|| "start threads".to_owned())?;
    for (place, (name, protocol)) in PROTOCOLS.into_iter().enumerate() {
        let dir = arguments.contenders.dir.join(format!("{}-rolling", contender.name));
        let broker = contender.start(&dir)?;
        let partitions = arguments.members * SHARE;
        Control::connect(broker.address)?.create_topic(TOPIC, partitions as i32, &[])?;
        let run = restart_all(broker.address.to_string(), protocol, arguments.members, arguments.pause);
        let (stable, unread) = runtime.block_on(run)?;
        let unread = unread.as_secs_f64() / partitions as f64;
        eprintln!("{} {name}: stable after {:.2} s", contender.name, stable.as_secs_f64());
        eprintln!("{} {name}: a partition was not read for {unread:.2} s", contender.name);
        found.stable[place].0.push(stable.as_secs_f64());
        found.unread[place].0.push(unread);
        broker.stop();
        // Cleanup is best effort.
        let _ = std::fs::remove_dir_all(&dir);
    }
    Ok(())
}

/// Returns the time from the first restart until the group is stable again, and the total time that
/// partitions had no owner.
async fn restart_all(
    address: String,
    protocol: GroupProtocol,
    members: usize,
    pause: Duration,
) -> Result<(Duration, Duration)> {
    let group = Arc::new(Group::new(members));
    let restarts: Vec<_> = (0..members).map(|_| Arc::new(Notify::new())).collect();
    let mut running = JoinSet::new();
    for (member, restart) in restarts.iter().enumerate() {
        running.spawn(live(address.clone(), protocol, member, group.clone(), restart.clone()));
    }
    group.await_stable(&mut running).await?;
    let (begin, before) = (Instant::now(), group.owners().unread);
    for restart in &restarts {
        restart.notify_one();
        tokio::time::sleep(pause).await;
    }
    group.await_stable(&mut running).await?;
    Ok((begin.elapsed(), group.owners().unread.saturating_sub(before)))
}

/// Runs a member, and replaces it with a new consumer each time that `restart` is notified.
async fn live(
    address: String,
    protocol: GroupProtocol,
    member: usize,
    group: Arc<Group>,
    restart: Arc<Notify>,
) -> Ended {
    loop {
        let options = Consumer::builder(&address).group_id("rolling").client_id(format!("member-{member}"));
        let mut consumer = options.group_protocol(protocol).auto_commit(false).build().await?;
        consumer.on_rebalance(Listener { group: group.clone(), member })?;
        consumer.subscribe([TOPIC])?;
        loop {
            tokio::select! {
                () = restart.notified() => break,
                records = consumer.poll(Duration::from_secs(1)) => drop(records?),
            }
        }
        consumer.close().await?;
    }
}

impl Group {
    fn new(members: usize) -> Self {
        let owners = Owners {
            partitions: vec![(0, Instant::now()); members * SHARE],
            shares: vec![0; members],
            unread: Duration::ZERO,
        };
        Self { owners: Mutex::new(owners), moved: Notify::new() }
    }

    fn owners(&self) -> MutexGuard<'_, Owners> {
        self.owners.lock()
    }

    /// Waits until every member has its share and every partition has exactly one owner.
    async fn await_stable(&self, running: &mut JoinSet<Ended>) -> Result<()> {
        let stable = async {
            loop {
                let moved = self.moved.notified();
                if self.owners().is_stable() {
                    return;
                }
                moved.await;
            }
        };
        tokio::select! {
            () = stable => Ok(()),
            ended = running.join_next() => Err(Error::Answer(format!("a member exited: {ended:?}"))),
            () = tokio::time::sleep(PATIENCE) => {
                let shares = self.owners().shares.iter().fold(BTreeMap::new(), |mut counts, share| {
                    *counts.entry(*share).or_insert(0) += 1;
                    counts
                });
                Err(Error::Answer(format!("the group is not stable; members by partitions: {shares:?}")))
            }
        }
    }
}

impl Owners {
    fn is_stable(&self) -> bool {
        self.shares.iter().all(|share| *share == SHARE)
            && self.partitions.iter().all(|(count, _)| *count == 1)
    }

    fn take(&mut self, member: usize, partitions: &[TopicPartition]) {
        self.shares[member] += partitions.len();
        for partition in partitions {
            let (count, since) = &mut self.partitions[partition.partition.0 as usize];
            if *count == 0 {
                self.unread += since.elapsed();
            }
            *count += 1;
        }
    }

    fn give_up(&mut self, member: usize, partitions: &[TopicPartition]) {
        self.shares[member] -= partitions.len();
        for partition in partitions {
            let (count, since) = &mut self.partitions[partition.partition.0 as usize];
            (*count, *since) = (*count - 1, Instant::now());
        }
    }
}

impl RebalanceListener for Listener {
    fn revoked<'a>(
        &'a mut self,
        _: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        self.group.owners().give_up(self.member, partitions);
        self.group.moved.notify_one();
        Box::pin(async { Ok(()) })
    }

    fn assigned<'a>(
        &'a mut self,
        _: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        self.group.owners().take(self.member, partitions);
        self.group.moved.notify_one();
        Box::pin(async { Ok(()) })
    }
}
