//! Guards the topics in which Kafka and the services keep their state.
//!
//! A topic's name alone gives a warning. A change is refused only if it could destroy what users have stored there.

use client::ConsumerRecord;
use client::admin::ResourceType;

use crate::configs::{self, Changes};
use crate::records::{Format, Query, Scan};
use crate::{Error, ErrorKind, Result, Session};

/// The keys of the records that the registry and Connect write merely because they start.
const STARTUP_KEYS: [&[u8]; 2] = [br#"{"keytype":"NOOP","magic":0}"#, b"session-key"];
/// The configs that decide which records are kept.
const RETENTION_CONFIGS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

/// Refuses an internal topic, also under the names that Connect's state has in common deployments.
///
/// # Errors
/// The topic is internal.
pub fn check_not_internal(topic: &str) -> Result<()> {
    // The prefixes that Confluent's examples, Strimzi and Debezium give Connect's topics.
    const PREFIXES: [&str; 4] = ["docker-connect-", "_connect-", "connect-cluster-", "my_connect_"];
    service_runtime::topic_log::check_not_internal(topic)
        .map_err(|error| Error::invalid(error.to_string()))?;
    match PREFIXES.iter().find_map(|prefix| topic.strip_prefix(prefix)) {
        Some("configs" | "offsets" | "status" | "statuses") => Err(Error::invalid(format!(
            "The topic {topic} is internal: Kafka Connect keeps its state there."
        ))),
        _ => Ok(()),
    }
}

/// Checks that a topic may be written, emptied, repartitioned or deleted. Returns a warning if it is internal.
///
/// # Errors
/// The topic is internal and holds data, or is unavailable.
pub async fn check_change(session: &Session, topic: &str) -> Result<Option<String>> {
    let Err(internal) = check_not_internal(topic) else { return Ok(None) };
    match has_user_data(session, topic).await {
        Ok(true) => Err(Error::invalid(format!("{internal} It holds data that this could destroy."))),
        Ok(false) => Ok(Some(internal.message)),
        Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Denied) => {
            Ok(Some(internal.message))
        }
        Err(error) => Err(Error::new(error.kind, format!("{internal} {error}"))),
    }
}

/// Like [`check_change`], for configs. Only another retention or cleanup policy can be refused.
///
/// # Errors
/// Those of [`check_change`], or the configs cannot be described.
pub async fn check_config_change(
    session: &Session,
    topic: &str,
    changes: &Changes,
) -> Result<Option<String>> {
    let Err(internal) = check_not_internal(topic) else { return Ok(None) };
    let current = session.admin().await?.describe_config(ResourceType::Topic, topic, false).await?;
    let can_delete = RETENTION_CONFIGS.iter().any(|name| {
        changes
            .get(*name)
            .is_some_and(|new| ![configs::value(&current, name), Some("-1")].contains(&new.as_deref()))
    });
    if can_delete { check_change(session, topic).await } else { Ok(Some(internal.message)) }
}

async fn has_user_data(session: &Session, topic: &str) -> Result<bool> {
    let query =
        Query { topic: topic.to_owned(), formats: [Format::Hex; 2], uncommitted: true, ..Query::default() };
    let mut scan = Scan::open(session, query).await?;
    while let Some(records) = scan.next().await? {
        if !records.iter().all(is_from_startup) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_from_startup(record: &ConsumerRecord) -> bool {
    record.key.as_deref().is_some_and(|key| STARTUP_KEYS.contains(&key))
}
