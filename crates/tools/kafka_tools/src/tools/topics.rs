//! `kafka-topics`: creates, lists, describes, alters and deletes topics.

mod describe;

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{NodeId, TopicId};
use client::admin::{NewTopic, TopicName};
use client::{Admin, Error};

use super::Tool;
use super::topic_filter::{TopicFilter, is_internal};
use crate::bootstrap_check::connect;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flags, switch, value};
use crate::hints::with_config;

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-topics",
    about: "Creates, lists, describes, alters and deletes topics.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        switch("alter", "Increase the partition count of a topic."),
        switch("create", "Create a topic."),
        switch("delete", "Delete topics."),
        switch("describe", "Show topics with their partitions."),
        switch("list", "List topic names."),
        value(
            "topic",
            "String: topic",
            "The topic name; except with --create, a regular expression for the whole name.",
        ),
        value("topic-id", "String: id", "The id of the topic to describe."),
        value(
            "partitions",
            "Integer: partitions",
            "Number of partitions; with --create, defaults to the cluster's setting.",
        ),
        value(
            "replication-factor",
            "Integer: factor",
            "Number of replicas per partition; defaults to the cluster's setting.",
        ),
        value(
            "replica-assignment",
            "String: 0:1,1:2",
            "The brokers of each partition, in the order of the partitions.",
        ),
        value("config", "String: name=value", "A config of the new topic; may be repeated."),
        value("delete-config", "String: name", "Not supported since 4.0: use kafka-configs."),
        switch(
            "if-exists",
            "With --alter, --delete and --describe: do not fail if the topic does not exist.",
        ),
        switch("if-not-exists", "With --create: do not fail if the topic already exists."),
        switch("exclude-internal", "With --list and --describe: exclude internal topics."),
        switch(
            "topics-with-overrides",
            "With --describe: only topics with config overrides, without their partitions.",
        ),
        switch("unavailable-partitions", "With --describe: only partitions without a leader."),
        switch("under-replicated-partitions", "With --describe: only partitions with out-of-sync replicas."),
        switch(
            "under-min-isr-partitions",
            "With --describe: only partitions whose ISR is smaller than min.insync.replicas.",
        ),
        switch(
            "at-min-isr-partitions",
            "With --describe: only partitions whose ISR size equals min.insync.replicas.",
        ),
        value(
            "partition-size-limit-per-response",
            "Integer: partitions",
            "Maximum partitions per response; the server's limit applies instead.",
        ),
    ]),
    run,
};

const ACTIONS: [&str; 5] = ["create", "list", "alter", "describe", "delete"];

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    check(arguments, console)?;
    execute(arguments, console)
        .map_err(|error| error.print_to_stdout("Error while executing topic command : ", console))
}

fn execute(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let options = client_options(arguments, console)?;
    block_on(async {
        let admin = connect(options, console).await?;
        if arguments.has("create") {
            create(&admin, arguments, console).await
        } else if arguments.has("list") {
            list(&admin, arguments, console).await
        } else if arguments.has("describe") {
            describe::run(&admin, arguments, console).await
        } else if arguments.has("alter") {
            alter(&admin, arguments).await
        } else {
            delete(&admin, arguments).await
        }
    })
}

