//! The health model of a node. `/readyz`, the metrics, `ottla status` and the console all show its [`findings()`].
//!
//! Invariant: of the findings, only those with [`Scope::Node`] make the node unready. They are about its
//! contact with the controller, fencing, its log directories, the ISRs that it has not rejoined, and a
//! stalled high watermark that waits for no other replica. A stale backup or a store outage has another
//! scope: all nodes share it, so it would take the whole cluster out of service. `readiness` in `ottla`'s
//! `node/http.rs` applies this rule, and also fails while the node shuts down.
//!
//! Losing the controller quorum does make every node unready, because a node cannot tell that from being cut
//! off. A broker stays ready until `broker.session.timeout.ms` after its last successful heartbeat. A
//! controller-only node is unready whenever it knows no active controller.

mod backup;
mod moves;
mod rejoin;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::config::replication_mode::ReplicationMode;
use base::ids::NodeId;
use base::sync::Mutex;
use base::time::{Now, WallTime};
use metadata::image::{Image, Partition};
use reports::findings::{Code, Severity};
use storage::file_names::TopicPartition;
use storage::quarantine;

use crate::broker::Broker;
use crate::log_dirs::LogDirState;
use crate::partition::{Health, PartitionHandle, PartitionShared, Writer};
use crate::relay;
use crate::repair_state::Repair;
use crate::shard::Closed;
use crate::share::{DeadLetterHealth, LostState};
pub use backup::max_age_ms as backup_max_age_ms;
pub(crate) use report::used_service_urls;
pub use report::{Services, report};

/// A high watermark that has not moved for this long, with records waiting, is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(5);
const FREEING: &str = "Delete one or all of its records, lower its retention.ms, or set retention.bytes below half of a partition's size";
/// Partitions named in one finding.
const EXAMPLES: usize = 3;
/// The replication factor that an internal topic should have, given enough brokers.
const INTERNAL_REPLICAS: usize = 3;

/// What a finding is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Check {
    /// The node's contact with the controllers, and its registration.
    Controller,
    /// Failed, stuck and full log directories.
    Disks,
    /// Partitions that have no leader, lack replicas or cannot commit.
    Replication,
    /// Lost and corrupt records.
    Integrity,
    /// The replication factor of internal topics.
    InternalTopics,
    /// The object store of tiered storage and of replication.
    Store,
    /// The backup's age.
    Backup,
    /// Reassignments that are stuck, and replicas that the balancer cannot move.
    Moves,
    /// The dead letters of share groups.
    DeadLetters,
    /// Cluster mirrors that have failed, are stale or lack records.
    Mirrors,
    /// The schema registry of topics with schema validation.
    Schemas,
}

impl Check {
    /// Every check, with its label in the metrics.
    pub const LABELS: &[(Self, &str)] = &[
        (Self::Controller, "controller"),
        (Self::Disks, "disks"),
        (Self::Replication, "replication"),
        (Self::Integrity, "integrity"),
        (Self::InternalTopics, "internal_topics"),
        (Self::Store, "store"),
        (Self::Backup, "backup"),
        (Self::Moves, "moves"),
        (Self::DeadLetters, "dead_letters"),
        (Self::Mirrors, "mirrors"),
        (Self::Schemas, "schemas"),
    ];
}

/// Where the fault behind a finding is. Every finding makes the cluster unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// In this node, which is therefore not ready.
    Node,
    /// In a replica of this node, or in something that it needs. The node must stay reachable for the repair.
    Replica,
    /// In the cluster. Several nodes may report it, in the same words.
    Cluster,
    /// In the partitions' metadata, from which `ottla status` derives the same, also for Apache Kafka.
    Metadata,
}

/// One problem. [`report`] adds its code, its time and a remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// What it is about.
    pub check: Check,
    /// Where the fault is.
    pub scope: Scope,
    /// A sentence for the operator.
    pub text: String,
}

