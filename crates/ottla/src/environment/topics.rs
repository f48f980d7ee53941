//! `KAFKA_CREATE_TOPICS=NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY],…`, which many older compose files use.

use std::io;

use super::EnvironmentError;
use crate::initial_topic::InitialTopic;

pub(super) const VARIABLE: &str = "KAFKA_CREATE_TOPICS";

/// Returns the arguments of `kafka-topics --create` for each topic.
pub(super) fn parse(text: &str) -> Result<Vec<Vec<String>>, EnvironmentError> {
    let topics =
        InitialTopic::parse_list(text).map_err(|entry| EnvironmentError::InvalidTopic(entry.to_owned()))?;
    Ok(topics.into_iter().map(arguments).collect())
}

fn arguments(topic: InitialTopic) -> Vec<String> {
    let flags = [
        Some(format!("--topic={}", topic.name)),
        topic.partitions.map(|count| format!("--partitions={count}")),
        topic.replicas.map(|count| format!("--replication-factor={count}")),
        topic.cleanup_policy.map(|policy| format!("--config=cleanup.policy={policy}")),
    ];
    flags.into_iter().flatten().collect()
}

/// Creates the topics that do not exist yet, in the background so that signals are handled meanwhile.
pub(super) fn create(topics: Vec<Vec<String>>, address: &str) {
    let common = [format!("--bootstrap-server={address}"), "--create".into(), "--if-not-exists".into()];
    std::thread::spawn(move || {
        for topic in topics {
            let mut console = kafka_tools::Console::new(io::empty(), io::stdout(), io::stderr());
            if kafka_tools::run_on("kafka-topics", &[&common[..], &topic].concat(), &mut console) != 0 {
                tracing::error!("{VARIABLE}: could not create {}", topic.join(" "));
            }
        }
    });
}
