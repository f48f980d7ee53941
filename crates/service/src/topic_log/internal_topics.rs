//! The topics in which Kafka and the services keep their state, by their default names.

use std::fmt;

/// Each name with what keeps its state there. A final `*` stands for any text.
const TOPICS: [(&str, &str); 16] = [
    ("__cluster_metadata", "Kafka"),
    ("__consumer_offsets", "Kafka"),
    ("__remote_log_metadata", "Kafka"),
    ("__share_group_state", "Kafka"),
    ("__transaction_state", "Kafka"),
    ("_schemas", "the schema registry"),
    ("_ottla_connect_*", "Kafka Connect"),
    ("connect-configs", "Kafka Connect"),
    ("connect-offsets", "Kafka Connect"),
    ("connect-status", "Kafka Connect"),
    ("connect-statuses", "Kafka Connect"),
    ("_ottla_sql_*", "SQL"),
    ("_confluent-ksql-*", "SQL"),
    ("_confluent*", "Confluent Platform"),
    ("__confluent*", "Confluent Platform"),
    ("_ottla_*", "Ottla"),
];

/// The refusal to change an internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalTopic {
    name: String,
    owner: &'static str,
}

/// Checks that an ordinary command may write, configure or delete a topic.
///
/// # Errors
/// The topic is internal.
pub fn check_not_internal(topic: &str) -> Result<(), InternalTopic> {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(pattern == topic, |start| topic.starts_with(start));
    let found = TOPICS.iter().find(|(pattern, _)| matches(pattern));
    found.map_or(Ok(()), |(_, owner)| Err(InternalTopic { name: topic.to_owned(), owner }))
}

impl fmt::Display for InternalTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "The topic {} is internal: {} keeps its state there.", self.name, self.owner)
    }
}

impl std::error::Error for InternalTopic {}
