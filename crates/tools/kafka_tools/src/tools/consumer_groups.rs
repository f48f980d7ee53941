//! `kafka-consumer-groups`: lists, describes and deletes groups of consumers, and moves their offsets.
//!
//! Errors after argument parsing go to standard output and leave the exit code 0, as in Apache Kafka's tool.

mod describe;

use base::error_code::ErrorCode;
use client::Admin;
use client::admin::{GroupState, GroupType};

use super::Tool;
use super::exceptions::java_exception;
use super::group_admin::reset::{self, Offsets, Reset, Scenario};
use super::group_admin::{
    self, admin_options, chosen, execution_exception, flags, in_order, offsets, print_error,
};
use super::hash_order::names_in_hash_order;
use super::table::padded;
use crate::bootstrap_check::connect;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on};
use crate::console::Console;
use crate::failure::{Failure, Result, usage};
use crate::flags::{Arguments, Flag, Flags, Takes, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-consumer-groups",
    about: "Lists, describes and deletes consumer groups, and resets their offsets.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        flags::GROUP,
        flags::ALL_GROUPS,
        value(
            "topic",
            "String: topic[:0,1,2]",
            "With --reset-offsets and --delete-offsets: a topic, or some of its partitions; may be repeated.",
        ),
        flags::ALL_TOPICS,
        flags::LIST,
        flags::DESCRIBE,
        flags::DELETE,
        flags::RESET_OFFSETS,
        flags::DELETE_OFFSETS,
        value("validate-regex", "String: regex", "Check whether brokers accept this regular expression."),
        flags::OFFSETS,
        flags::MEMBERS,
        flags::STATE,
        Flag {
            takes: Takes::Optional("String: type,…"),
            ..switch("type", "With --list: show the type, and filter by these types: classic, consumer.")
        },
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

const KIND: GroupType = GroupType::Consumer;

const STATES: [GroupState; 7] = [
    GroupState::CompletingRebalance,
    GroupState::PreparingRebalance,
    GroupState::Empty,
    GroupState::Dead,
    GroupState::Stable,
    GroupState::Assigning,
    GroupState::Reconciling,
];

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    check(arguments, console)?;
    if let Some(text) = arguments.get("validate-regex") {
        match groups::consumer::NameExpression::check_syntax(text) {
            Ok(()) => console.line(format_args!("The regular expression `{text}` is valid.")),
            Err(why) => console.line(format_args!("The regular expression `{text}` is invalid: {why}.")),
        }
        return Ok(());
    }

    match execute(arguments, console) {
        Err(Failure::Error(text)) => {
            print_error(&format!("Executing consumer group command failed due to {text}"), console);
            Ok(())
        }
        done => done,
    }
}

/// Refuses combinations of flags that make no sense, and warns of a reset that will change nothing.
fn check(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let groups = ["group", "all-groups"];
    flags::check_views(arguments)?;
    flags::check_describe(arguments, &groups)?;
    flags::needs_one_of(arguments, "delete", &groups)?;
    if arguments.has("delete") && arguments.has("topic") {
        return usage("The consumer does not support topic-specific offset deletion from a consumer group.");
    }
    if arguments.has("delete-offsets") && !(arguments.has("group") && arguments.has("topic")) {
        return usage("Option [delete-offsets] takes the following options: [group], [topic]");
    }

    if arguments.has("reset-offsets") {
        // The `false` allows a reset with neither `--dry-run` nor `--execute`.
        flags::check_dry_run(arguments, false)?;
        if !arguments.has("dry-run") && !arguments.has("execute") {
            console.error(format_args!(
                "WARN: No action will be performed as the --execute option is missing. In version 5.0, this command will \
                 require either --dry-run or --execute to be specified. You should add the --dry-run option explicitly if \
                 you are scripting this command and want to keep the current default behavior without prompting."
            ));
        }
        flags::needs_one_of(arguments, "reset-offsets", &groups)?;
        flags::check_one_scenario(arguments)?;
    }

    arguments.exclude("group", &["all-groups", "list"])?;
    arguments.exclude("topic", &["list", "describe"])?;
    flags::check_one_action(
        arguments,
        "--list, --describe, --delete, --reset-offsets, --delete-offsets, --validate-regex",
    )
}

