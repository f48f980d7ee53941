//! `kafka-share-groups`: lists, describes and deletes share groups, and resets their start offsets.
//!
//! Like Kafka's tool, this one prints most errors on standard output and exits with 0.

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use client::Admin;
use client::admin::{ConsumerGroupDescription, GroupState, GroupType, MemberDescription};

use super::Tool;
use super::exceptions::java_exception;
use super::group_admin::reset::{self, Reset, Scenario};
use super::group_admin::{
    self, admin_options, by_topic, chosen, execution_exception, flags, or_missing, print_error,
    print_paragraph, result_of,
};
use super::table::{Width, table};
use crate::bootstrap_check::connect;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on};
use crate::console::Console;
use crate::failure::{Failure, Result, usage};
use crate::flags::{Arguments, Flags, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-share-groups",
    about: "Lists, describes and deletes share groups, and resets their start offsets.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        flags::GROUP,
        flags::ALL_GROUPS,
        value(
            "topic",
            "String: topic",
            "With --delete-offsets: a topic. With --reset-offsets: a topic, or topic:0,1,2. May be repeated.",
        ),
        flags::ALL_TOPICS,
        flags::LIST,
        flags::DESCRIBE,
        flags::DELETE,
        flags::RESET_OFFSETS,
        flags::DELETE_OFFSETS,
        flags::OFFSETS,
        flags::MEMBERS,
        flags::STATE,
        flags::VERBOSE,
        flags::DRY_RUN,
        flags::EXECUTE,
        flags::TO_DATETIME,
        flags::TO_EARLIEST,
        flags::TO_LATEST,
        flags::TO_OFFSET,
        flags::TO_CURRENT,
        flags::FROM_FILE,
        flags::EXPORT,
        flags::TIMEOUT,
    ]),
    run,
};

const KIND: GroupType = GroupType::Share;
const STATES: [GroupState; 3] = [GroupState::Stable, GroupState::Dead, GroupState::Empty];

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    check(arguments)?;
    match execute(arguments, console) {
        Err(Failure::Error(text)) => {
            print_error(&format!("Executing share group command failed due to {text}"), console);
            Ok(())
        }
        done => done,
    }
}

/// Refuses combinations of flags that make no sense.
fn check(arguments: &Arguments) -> Result<()> {
    let has = |flag| arguments.has(flag);
    flags::check_views(arguments)?;
    flags::check_describe(arguments, &["all-groups", "group"])?;

    if has("delete") {
        match (has("group"), has("all-groups")) {
            (false, false) => return usage("Option [delete] takes the options [group] or [all-groups]"),
            (true, true) => return usage("Option [delete] takes either [group] or [all-groups], not both."),
            _ if has("topic") => return usage("Option [delete] does not take the option: [topic]"),
            _ => {}
        }
    }
    if has("delete-offsets") && !(has("group") && has("topic")) {
        return usage("Option [delete-offsets] takes the following options: [group], [topic]");
    }

    if has("reset-offsets") {
        // The `true` requires one of `--dry-run` and `--execute`.
        flags::check_dry_run(arguments, true)?;
        if !has("group") {
            return usage("Option [reset-offsets] takes the option: [group]");
        }
        if !has("from-file") {
            flags::needs_one_of(arguments, "reset-offsets", &["all-topics", "topic"])?;
        } else if has("all-topics") || has("topic") {
            return usage("--from-file names the topics; omit --topic and --all-topics.");
        }
        flags::needs_one_of(
            arguments,
            "reset-offsets",
            &["from-file", "to-current", "to-datetime", "to-earliest", "to-latest", "to-offset"],
        )?;
        flags::check_one_scenario(arguments)?;
    }

    if (has("reset-offsets") || has("delete-offsets")) && arguments.each("group").count() > 1 {
        return usage("Found multiple arguments for option group, but you asked for only one");
    }
    arguments.exclude("group", &["all-groups", "list"])?;
    arguments.exclude("topic", &["list", "describe"])?;
    flags::check_one_action(arguments, "--list, --describe, --delete, --reset-offsets, --delete-offsets.")
}

fn execute(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let options = admin_options(arguments, console)?;
    block_on(async {
        let admin = connect(options, console).await?;
        if arguments.has("list") {
            return group_admin::list(&admin, (KIND, &STATES), arguments, console).await;
        }
        let groups = chosen(&admin, KIND, arguments).await?;
        if arguments.has("describe") {
            describe(&admin, &groups, arguments, console).await
        } else if arguments.has("delete") {
            let failures = group_admin::undeletable(&admin, KIND, &groups).await?;
            group_admin::delete(&admin, KIND, &groups, failures, console).await;
            Ok(())
        } else if arguments.has("reset-offsets") {
            reset(&admin, &groups[0], arguments, console).await
        } else {
            delete_offsets(&admin, &groups[0], arguments, console).await;
            Ok(())
        }
    })
}

/// Prints the state or the members of each group, or else its offsets. An error for any group fails the command.
async fn describe(
    admin: &Admin,
    groups: &[String],
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let names: Vec<&str> = groups.iter().map(String::as_str).collect();
    let described: BTreeMap<_, _> = admin.describe_share_groups(&names).await.into_iter().collect();
    let groups: client::error::Result<Vec<_>> = described.into_values().collect();

    let verbose = arguments.has("verbose");
    for group in groups.map_err(|error| Failure::Error(java_exception(&error)))? {
        let name = &group.group_id;
        if !arguments.has("members") && !arguments.has("state") {
            offsets(admin, name, verbose, console).await?;
            continue;
        }

        match group.state {
            GroupState::Dead => print_error(&format!("Share group '{name}' does not exist."), console),
            GroupState::Empty => console.error(format_args!("\nShare group '{name}' has no active members.")),
            _ => {}
        }
        if arguments.has("state") {
            print_paragraph(&state(&group, verbose), console);
        } else if !group.members.is_empty() {
            print_paragraph(&members(&group, verbose), console);
        }
    }
    Ok(())
}