/// What the checks remember. [`sample`] keeps it current.
#[derive(Debug, Default)]
pub struct HealthState {
    rejoin: Mutex<rejoin::Rejoin>,
    moves: Mutex<moves::Moves>,
    backup: Mutex<backup::BackupAge>,
    balancer_problems: Mutex<Vec<String>>,
    watchdog_findings: Mutex<Vec<(Code, String)>>,
    history: Mutex<report::History>,
    services: OnceLock<Arc<dyn Services>>,
    startup_note: OnceLock<String>,
    pub(crate) dead_letters: DeadLetterHealth,
    pub(crate) lost_share_state: LostState,
}

impl HealthState {
    /// Records the time of the newest backup in the store, or that there is none.
    pub fn set_backup_time(&self, saved_at: Option<WallTime>) {
        self.backup.lock().saved_at = saved_at;
    }

    pub(crate) fn backup_time(&self) -> Option<WallTime> {
        self.backup.lock().saved_at
    }

    /// Returns the age of the backup, or `None` if none is expected.
    pub fn backup_age_ms(&self, now: Now) -> Option<i64> {
        self.backup.lock().age_ms(now)
    }

    /// Records what the balancer could not do in its last round, one sentence each.
    pub fn set_balancer_problems(&self, problems: Vec<String>) {
        *self.balancer_problems.lock() = problems;
    }

    /// Keeps a sentence in the status until the node stops. Only the first call counts.
    pub fn set_startup_note(&self, note: String) {
        self.startup_note.get_or_init(|| note);
    }

    pub(crate) fn set_watchdog_findings(&self, findings: Vec<(Code, String)>) {
        *self.watchdog_findings.lock() = findings;
    }

    fn watchdog_findings(&self, severity: Severity) -> Vec<(Code, String)> {
        self.watchdog_findings
            .lock()
            .iter()
            .filter(|(code, _)| code.severity() == severity)
            .cloned()
            .collect()
    }

    /// Names the services that run beside this node. Only the first call counts.
    pub fn set_services(&self, services: Arc<dyn Services>) {
        self.services.get_or_init(|| services);
    }

    pub(crate) fn on_metadata_update(&self, image: &Image, node: NodeId) {
        self.rejoin.lock().on_metadata_update(image, node);
    }
}

/// Measures what can only be judged over time. The node calls this every few seconds.
pub fn sample(broker: &Broker, now: Now) {
    let state = broker.health();
    state.moves.lock().sample(broker, now.mono);
    state.backup.lock().sample(broker, now);
    state.dead_letters.sample(broker, now.mono);
}

/// Returns all problems that this node knows of.
pub fn findings(broker: &Broker, now: Now) -> Vec<Finding> {
    let (state, image) = (broker.health(), broker.image());
    let mut all = node_findings(broker, now);
    all.extend(replica_findings(broker));
    let mut add = |check, scope, texts: Vec<String>| all.extend(label(check, scope, texts));
    add(Check::InternalTopics, Scope::Cluster, cluster_problems(&image));
    add(Check::InternalTopics, Scope::Cluster, broker.auto_creation().problems(broker));
    add(Check::Backup, Scope::Cluster, Vec::from_iter(state.backup.lock().problem(broker, now)));
    add(Check::Moves, Scope::Cluster, moves::blocked(&image).collect());
    add(Check::Moves, Scope::Cluster, Vec::from_iter(moves::unfinished_repairs(&image)));
    add(Check::Moves, Scope::Cluster, state.balancer_problems.lock().clone());
    let of_mirrors = broker.mirrors().problems().into_iter();
    add(
        Check::Mirrors,
        Scope::Cluster,
        of_mirrors.map(|(name, text)| format!("mirror {name}: {text}")).collect(),
    );
    add(Check::Schemas, Scope::Replica, broker.schema_checks().problems(now));
    add(Check::DeadLetters, Scope::Cluster, state.dead_letters.problems(broker));
    add(Check::Integrity, Scope::Cluster, state.lost_share_state.problems(now.mono));
    add(Check::Replication, Scope::Metadata, partition_problems(&image).map(|(_, text)| text).collect());
    all
}