fn execute(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let options = admin_options(arguments, console)?;
    let scenario = Scenario::of(arguments)?;
    block_on(async {
        let admin = connect(options, console).await?;
        if arguments.has("list") {
            return list(&admin, arguments, console).await;
        }
        if arguments.has("delete-offsets") {
            let group = arguments.get("group").unwrap_or_default();
            return offsets::delete(&admin, group, offsets::named(arguments, "topic")?, console).await;
        }

        let groups = chosen(&admin, KIND, arguments).await?;
        if arguments.has("describe") {
            describe::run(&admin, &groups, arguments, console).await
        } else if arguments.has("delete") {
            group_admin::delete(&admin, KIND, &groups, Default::default(), console).await;
            Ok(())
        } else {
            reset(&admin, &groups, scenario, arguments, console).await
        }
    })
}

/// Resets the offsets of each group that has no members, and prints them. A group that does not exist can be reset
/// too.
async fn reset(
    admin: &Admin,
    groups: &[String],
    scenario: Scenario<'_>,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    // The order is that of a Java `HashMap`, in which Kafka's tool prints the groups.
    let names = names_in_hash_order(groups.iter().map(String::as_str));
    let mut described = admin.describe_consumer_groups(&names).await;

    let mut resets = Vec::new();
    for group in names {
        let state = match described.remove(group).expect("each group has a result") {
            Ok(group) => group.state,
            Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => GroupState::Dead,
            Err(error) => return Err(execution_exception(&error)),
        };
        let reset = Reset { admin, kind: KIND, group, scenario, arguments };
        let offsets = match reset.is_inactive(state, console) {
            true => reset.run(reset.partitions(("topic", "all-topics")).await?, console).await?,
            false => Offsets::new(),
        };
        resets.push((group, offsets));
    }

    // `export` prints CSV and returns true if `--export` is given.
    if !reset::export(&resets, arguments, console) {
        reset::print(&resets, console);
    }
    Ok(())
}

/// Prints the groups. `--type` and `--state` each add a column, and filter if they have a value.
async fn list(admin: &Admin, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let (with_type, with_state) = (arguments.has("type"), arguments.has("state"));
    let types = match arguments.get("type").filter(|text| !text.is_empty()) {
        Some(text) => types(text)?,

        // An empty list matches every type.
        None if with_type || with_state => Vec::new(),
        None => vec![GroupType::Classic, GroupType::Consumer],
    };
    let states = group_admin::states(arguments, &STATES)?;

    let groups = admin.list_consumer_groups(&states, &types).await;
    let groups = in_order(groups.map_err(|error| Failure::Error(java_exception(&error)))?);
    if !with_type && !with_state {
        groups.iter().for_each(|group| console.line(format_args!("{}", group.group_id)));
        return Ok(());
    }

    let width = groups.iter().map(|group| group.group_id.len()).max().unwrap_or(0).max(15) + 10;
    let mut line = |group: &str, group_type: &str, state: &str| {
        let mut cells = vec![(width, group)];
        cells.extend(with_type.then_some((20, group_type)));
        cells.extend(with_state.then_some((20, state)));
        console.line(format_args!("{}", padded(&cells)));
    };
    line("GROUP", "TYPE", "STATE");
    for group in &groups {
        let group_type = group.group_type.unwrap_or(GroupType::Unknown).to_string();
        let state = group.state.unwrap_or(GroupState::Unknown).to_string();
        line(&group.group_id, &group_type, &state);
    }
    Ok(())
}

fn types(text: &str) -> Result<Vec<GroupType>> {
    let types: Vec<_> = text.split(',').map(|name| GroupType::parse(name.trim())).collect();
    if types.iter().any(|group_type| ![GroupType::Classic, GroupType::Consumer].contains(group_type)) {
        return usage(format!("Invalid types list '{text}'. Valid types are: Consumer, Classic"));
    }
    Ok(types)
}