async fn offsets(admin: &Admin, group: &str, verbose: bool, console: &mut Console) -> Result<()> {
    let offsets = result_of(admin.describe_share_group_offsets(&[group]).await, group);
    let mut offsets = offsets.map_err(|error| execution_exception(&error))?;
    if offsets.is_empty() {
        console.line(format_args!("\nShare group '{group}' has no offset information."));
        return Ok(());
    }
    offsets.sort_by(|left, right| left.partition.cmp(&right.partition));

    let mut columns =
        vec![("GROUP", Width::Least(15)), ("TOPIC", Width::Least(15)), ("PARTITION", Width::Fixed(10))];
    columns.extend(verbose.then_some(("LEADER-EPOCH", Width::Fixed(13))));
    columns.extend([("START-OFFSET", Width::Fixed(13)), ("LAG", Width::Fixed(0))]);

    let rows = offsets.iter().map(|row| {
        let mut cells =
            vec![group.to_owned(), row.partition.topic.to_string(), row.partition.partition.to_string()];
        cells.extend(verbose.then(|| or_missing(row.leader_epoch)));
        cells.extend([or_missing(row.start_offset), or_missing(row.lag)]);
        cells
    });
    print_paragraph(&table(&columns, &rows.collect::<Vec<_>>()), console);
    Ok(())
}

fn state(group: &ConsumerGroupDescription, verbose: bool) -> Vec<String> {
    let coordinator = &group.coordinator;
    let mut columns = vec![
        ("GROUP", Width::Least(15)),
        ("COORDINATOR (ID)", Width::Least(25)),
        ("STATE", Width::Fixed(15)),
    ];
    let address = format!("{}:{}  ({})", coordinator.host, coordinator.port, coordinator.id);
    let mut row = vec![group.group_id.clone(), address, group.state.to_string()];
    if verbose {
        columns.extend([("GROUP-EPOCH", Width::Fixed(12)), ("ASSIGNMENT-EPOCH", Width::Fixed(17))]);
        row.extend([or_missing(group.group_epoch), or_missing(group.target_assignment_epoch)]);
    }
    columns.push(("#MEMBERS", Width::Fixed(0)));
    row.push(group.members.len().to_string());
    table(&columns, &[row])
}

fn members(group: &ConsumerGroupDescription, verbose: bool) -> Vec<String> {
    let mut columns =
        ["GROUP", "CONSUMER-ID", "HOST", "CLIENT-ID"].map(|head| (head, Width::Least(15))).to_vec();
    columns.push(("#PARTITIONS", Width::Fixed(12)));
    columns.extend(verbose.then_some(("MEMBER-EPOCH", Width::Fixed(13))));
    columns.push(("ASSIGNMENT", Width::Fixed(0)));
    let row = |member: &MemberDescription| {
        let mut cells =
            [&group.group_id, &member.member_id, &member.host, &member.client_id].map(String::clone).to_vec();
        cells.push(member.assignment.len().to_string());
        cells.extend(verbose.then(|| or_missing(member.member_epoch)));
        cells.push(by_topic(&member.assignment).unwrap_or_default());
        cells
    };
    let mut rows: Vec<_> = group.members.iter().map(row).collect();
    rows.sort();
    table(&columns, &rows)
}

async fn reset(admin: &Admin, group: &str, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let refusal = match result_of(admin.describe_share_groups(&[group]).await, group) {
        Ok(described) if matches!(described.state, GroupState::Empty | GroupState::Dead) => None,
        Ok(_) => Some(format!("Share group '{group}' is not empty.")),
        Err(error) => (error.code() != Some(ErrorCode::GROUP_ID_NOT_FOUND)).then(|| error.to_string()),
    };
    if let Some(text) = refusal {
        console.error(format_args!("{text}"));
        return Err(Failure::Said);
    }

    let reset = Reset { admin, kind: KIND, group, scenario: Scenario::of(arguments)?, arguments };
    let offsets = reset.run(reset.partitions(("topic", "all-topics")).await?, console).await?;
    let resets = [(group, offsets)];
    if !reset::export(&resets, arguments, console) {
        reset::print(&resets, console);
    }
    Ok(())
}

async fn delete_offsets(admin: &Admin, group: &str, arguments: &Arguments, console: &mut Console) {
    let topics = Vec::from_iter(arguments.each("topic").collect::<BTreeSet<_>>());
    let deleted = admin.delete_share_group_offsets(group, &topics).await;
    let error_of = |topic: &str| match &deleted {
        Ok(results) => results.get(topic).and_then(|result| result.as_ref().err()),
        Err(error) => Some(error),
    };

    if let Some(error) = topics.iter().find_map(|topic| error_of(topic)) {
        match error.code() {
            Some(
                ErrorCode::INVALID_GROUP_ID
                | ErrorCode::GROUP_ID_NOT_FOUND
                | ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::NON_EMPTY_GROUP,
            ) => {
                print_error(&error.to_string(), console);
            }
            // The table below shows the errors of single topics.
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
            _ => print_error(&format!("Encounter some unknown error: {}", java_exception(error)), console),
        }
    }

    let status =
        |topic| error_of(topic).map_or_else(|| "Successful".to_owned(), |error| format!("Error: {error}"));
    let rows: Vec<_> = topics.iter().map(|topic| vec![(*topic).to_owned(), status(topic)]).collect();
    print_paragraph(&table(&[("TOPIC", Width::Least(15)), ("STATUS", Width::Fixed(0))], &rows), console);
}