fn partition_problems(image: &Image) -> impl Iterator<Item = (Code, String)> {
    let leaderless = partitions_where(image, |one| one.leader == NodeId::NONE);
    let lacking = partitions_where(image, |one| one.isr.len() < one.replicas.len());
    let leaderless = name_examples(leaderless, "no leader").map(|text| (Code::NoLeader, text));
    let lacking =
        name_examples(lacking, "replicas are out of sync").map(|text| (Code::UnderReplicated, text));
    leaderless.into_iter().chain(lacking)
}

/// Returns the values of [`reports::findings::BROKER_CONFIG`].
pub(crate) fn report_rows(broker: &Broker, now: Now) -> Vec<String> {
    let mut all = report(broker, now);
    all.extend(report::of_disks(broker));
    all.iter().map(reports::mirrors::encode).collect()
}

/// Returns the reassignments to this broker that are stuck, one sentence for each cause.
pub(crate) fn stuck_moves(broker: &Broker) -> Vec<String> {
    broker.health().moves.lock().problems(broker)
}

/// Returns the sentences of the findings with these scopes.
pub(crate) fn texts(findings: Vec<Finding>, scopes: &[Scope]) -> Vec<String> {
    findings.into_iter().filter(|one| scopes.contains(&one.scope)).map(|one| one.text).collect()
}

/// Runs the checks that can make the node unready.
fn node_findings(broker: &Broker, now: Now) -> Vec<Finding> {
    let (image, partitions, mut all) = (broker.image(), broker.partitions(), Vec::new());
    let mut add = |check, scope, text: Option<String>| all.extend(label(check, scope, text));
    let stuck = broker.health().watchdog_findings(Severity::Problem);
    let session_ms = broker.config().broker_session_timeout_ms.into();
    let is_expired = broker.controller().last_heartbeat().map(|at| at.plus_ms(session_ms) < now.mono);
    if !stuck.is_empty() {
        // The disk explains the fencing, the silence of the controller, and the stalled high watermarks.
        return label(Check::Disks, Scope::Node, stuck.into_iter().map(|(_, text)| text)).collect();
    }
    if broker.controller().active() == NodeId::NONE {
        // A broker serves during an election. Once its session has expired, it may be the one that is cut off.
        let scope = if is_expired == Some(false) { Scope::Replica } else { Scope::Node };
        add(Check::Controller, scope, Some("no active controller is known".to_owned()));
    } else if is_expired == Some(true) {
        let text = match image.broker(broker.node()) {
            Some(_) => "no controller has responded within broker.session.timeout.ms",
            None => "the broker was unregistered: stop it, or restart it to register it again",
        };
        add(Check::Controller, Scope::Node, Some(text.to_owned()));
    }
    if image.broker(broker.node()).is_some_and(|own| own.fenced) {
        add(Check::Controller, Scope::Node, Some("the broker is fenced".to_owned()));
    }
    for dir in broker.log_dirs() {
        let path = dir.path().display();
        let failure = dir.failure().map(|reason| format!("log directory {path} has failed ({reason})"));
        let full = || {
            let largest = largest_topics(&partitions, &dir);
            format!("log directory {path} is low on disk space and refuses writes{largest}")
        };
        add(Check::Disks, Scope::Node, failure.or_else(|| dir.is_full().then(full)));
    }
    let waiting = broker.health().rejoin.lock().waiting(&image);
    add(Check::Replication, Scope::Node, name_examples(waiting, "the broker has not rejoined the ISR yet"));
    let is_stalled = |shared: &PartitionShared| {
        shared.waiting_since().is_some_and(|since| now.mono.since(since) >= STALLED_AFTER)
    };
    let waits_for_others = |shared: &PartitionShared| {
        shared.health() == Health::UnderMinIsr
            || image.partition(shared.topic_id, shared.index).is_none_or(|one| one.isr != [broker.node()])
    };
    let waits_for_itself = |shared: &PartitionShared| is_stalled(shared) && !waits_for_others(shared);
    add(
        Check::Replication,
        Scope::Node,
        finding(&partitions, "the high watermark is stalled", waits_for_itself),
    );
    let awaited = |shared: &PartitionShared| {
        let follower = NodeId(shared.awaited_follower.load(Ordering::Relaxed));
        (is_stalled(shared) && waits_for_others(shared)).then_some(follower)
    };
    for follower in BTreeSet::from_iter(partitions.iter().filter_map(|handle| awaited(&handle.shared))) {
        let what = match follower {
            NodeId::NONE => "the high watermark is stalled".to_owned(),
            _ => format!("the high watermark is stalled, and waits for the follower on broker {follower}"),
        };
        let applies = |shared: &PartitionShared| awaited(shared) == Some(follower);
        add(Check::Replication, Scope::Replica, finding(&partitions, &what, applies));
    }
    all
}

