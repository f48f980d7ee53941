//! The only deletions that a mirror copies: those of the changelog and repartition topics of SQL queries that have
//! ended. Nothing reads these topics again, and each `DROP TABLE` would otherwise leave failed partitions.

use base::internal_topics::{is_query_topic, is_statement_log};
use protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};

use super::{Findings, is_following};
use crate::connections::TIMEOUT_MS;
use crate::error::{Error, Result};
use crate::mirror::{Mirror, View};
use crate::source::Metadata;

/// Deletes the copies of query topics that the source no longer has. A statement log is the topic in which SQL keeps
/// its statements.
pub(super) async fn delete_topics(
    mirror: &Mirror,
    view: &View,
    source: &Metadata,
    findings: &mut Findings,
) -> Result<()> {
    // A source without its statement log has lost the queries' topics rather than deleted them, and the copies are all
    // that is left.
    let mut logs = view.topics.iter().filter(|(name, _)| is_statement_log(name)).peekable();
    if logs.peek().is_none() || logs.any(|(name, log)| source.topic(name, log.source_id()).is_err()) {
        return Ok(());
    }

    let mut topics = Vec::new();
    for (name, copy) in &view.topics {
        if is_query_topic(name) && is_following(copy.stored.state) && !source.topics.contains_key(name) {
            topics.push(DeleteTopicState { name: None, topic_id: copy.topic.id.0 });
        }
    }
    if topics.is_empty() {
        return Ok(());
    }

    let request = DeleteTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    for row in mirror.local.own_channel()?.call(request).await?.responses {
        let name = row.name.unwrap_or_default();
        match Error::check(row.error_code, row.error_message) {
            Ok(()) => tracing::info!(
                mirror = mirror.name,
                topic = name,
                "deleted the copy of an ended query's topic"
            ),
            Err(error) => findings.fail(&name, "its query has ended, but it cannot be deleted here", &error),
        }
    }
    Ok(())
}
