//! Distributed mode: `connect-distributed.sh worker.properties`.
//!
//! Configs, statuses and offsets are stored in three topics in Kafka Connect's record formats, so these
//! workers can replace Apache Kafka's, and vice versa.

mod assignor;
mod failure_detector;
mod member;
mod protocol;

mod storage_topics;

use std::sync::Arc;
use std::time::Duration;

use client::membership::{GroupMember, MembershipOptions};
use tokio::sync::watch;

use crate::config::{Config, ConfigKey, Importance, Properties, Type, Validator};
use crate::config_providers::Providers;
use crate::error::Result;
use crate::herder::{AssignedWork, Assignment, HerderParts};
use crate::standalone::{Endpoint, Surroundings, Worker, cluster_id, listen, run};
use crate::store::{Configs, Log, Offsets, Replay, Statuses, TopicLog, TopicSettings};
use crate::worker::{WorkerConfig, admin_options};

use Importance::{High, Low, Medium};
pub use storage_topics::create_storage_topics;

const fn factor(name: &'static str) -> ConfigKey {
    ConfigKey::new(
        name,
        Type::Short,
        Low,
        "Replication factor used to create the topic; -1 for the cluster's default.",
    )
    .default("3")
}

const AUTOMATIC_CREATION: &str = "internal.topics.automatic.creation.enable";

const KEYS: &[ConfigKey] = &[
    ConfigKey::new("group.id", Type::String, High, "The group id shared by the workers of a Connect cluster.")
        .validator(Validator::NonEmpty),
    ConfigKey::new("config.storage.topic", Type::String, High, "The topic that stores connector and task configurations."),
    factor("config.storage.replication.factor"),
    ConfigKey::new(AUTOMATIC_CREATION, Type::Boolean, Medium, "Creates missing storage topics. If false, a missing one stops the start.")
        .default("true"),
    ConfigKey::new("offset.storage.topic", Type::String, High, "The topic that stores source offsets."),
    ConfigKey::new(
        "offset.storage.partitions",
        Type::Int,
        Low,
        "Partition count used to create the topic.",
    )
    .default("25"),
    factor("offset.storage.replication.factor"),
    ConfigKey::new("status.storage.topic", Type::String, High, "The topic that stores connector and task status."),
    ConfigKey::new(
        "status.storage.partitions",
        Type::Int,
        Low,
        "Partition count used to create the topic.",
    )
    .default("5"),
    factor("status.storage.replication.factor"),
    ConfigKey::new("session.timeout.ms", Type::Int, High, "A worker that sends no heartbeat for this long is removed from the group.")
        .default("10000"),
    ConfigKey::new("heartbeat.interval.ms", Type::Int, High, "Interval between heartbeats.")
        .default("1000"),
    ConfigKey::new("rebalance.timeout.ms", Type::Int, High, "How long a rebalance waits for workers to rejoin.")
        .default("60000"),
    ConfigKey::new(
        "exactly.once.source.support",
        Type::String,
        Medium,
        "Whether sources write records and their offsets in transactions. Set all workers to preparing first.",
    )
    .default("disabled")
    .validator(Validator::OneOfAnyCase(&["disabled", "preparing", "enabled"])),
];

/// Starts a distributed worker.
///
/// # Errors
/// An invalid configuration, an unreachable cluster, or a port that is in use.
pub async fn start(properties: &Properties, surroundings: Surroundings) -> Result<Worker> {
    start_on(properties, surroundings, None, false).await
}

