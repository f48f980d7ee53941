//! What the tools for consumer, share and streams groups have in common: flags, checks, listing, deletion and offset resets.

mod export;
pub(super) mod flags;
pub(super) mod offsets;
pub(super) mod reset;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use client::admin::{GroupListing, GroupState, GroupType};
use client::{Admin, Secured, TopicPartition};

use super::exceptions::java_exception;
use super::hash_order::{in_hash_order, names_in_hash_order, string_hash};
use super::table::{Width, table};
use crate::configuration::client_options;
use crate::console::Console;
use crate::failure::{Failure, Result, usage};
use crate::flags::Arguments;

/// The text of a cell without a value.
const MISSING: &str = "-";

pub(super) fn admin_options(arguments: &Arguments, console: &mut Console) -> Result<Secured> {
    let mut options = client_options(arguments, console)?;
    options.api_timeout = Duration::from_millis(arguments.parsed("timeout")?.unwrap_or(30_000));
    Ok(options)
}

/// Prints an error where Kafka's tools do: on standard output.
pub(super) fn print_error(text: &str, console: &mut Console) {
    console.line(format_args!("\nError: {text}"));
}

pub(super) fn print_lines(lines: &[String], console: &mut Console) {
    lines.iter().for_each(|line| console.line(format_args!("{line}")));
}

/// Prints a table after an empty line.
pub(super) fn print_paragraph(lines: &[String], console: &mut Console) {
    console.line(format_args!(""));
    print_lines(lines, console);
}

/// Formats an error as Java prints it when it is the cause of an `ExecutionException`.
pub(super) fn execution_exception(error: &client::Error) -> Failure {
    Failure::Error(format!("java.util.concurrent.ExecutionException: {}", java_exception(error)))
}

/// Takes one group's result out of those of an admin call.
pub(super) fn result_of<T>(mut results: HashMap<String, T>, group: &str) -> T {
    results.remove(group).expect("each group has a result")
}

pub(super) fn or_missing(value: Option<impl ToString>) -> String {
    value.map_or_else(|| MISSING.to_owned(), |value| value.to_string())
}

/// Formats partitions as `topic:0,1;other:2`. Returns `None` if there are none.
pub(super) fn by_topic(partitions: &[TopicPartition]) -> Option<String> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition.0);
    }
    let topic = |(name, mut partitions): (&str, Vec<i32>)| {
        partitions.sort_unstable();
        let partitions: Vec<String> = partitions.iter().map(ToString::to_string).collect();
        format!("{name}:{}", partitions.join(","))
    };
    let mut topics: Vec<String> = topics.into_iter().map(topic).collect();
    topics.sort();
    (!topics.is_empty()).then(|| topics.join(";"))
}

/// Sorts groups into the order in which Kafka's tools print them.
pub(super) fn in_order(groups: Vec<GroupListing>) -> Vec<GroupListing> {
    in_hash_order(groups, |group| string_hash(&group.group_id))
}

/// Lists the groups of one type. Unless `states` is empty, only the groups in one of those states.
async fn listed(admin: &Admin, kind: GroupType, states: &[GroupState]) -> Result<Vec<GroupListing>> {
    let groups = match kind {
        GroupType::Consumer => admin.list_consumer_groups(states, &[GroupType::Classic, kind]).await,
        _ => admin.list_groups(states, &[kind]).await,
    };
    groups.map(in_order).map_err(|error| execution_exception(&error))
}

/// The groups that `--group` or `--all-groups` select.
pub(super) async fn chosen(admin: &Admin, kind: GroupType, arguments: &Arguments) -> Result<Vec<String>> {
    if !arguments.has("all-groups") {
        return Ok(arguments.each("group").map(str::to_owned).collect());
    }
    Ok(listed(admin, kind, &[]).await?.into_iter().map(|group| group.group_id).collect())
}

