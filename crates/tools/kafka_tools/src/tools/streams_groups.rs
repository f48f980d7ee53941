//! `kafka-streams-groups`: lists, describes and deletes streams groups (KIP-1071), and resets their offsets.

mod describe;

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use client::admin::{GroupState, GroupType, StreamsGroupDescription, TopicName};
use client::{Admin, TopicPartition};

use super::Tool;
use super::exceptions::java_exception;
use super::group_admin::reset::{self, Offsets, Reset, Scenario};
use super::group_admin::{
    self, admin_options, chosen, execution_exception, flags, offsets, print_error, print_paragraph, quoted,
    result_of,
};
use super::hash_order::names_in_hash_order;
use super::streams_application_reset::is_internal;
use super::table::{Width, table};
use crate::bootstrap_check::connect;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on};
use crate::console::Console;
use crate::failure::{Failure, Result, usage};
use crate::flags::{Arguments, Flags, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-streams-groups",
    about: "Lists, describes and deletes streams groups, and resets their offsets.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        flags::GROUP,
        flags::ALL_GROUPS,
        value(
            "input-topic",
            "String: topic[:0,1,2]",
            "With --reset-offsets and --delete-offsets: an input topic, or some of its partitions; may be repeated.",
        ),
        switch(
            "all-input-topics",
            "With --reset-offsets and --delete-offsets: all source topics of the topology.",
        ),
        value(
            "delete-internal-topic",
            "String: topic",
            "With --reset-offsets --execute: also delete this internal topic; may be repeated.",
        ),
        switch(
            "delete-all-internal-topics",
            "With --delete or --reset-offsets --execute: also delete the repartition and changelog topics.",
        ),
        flags::LIST,
        flags::DESCRIBE,
        flags::DELETE,
        flags::RESET_OFFSETS,
        flags::DELETE_OFFSETS,
        flags::OFFSETS,
        flags::MEMBERS,
        switch("topology", "With --describe: the topology description that the broker has stored."),
        flags::STATE,
        flags::VERBOSE,
        flags::DRY_RUN,
        flags::EXECUTE,
        flags::EXPORT,
        flags::TO_OFFSET,
        flags::TO_DATETIME,
        flags::BY_DURATION,
        flags::TO_EARLIEST,
        flags::TO_LATEST,
        flags::TO_CURRENT,
        flags::SHIFT_BY,
        flags::FROM_FILE,
        flags::TIMEOUT,
    ]),
    run,
};

const KIND: GroupType = GroupType::Streams;
const STATES: [GroupState; 6] = [
    GroupState::Stable,
    GroupState::Dead,
    GroupState::Empty,
    GroupState::Assigning,
    GroupState::Reconciling,
    GroupState::NotReady,
];
const TOPIC_FLAGS: (&str, &str) = ("input-topic", "all-input-topics");

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    check(arguments)?;
    let done = execute(arguments, console);
    done.map_err(|error| {
        error.print_to_stdout("\nError: Executing streams group command failed due to ", console)
    })
}

/// Refuses combinations of flags that make no sense.
fn check(arguments: &Arguments) -> Result<()> {
    let has = |flag| arguments.has(flag);
    let groups = ["all-groups", "group"];
    let has_topics = has("input-topic") || has("all-input-topics");
    flags::check_views(arguments)?;
    flags::check_describe(arguments, &groups)?;
    flags::needs_one_of(arguments, "delete", &groups)?;

    if has("delete") && has_topics {
        return usage("Kafka Streams does not support topic-specific offset deletion from a streams group.");
    }
    if has("delete-offsets") {
        if !has_topics || !has("group") {
            return usage(
                "Option [delete-offsets] takes the [group] and one of these options: [all-input-topics], [input-topic]",
            );
        }
        if let groups @ [_, _, ..] = &arguments.each("group").collect::<Vec<_>>()[..] {
            let found = groups.join(", ");
            return usage(format!(
                "Option [delete-offsets] supports only one [group] at a time, but found: [{found}]"
            ));
        }
    }

    if has("reset-offsets") {
        // The `true` requires one of `--dry-run` and `--execute`.
        flags::check_dry_run(arguments, true)?;
        flags::needs_one_of(arguments, "reset-offsets", &groups)?;
        flags::check_one_scenario(arguments)?;
    }

    flags::needs_one_of(arguments, "delete-all-internal-topics", &["delete", "reset-offsets"])?;
    if has("delete-all-internal-topics") {
        if has("reset-offsets") && !has("execute") {
            return usage(
                "Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used.",
            );
        }
    } else if has("delete-internal-topic") && !(has("reset-offsets") && has("execute")) {
        return usage("Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.");
    }
    if (has("dry-run") || has("execute")) && !has("reset-offsets") {
        return usage("Only Option [reset-offsets] accepts [execute] or [dry-run]");
    }

    arguments.exclude("group", &["all-groups", "list"])?;
    arguments.exclude("input-topic", &["list", "describe", "delete"])?;
    flags::check_one_action(arguments, "--list, --describe, --delete, --reset-offsets, or --delete-offsets.")
}