/// Returns a clause that names the topics with the most bytes in a directory.
fn largest_topics(partitions: &[PartitionHandle], dir: &Arc<LogDirState>) -> String {
    let mut sizes: BTreeMap<&str, u64> = BTreeMap::new();
    for handle in partitions.iter().filter(|handle| Arc::ptr_eq(&handle.shared.log_dir(), dir)) {
        *sizes.entry(&handle.shared.topic).or_default() += handle.shared.reader().size_bytes();
    }
    let mut sizes: Vec<_> = sizes.into_iter().filter(|(_, bytes)| *bytes >> 20 > 0).collect();
    sizes.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let names: Vec<_> =
        sizes.iter().take(EXAMPLES).map(|(topic, bytes)| format!("{topic} ({} MiB)", bytes >> 20)).collect();
    if names.is_empty() {
        String::new()
    } else {
        format!("; its largest topics: {}. {FREEING}", names.join(", "))
    }
}

fn replica_findings(broker: &Broker) -> Vec<Finding> {
    let (partitions, image) = (broker.partitions(), broker.image());
    let is_corrupt =
        |shared: &PartitionShared| matches!(shared.repair(), Repair::Corrupt(_) | Repair::Resigning(_));
    let is_incomplete = |shared: &PartitionShared| shared.repair().refetch_from().is_some();
    let has_leader = |shared: &PartitionShared| {
        image
            .partition(shared.topic_id, shared.index)
            .is_some_and(|partition| partition.leader != NodeId::NONE)
    };
    let waiting = "lost records and waits for a complete replica to lead: start the other replicas' brokers, and only if that does not help, run kafka-leader-election --election-type unclean";
    let damage = [
        finding(&partitions, "a segment file was removed; restart the broker to re-fetch it", |one| {
            one.has_removed_segment.load(Ordering::Relaxed)
        }),
        finding(
            &partitions,
            "has records of a later leader epoch than the metadata, which was rolled back",
            |one| {
                // The log is read first, because both only grow.
                one.reader().latest_epoch().is_some_and(|latest| latest > one.leader_epoch())
            },
        ),
        finding(&partitions, "a corrupt batch is not repaired yet", is_corrupt),
        finding(&partitions, "lost records and re-fetches them", |one| is_incomplete(one) && has_leader(one)),
        finding(&partitions, waiting, |one| is_incomplete(one) && !has_leader(one)),
    ];
    let failure = partitions.iter().find_map(|handle| handle.shared.tier_failures().into_iter().next());
    let tiers = failure.and_then(|first| {
        finding(&partitions, &format!("{first} (see ottla cluster tiers)"), |one| {
            !one.tier_failures().is_empty()
        })
    });
    let closed = "takes no records until `ottla restore` has finished";
    let closed = finding(&partitions, closed, |shared| shared.write_state().is(Closed::Restoring));
    let under_min_isr = finding(
        &partitions,
        "the ISR is below min.insync.replicas, so writes with acks=all are rejected",
        |shared| shared.health() == Health::UnderMinIsr,
    );
    let store = broker.tiered_storage().map(|tiers| tiers.store_problems()).unwrap_or_default();
    label(Check::Integrity, Scope::Replica, damage.into_iter().flatten())
        .chain(label(Check::Replication, Scope::Replica, under_min_isr))
        .chain(label(Check::Store, Scope::Replica, tiers.into_iter().chain(store.into_iter().take(EXAMPLES))))
        .chain(label(Check::Store, Scope::Replica, broker.relay().and_then(|relay| relay.problem())))
        .chain(label(Check::Backup, Scope::Replica, closed))
        .chain(label(Check::Disks, Scope::Replica, missing_logs(broker, &image)))
        .chain(label(Check::Moves, Scope::Replica, stuck_moves(broker)))
        .collect()
}