/// Refuses combinations of flags that make no sense, and warns of `--delete-config`.
fn check(arguments: &Arguments, console: &mut Console) -> Result<()> {
    if ACTIONS.iter().filter(|action| arguments.has(action)).count() != 1 {
        return usage(
            "Command must include exactly one action: --list, --describe, --create, --alter or --delete",
        );
    }

    if arguments.has("create") || arguments.has("alter") {
        if !arguments.has("topic") {
            return usage("Missing required argument \"[topic]\"");
        }
    } else if arguments.has("delete") && !arguments.has("topic") {
        return usage("Missing required argument \"[topic]\"");
    }
    if arguments.has("alter") && arguments.has("config") {
        return usage(
            "Option combination \"[[bootstrap-server], [config]]\" can't be used with option \"[alter]\" (To alter topic \
             configurations, the kafka-configs tool can be used.)",
        );
    }
    if arguments.has("alter") && !arguments.has("partitions") {
        return usage("Missing required argument \"[partitions]\"");
    }

    let only_with = |option: &str, actions: &[&str]| {
        if arguments.has(option) {
            ACTIONS
                .iter()
                .filter(|action| !actions.contains(action))
                .try_for_each(|action| arguments.exclude(option, &[action]))
        } else {
            Ok(())
        }
    };
    only_with("config", &["create"])?;
    only_with("partitions", &["create", "alter"])?;
    only_with("replication-factor", &["create"])?;
    only_with("replica-assignment", &["create", "alter"])?;
    arguments.exclude("replica-assignment", &["replication-factor"])?;
    if arguments.has("create") {
        arguments.exclude("replica-assignment", &["partitions"])?;
    }
    only_with("if-not-exists", &["create"])?;
    only_with("if-exists", &["alter", "delete", "describe"])?;
    only_with("exclude-internal", &["list", "describe"])?;
    describe::FILTERS.iter().try_for_each(|filter| only_with(filter, &["describe"]))?;
    if arguments.has("topics-with-overrides") {
        arguments.exclude("at-min-isr-partitions", &["topics-with-overrides"])?;
    }

    if arguments.has("delete-config") {
        console.error(format_args!(
            "delete-config option is no longer supported and deprecated since version 4.0. The config will be fully removed in \
             future releases."
        ));
    }
    Ok(())
}

/// Creates the topic that the flags describe.
async fn create(admin: &Admin, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let name = arguments.get("topic").unwrap_or_default();
    let mut topic = NewTopic::new(name);
    for config in arguments.each("config") {
        let Some((name, value)) = config.split_once('=') else {
            return failed(
                "requirement failed: Invalid topic config: all configs to be added must be in the format \
                           \"key=val\".",
            );
        };
        topic.configs.insert(name.trim().to_owned(), value.trim().to_owned());
    }

    topic.partitions = arguments.parsed("partitions")?;
    topic.replication_factor = arguments.parsed("replication-factor")?;
    if topic.partitions.is_some_and(|partitions| partitions < 1) {
        return failed("The partitions must be greater than 0");
    }
    if topic.replication_factor.is_some_and(|factor| factor < 1) {
        return failed("The replication factor must be between 1 and 32767 inclusive");
    }
    if let Some(text) = arguments.get("replica-assignment") {
        topic.assignments = assignment(text)?;
    }

    if name.contains(['.', '_']) {
        console.line(format_args!(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. \
             To avoid issues it is best to use either, but not both."
        ));
    }

    // The `false` creates the topic, and does not only validate the request.
    let created = admin.create_topics(&[topic], false).await?.remove(0);
    match created {
        Ok(_) => {
            console.line(format_args!("Created topic {name}."));
            Ok(())
        }
        Err(Error::Refused { code: ErrorCode::TOPIC_ALREADY_EXISTS, .. })
            if arguments.has("if-not-exists") =>
        {
            Ok(())
        }
        Err(error) => failed(with_config(error.to_string())),
    }
}

/// Parses `0:1,1:2` into the brokers of each partition. All partitions must have the same number of replicas.
fn assignment(text: &str) -> Result<Vec<Vec<NodeId>>> {
    let mut partitions: Vec<Vec<NodeId>> = Vec::new();
    for part in text.split(',') {
        let number = |id: &str| id.trim().parse().map(NodeId).map_err(|_| id.to_owned());
        let brokers: std::result::Result<Vec<NodeId>, String> = part.split(':').map(number).collect();
        let brokers = brokers.map_err(|id| Failure::Error(format!("For input string: \"{id}\"")))?;

        if let Some(duplicate) = (1..brokers.len()).find(|at| brokers[..*at].contains(&brokers[*at])) {
            return failed(format!(
                "Partition replica lists may not contain duplicate entries: {}",
                brokers[duplicate]
            ));
        }
        if partitions.first().is_some_and(|first| first.len() != brokers.len()) {
            let partition = partitions.len();
            return failed(format!("Partition {partition} has different replication factor: {part}"));
        }
        partitions.push(brokers);
    }
    Ok(partitions)
}

