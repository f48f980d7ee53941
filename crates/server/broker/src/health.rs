//! The health model of a node. `/readyz`, the metrics, `ottla status` and the console all show its [`problems()`].
//!
//! Each check creates a [`Finding`] with its code and subject. The plain-text health configs of DescribeConfigs are
//! derived from those findings.
//!
//! Invariant: only the problems with [`Scope::Node`] make the node unready. These concern its contact with the
//! controller, fencing, its log directories, the ISRs that it has not rejoined, and a stalled high watermark that
//! waits for no other replica. A stale backup or a store outage has another scope: all nodes share such a problem, so
//! it would take the whole cluster out of service. `readiness` in `ottla`'s `node/http.rs` applies this rule, and also
//! fails while the node shuts down.
//!
//! Losing the controller quorum does make every node unready, because a node cannot tell that from being cut
//! off. A broker stays ready until `broker.session.timeout.ms` after its last successful heartbeat. A
//! controller-only node is unready whenever it knows no active controller.

mod backup;
mod moves;
mod rejoin;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::config::replication_mode::ReplicationMode;
use base::ids::NodeId;
use base::sync::Mutex;
use base::time::{Now, WallTime};
use metadata::image::{Image, Partition};
use reports::findings::{Code, Finding, Kind, Severity, Subject};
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
/// The advice that follows the list of a full log directory's largest topics.
const HOW_TO_FREE_SPACE: &str = "Delete one or all of its records, lower its retention.ms, or set retention.bytes below half of a partition's size";
/// The maximum number of partitions or topics that one finding names.
const MAX_EXAMPLES: usize = 3;
/// The replication factor that an internal topic should have, given enough brokers.
const INTERNAL_REPLICAS: usize = 3;

/// The values of the `check` label in the metrics, each with the codes of the problems that it counts.
pub const CHECKS: &[(&str, &[Code])] = &[
    ("controller", &[Code::ControllerContact]),
    ("disks", &[Code::LogDirectory, Code::DiskStuck]),
    ("replication", &[Code::Replication, Code::NoLeader, Code::UnderReplicated]),
    ("integrity", &[Code::Integrity]),
    ("internal_topics", &[Code::InternalTopics]),
    ("store", &[Code::ObjectStore]),
    ("backup", &[Code::Backup]),
    ("moves", &[Code::Moves]),
    ("dead_letters", &[Code::DeadLetters]),
    ("mirrors", &[Code::MirrorFailing]),
    ("schemas", &[Code::SchemaRegistry]),
];

/// Where the fault behind a problem is. A problem of any scope makes the cluster unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// In this node, which is therefore not ready.
    Node,
    /// In a replica of this node, or in something that it needs. The node must stay reachable for the repair.
    Replica,
    /// In the cluster. Several nodes may report the same problem, in the same words.
    Cluster,
    /// In the partitions' metadata. `ottla status` derives these problems itself, so that it also works with Apache
    /// Kafka.
    Metadata,
}

/// Collects the findings of the checks, in the order in which the checks run.
struct Problems {
    node: NodeId,
    found: Vec<(Scope, Finding)>,
}

impl Problems {
    /// Adds a finding for each cause. The scope decides whether its subject is this broker or the cluster.
    fn add(&mut self, scope: Scope, code: Code, causes: impl IntoIterator<Item = impl Display>) {
        for cause in causes {
            let finding = match scope {
                Scope::Node | Scope::Replica => broker_finding(self.node, code, cause),
                Scope::Cluster | Scope::Metadata => Finding::new(Subject::cluster(), code, cause),
            };
            self.found.push((scope, finding));
        }
    }
}

/// What the checks remember between calls. [`sample`] keeps this state current.
#[derive(Debug, Default)]
pub struct HealthState {
    rejoin: Mutex<rejoin::Rejoin>,
    moves: Mutex<moves::Moves>,
    backup: Mutex<backup::BackupAge>,
    balancer_problems: Mutex<Vec<String>>,
    watchdog_findings: Mutex<Vec<Finding>>,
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

