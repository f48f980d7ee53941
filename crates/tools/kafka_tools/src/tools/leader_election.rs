//! `kafka-leader-election`: triggers preferred or unclean leader elections.

use std::collections::BTreeSet;

use client::TopicPartition;
use client::admin::{ElectionType, is_not_needed};
use serde_json::Value;

use super::Tool;
use super::exceptions::java_exception;
use super::json::partition;
use crate::bootstrap_check::connect;
use crate::configuration::{
    BOOTSTRAP, COMMAND_CONFIG, block_on, client_options, print_deprecation, read_text,
};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flags, deprecated, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-leader-election",
    about: "Triggers preferred or unclean leader elections for partitions.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        deprecated(
            value("admin.config", "String: file", "A properties file with client configs."),
            "command-config",
        ),
        value(
            "election-type",
            "preferred|unclean",
            "preferred: elect the first replica; unclean: elect any live replica, which may lose records.",
        ),
        value("topic", "String: topic", "The topic of one partition."),
        value("partition", "Integer: partition", "The partition number."),
        value(
            "path-to-json-file",
            "String: file",
            "Partitions, as {\"partitions\": [{\"topic\": \"foo\", \"partition\": 1}]}.",
        ),
        switch("all-topic-partitions", "All partitions that need an election."),
    ]),
    run,
};

/// Runs the elections, and prints the results. A partition that needs no election is no failure.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let (election, name) = match arguments.get("election-type").map(str::to_lowercase).as_deref() {
        Some("preferred") => (ElectionType::Preferred, "PREFERRED"),
        Some("unclean") => (ElectionType::Unclean, "UNCLEAN"),
        Some(other) => {
            return usage(format!(
                "Cannot parse argument '{other}' of option election-type: preferred or unclean"
            ));
        }
        None => return failed("Missing required option(s): election-type"),
    };

    let wanted = wanted(arguments)?;
    print_deprecation("admin.config", arguments, console);
    let options = client_options(arguments, console)?;
    block_on(async {
        let admin = connect(options, console).await?;
        let results = admin.elect_leaders(election, wanted.as_deref()).await?;

        let (elected, others): (Vec<_>, Vec<_>) = results.into_iter().partition(|(_, result)| result.is_ok());
        let error = |result: client::error::Result<()>| result.expect_err("those without are elected");
        let others = others.into_iter().map(|(partition, result)| (partition, error(result)));
        let (not_needed, failures): (Vec<_>, Vec<_>) = others.partition(|(_, error)| is_not_needed(error));

        if !elected.is_empty() {
            let partitions = join(elected.iter().map(|(partition, _)| partition));
            console.line(format_args!(
                "Successfully completed leader election ({name}) for partitions {partitions}"
            ));
        }
        if !not_needed.is_empty() {
            let partitions = join(not_needed.iter().map(|(partition, _)| partition));
            console.line(format_args!("Valid replica already elected for partitions {partitions}"));
        }
        for (partition, error) in &failures {
            let error = java_exception(error);
            console.line(format_args!(
                "Error completing leader election ({name}) for partition: {partition}: {error}"
            ));
        }

        match failures.len() {
            0 => Ok(()),
            count => failed(format!("{count} replica(s) could not be elected")),
        }
    })
}

fn join<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> String {
    partitions.map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Returns the partitions that the arguments name in one of three ways, or `None` for all partitions.
fn wanted(arguments: &Arguments) -> Result<Option<Vec<TopicPartition>>> {
    let ways = ["topic", "all-topic-partitions", "path-to-json-file"];
    if ways.iter().filter(|way| arguments.has(way)).count() != 1 {
        return failed(format!("One and only one of the following options is required: {}", ways.join(", ")));
    }

    match (arguments.get("topic"), arguments.parsed::<i32>("partition")?, arguments.get("path-to-json-file"))
    {
        (Some(topic), Some(index), _) => Ok(Some(vec![TopicPartition::new(topic, index)])),
        (Some(_), None, _) => failed("Missing required option(s): partition"),
        (None, Some(_), _) => failed("Option partition is only allowed if topic is used"),
        (None, None, None) => Ok(None),
        (None, None, Some(file)) => {
            let text = read_text(file)
                .map_err(|error| Failure::Error(format!("Unable to read file {file}: {error}")))?;
            parse(&text).map(Some).map_err(|failure| failure.within(&format!("{file}: ")))
        }
    }
}

fn parse(text: &str) -> Result<Vec<TopicPartition>> {
    let json = super::json::document(text)?;
    let Some(rows) = json.get("partitions").and_then(Value::as_array) else {
        return failed("Replica election data is missing \"partitions\" field");
    };
    let mut all = BTreeSet::new();
    for row in rows {
        let partition = partition(row)?;
        if !all.insert(partition.clone()) {
            return failed(format!("Replica election data contains duplicate partitions: {partition}"));
        }
    }
    Ok(all.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_read_once_each() {
        let check = |text: &str, expect: std::result::Result<&str, &str>| {
            let got = parse(text).map(|partitions| join(partitions.iter()));
            let expect = expect.map(str::to_owned).map_err(|text| Failure::Error(text.to_owned()));
            assert_eq!(got, expect, "{text}");
        };
        check(
            r#"{"partitions":[{"topic":"b","partition":1},{"topic":"a","partition":"0"}]}"#,
            Ok("a-0, b-1"),
        );
        check("{}", Err("Replica election data is missing \"partitions\" field"));
        let row = r#"{"topic":"a","partition":0}"#;
        let twice = "Replica election data contains duplicate partitions: a-0";
        check(&format!(r#"{{"partitions":[{row},{row}]}}"#), Err(twice));
    }
}
