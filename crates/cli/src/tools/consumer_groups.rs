//! `kafka-consumer-groups`: lists, describes and deletes groups of consumers, and moves their offsets.
//!
//! What goes wrong after the arguments were understood is a paragraph on standard output, and the exit code stays 0: that
//! is how scripts know Apache Kafka's tool.

mod describe;
mod export;
mod offsets;
mod reset;

use std::collections::HashMap;
use std::time::Duration;

use client::Admin;
use client::admin::{GroupListing, GroupState, GroupType};

use super::Tool;
use super::exceptions::printed;
use super::hash_order::{string_hash, walked, walked_names};
use super::table::padded;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flag, Flags, Takes, switch, value};
use crate::reach::connect;

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-consumer-groups",
    about: "Lists, describes and deletes consumer groups, and resets their offsets.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        value("group", "String: group", "A group; may be repeated."),
        switch("all-groups", "All consumer groups."),
        value(
            "topic",
            "String: topic[:0,1,2]",
            "With --reset-offsets and --delete-offsets: a topic, or some of its partitions; may be repeated.",
        ),
        switch("all-topics", "With --reset-offsets: all partitions for which the group has offsets."),
        switch("list", "List groups."),
        switch("describe", "Describe groups: their offsets, unless another flag selects a view."),
        switch("delete", "Delete groups that have no members."),
        switch(
            "reset-offsets",
            "Reset the offsets of groups that have no members; one of the --to flags sets the target.",
        ),
        switch("delete-offsets", "Delete a group's committed offsets for topics."),
        value("validate-regex", "String: regex", "Check whether brokers accept this regular expression."),
        switch("offsets", "With --describe: the offsets of each partition."),
        switch("members", "With --describe: the members."),
        Flag {
            takes: Takes::Optional("String: state,…"),
            ..switch(
                "state",
                "With --describe: the group's state. With --list: show the state, and filter by these states.",
            )
        },
        Flag {
            takes: Takes::Optional("String: type,…"),
            ..switch("type", "With --list: show the type, and filter by these types: classic, consumer.")
        },
        switch("verbose", "With --describe: more columns."),
        switch("dry-run", "With --reset-offsets: only show what would be done. (default)"),
        switch("execute", "With --reset-offsets: apply the reset."),
        switch("export", "With --reset-offsets: print CSV for --from-file."),
        value("to-offset", "Long: offset", "Reset to this offset."),
        value(
            "to-datetime",
            "String: YYYY-MM-DDTHH:mm:SS.sss",
            "Reset to the first record at or after this time.",
        ),
        value("by-duration", "String: PnDTnHnMnS", "Reset to the first record no older than this duration."),
        switch("to-earliest", "Reset to the earliest offset."),
        switch("to-latest", "Reset to the latest offset."),
        switch("to-current", "Reset to the committed offset, or to the latest if there is none."),
        value("shift-by", "Long: records", "Shift forward by this many records, or back if negative."),
        value(
            "from-file",
            "String: file",
            "Reset to the offsets in a CSV file of [group,]topic,partition,offset.",
        ),
        value("timeout", "Long: ms", "Timeout of each step. (default: 30000)"),
    ]),
    run,
};

const ACTIONS: [&str; 6] =
    ["list", "describe", "delete", "reset-offsets", "delete-offsets", "validate-regex"];

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    check(arguments, console)?;
    if let Some(text) = arguments.get("validate-regex") {
        match groups::consumer::NameExpression::check_syntax(text) {
            Ok(()) => console.line(format_args!("The regular expression `{text}` is valid.")),
            Err(why) => console.line(format_args!("The regular expression `{text}` is invalid: {why}.")),
        }
        return Ok(());
    }
    match act(arguments, console) {
        Err(Failure::Error(text)) => {
            console.line(format_args!("\nError: Executing consumer group command failed due to {text}"));
            Ok(())
        }
        done => done,
    }
}

fn check(arguments: &Arguments, console: &mut Console) -> Result<()> {
    for (flag, of) in [
        ("members", &["describe"][..]),
        ("verbose", &["describe"]),
        ("offsets", &["describe"]),
        ("state", &["describe", "list"]),
        ("type", &["list"]),
    ] {
        if arguments.has(flag) && !of.iter().any(|action| arguments.has(action)) {
            return failed(format!(
                "Option(s) [{flag}] are unavailable given other options on the command line"
            ));
        }
    }
    let no_groups = !arguments.has("group") && !arguments.has("all-groups");
    let needs_groups =
        |action: &str| usage(format!("Option [{action}] takes one of these options: [group], [all-groups]"));
    if arguments.has("describe") {
        if no_groups {
            return needs_groups("describe");
        }
        if ["members", "offsets", "state"].iter().filter(|flag| arguments.has(flag)).count() > 1 {
            return usage(
                "Option [describe] takes at most one of these options: [members], [offsets], [state]",
            );
        }
        if arguments.get("state").is_some() {
            return usage("Option [describe] does not take a value for [state]");
        }
    }
    if arguments.has("delete") {
        if no_groups {
            return needs_groups("delete");
        }
        if arguments.has("topic") {
            return usage(
                "The consumer does not support topic-specific offset deletion from a consumer group.",
            );
        }
    }
    if arguments.has("delete-offsets") && !(arguments.has("group") && arguments.has("topic")) {
        return usage("Option [delete-offsets] takes the following options: [group], [topic]");
    }
    if arguments.has("reset-offsets") {
        if arguments.has("dry-run") && arguments.has("execute") {
            return usage("Option [reset-offsets] only accepts one of [execute] and [dry-run]");
        }
        if !arguments.has("dry-run") && !arguments.has("execute") {
            console.error(format_args!(
                "WARN: No action will be performed as the --execute option is missing. In version 5.0, this command will \
                 require either --dry-run or --execute to be specified. You should add the --dry-run option explicitly if \
                 you are scripting this command and want to keep the current default behavior without prompting."
            ));
        }
        if no_groups {
            return needs_groups("reset-offsets");
        }
        for scenario in reset::SCENARIOS {
            let others: Vec<&str> = reset::SCENARIOS.into_iter().filter(|other| *other != scenario).collect();
            arguments.exclude(scenario, &others)?;
        }
    }
    arguments.exclude("group", &["all-groups", "list"])?;
    arguments.exclude("topic", &["list", "describe"])?;
    if ACTIONS.iter().filter(|action| arguments.has(action)).count() != 1 {
        let actions = ACTIONS.map(|action| format!("--{action}")).join(", ");
        return usage(format!("Command must include exactly one action: {actions}"));
    }
    Ok(())
}

