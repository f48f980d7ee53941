//! Chooses the one task, of all connectors that write to a table, that does its upkeep.
//!
//! The table property `ottla.upkeep.lease` is `{"task": "CONNECTOR/INDEX", "until": MILLISECONDS}`. The property
//! changes only with commits of records, so it costs no request. The holder continues until another task replaces it.

use connect::Config;
use serde_json::{Value as Json, json};

use crate::iceberg::commit_interval;

const PROPERTY: &str = "ottla.upkeep.lease";

pub(super) struct Lease {
    task: String,
    duration_ms: i64,
}

fn stored(metadata: &Json) -> Json {
    serde_json::from_str(metadata["properties"][PROPERTY].as_str().unwrap_or_default()).unwrap_or_default()
}

impl Lease {
    pub(super) fn new(config: &Config) -> Self {
        let connector = config.originals().get("name").map_or("", String::as_str);
        let interval_ms = commit_interval(config).as_millis();
        Self {
            task: format!("{connector}/{}", config.int("task.index")),
            duration_ms: 3 * interval_ms.clamp(20_000, 3_600_000) as i64,
        }
    }

    pub(super) fn is_held(&self, metadata: &Json) -> bool {
        stored(metadata)["task"] == self.task
    }

    /// Returns the update that takes or renews the lease, or `None` while another task's lease is valid.
    pub(super) fn claim(&self, metadata: &Json, now_ms: i64) -> Option<Json> {
        if !self.is_held(metadata) && stored(metadata)["until"].as_i64() > Some(now_ms) {
            return None;
        }
        let lease = json!({"task": self.task, "until": now_ms + self.duration_ms});
        Some(json!({"action": "set-properties", "updates": {PROPERTY: lease.to_string()}}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_task_takes_over_only_when_the_holder_has_stopped_committing() {
        let [first, second] = ["a/0", "a/1"].map(|task| Lease { task: task.to_owned(), duration_ms: 10 });
        let metadata = json!({"properties": first.claim(&Json::Null, 0).unwrap()["updates"]});
        assert!(first.is_held(&metadata) && first.claim(&metadata, 9).is_some());
        assert!(!second.is_held(&metadata) && second.claim(&metadata, 9).is_none());
        assert!(second.claim(&metadata, 10).is_some());
    }
}