async fn list(admin: &Admin, arguments: &Arguments, console: &mut Console) -> Result<()> {
    // Kafka's tool ends the last line even when there is none.
    let names = chosen(admin, arguments.get("topic"), arguments.has("exclude-internal")).await?;
    console.line(format_args!("{}", names.join("\n")));
    Ok(())
}

async fn alter(admin: &Admin, arguments: &Arguments) -> Result<()> {
    let topics = existing(admin, arguments).await?;
    let count = arguments.parsed("partitions")?.unwrap_or(0);
    if count < 1 {
        return failed("The partitions must be greater than 0");
    }
    let assignments = arguments.get("replica-assignment").map(assignment).transpose()?.unwrap_or_default();
    for described in admin.describe_topics(&topics).await? {
        let topic = described?;
        // The flag names the brokers of all partitions, the request only those of the new ones.
        let new = assignments.get(topic.partitions.len()..).unwrap_or_default();
        admin.create_partitions(&topic.name, count, new).await.map_err(reword_unsupported)?;
    }
    Ok(())
}

/// Rewords the error for an API that the server does not support.
fn reword_unsupported(error: Error) -> Failure {
    match error {
        Error::Unsupported(_) => {
            Failure::Error("Adding partitions is not supported by this server.".to_owned())
        }
        error => error.into(),
    }
}

async fn delete(admin: &Admin, arguments: &Arguments) -> Result<()> {
    let topics = existing(admin, arguments).await?;
    let names: Vec<TopicName> = topics.into_iter().map(TopicName::Name).collect();
    if names.is_empty() {
        return Ok(());
    }
    let results = admin.delete_topics(&names).await?;
    results.into_iter().collect::<std::result::Result<(), Error>>().map_err(Failure::from)
}

/// Returns the topics whose names match the pattern, or all topics without a pattern.
async fn chosen(admin: &Admin, pattern: Option<&str>, no_internal: bool) -> Result<Vec<Arc<str>>> {
    let mut names = admin.list_topics(true).await?;
    if let Some(pattern) = pattern {
        let filter = TopicFilter::new(pattern)?;
        names.retain(|name| filter.allows(name));
    }
    names.retain(|name| !(no_internal && is_internal(name)));
    Ok(names)
}

/// Returns the topics that match `--topic`. No match is an error without `--if-exists`.
async fn existing(admin: &Admin, arguments: &Arguments) -> Result<Vec<Arc<str>>> {
    let pattern = arguments.get("topic");
    let names = chosen(admin, pattern, arguments.has("exclude-internal")).await?;
    match pattern {
        Some(pattern) if names.is_empty() && !arguments.has("if-exists") => {
            failed(format!("Topic '{pattern}' does not exist as expected"))
        }
        _ => Ok(names),
    }
}

/// Returns the name of the topic with this id. With `if_exists`, an unknown id gives no name instead of an error.
async fn with_id(admin: &Admin, id: TopicId, if_exists: bool) -> Result<Vec<Arc<str>>> {
    let answer = admin.cluster().ask_metadata(None, false).await?;
    let found = answer.topics.into_iter().find(|topic| topic.topic_id == id.0).and_then(|topic| topic.name);
    match found {
        Some(name) => Ok(vec![name.into()]),
        None if if_exists => Ok(Vec::new()),
        None => failed(format!("TopicId '{id}' does not exist as expected")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_name_the_brokers_of_each_partition() {
        let check = |text: &str, expect: std::result::Result<&[&[i32]], &str>| {
            let got = assignment(text);
            let expect = expect
                .map(|rows| {
                    rows.iter().map(|row| row.iter().map(|id| NodeId(*id)).collect()).collect::<Vec<_>>()
                })
                .map_err(|text| Failure::Error(text.to_owned()));
            assert_eq!(got, expect, "{text}");
        };
        check("1,2,3", Ok(&[&[1], &[2], &[3]]));
        check("0:1,1:2", Ok(&[&[0, 1], &[1, 2]]));
        check("0:0", Err("Partition replica lists may not contain duplicate entries: 0"));
        check("0:1,2", Err("Partition 1 has different replication factor: 2"));
        check("x", Err("For input string: \"x\""));
    }
}