fn act(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let mut options = client_options(arguments, console)?;
    let scenario = reset::Scenario::of(arguments)?;
    options.api_timeout = Duration::from_millis(arguments.parsed("timeout")?.unwrap_or(30_000));
    block_on(async {
        let admin = connect(options, console).await?;
        if arguments.has("list") {
            list(&admin, arguments, console).await
        } else if arguments.has("describe") {
            let groups = chosen(&admin, arguments).await?;
            describe::run(&admin, &groups, arguments, console).await
        } else if arguments.has("delete") {
            let groups = chosen(&admin, arguments).await?;
            delete(&admin, &groups, console).await
        } else if arguments.has("reset-offsets") {
            let groups = chosen(&admin, arguments).await?;
            reset::run(&admin, &groups, scenario, arguments, console).await
        } else {
            offsets::delete(&admin, arguments, console).await
        }
    })
}

/// An error that Java's tool holds in its hands as the reason of another one.
fn nested(error: &client::Error) -> Failure {
    Failure::Error(format!("java.util.concurrent.ExecutionException: {}", printed(error)))
}

/// The groups that the flags name.
async fn chosen(admin: &Admin, arguments: &Arguments) -> Result<Vec<String>> {
    if !arguments.has("all-groups") {
        return Ok(arguments.each("group").map(str::to_owned).collect());
    }
    let groups = admin.list_consumer_groups(&[], &[GroupType::Classic, GroupType::Consumer]).await;
    Ok(in_order(groups.map_err(|error| nested(&error))?).into_iter().map(|group| group.group_id).collect())
}

fn in_order(groups: Vec<GroupListing>) -> Vec<GroupListing> {
    walked(groups, |group| string_hash(&group.group_id))
}

async fn list(admin: &Admin, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let (with_type, with_state) = (arguments.has("type"), arguments.has("state"));
    let types = match arguments.get("type").filter(|text| !text.is_empty()) {
        Some(text) => types(text)?,
        None if with_type || with_state => Vec::new(),
        None => vec![GroupType::Classic, GroupType::Consumer],
    };
    let states = arguments.get("state").filter(|text| !text.is_empty()).map_or(Ok(Vec::new()), states)?;
    let groups = admin.list_consumer_groups(&states, &types).await;
    let groups = in_order(groups.map_err(|error| Failure::Error(printed(&error)))?);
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

fn states(text: &str) -> Result<Vec<GroupState>> {
    let states: Vec<_> = text.split(',').map(|name| GroupState::parse(name.trim())).collect();
    if states.iter().any(|state| [GroupState::Unknown, GroupState::NotReady].contains(state)) {
        return usage(format!(
            "Invalid state list '{text}'. Valid states are: CompletingRebalance, PreparingRebalance, Empty, Dead, Stable, \
             Assigning, Reconciling"
        ));
    }
    Ok(states)
}

fn types(text: &str) -> Result<Vec<GroupType>> {
    let types: Vec<_> = text.split(',').map(|name| GroupType::parse(name.trim())).collect();
    if types.iter().any(|one| ![GroupType::Classic, GroupType::Consumer].contains(one)) {
        return usage(format!("Invalid types list '{text}'. Valid types are: Consumer, Classic"));
    }
    Ok(types)
}

async fn delete(admin: &Admin, groups: &[String], console: &mut Console) -> Result<()> {
    let groups = walked_names(groups.iter().map(String::as_str));
    let results: HashMap<String, _> = admin.delete_consumer_groups(&groups).await;
    let quoted = |group: &&str| format!("'{group}'");
    let (deleted, failed): (Vec<&str>, Vec<&str>) = groups.iter().partition(|group| results[**group].is_ok());
    let deleted = deleted.iter().map(quoted).collect::<Vec<_>>().join(", ");
    if failed.is_empty() {
        console.line(format_args!("Deletion of requested consumer groups ({deleted}) was successful."));
        return Ok(());
    }
    console.line(format_args!("\nError: Deletion of some consumer groups failed:"));
    for group in failed {
        if let Err(error) = &results[group] {
            let why = printed(error);
            console.line(format_args!("* Group '{group}' could not be deleted due to: {why}"));
        }
    }
    if !deleted.is_empty() {
        console.line(format_args!("\nThese consumer groups were deleted successfully: {deleted}"));
    }
    Ok(())
}
