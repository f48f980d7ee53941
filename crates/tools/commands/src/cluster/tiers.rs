//! `ottla cluster tiers`.

use operations::{Result, Session};
use recovery::ReplicaStatus;
use serde_json::{Value as Json, json};
use terminal::progress::format_bytes;

use crate::output::{Output, offsets, printable, table};

pub(super) async fn run(topics: &[String], session: &Session, output: &Output) -> Result<()> {
    let replicas = recovery::status(session.admin().await?, topics).await?;
    output.print(replicas, |replicas| describe(replicas))
}

fn describe(replicas: &[ReplicaStatus]) -> String {
    if replicas.is_empty() {
        return "No topic is tiered. Set remote.storage.enable=true on a topic.\n".to_owned();
    }
    let rows: Json = replicas.iter().map(row).collect();
    let mut text = table(&rows, "topic partition broker remote remote_size local local_size state");
    for replica in replicas {
        let ReplicaStatus { topic, partition, broker, .. } = replica;
        for failure in replica.failures() {
            text += &format!("{topic}-{partition} on broker {broker}: {}\n", printable(failure, false));
        }
    }
    text
}

fn row(replica: &ReplicaStatus) -> Json {
    let report = replica.report.as_ref();
    json!({
        "topic": replica.topic,
        "partition": replica.partition,
        "broker": format!("{}{}", replica.broker, if replica.leads { "*" } else { "" }),
        "remote": report.map(|report| offsets(report.log_start, report.uploaded_end)),
        "remote_size": report.map(|report| format_bytes(report.remote_bytes)),
        "local": report.map(|report| offsets(report.local_start, report.log_end)),
        "local_size": report.map(|report| format_bytes(report.local_bytes)),
        "state": (replica.leads || report.is_none()).then(|| replica.reason()),
    })
}
