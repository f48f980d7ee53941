//! A node of an ephemeral cluster.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::error_code::ErrorCode;
use broker::broker::Broker;
use commands::cluster::Services as _;
use metadata::controller::{ControllerReply, ControllerRequest, ControllerRequestBody};
use metadata::image::Image;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use serde::{Deserialize, Serialize};

use super::EphemeralError;
use crate::arguments::ServerArguments;
use crate::error::CommandError;
use crate::initial_topic::InitialTopic;
use crate::node::{Parent, Settings, logging, start_with_services};

/// What the supervisor tells a node on its command line.
#[derive(Serialize, Deserialize)]
pub(super) struct Task {
    /// The cluster's directory.
    pub(super) directory: PathBuf,
    /// `None` for the default ports.
    pub(super) first_service_port: Option<u16>,
    /// The node reports when it knows this many brokers, and the topics. It creates the topics only when all brokers
    /// are known, so that they can be replicated.
    pub(super) brokers: usize,
    pub(super) topics: Vec<InitialTopic>,
    pub(super) creates_topics: bool,
}

/// The one line that a node prints for its supervisor.
pub(super) type Report = Result<Serving, RefusedTopic>;

#[derive(Serialize, Deserialize)]
pub(super) struct RefusedTopic {
    pub(super) name: String,
    pub(super) reason: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Serving {
    pub(super) address: String,
    pub(super) urls: Urls,
    /// The line that tells the other nodes about this node's services.
    pub(super) published: String,
    /// What differs from what the user has asked for.
    pub(super) warnings: Vec<String>,
}

/// The services, by the names that a test sees.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Urls {
    pub(super) schema_registry_url: Option<String>,
    connect_url: Option<String>,
    sql_url: Option<String>,
    rest_proxy_url: Option<String>,
    console_url: Option<String>,
}

/// Runs the node until its supervisor ends. `task` is the supervisor's instruction, as JSON. The node reports on
/// standard output, in one line of JSON, that it serves or that a topic was refused.
pub fn run(arguments: &ServerArguments, task: &str) -> Result<(), CommandError> {
    let task: Task = serde_json::from_str(task)
        .map_err(|error| CommandError::Ephemeral(EphemeralError::Prepare(error.to_string())))?;

    // `Parent::watch` reads the standard input, and exits the process when the supervisor closes it.
    let parent = Parent::watch();
    logging::start();

    let mut settings = Settings::of(arguments)?;
    // Fsyncs are skipped only if all data is in the cluster's temporary directory. A directory that the user names is
    // kept.
    let is_temporary = |directory: &String| Path::new(directory).starts_with(&task.directory);
    if settings.config.log_dirs.iter().all(is_temporary) && is_temporary(&settings.config.metadata_log_dir) {
        storage::disk::os::skip_syncs();
    }
    // Also with several nodes, a topic is usable at its first request, and the services start on first use.
    settings.is_single_node = true;
    settings.services.addresses.first_port = task.first_service_port;

    // The node that runs the services starts a schema registry, whose URL the other nodes learn later.
    settings.registry.expects_default = Parent::HAS_REGISTRY;

    let mut warnings = settings.config.warnings();
    let (node, services) = start_with_services(settings)?;

    // The services were to use their default ports, so the user is told of each that was taken.
    if task.first_service_port.is_none() {
        warnings.extend_from_slice(services.context.displaced());
    }

    // Each node publishes the URLs of the services, which the supervisor sends on standard input. `published` in the
    // report below is the line that it sends.
    parent.publish_services(&node);
    let urls = Urls {
        schema_registry_url: services.context.public_url("registry"),
        connect_url: services.context.public_url("connect"),
        sql_url: services.context.public_url("sql"),
        rest_proxy_url: services.context.public_url("proxy"),
        console_url: services.context.public_url("console"),
    };

    let report: Report = await_cluster(node.broker(), &task).map(|()| Serving {
        address: node.address().to_owned(),
        urls,
        published: services.line_for_nodes(),
        warnings,
    });
    writeln!(std::io::stdout(), "{}", serde_json::json!(report)).map_err(CommandError::Print)?;
    node.run_until_stopped(services);
    Ok(())
}

/// Waits for all brokers and topics of the task. There is no timeout here, because the supervisor has one.
fn await_cluster(broker: &Broker, task: &Task) -> Result<(), RefusedTopic> {
    await_image(broker, |image| image.brokers().filter(|broker| broker.is_active()).count() >= task.brokers);
    if task.creates_topics {
        create_topics(broker, &task.topics)?;
    }
    await_image(broker, |image| task.topics.iter().all(|topic| image.topic_by_name(&topic.name).is_some()));
    Ok(())
}

fn await_image(broker: &Broker, is_complete: impl Fn(&Image) -> bool) {
    while !is_complete(&broker.image()) {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Creates the topics by asking the controller as the node itself, which needs no login. A topic may exist already if
/// `log.dirs` is overridden.
fn create_topics(broker: &Broker, topics: &[InitialTopic]) -> Result<(), RefusedTopic> {
    let Some(first) = topics.first() else { return Ok(()) };
    let request = CreateTopicsRequest {
        topics: topics.iter().map(creatable).collect(),
        timeout_ms: broker.config().request_timeout_ms,
        validate_only: false,
    };

    let (sender, receiver) = std::sync::mpsc::channel();
    let request = ControllerRequest::internal(ControllerRequestBody::CreateTopics(request));
    broker.controller().submit(request, Box::new(move |reply| _ = sender.send(reply)));
    let response = match receiver.recv().unwrap_or(Err(ErrorCode::REQUEST_TIMED_OUT)) {
        Ok(ControllerReply::CreateTopics(response)) => response,
        Ok(_) => unreachable!("a reply has the kind of its request"),
        Err(code) => {
            return Err(RefusedTopic { name: first.name.clone(), reason: code.message().to_owned() });
        }
    };

    let accepted = [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS];
    match response.topics.into_iter().find(|topic| !accepted.contains(&topic.error_code)) {
        None => Ok(()),
        Some(topic) => Err(RefusedTopic {
            name: topic.name,
            reason: topic.error_message.unwrap_or_else(|| topic.error_code.message().to_owned()),
        }),
    }
}

fn creatable(topic: &InitialTopic) -> CreatableTopic {
    let policy = topic.cleanup_policy.iter().map(|policy| CreatableTopicConfig {
        name: "cleanup.policy".to_owned(),
        value: Some(policy.clone()),
    });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions: topic.partitions.map_or(-1, |count| count.get().into()),
        replication_factor: topic.replicas.map_or(-1, |count| count.get().try_into().unwrap_or(i16::MAX)),
        configs: policy.collect(),
        ..CreatableTopic::default()
    }
}
