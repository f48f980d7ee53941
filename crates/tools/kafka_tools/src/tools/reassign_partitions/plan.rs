//! Parses and writes reassignment JSON files.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::NodeId;
use client::TopicPartition;
use serde_json::{Value, json};

use crate::failure::{Result, failed};
use crate::tools::json::{document, field, partition, whole};

/// The value in `log_dirs` that leaves the choice of the directory to the broker.
const ANY: &str = "any";

/// A replica: its broker and its partition.
pub(super) type Replica = (NodeId, TopicPartition);

/// The brokers of each partition, and the log directories of some replicas.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) partitions: BTreeMap<TopicPartition, Vec<NodeId>>,
    pub(super) log_dirs: BTreeMap<Replica, String>,
}

impl Plan {
    /// Parses the text of a reassignment file.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let json = document(text)?;
        let rows = json.get("partitions").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
        let (mut plan, mut duplicates) = (Self::default(), BTreeSet::new());
        for row in rows {
            let partition = partition(row)?;
            let replicas = ids(field(row, "replicas")?, row)?;
            let dirs: Vec<&str> = match row.get("log_dirs").and_then(Value::as_array) {
                Some(dirs) => dirs.iter().map(|dir| dir.as_str().unwrap_or(ANY)).collect(),
                None => vec![ANY; replicas.len()],
            };
            if dirs.len() != replicas.len() {
                return failed(format!(
                    "Size of replicas list [{}] is different from size of log dirs list [{}] for partition {partition}",
                    join(&replicas, ", "),
                    dirs.join(", ")
                ));
            }

            let named = replicas.iter().zip(&dirs).filter(|(_, dir)| **dir != ANY);
            plan.log_dirs.extend(named.map(|(id, dir)| ((*id, partition.clone()), (*dir).to_owned())));
            if plan.partitions.insert(partition.clone(), replicas).is_some() {
                duplicates.insert(partition.to_string());
            }
        }

        match duplicates.is_empty() {
            true => Ok(plan),
            false => {
                let duplicates: Vec<_> = duplicates.into_iter().collect();
                failed(format!(
                    "Partition reassignment contains duplicate topic partitions: {}",
                    duplicates.join(",")
                ))
            }
        }
    }

    /// Validates the plan.
    pub(super) fn check(&self) -> Result<()> {
        if self.partitions.is_empty() {
            return failed("Partition reassignment list cannot be empty");
        }

        let mut wrong = Vec::new();
        for (partition, replicas) in &self.partitions {
            if replicas.is_empty() {
                return failed("Partition replica list cannot be empty");
            }
            let is_duplicate = |id: &&NodeId| replicas.iter().filter(|other| other == id).count() > 1;
            let duplicates: BTreeSet<NodeId> = replicas.iter().filter(is_duplicate).copied().collect();
            if !duplicates.is_empty() {
                let duplicates: Vec<_> = duplicates.into_iter().collect();
                wrong.push(format!("{partition} contains multiple entries for {}", join(&duplicates, ",")));
            }
        }
        match wrong.is_empty() {
            true => Ok(()),
            false => failed(format!(
                "Partition replica lists may not contain duplicate entries: {}",
                wrong.join(". ")
            )),
        }
    }

    /// Formats the plan as a reassignment file.
    pub(super) fn to_json(&self) -> String {
        let row = |(partition, replicas): (&TopicPartition, &Vec<NodeId>)| {
            let dir = |id: &NodeId| {
                self.log_dirs.get(&(*id, partition.clone())).map_or(ANY, String::as_str).to_owned()
            };
            json!({
                "topic": *partition.topic,
                "partition": partition.partition.0,
                "replicas": replicas.iter().map(|id| id.0).collect::<Vec<_>>(),
                "log_dirs": replicas.iter().map(dir).collect::<Vec<_>>(),
            })
        };
        let rows: Vec<Value> = self.partitions.iter().map(row).collect();
        json!({ "version": 1, "partitions": rows }).to_string()
    }
}

/// Parses the topics of a `--topics-to-move-json-file`.
pub(super) fn topics(text: &str) -> Result<BTreeSet<String>> {
    let json = document(text)?;
    let mut all = BTreeSet::new();
    for row in json.get("topics").and_then(Value::as_array).into_iter().flatten() {
        let topic = field(row, "topic")?.as_str().unwrap_or_default().trim().to_owned();
        if !all.insert(topic.clone()) {
            return failed(format!("List of topics to reassign contains duplicate entries: [{topic}]"));
        }
    }
    Ok(all)
}

fn ids(value: &Value, row: &Value) -> Result<Vec<NodeId>> {
    let id = |value| whole(value).and_then(|id| i32::try_from(id).ok()).map(NodeId);
    let ids = value.as_array().and_then(|ids| ids.iter().map(id).collect::<Option<Vec<_>>>());
    match ids {
        Some(ids) => Ok(ids),
        None => failed(format!("The replicas are {value} in {row}, which is no list of broker ids")),
    }
}

/// Returns the plural suffix for `count`.
pub(super) fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Joins broker ids into one text.
pub(super) fn join(ids: &[NodeId], separator: &str) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Failure;

    #[test]
    fn a_plan_reads_back_as_it_is_written() {
        let text = r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1,2],"log_dirs":["any","/d"]}]}"#;
        let plan = Plan::parse(text).unwrap();
        assert_eq!(plan.log_dirs[&(NodeId(2), TopicPartition::new("t", 0))], "/d");
        assert_eq!((plan.to_json().as_str(), plan.check()), (text, Ok(())));
    }

    #[test]
    fn what_is_wrong_is_said_in_kafkas_words() {
        let check = |rows: &str, expect: &str| {
            let text = format!(r#"{{"partitions":[{rows}]}}"#);
            let got = Plan::parse(&text).and_then(|plan| plan.check());
            assert_eq!(got, Err(Failure::Error(expect.to_owned())), "{rows}");
        };
        let row = |replicas: &str| format!(r#"{{"topic":"t","partition":0,"replicas":{replicas}}}"#);
        check("", "Partition reassignment list cannot be empty");
        check(&row("[]"), "Partition replica list cannot be empty");
        check(
            &row("[1,2,1]"),
            "Partition replica lists may not contain duplicate entries: t-0 contains multiple entries for 1",
        );
        check(
            &format!("{},{}", row("[1]"), row("[2]")),
            "Partition reassignment contains duplicate topic partitions: t-0",
        );
        let dirs = r#"{"topic":"t","partition":0,"replicas":[1,2],"log_dirs":["any"]}"#;
        check(
            dirs,
            "Size of replicas list [1, 2] is different from size of log dirs list [any] for partition t-0",
        );
        check(
            &row("1"),
            r#"The replicas are 1 in {"topic":"t","partition":0,"replicas":1}, which is no list of broker ids"#,
        );
    }
}