    pub(crate) fn set_watchdog_findings(&self, findings: Vec<Finding>) {
        *self.watchdog_findings.lock() = findings;
    }

    fn watchdog_findings(&self, severity: Severity) -> Vec<Finding> {
        self.watchdog_findings.lock().iter().filter(|finding| finding.severity == severity).cloned().collect()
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

/// Returns all problems that this node knows of, each with its scope. [`report`] adds warnings and start times.
pub fn problems(broker: &Broker, now: Now) -> Vec<(Scope, Finding)> {
    let mut problems = Problems { node: broker.node(), found: Vec::new() };

    // A stuck disk explains the fencing, the silence of the controller and the stalled high watermarks, so it is
    // reported instead of them.
    let stuck_disks = broker.health().watchdog_findings(Severity::Problem);
    if stuck_disks.is_empty() {
        check_readiness(broker, now, &mut problems);
    } else {
        problems.found.extend(stuck_disks.into_iter().map(|finding| (Scope::Node, finding)));
    }

    check_replicas(broker, &mut problems);
    check_cluster(broker, now, &mut problems);
    problems.found
}

/// Returns a finding as a line of `/readyz` or of the plain-text health configs. Those do not show a finding's subject,
/// so the line of a mirror begins with the mirror's name.
pub fn plain_text(finding: &Finding) -> String {
    match finding.subject.kind {
        Kind::Mirror => format!("{}: {}", finding.subject, finding.cause),
        _ => finding.cause.clone(),
    }
}

/// Returns the [`plain_text`] of each problem that has one of these scopes.
pub(crate) fn texts(problems: &[(Scope, Finding)], scopes: &[Scope]) -> Vec<String> {
    let in_scope = problems.iter().filter(|(scope, _)| scopes.contains(scope));
    in_scope.map(|(_, finding)| plain_text(finding)).collect()
}

/// Returns the values of [`reports::findings::BROKER_CONFIG`].
pub(crate) fn report_rows(broker: &Broker, now: Now) -> Vec<String> {
    let mut findings = report(broker, now);
    findings.extend(disk_warnings(broker));
    findings.iter().map(reports::mirrors::encode).collect()
}

/// Returns the reassignments to this broker that are stuck, one sentence for each cause.
pub(crate) fn stuck_moves(broker: &Broker) -> Vec<String> {
    broker.health().moves.lock().problems(broker)
}

/// Creates a finding whose subject is the broker `node`.
pub(crate) fn broker_finding(node: NodeId, code: Code, cause: impl Display) -> Finding {
    Finding::new(Subject::new(Kind::Broker, node), code, cause)
}

/// Runs the checks that can make the node unready.
fn check_readiness(broker: &Broker, now: Now, problems: &mut Problems) {
    let image = broker.image();
    let partitions = broker.partitions();

    check_controller_contact(broker, &image, now, problems);
    check_log_dirs(broker, &partitions, problems);

    let not_rejoined = broker.health().rejoin.lock().waiting(&image);
    let cause = name_examples(not_rejoined, "the broker has not rejoined the ISR yet");
    problems.add(Scope::Node, Code::Replication, cause);

    check_high_watermarks(&image, &partitions, now, problems);
}

fn check_controller_contact(broker: &Broker, image: &Image, now: Now, problems: &mut Problems) {
    let session_ms = broker.config().broker_session_timeout_ms.into();
    // This is `None` until the first heartbeat has succeeded.
    let is_session_expired = broker.controller().last_heartbeat().map(|at| at.plus_ms(session_ms) < now.mono);

    if broker.controller().active() == NodeId::NONE {
        // A broker serves during an election. Once its session has expired, it may be the one that is cut off.
        let scope = if is_session_expired == Some(false) { Scope::Replica } else { Scope::Node };
        problems.add(scope, Code::ControllerContact, ["no active controller is known"]);
    } else if is_session_expired == Some(true) {
        let cause = match image.broker(broker.node()) {
            Some(_) => "no controller has responded within broker.session.timeout.ms",
            None => "the broker was unregistered: stop it, or restart it to register it again",
        };
        problems.add(Scope::Node, Code::ControllerContact, [cause]);
    }

    if image.broker(broker.node()).is_some_and(|registration| registration.fenced) {
        problems.add(Scope::Node, Code::ControllerContact, ["the broker is fenced"]);
    }
}

fn check_log_dirs(broker: &Broker, partitions: &[PartitionHandle], problems: &mut Problems) {
    for dir in broker.log_dirs() {
        let path = dir.path().display();
        let cause = if let Some(reason) = dir.failure() {
            format!("log directory {path} has failed ({reason})")
        } else if dir.is_full() {
            let largest = largest_topics(partitions, &dir);
            format!("log directory {path} is low on disk space and refuses writes{largest}")
        } else {
            continue;
        };
        problems.add(Scope::Node, Code::LogDirectory, [cause]);
    }
}

/// Finds the partitions whose high watermark is stalled.
fn check_high_watermarks(image: &Image, partitions: &[PartitionHandle], now: Now, problems: &mut Problems) {
    let node = problems.node;
    let is_stalled = |shared: &PartitionShared| {
        shared.waiting_since().is_some_and(|since| now.mono.since(since) >= STALLED_AFTER)
    };
    let waits_for_others = |shared: &PartitionShared| {
        shared.health() == Health::UnderMinIsr
            || image.partition(shared.topic_id, shared.index).is_none_or(|partition| partition.isr != [node])
    };

    // A stall that no other replica can have caused is this node's own fault.
    let waits_for_itself = |shared: &PartitionShared| is_stalled(shared) && !waits_for_others(shared);
    let cause = name_partitions(partitions, "the high watermark is stalled", waits_for_itself);
    problems.add(Scope::Node, Code::Replication, cause);

    // The other stalls are grouped by the follower that they wait for.
    let awaited_follower = |shared: &PartitionShared| {
        let follower = NodeId(shared.awaited_follower.load(Ordering::Relaxed));
        (is_stalled(shared) && waits_for_others(shared)).then_some(follower)
    };
    let followers: BTreeSet<_> =
        partitions.iter().filter_map(|handle| awaited_follower(&handle.shared)).collect();
    for follower in followers {
        let what = match follower {
            NodeId::NONE => "the high watermark is stalled".to_owned(),
            _ => format!("the high watermark is stalled, and waits for the follower on broker {follower}"),
        };
        let cause = name_partitions(partitions, &what, |shared| awaited_follower(shared) == Some(follower));
        problems.add(Scope::Replica, Code::Replication, cause);
    }
}

/// Returns a clause that names the topics with the most bytes in a directory.
fn largest_topics(partitions: &[PartitionHandle], dir: &Arc<LogDirState>) -> String {
    let mut sizes: BTreeMap<&str, u64> = BTreeMap::new();
    for handle in partitions.iter().filter(|handle| Arc::ptr_eq(&handle.shared.log_dir(), dir)) {
        *sizes.entry(&handle.shared.topic).or_default() += handle.shared.reader().size_bytes();
    }

    let mut sizes: Vec<_> = sizes.into_iter().filter(|(_, bytes)| *bytes >> 20 > 0).collect();
    sizes.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));