/// Names the replicas of this node that have no log. An image is published only after its logs were created.
fn missing_logs(broker: &Broker, image: &Image) -> Option<String> {
    let is_assigned = |partition: &Partition| partition.replicas.contains(&broker.node());
    let mut names = Vec::new();
    // A failed directory has its own finding.
    if !broker.log_dirs().iter().all(|dir| dir.is_online()) {
        return None;
    }
    for topic in image.topics() {
        for (index, _) in topic.partitions.iter().filter(|(_, partition)| is_assigned(partition)) {
            // A newer image may have removed it.
            if broker.hosted(topic.id, *index).is_none()
                && broker.image().partition(topic.id, *index).is_some_and(is_assigned)
            {
                names.push(TopicPartition::new(topic.name.as_ref(), index.0).to_string());
            }
        }
    }
    name_examples(names, "the log could not be created; the broker's log has the cause")
}

/// Returns the internal topics that have too few replicas, one sentence each.
pub fn cluster_problems(image: &Image) -> Vec<String> {
    let wanted = image.brokers().count().min(INTERNAL_REPLICAS);
    let internal = image.topics().filter(|topic| Broker::is_internal(&topic.name));
    let problems = internal.filter_map(|topic| {
        let replicas = topic.partitions.values().map(|partition| partition.replicas.len()).min()?;
        (replicas < wanted).then(|| format!("internal topic {} has replication factor {replicas}: raise it with `ottla cluster replicate {wanted}`", topic.name))
    });
    problems.collect()
}

/// Returns conditions that need attention but do not affect clients, and the lag of each mirror. Lists the log directories on disk.
pub(crate) fn notices(broker: &Broker, now: Now) -> Vec<String> {
    let warnings = warnings(broker, now).into_iter().chain(disk_warnings(broker));
    warnings
        .map(|(_, text)| text)
        .chain(broker.mirrors().notices())
        .chain(broker.health().startup_note.get().cloned())
        .collect()
}

/// Returns the findings that have their own codes, and need no I/O.
fn warnings(broker: &Broker, now: Now) -> Vec<(Code, String)> {
    let mut all = Vec::new();
    let mut add = |code, texts: Vec<String>| all.extend(texts.into_iter().map(|text| (code, text)));
    let mut of_backup = broker.tiered_storage().map_or_else(Vec::new, |tiers| tiers.backup_problems());
    of_backup.truncate(EXAMPLES);
    add(Code::BackupIncomplete, of_backup);
    add(Code::StoreReplication, Vec::from_iter(broker.relay().and_then(|relay| relay.cleanup_notice())));
    let is_relaying = || broker.partitions().iter().any(|handle| handle.shared.is_relayed());
    let versioning = broker.relay().and_then(|relay| relay.versioning_notice());
    add(Code::StoreReplication, Vec::from_iter(versioning.filter(|_| is_relaying())));
    add(Code::StoreReplication, Vec::from_iter(unrelayed_partitions(broker)));
    let lost = "every replica has lost files, and the partition continues without their records";
    let lost = finding(&broker.partitions(), lost, |one| one.serves_incomplete_log.load(Ordering::Relaxed));
    add(Code::RecordsLost, Vec::from_iter(lost));
    add(Code::RecordsLost, broker.health().dead_letters.losses().into_iter().map(|(_, text)| text).collect());
    add(Code::InvalidRecords, broker.schema_checks().notices(now));
    all.extend(broker.health().watchdog_findings(Severity::Warning));
    all.extend(broker.lost_markers().findings(broker, now.mono));
    all
}