fn execute(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let options = admin_options(arguments, console)?;
    let scenario = Scenario::of(arguments)?;
    block_on(async {
        let admin = connect(options, console).await?;
        if arguments.has("list") {
            return group_admin::list(&admin, (KIND, &STATES), arguments, console).await;
        }
        let groups = chosen(&admin, KIND, arguments).await?;
        if arguments.has("describe") {
            for group in &groups {
                let description =
                    described(&admin, group).await.map_err(|error| Failure::Error(java_exception(&error)))?;
                describe::print(&admin, &description, arguments, console).await?;
            }
            Ok(())
        } else if arguments.has("delete") {
            delete(&admin, &groups, arguments, console).await
        } else if arguments.has("reset-offsets") {
            reset(&admin, &groups, scenario, arguments, console).await
        } else {
            delete_offsets(&admin, &groups[0], arguments, console).await
        }
    })
}

async fn described(admin: &Admin, group: &str) -> client::error::Result<StreamsGroupDescription> {
    result_of(admin.describe_streams_groups(&[group]).await, group)
}

fn is_input(description: &StreamsGroupDescription, topic: &str) -> bool {
    description.subtopologies.iter().flat_map(|part| &part.source_topics).any(|source| source == topic)
}

/// Returns the repartition and changelog topics that the group's application created. Topics whose names do not show
/// that are reported and left out, so that they are not deleted.
fn internal_topics(description: &StreamsGroupDescription, console: &mut Console) -> Vec<String> {
    let group = &description.group.group_id;
    let all = description
        .subtopologies
        .iter()
        .flat_map(|part| part.repartition_source_topics.iter().chain(&part.changelog_topics));
    let all: BTreeSet<&String> = all.filter(|topic| !is_input(description, topic)).collect();
    let (own, others): (Vec<_>, Vec<_>) = all
        .into_iter()
        .cloned()
        .partition(|topic| topic.starts_with(&format!("{group}-")) && is_internal(topic));

    for topic in others {
        let text = format!(
            "The internal topic '{topic}' is not inferred as internal and thus will not be deleted with the group '{group}'."
        );
        print_error(&text, console);
    }
    own
}

/// Deletes topics, and returns those that could not be deleted, with their errors.
async fn delete_topics<'a>(admin: &Admin, topics: &'a [String]) -> Result<Vec<(&'a String, client::Error)>> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let names: Vec<_> = topics.iter().map(|topic| TopicName::Name(topic.as_str().into())).collect();
    let results = topics.iter().zip(admin.delete_topics(&names).await?);
    Ok(results.filter_map(|(topic, result)| Some((topic, result.err()?))).collect())
}

/// Deletes the groups, and with `--delete-all-internal-topics` the internal topics of those that were deleted. A group
/// or topic that remains is printed, and is no error.
async fn delete(
    admin: &Admin,
    groups: &[String],
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    // `undeletable` checks the type of each group, because DeleteGroups itself would delete a group of any type.
    let failures = group_admin::undeletable(admin, KIND, groups).await?;

    // The internal topics are looked up first, because the topology is gone once the group is deleted.
    let mut internal = Vec::new();
    for group in groups
        .iter()
        .filter(|group| arguments.has("delete-all-internal-topics") && !failures.contains_key(*group))
    {
        let description = described(admin, group).await.map_err(|error| execution_exception(&error))?;
        internal.push((group.as_str(), internal_topics(&description, console)));
    }

    let deleted = group_admin::delete(admin, KIND, groups, failures, console).await;
    internal.retain(|(group, topics)| deleted.contains(group) && !topics.is_empty());

    let mut failures = Vec::new();
    for (group, topics) in &internal {
        let kept = delete_topics(admin, topics).await?;
        kept.iter()
            .for_each(|(topic, _)| console.line(format_args!("Failed to delete internal topic: {topic}")));
        failures.extend(kept.first().map(|(_, error)| (group, java_exception(error))));
    }

    if !failures.is_empty() {
        console.line(format_args!("Deletion of some associated internal topics failed:"));
        for (group, why) in failures {
            console.line(format_args!(
                "* Internal topics of the streams group '{group}' could not be deleted due to: {why}"
            ));
        }
    } else if !internal.is_empty() {
        let names = quoted(&names_in_hash_order(internal.iter().map(|(group, _)| *group)));
        console.line(format_args!(
            "Deletion of associated internal topics of the streams groups ({names}) was successful."
        ));
    }
    Ok(())
}