    let names: Vec<_> = sizes
        .iter()
        .take(MAX_EXAMPLES)
        .map(|(topic, bytes)| format!("{topic} ({} MiB)", bytes >> 20))
        .collect();
    if names.is_empty() {
        String::new()
    } else {
        format!("; its largest topics: {}. {HOW_TO_FREE_SPACE}", names.join(", "))
    }
}

/// Runs the checks of the hosted replicas, and of the object store that they need.
fn check_replicas(broker: &Broker, problems: &mut Problems) {
    let partitions = broker.partitions();
    let image = broker.image();

    check_integrity(&image, &partitions, problems);

    let under_min_isr = name_partitions(
        &partitions,
        "the ISR is below min.insync.replicas, so writes with acks=all are rejected",
        |shared| shared.health() == Health::UnderMinIsr,
    );
    problems.add(Scope::Replica, Code::Replication, under_min_isr);

    check_object_store(broker, &partitions, problems);

    let what = "takes no records until `ottla restore` has finished";
    let restoring = name_partitions(&partitions, what, |shared| shared.write_state().is(Closed::Restoring));
    problems.add(Scope::Replica, Code::Backup, restoring);

    problems.add(Scope::Replica, Code::LogDirectory, missing_logs(broker, &image));
    problems.add(Scope::Replica, Code::Moves, stuck_moves(broker));
}