/// The states that `--state` lists.
pub(super) fn states(arguments: &Arguments, valid: &[GroupState]) -> Result<Vec<GroupState>> {
    let Some(text) = arguments.get("state").filter(|text| !text.is_empty()) else { return Ok(Vec::new()) };
    let states: Vec<_> = text.split(',').map(|name| GroupState::parse(name.trim())).collect();
    if !states.iter().all(|state| valid.contains(state)) {
        let valid: Vec<_> = valid.iter().map(ToString::to_string).collect();
        return usage(format!("Invalid state list '{text}'. Valid states are: {}", valid.join(", ")));
    }
    Ok(states)
}

/// Runs `--list` for share and streams groups.
pub(super) async fn list(
    admin: &Admin,
    (kind, valid): (GroupType, &[GroupState]),
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let groups = listed(admin, kind, &states(arguments, valid)?).await?.into_iter();
    let lines = if arguments.has("state") {
        let row = |group: GroupListing| {
            vec![group.group_id, group.state.unwrap_or(GroupState::Unknown).to_string()]
        };
        table(
            &[("GROUP", Width::Least(15)), ("STATE", Width::Fixed(0))],
            &groups.map(row).collect::<Vec<_>>(),
        )
    } else {
        groups.map(|group| group.group_id).collect()
    };
    print_lines(&lines, console);
    Ok(())
}

/// Returns the share or streams groups that must not be deleted, each with the reason. The tool checks the type,
/// because DeleteGroups itself accepts groups of any type.
pub(super) async fn undeletable(
    admin: &Admin,
    kind: GroupType,
    groups: &[String],
) -> Result<HashMap<String, String>> {
    let known: HashMap<_, _> =
        listed(admin, kind, &[]).await?.into_iter().map(|group| (group.group_id, group.state)).collect();
    let reason = |group: &String| match known.get(group) {
        None if kind == GroupType::Share => {
            Some(format!("java.lang.IllegalArgumentException: Group '{group}' is not a share group."))
        }
        None => Some(format!(
            "java.lang.IllegalArgumentException: Group '{group}' does not exist or is not a streams group."
        )),
        Some(None | Some(GroupState::Empty)) => None,
        Some(Some(GroupState::Dead)) => {
            Some(format!("java.lang.IllegalStateException: {kind} group '{group}' group state is DEAD."))
        }
        Some(_) => Some(format!(
            "org.apache.kafka.common.errors.GroupNotEmptyException: {kind} group '{group}' is not EMPTY."
        )),
    };
    Ok(groups.iter().filter_map(|group| Some((group.clone(), reason(group)?))).collect())
}

/// Deletes the groups that are not among `failures`, reports on all, and returns the deleted ones. `failures` has the
/// groups that the caller has already refused, each with its reason.
pub(super) async fn delete<'a>(
    admin: &Admin,
    kind: GroupType,
    groups: &'a [String],
    mut failures: HashMap<String, String>,
    console: &mut Console,
) -> Vec<&'a str> {
    // The order is that of a Java `HashMap`, in which Kafka's tools print the groups.
    let groups = names_in_hash_order(groups.iter().map(String::as_str));
    let candidates: Vec<&str> =
        groups.iter().copied().filter(|group| !failures.contains_key(*group)).collect();
    let results = admin.delete_groups(&candidates).await.into_iter();
    failures.extend(results.filter_map(|(group, result)| Some((group, java_exception(&result.err()?)))));

    let (failed, deleted): (Vec<&str>, Vec<&str>) =
        groups.iter().partition(|group| failures.contains_key(**group));
    let (noun, names) = (kind.to_string().to_lowercase(), quoted(&deleted));
    if failed.is_empty() {
        console.line(format_args!("Deletion of requested {noun} groups ({names}) was successful."));
        return deleted;
    }

    print_error(&format!("Deletion of some {noun} groups failed:"), console);
    for group in failed {
        console.line(format_args!("* Group '{group}' could not be deleted due to: {}", failures[group]));
    }
    if !deleted.is_empty() {
        let end = if kind == GroupType::Streams { "." } else { "" };
        console.line(format_args!("\nThese {noun} groups were deleted successfully: {names}{end}"));
    }
    deleted
}

/// Formats group ids as `'a', 'b'`.
pub(super) fn quoted(groups: &[&str]) -> String {
    groups.iter().map(|group| format!("'{group}'")).collect::<Vec<_>>().join(", ")
}