/// Lists the log directories on disk.
fn disk_warnings(broker: &Broker) -> Vec<(Code, String)> {
    let mut warnings = Vec::new();
    for dir in
        broker.log_dirs().iter().filter(|dir| dir.is_online() && !dir.is_stalled() && dir.disk().is_some())
    {
        let (path, facts) = (dir.path().display(), broker.log_dir_facts(dir.path()));
        if !dir.is_full() && (0..facts.total_bytes / 10).contains(&facts.usable_bytes) {
            warnings
                .push((Code::LowDiskSpace, format!("log directory {path} has less than 10 % free space")));
        }
        let strays = dir.disk().and_then(|disk| quarantine::list(disk, dir.path()).ok()).unwrap_or_default();
        let (quarantined, other): (Vec<_>, Vec<_>) =
            strays.iter().partition(|stray| stray.quarantined_at.is_some());
        for (kind, folders) in [("quarantined records", quarantined), ("stray partitions", other)] {
            let Some(first) = folders.first() else { continue };
            let bytes: u64 = folders.iter().map(|folder| folder.size_bytes).sum();
            let example = first.path.display();
            let text = format!("{bytes} bytes of {kind} in {} folders, such as {example}", folders.len());
            warnings.push((Code::StrayData, text));
        }
    }
    warnings
}

/// Names the replicas whose topic asks for replication through the store in vain.
fn unrelayed_partitions(broker: &Broker) -> Option<String> {
    let image = broker.image();
    let has_store = broker.relay().is_some();
    let cause = if has_store { "while it is mirrored" } else { "because this broker has no store" };
    let what = format!("has ottla.replication.mode=store, but is replicated directly {cause}");
    finding(&broker.partitions(), &what, |shared| {
        (!has_store || shared.write_state().writer != Writer::Clients)
            && relay::configured_mode(broker, &image, &shared.topic) == ReplicationMode::Store
    })
}

fn finding(
    partitions: &[PartitionHandle],
    what: &str,
    applies: impl Fn(&PartitionShared) -> bool,
) -> Option<String> {
    let affected = partitions
        .iter()
        .map(|handle| &handle.shared)
        .filter(|shared| !shared.is_offline() && applies(shared));
    name_examples(affected.map(|shared| shared.name().to_string()).collect(), what)
}

fn partitions_where(image: &Image, applies: impl Fn(&Partition) -> bool) -> Vec<String> {
    let mut names = Vec::new();
    for topic in image.topics() {
        let affected = topic.partitions.iter().filter(|(_, partition)| applies(partition));
        names
            .extend(affected.map(|(index, _)| TopicPartition::new(topic.name.as_ref(), index.0).to_string()));
    }
    names
}

fn label(
    check: Check,
    scope: Scope,
    texts: impl IntoIterator<Item = String>,
) -> impl Iterator<Item = Finding> {
    texts.into_iter().map(move |text| Finding { check, scope, text })
}

/// Returns a sentence that names a few of these partitions, or `None` if there are none. Those of internal topics come
/// last, because there are enough of them to hide all others.
pub(crate) fn name_examples(mut names: Vec<String>, what: &str) -> Option<String> {
    names.sort();
    names.sort_by_key(|name| name.starts_with("__"));
    let more =
        if names.len() > EXAMPLES { format!(" and {} more", names.len() - EXAMPLES) } else { String::new() };
    names.truncate(EXAMPLES);
    (!names.is_empty()).then(|| format!("{}{more}: {what}", names.join(", ")))
}