/// Finds the hosted replicas with lost or corrupt records.
fn check_integrity(image: &Image, partitions: &[PartitionHandle], problems: &mut Problems) {
    let mut check = |what: &str, applies: &dyn Fn(&PartitionShared) -> bool| {
        problems.add(Scope::Replica, Code::Integrity, name_partitions(partitions, what, applies));
    };

    check("a segment file was removed; restart the broker to re-fetch it", &|shared| {
        shared.has_removed_segment.load(Ordering::Relaxed)
    });
    check("has records of a later leader epoch than the metadata, which was rolled back", &|shared| {
        // Both epochs only grow. The log's is read first, so that a leader change in between raises no false alarm.
        shared.reader().latest_epoch().is_some_and(|latest| latest > shared.leader_epoch())
    });
    check("a corrupt batch is not repaired yet", &|shared| {
        matches!(shared.repair(), Repair::Corrupt(_) | Repair::Resigning(_))
    });

    let is_incomplete = |shared: &PartitionShared| shared.repair().refetch_from().is_some();
    let has_leader = |shared: &PartitionShared| {
        image
            .partition(shared.topic_id, shared.index)
            .is_some_and(|partition| partition.leader != NodeId::NONE)
    };
    let waits_for_leader = "lost records and waits for a complete replica to lead: start the other replicas' brokers, and only if that does not help, run kafka-leader-election --election-type unclean";
    check("lost records and re-fetches them", &|shared| is_incomplete(shared) && has_leader(shared));
    check(waits_for_leader, &|shared| is_incomplete(shared) && !has_leader(shared));
}

/// Finds failures of tiered storage, and of replication through the object store.
fn check_object_store(broker: &Broker, partitions: &[PartitionHandle], problems: &mut Problems) {
    // One failure is quoted for all partitions that have any.
    if let Some(first) = partitions.iter().find_map(|handle| handle.shared.tier_failures().into_iter().next())
    {
        let what = format!("{first} (see ottla cluster tiers)");
        let cause = name_partitions(partitions, &what, |shared| !shared.tier_failures().is_empty());
        problems.add(Scope::Replica, Code::ObjectStore, cause);
    }

    if let Some(tiered_storage) = broker.tiered_storage() {
        problems.add(
            Scope::Replica,
            Code::ObjectStore,
            tiered_storage.store_problems().iter().take(MAX_EXAMPLES),
        );
    }
    problems.add(Scope::Replica, Code::ObjectStore, broker.relay().and_then(|relay| relay.problem()));
}