/// Resets the offsets of each group that has no members, and prints them.
async fn reset(
    admin: &Admin,
    groups: &[String],
    scenario: Scenario<'_>,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let mut resets = Vec::new();
    for group in names_in_hash_order(groups.iter().map(String::as_str)) {
        let reset = Reset { admin, kind: KIND, group, scenario, arguments };
        let offsets = match described(admin, group).await {
            Ok(description) if !reset.is_inactive(description.group.state, console) => Offsets::new(),
            Ok(description) => {
                let offsets =
                    reset.run(partitions(&reset, Some(&description), console).await?, console).await?;
                delete_internal_topics(admin, &description, arguments, console).await?;
                offsets
            }

            // A group that does not exist can be reset too, unless its topology would have to name the topics.
            Err(error)
                if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND)
                    && !arguments.has("all-input-topics") =>
            {
                reset.run(partitions(&reset, None, console).await?, console).await?
            }
            Err(error) => return Err(execution_exception(&error)),
        };
        resets.push((group, offsets));
    }

    // `export` prints CSV and returns true if `--export` is given.
    if !reset::export(&resets, arguments, console) {
        let columns = [("GROUP", 30), ("TOPIC", 30), ("PARTITION", 10), ("NEW-OFFSET", 15)];
        let lines = table(&columns.map(|(head, width)| (head, Width::Fixed(width))), &reset::rows(&resets));
        print_paragraph(if resets.is_empty() { &[] } else { &lines }, console);
    }
    Ok(())
}

/// Returns the partitions to reset. If the group lacks an offset for a partition that the user named, prints an error
/// and returns none.
async fn partitions(
    reset: &Reset<'_>,
    description: Option<&StreamsGroupDescription>,
    console: &mut Console,
) -> Result<Vec<TopicPartition>> {
    let mut partitions = reset.partitions(TOPIC_FLAGS).await?;
    if let Some(description) = description.filter(|_| reset.arguments.has("all-input-topics")) {
        partitions.retain(|partition| is_input(description, &partition.topic));
        return Ok(partitions);
    }
    let committed = reset.committed().await?;
    if !partitions.iter().all(|partition| committed.contains_key(partition)) {
        print_error(&format!("One or more topics are not part of the group '{}'.", reset.group), console);
        partitions.clear();
    }
    Ok(partitions)
}

async fn delete_internal_topics(
    admin: &Admin,
    description: &StreamsGroupDescription,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let topics = match arguments.has("delete-all-internal-topics") {
        true => internal_topics(description, console),
        false => arguments.each("delete-internal-topic").map(str::to_owned).collect(),
    };
    if let Some((_, error)) = delete_topics(admin, &topics).await?.first() {
        let why = match error.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => "because the topics do not exist.".to_owned(),
            _ => format!("due to {}", java_exception(error)),
        };
        print_error(
            &format!("Deleting internal topics for group '{}' failed {why}", description.group.group_id),
            console,
        );
    }
    Ok(())
}

async fn delete_offsets(
    admin: &Admin,
    group: &str,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let selection = if arguments.has("all-input-topics") {
        let description = described(admin, group).await.map_err(|error| execution_exception(&error))?;
        let committed = result_of(admin.list_consumer_group_offsets(&[group]).await, group);
        let partitions = committed
            .map_err(|error| execution_exception(&error))?
            .into_iter()
            .map(|(partition, _)| partition);
        (partitions.filter(|partition| is_input(&description, &partition.topic)).collect(), Vec::new())
    } else {
        offsets::named(arguments, "input-topic")?
    };
    offsets::delete(admin, group, selection, console).await
}
