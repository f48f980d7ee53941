//! Decides which application id and internal topics belong to a persistent query.
//!
//! Internal topics are named `<application id>-<store>-changelog`, and users choose parts of both names, so a
//! common prefix does not show that two topics have the same owner.

use std::collections::BTreeSet;

use crate::error::{Error, Result};
use crate::ksql::engine::{Engine, Persistent};
use crate::ksql::streaming_query::Planned;

const TOPIC_NAME_LENGTH_MAX: usize = 249;
/// The longest application id. The limit leaves room for suffixes in a string of Kafka's protocol.
const APPLICATION_LENGTH_MAX: usize = 32_000;

/// Returns the consumer group of a query, which is also the prefix of its internal topics.
pub(crate) fn application(service_id: &str, id: &str) -> String {
    format!("_confluent-ksql-{service_id}query_{id}")
}

fn internal_topics(service_id: &str, query: &Persistent) -> BTreeSet<String> {
    let application = application(service_id, &query.id);
    query.internal_topics.iter().map(|suffix| format!("{application}{suffix}")).collect()
}

/// Returns the internal topics of a terminated query, except those that `engine` still reads or writes.
pub(crate) fn obsolete_topics(service_id: &str, terminated: &Persistent, engine: &Engine) -> Vec<String> {
    let mut topics = internal_topics(service_id, terminated);
    for query in engine.queries.values() {
        topics = &topics - &internal_topics(service_id, query);
    }
    for source in engine.catalog.sources.values() {
        topics.remove(&source.topic);
    }
    topics.into_iter().collect()
}

pub(crate) fn is_topic_name(name: &str) -> bool {
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    (1..=TOPIC_NAME_LENGTH_MAX).contains(&name.len())
        && name.chars().all(is_legal)
        && !matches!(name, "." | "..")
}

/// Checks that the names in a query can be those of its threads, group, stores and topics.
pub(crate) fn check_names(application: &str, planned: &Planned) -> Result<()> {
    if application.contains('\0') || application.len() > APPLICATION_LENGTH_MAX {
        return Err(Error::statement(
            "The query's id is too long, or has a NUL character. Choose another name.",
        ));
    }
    match planned.topology.internal_topics(application).into_iter().find(|topic| !is_topic_name(topic)) {
        Some(topic) => Err(Error::statement(format!(
            "The query would need the internal topic {topic:?}, which is not a valid topic name. Choose names of fewer \
             ASCII letters, digits, '.', '_' and '-'."
        ))),
        None => Ok(()),
    }
}

/// Checks a query that a new statement starts. A stored statement is replayed without this check.
pub(crate) fn check_new(query: &Persistent, is_id_given: bool, engine: &Engine) -> Result<()> {
    let id = &query.id;
    let is_path = id.contains(['/', '\\']) || matches!(id.as_str(), "." | "..");
    let has_valid_length = (1..=TOPIC_NAME_LENGTH_MAX).contains(&id.len());
    if is_id_given && (is_path || id.contains(char::is_control) || !has_valid_length) {
        return Err(Error::statement(format!(
            "Invalid QUERY_ID {id:?}: it must have 1 to {TOPIC_NAME_LENGTH_MAX} bytes and no control characters, and cannot be a path."
        )));
    }

    let own = internal_topics("", query);
    let shares_topic = |other: &&Persistent| other.id != *id && !own.is_disjoint(&internal_topics("", other));
    match engine.queries.values().find(shares_topic) {
        Some(other) => Err(Error::statement(format!(
            "Query {id} would share an internal topic with query {}. Choose another name or QUERY_ID.",
            other.id
        ))),
        None => Ok(()),
    }
}