/// Runs the checks of the cluster as a whole, and of the features that span brokers.
fn check_cluster(broker: &Broker, now: Now, problems: &mut Problems) {
    let state = broker.health();
    let image = broker.image();

    problems.add(Scope::Cluster, Code::InternalTopics, under_replicated_internal_topics(&image));
    problems.add(Scope::Cluster, Code::InternalTopics, broker.auto_creation().problems(broker));
    problems.add(Scope::Cluster, Code::Backup, state.backup.lock().problem(broker, now));

    problems.add(Scope::Cluster, Code::Moves, moves::blocked(&image));
    problems.add(Scope::Cluster, Code::Moves, moves::unfinished_repairs(&image));
    problems.add(Scope::Cluster, Code::Moves, state.balancer_problems.lock().iter());

    problems.found.extend(broker.mirrors().problems().into_iter().map(|finding| (Scope::Cluster, finding)));
    problems.add(Scope::Replica, Code::SchemaRegistry, broker.schema_checks().problems(now));
    problems.add(Scope::Cluster, Code::DeadLetters, state.dead_letters.problems(broker));
    problems.add(Scope::Cluster, Code::Integrity, state.lost_share_state.problems(now.mono));

    let leaderless = partitions_where(&image, |partition| partition.leader == NodeId::NONE);
    problems.add(Scope::Metadata, Code::NoLeader, name_examples(leaderless, "no leader"));
    let under_replicated =
        partitions_where(&image, |partition| partition.isr.len() < partition.replicas.len());
    problems.add(
        Scope::Metadata,
        Code::UnderReplicated,
        name_examples(under_replicated, "replicas are out of sync"),
    );
}