/// Starts a worker whose state is in topics. `endpoint` is a REST listener that is already bound. Without one, the
/// worker binds its own. A worker that `is_alone` joins no group, so it resumes at once after a crash.
pub(crate) async fn start_on(
    properties: &Properties,
    surroundings: Surroundings,
    endpoint: Option<Endpoint>,
    is_alone: bool,
) -> Result<Worker> {
    let worker = WorkerConfig::parse(properties)?;
    worker.check_unused(KEYS)?;
    let config = Config::parse(&[KEYS], properties)?;

    let endpoint = match endpoint {
        Some(endpoint) => endpoint,
        None => listen(&worker).await?,
    };
    let (worker_id, url) = (endpoint.worker_id.clone(), endpoint.url());
    let cluster_id = cluster_id(&worker).await?;

    // `for_itself` drops the logins under `producer.`, `consumer.` and `admin.`, which are only for connectors.
    let cluster = admin_options(&worker.for_itself()?, &Properties::new())?.connect().await?;
    let topics = storage_topics::settings(&config);
    let admin = client::Admin::of(cluster.clone());
    let check_topics = || storage_topics::check(&admin, &topics, config.boolean(AUTOMATIC_CREATION));
    check_topics().await?;

    let [configs, statuses, offsets] = topics.clone();
    let configs = Configs::open(async |replay| open(&worker, &configs, replay).await).await?;
    let statuses = open_statuses(&worker, &admin, statuses, is_alone).await?;

    // Only a worker that is alone imports the offsets file of a standalone worker.
    let offsets_file = properties.get("offset.storage.file.filename").filter(|_| is_alone);
    let offsets = open_offsets(&worker, &offsets, offsets_file.map(String::as_str)).await?;

    // The topics are checked again, because a mirror may have replaced one before its reader started.
    check_topics().await?;

    let options = membership_options(&config);

    // A member of a group starts with no work, and gets its assignments through this channel.
    let (assignment, assigned) = watch::channel(if is_alone {
        Assignment { generation: 0, leader: None, work: AssignedWork::Everything }
    } else {
        Assignment::default()
    });

    let parts = HerderParts {
        providers: surroundings.providers.map_or_else(|| Providers::parse(properties), Ok)?,
        plugins: crate::external::load(surroundings.plugins, properties)
            .await
            .unwrap_or(surroundings.plugins),
        worker,
        worker_id,
        configs,
        statuses,
        offsets: Arc::new(offsets),
        exactly_once: config
            .string("exactly.once.source.support")
            .eq_ignore_ascii_case("enabled")
            .then(|| config.string("group.id").to_owned()),
        assignment: assigned,
    };

    let mut worker = run(parts, endpoint, cluster_id, surroundings.levels);
    if is_alone {
        return Ok(worker);
    }

    // `member` joins the group and sends the heartbeats. `group` is a second handle that never joins: it lists the
    // members, and removes those that `peers` finds dead.
    let member = member::Member {
        heartbeat: config.millis("heartbeat.interval.ms").max(Duration::from_millis(1)),
        session: options.session_timeout,
        group: Arc::new(GroupMember::new(cluster.clone(), options.clone())),
        peers: failure_detector::Peers::default(),
        url,
        member: GroupMember::new(cluster, options),
        herder: worker.herder.clone(),
        assignment,
        work: protocol::Work::default(),
    };
    let (stop, stopped) = watch::channel(false);
    worker.membership = Some((stop, tokio::spawn(member.run(stopped))));
    Ok(worker)
}

/// Opens the status store. A worker that `is_alone` may have no status topic yet.
async fn open_statuses(
    worker: &WorkerConfig,
    admin: &client::Admin,
    settings: TopicSettings,
    is_alone: bool,
) -> Result<Statuses> {
    if !is_alone {
        return Statuses::open(async |replay| open(worker, &settings, replay).await).await;
    }

    let described = admin.describe_topics(&[settings.topic.as_str().into()]).await?;
    let worker = worker.clone();
    let open_topic = move |replay| {
        let (worker, settings) = (worker.clone(), settings.clone());
        async move { open(&worker, &settings, replay).await }
    };
    Statuses::of_lone_worker(described.iter().all(client::error::Result::is_ok), open_topic).await
}

/// Opens the offset store, and imports the offsets of a standalone worker from `file_to_import`.
async fn open_offsets(
    worker: &WorkerConfig,
    settings: &TopicSettings,
    file_to_import: Option<&str>,
) -> Result<Offsets> {
    Offsets::open(async |replay| {
        // The start does not wait for the end of this topic. A killed task may have left a transaction open there,
        // which only the task's restart aborts. Each later read catches up instead.
        let log: Box<dyn Log> = Box::new(TopicLog::start(worker, settings, replay).await?);
        if let Some(file) = file_to_import {
            crate::embedded::import_offsets(file, &*log).await?;
        }
        Ok(log)
    })
    .await
}

/// Returns the options with which the worker joins its group.
fn membership_options(config: &Config) -> MembershipOptions {
    MembershipOptions {
        group_id: config.string("group.id").to_owned(),
        protocol_type: "connect".to_owned(),
        session_timeout: config.millis("session.timeout.ms"),
        rebalance_timeout: config.millis("rebalance.timeout.ms"),
    }
}

async fn open(worker: &WorkerConfig, settings: &TopicSettings, replay: Replay) -> Result<Box<dyn Log>> {
    Ok(Box::new(TopicLog::open(worker, settings, replay).await?))
}
