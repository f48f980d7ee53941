//! How long the topic of a query keeps its results. Results carry the event time of their input, and brokers delete by
//! that time.

use client::Admin;

use crate::ksql::engine::Persistent;
use crate::server::topics;

const UNLIMITED: i64 = -1;

/// Whether a result can be older than any record that its input topics still have.
fn has_own_time(query: &Persistent) -> bool {
    query.planned.reads.iter().chain([&query.sink]).any(|source| source.timestamp.is_some())
}

/// Returns a topic's `retention.ms`, and whether it deletes by time at all.
async fn of_topic(admin: &Admin, topic: &str) -> Option<(i64, bool)> {
    let retention = topics::config(admin, topic, "retention.ms").await.ok()?.parse().ok()?;
    Some((retention, topics::config(admin, topic, "cleanup.policy").await.ok()?.contains("delete")))
}

/// Returns the `retention.ms` under which no result expires before the record that caused it, or before the RETENTION of its window.
pub(crate) async fn needed(admin: &Admin, query: &Persistent, of_window: Option<i64>) -> Option<i64> {
    if has_own_time(query) {
        return Some(UNLIMITED);
    }
    if of_window.is_some() {
        return of_window;
    }
    let mut retentions = Vec::new();
    for source in &query.planned.reads {
        // A stream that looks rows up in a table gives the results their time.
        if source.kind == query.planned.reads[0].kind {
            let found = of_topic(admin, &source.topic).await;
            retentions.extend(found.map(|(retention, deletes)| if deletes { retention } else { UNLIMITED }));
        }
    }
    retentions.into_iter().max_by_key(|retention| if *retention < 0 { i64::MAX } else { *retention })
}

/// Returns a note if the topic has no time limit because of a TIMESTAMP column, or a shorter one than its results need.
pub(crate) async fn note(admin: &Admin, query: &Persistent, needed: i64) -> Option<String> {
    let (actual, true) = of_topic(admin, &query.sink.topic).await? else { return None };
    if actual < 0 {
        let is_default = query.sink.topic_configs.iter().all(|(name, _)| *name != "retention.ms");
        return (has_own_time(query) && is_default).then(|| {
            "Its topic keeps results without a time limit, since they can be old; RETENTION_MS sets one."
                .to_owned()
        });
    }
    (needed < 0 || actual < needed).then(|| {
        format!(
            "Results with an event time more than {} hours ago expire at once; RETENTION_MS changes that.",
            actual / 3_600_000
        )
    })
}