/// Names the replicas of this node that have no log. An image is published only after its logs were created.
fn missing_logs(broker: &Broker, image: &Image) -> Option<String> {
    // A failed directory has its own finding.
    if !broker.log_dirs().iter().all(|dir| dir.is_online()) {
        return None;
    }

    let is_assigned = |partition: &Partition| partition.replicas.contains(&broker.node());
    let mut names = Vec::new();
    for topic in image.topics() {
        for (index, _) in topic.partitions.iter().filter(|(_, partition)| is_assigned(partition)) {
            // The current image is consulted too, because a newer image than `image` may have removed the replica.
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
fn under_replicated_internal_topics(image: &Image) -> Vec<String> {
    let wanted = image.brokers().count().min(INTERNAL_REPLICAS);
    let internal = image.topics().filter(|topic| Broker::is_internal(&topic.name));
    let problems = internal.filter_map(|topic| {
        let replicas = topic.partitions.values().map(|partition| partition.replicas.len()).min()?;
        (replicas < wanted).then(|| format!("internal topic {} has replication factor {replicas}: raise it with `ottla cluster replicate {wanted}`", topic.name))
    });
    problems.collect()
}

/// Returns the lines of the notices config: the warnings, the lag of each mirror, and the startup note.
/// This lists the log directories on disk.
pub(crate) fn notices(broker: &Broker, now: Now) -> Vec<String> {
    let warnings = warnings(broker, now).into_iter().chain(disk_warnings(broker));
    warnings
        .map(|finding| plain_text(&finding))
        .chain(broker.mirrors().notices())
        .chain(broker.health().startup_note.get().cloned())
        .collect()
}

/// Returns the conditions that need attention, but do not affect readiness. This needs no I/O. The *relay* is the
/// replication through the object store.
fn warnings(broker: &Broker, now: Now) -> Vec<Finding> {
    let mut warnings = Vec::new();
    let mut add = |code, cause: String| warnings.push(broker_finding(broker.node(), code, cause));

    if let Some(tiered_storage) = broker.tiered_storage() {
        for cause in tiered_storage.backup_problems().into_iter().take(MAX_EXAMPLES) {
            add(Code::BackupIncomplete, cause);
        }
    }

    if let Some(relay) = broker.relay() {
        if let Some(cause) = relay.cleanup_notice() {
            add(Code::StoreReplication, cause);
        }

        // A bucket that keeps versions still bills for deleted objects, which matters only once a partition uses the
        // relay.
        if let Some(cause) = relay.versioning_notice()
            && broker.partitions().iter().any(|handle| handle.shared.is_relayed())
        {
            add(Code::StoreReplication, cause);
        }
    }
    if let Some(cause) = unrelayed_partitions(broker) {
        add(Code::StoreReplication, cause);
    }

    let what = "every replica has lost files, and the partition continues without their records";
    let is_incomplete = |shared: &PartitionShared| shared.serves_incomplete_log.load(Ordering::Relaxed);
    if let Some(cause) = name_partitions(&broker.partitions(), what, is_incomplete) {
        add(Code::RecordsLost, cause);
    }
    for (_, cause) in broker.health().dead_letters.losses() {
        add(Code::RecordsLost, cause);
    }

    for cause in broker.schema_checks().notices(now) {
        add(Code::InvalidRecords, cause);
    }

    warnings.extend(broker.health().watchdog_findings(Severity::Warning));
    warnings.extend(broker.lost_markers().findings(broker, now.mono));
    warnings
}

/// Returns the warnings about low disk space and stray data. This lists the log directories on disk, so it skips a
/// directory that has failed or is stalled.
fn disk_warnings(broker: &Broker) -> Vec<Finding> {
    let mut warnings = Vec::new();
    let mut add = |code, cause: String| warnings.push(broker_finding(broker.node(), code, cause));
    for dir in
        broker.log_dirs().iter().filter(|dir| dir.is_online() && !dir.is_stalled() && dir.disk().is_some())
    {
        let path = dir.path().display();
        let facts = broker.log_dir_facts(dir.path());
        if !dir.is_full() && (0..facts.total_bytes / 10).contains(&facts.usable_bytes) {
            add(Code::LowDiskSpace, format!("log directory {path} has less than 10 % free space"));
        }

        let strays = dir.disk().and_then(|disk| quarantine::list(disk, dir.path()).ok()).unwrap_or_default();
        let (quarantined, other): (Vec<_>, Vec<_>) =
            strays.iter().partition(|stray| stray.quarantined_at.is_some());
        for (kind, folders) in [("quarantined records", quarantined), ("stray partitions", other)] {
            let Some(first) = folders.first() else { continue };
            let bytes: u64 = folders.iter().map(|folder| folder.size_bytes).sum();
            let example = first.path.display();
            add(
                Code::StrayData,
                format!("{bytes} bytes of {kind} in {} folders, such as {example}", folders.len()),
            );
        }
    }
    warnings
}

/// Names the replicas whose topic asks for replication through the object store, but which are replicated directly.
fn unrelayed_partitions(broker: &Broker) -> Option<String> {
    let image = broker.image();
    let has_store = broker.relay().is_some();
    let cause = if has_store { "while it is mirrored" } else { "because this broker has no store" };
    let what = format!("has ottla.replication.mode=store, but is replicated directly {cause}");
    name_partitions(&broker.partitions(), &what, |shared| {
        (!has_store || shared.write_state().writer != Writer::Clients)
            && relay::configured_mode(broker, &image, &shared.topic) == ReplicationMode::Store
    })
}

/// Returns a sentence that names a few of the online replicas for which `applies` holds, and says `what` about them.
fn name_partitions(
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

/// Returns the names of the cluster's partitions for which `applies` holds.
fn partitions_where(image: &Image, applies: impl Fn(&Partition) -> bool) -> Vec<String> {
    let mut names = Vec::new();
    for topic in image.topics() {
        let affected = topic.partitions.iter().filter(|(_, partition)| applies(partition));
        names
            .extend(affected.map(|(index, _)| TopicPartition::new(topic.name.as_ref(), index.0).to_string()));
    }
    names
}

/// Returns a sentence that names a few of these partitions and says `what` about them, or `None` if there are none.
/// Partitions of internal topics come last, because there are enough of them to hide all others.
pub(crate) fn name_examples(mut names: Vec<String>, what: &str) -> Option<String> {
    names.sort();
    names.sort_by_key(|name| name.starts_with("__"));

    let more = if names.len() > MAX_EXAMPLES {
        format!(" and {} more", names.len() - MAX_EXAMPLES)
    } else {
        String::new()
    };
    names.truncate(MAX_EXAMPLES);
    (!names.is_empty()).then(|| format!("{}{more}: {what}", names.join(", ")))
}
