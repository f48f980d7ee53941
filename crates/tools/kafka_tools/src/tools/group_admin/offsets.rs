//! `--delete-offsets`, and what its flag `--topic` has in common with that of `--reset-offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::error_code::ErrorCode;
use client::{Admin, Error, TopicPartition};

use super::{print_error, print_paragraph};
use crate::console::Console;
use crate::failure::{Result, usage};
use crate::flags::Arguments;
use crate::tools::exceptions::java_exception;
use crate::tools::table::{Width, table};

/// Parses `topic:0,1,2`.
pub(super) fn partitions_of(text: &str) -> Result<Vec<TopicPartition>> {
    let parts: Vec<&str> = text.split(':').collect();
    let [topic, partitions] = parts[..] else {
        return usage(format!("Invalid topic arg '{text}', expected topic name and partitions"));
    };
    let topic: Arc<str> = topic.into();
    let partition = |index: &str| match index.parse() {
        Ok(index) => Ok(TopicPartition::new(topic.clone(), index)),
        Err(_) => usage(format!("Invalid partition '{index}' specified in topic arg '{text}''")),
    };
    partitions.split(',').map(partition).collect()
}

/// Partitions, and topics that stand for all their partitions.
pub(crate) type Selection = (Vec<TopicPartition>, Vec<Arc<str>>);

/// Parses the values of a flag such as `--topic`.
pub(crate) fn named(arguments: &Arguments, flag: &str) -> Result<Selection> {
    let (some, whole): (Vec<&str>, Vec<&str>) = arguments.each(flag).partition(|text| text.contains(':'));
    let partitions: Result<Vec<Vec<_>>> = some.into_iter().map(partitions_of).collect();
    Ok((partitions?.concat(), whole.into_iter().map(Into::into).collect()))
}

/// Deletes a group's offsets in the given partitions and in all partitions of the given topics, and prints the result
/// of each. A refused deletion is printed, and is no error of this function.
pub(crate) async fn delete(
    admin: &Admin,
    group: &str,
    (partitions, topics): Selection,
    console: &mut Console,
) -> Result<()> {
    let mut partitions: BTreeSet<TopicPartition> = partitions.into_iter().collect();
    let mut results: BTreeMap<TopicPartition, client::error::Result<()>> = BTreeMap::new();
    for (topic, described) in topics.iter().zip(admin.describe_topics(&topics).await?) {
        match described {
            Ok(described) => partitions.extend(
                described
                    .partitions
                    .iter()
                    .map(|row| TopicPartition { topic: topic.clone(), partition: row.index }),
            ),
            Err(error) => {
                // Partition -1 stands for the whole topic, and is printed as "-".
                results.insert(TopicPartition::new(topic.clone(), -1), Err(error));
            }
        }
    }

    let partitions: Vec<_> = partitions.into_iter().collect();
    let deleted = admin.delete_consumer_group_offsets(group, &partitions).await;
    let failure = match &deleted {
        Ok(deleted) => deleted.values().find_map(|result| result.clone().err()),
        Err(error) => Some(error.clone()),
    };
    print_outcome(group, failure.as_ref(), console);

    for partition in partitions {
        let result = match &deleted {
            Ok(deleted) => deleted.get(&partition).cloned().unwrap_or(Ok(())),
            Err(error) => Err(error.clone()),
        };
        results.insert(partition, result);
    }
    print(results, console);
    Ok(())
}

fn print_outcome(group: &str, failure: Option<&Error>, console: &mut Console) {
    let Some(error) = failure else {
        console.line(format_args!("Request succeeded for deleting offsets from group {group}."));
        return;
    };
    let text = match error.code() {
        Some(
            ErrorCode::INVALID_GROUP_ID
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::NON_EMPTY_GROUP,
        ) => error.code().expect("one of these").message().to_owned(),
        Some(
            ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC
            | ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ) => "Encountered some partition-level error, see the follow-up details.".to_owned(),
        code => {
            let name = code.and_then(ErrorCode::name).unwrap_or("UNKNOWN_SERVER_ERROR");
            format!("Encountered some unknown error: {name}")
        }
    };
    print_error(&text, console);
}

fn print(results: BTreeMap<TopicPartition, client::error::Result<()>>, console: &mut Console) {
    let mut rows: Vec<Vec<String>> = Vec::new();
    let mut results: Vec<_> = results.into_iter().collect();
    // Kafka's tool sorts by the topic's name and the partition's number, joined into one string.
    results.sort_by_cached_key(|(partition, _)| format!("{}{}", partition.topic, partition.partition));
    for (partition, result) in results {
        let index = partition.partition;
        rows.push(vec![
            partition.topic.to_string(),
            if index.0 >= 0 { index.to_string() } else { "-".to_owned() },
            result.map_or_else(
                |error| format!("Error: {}", java_exception(&error)),
                |()| "Successful".to_owned(),
            ),
        ]);
    }

    let columns =
        [("TOPIC", Width::Least(15)), ("PARTITION", Width::Fixed(10)), ("STATUS", Width::Fixed(15))];
    print_paragraph(&table(&columns, &rows), console);
}

/// Returns all partitions of these topics. Fails if a topic does not exist.
pub(super) async fn all_partitions(
    admin: &Admin,
    topics: &[Arc<str>],
) -> client::error::Result<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for topic in admin.describe_topics(topics).await? {
        let topic = topic?;
        let rows = topic.partitions.iter();
        partitions.extend(rows.map(|row| TopicPartition { topic: topic.name.clone(), partition: row.index }));
    }
    Ok(partitions)
}
