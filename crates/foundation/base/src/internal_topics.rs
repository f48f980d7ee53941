//! The topics in which Kafka and the services keep their state, by their default names.

/// The prefix of the topics that hold the schemas of the records which Connect writes as plain JSON.
pub const CONNECT_SCHEMAS_PREFIX: &str = "_ottla_connect_schemas";

/// Returns the name of the topic to which a cluster's Connect writes schemas. `checksum` is the CRC-32C of the
/// cluster's id.
pub fn connect_schemas_topic(checksum: u32) -> String {
    format!("{CONNECT_SCHEMAS_PREFIX}_{checksum:08x}")
}

/// The names of the internal topics, each with the component that keeps its state there. A final `*` stands for any
/// text.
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

/// Returns the component that keeps its state in a topic, or `None` for an ordinary topic.
pub fn owner(topic: &str) -> Option<&'static str> {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(pattern == topic, |start| topic.starts_with(start));
    TOPICS.iter().find(|(pattern, _)| matches(pattern)).map(|(_, owner)| *owner)
}

/// Returns whether SQL keeps its statements in a topic.
pub fn is_statement_log(topic: &str) -> bool {
    topic.starts_with("_ottla_sql_") && topic.ends_with("_statements")
}

/// Returns whether a topic belongs to one SQL query, which deletes it when it ends.
pub fn is_query_topic(topic: &str) -> bool {
    topic.starts_with("_confluent-ksql-") && (topic.contains("query_") || topic.contains("transient_"))
}

/// Returns whether the name has the form of a Kafka Streams repartition topic. An application deletes the records that
/// it has read from such a topic.
pub fn is_repartition_topic(topic: &str) -> bool {
    let ends = ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    let numbered = ["-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-", "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-"];
    let has_numbered_join_name = |middle: &&str| {
        let rest = topic.strip_suffix("-topic").and_then(|topic| topic.rsplit_once(middle));
        rest.is_some_and(|(before, number)| {
            !before.is_empty() && !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
        })
    };
    ends.iter().any(|end| topic.ends_with(end)) || numbered.iter().any(has_numbered_join_name)
}

/// The key of the record with which Connect's workers sign their requests to each other.
const CONNECT_SESSION_KEY: &str = "session-key";
/// The key of the records in SQL's command topic that are not statements.
const SQL_MARK: &str = "mark";
/// The key of the schema registry's no-op record.
const REGISTRY_NOOP: &str = r#"{"keytype":"NOOP","magic":0}"#;

/// Returns whether a service writes records with this key just by running. A state topic without other records holds no
/// connector, statement or schema.
pub fn is_housekeeping(key: &[u8]) -> bool {
    [CONNECT_SESSION_KEY, SQL_MARK, REGISTRY_NOOP].iter().any(|known| known.as_bytes() == key)
}
