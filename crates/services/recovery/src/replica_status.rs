//! The state of a tiered replica, as `ottla cluster tiers` lists it and a restore awaits it.

use base::ids::NodeId;
use client::admin::TopicPartitionDescription;
use serde::{Serialize, Serializer};
use serde_json::json;
use storage::remote::TierReport;

const NOT_REPORTED: &str = "the broker is down or does not report it";

/// A replica of a tiered partition.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The id of the replica's broker.
    pub broker: i32,
    /// Whether this replica is the leader.
    pub leads: bool,
    /// What the replica's broker reports, or `None` if it does not respond.
    #[serde(flatten, serialize_with = "report_or_reason")]
    pub report: Option<TierReport>,
}

impl ReplicaStatus {
    /// Describes a replica whose broker has not reported yet.
    pub fn new(topic: &str, partition: &TopicPartitionDescription, broker: NodeId) -> Self {
        Self {
            topic: topic.to_owned(),
            partition: partition.index.0,
            broker: broker.0,
            leads: partition.leader == Some(broker),
            report: None,
        }
    }

    /// Returns why the next records are not uploaded, or why that is unknown.
    pub fn reason(&self) -> &str {
        self.report.as_ref().map_or(NOT_REPORTED, |report| &report.reason)
    }

    /// Returns the current failures, one sentence each.
    pub fn failures(&self) -> &[String] {
        self.report.as_ref().map_or(&[], |report| &report.failures)
    }
}

fn report_or_reason<S: Serializer>(report: &Option<TierReport>, serializer: S) -> Result<S::Ok, S::Error> {
    match report {
        Some(report) => report.serialize(serializer),
        None => json!({"reason": NOT_REPORTED, "failures": []}).serialize(serializer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_of_every_release_is_listed_as_it_was_sent() {
        let check = |sent: &str, expected: &str| {
            let report = serde_json::from_str(&format!("{{{sent}}}")).ok();
            let status =
                ReplicaStatus { topic: "t".to_owned(), partition: 0, broker: 1, leads: true, report };
            let expected = format!(r#"{{"topic":"t","partition":0,"broker":1,"leads":true,{expected}}}"#);
            assert_eq!(json!(status).to_string(), expected);
        };
        let figures = concat!(
            r#""log_start":1,"local_start":2,"uploaded_end":3,"last_stable":4,"high_watermark":5,"#,
            r#""log_end":6,"local_bytes":7,"remote_bytes":8,"remote_segments":9,"pending_bytes":10,"#,
            r#""pending_ms":11"#
        );
        for lost in ["", r#""lost":[],"#, r#""lost":[[1,2]],"#] {
            let sent = format!(r#"{figures},{lost}"reason":"r","failures":["f"]"#);
            check(&sent, &sent);
        }
        check("", r#""reason":"the broker is down or does not report it","failures":[]"#);
    }
}
