//! Flags that the group tools share, and the checks of their combinations.

use super::reset::SCENARIOS;
use crate::failure::{Result, failed, usage};
use crate::flags::{Arguments, Flag, Takes, switch, value};

pub(crate) const GROUP: Flag = value("group", "String: group", "A group; may be repeated.");
pub(crate) const ALL_GROUPS: Flag = switch("all-groups", "All groups of this tool's type.");
pub(crate) const ALL_TOPICS: Flag =
    switch("all-topics", "With --reset-offsets: all partitions for which the group has offsets.");
pub(crate) const LIST: Flag = switch("list", "List groups.");
pub(crate) const DESCRIBE: Flag =
    switch("describe", "Describe groups: their offsets, unless another flag selects a view.");
pub(crate) const DELETE: Flag = switch("delete", "Delete groups that have no members.");
pub(crate) const RESET_OFFSETS: Flag = switch(
    "reset-offsets",
    "Reset the offsets of groups that have no members; one of the --to flags sets the target.",
);
pub(crate) const DELETE_OFFSETS: Flag = switch("delete-offsets", "Delete a group's offsets for topics.");
pub(crate) const OFFSETS: Flag = switch("offsets", "With --describe: the offsets of each partition.");
pub(crate) const MEMBERS: Flag = switch("members", "With --describe: the members.");
pub(crate) const STATE: Flag = Flag {
    takes: Takes::Optional("String: state,…"),
    ..switch(
        "state",
        "With --describe: the group's state. With --list: show the state, and filter by these states.",
    )
};
pub(crate) const VERBOSE: Flag = switch("verbose", "With --describe: more columns.");
pub(crate) const DRY_RUN: Flag = switch("dry-run", "With --reset-offsets: only show what would be done.");
pub(crate) const EXECUTE: Flag = switch("execute", "With --reset-offsets: apply the reset.");
pub(crate) const EXPORT: Flag = switch("export", "With --reset-offsets: print CSV for --from-file.");
pub(crate) const TO_OFFSET: Flag = value("to-offset", "Long: offset", "Reset to this offset.");
pub(crate) const TO_DATETIME: Flag = value(
    "to-datetime",
    "String: YYYY-MM-DDTHH:mm:SS.sss",
    "Reset to the first record at or after this time.",
);
pub(crate) const BY_DURATION: Flag =
    value("by-duration", "String: PnDTnHnMnS", "Reset to the first record no older than this duration.");
pub(crate) const TO_EARLIEST: Flag = switch("to-earliest", "Reset to the earliest offset.");
pub(crate) const TO_LATEST: Flag = switch("to-latest", "Reset to the latest offset.");
pub(crate) const TO_CURRENT: Flag =
    switch("to-current", "Reset to the committed offset, or to the latest if there is none.");
pub(crate) const SHIFT_BY: Flag =
    value("shift-by", "Long: records", "Shift forward by this many records, or back if negative.");
pub(crate) const FROM_FILE: Flag = value(
    "from-file",
    "String: file",
    "Reset to the offsets in a CSV file of [group,]topic,partition,offset.",
);
pub(crate) const TIMEOUT: Flag = value("timeout", "Long: ms", "Timeout of each step. (default: 30000)");

/// Refuses a flag that selects a view without the action to which it belongs.
pub(crate) fn check_views(arguments: &Arguments) -> Result<()> {
    for (flag, actions) in [
        ("members", &["describe"][..]),
        ("verbose", &["describe"]),
        ("topology", &["describe"]),
        ("offsets", &["describe"]),
        ("state", &["describe", "list"]),
        ("type", &["list"]),
    ] {
        if arguments.has(flag) && !actions.iter().any(|action| arguments.has(action)) {
            return failed(format!(
                "Option(s) [{flag}] are unavailable given other options on the command line"
            ));
        }
    }
    Ok(())
}

/// Checks that `action`, if it is given, comes with one of `flags`.
pub(crate) fn needs_one_of(arguments: &Arguments, action: &str, flags: &[&str]) -> Result<()> {
    if !arguments.has(action) || flags.iter().any(|flag| arguments.has(flag)) {
        return Ok(());
    }
    usage(format!("Option [{action}] takes one of these options: [{}]", flags.join("], [")))
}

/// Checks the flags of `--describe`. `groups` has `group` and `all-groups`, in the order in which the tool's error
/// message names them.
pub(crate) fn check_describe(arguments: &Arguments, groups: &[&str]) -> Result<()> {
    needs_one_of(arguments, "describe", groups)?;
    if !arguments.has("describe") {
        return Ok(());
    }
    if ["members", "offsets", "state"].iter().filter(|flag| arguments.has(flag)).count() > 1 {
        return usage("Option [describe] takes at most one of these options: [members], [offsets], [state]");
    }
    if arguments.get("state").is_some() {
        return usage("Option [describe] does not take a value for [state]");
    }
    Ok(())
}

/// Allows at most one of `--dry-run` and `--execute`, or with `is_required` exactly one.
pub(crate) fn check_dry_run(arguments: &Arguments, is_required: bool) -> Result<()> {
    match (arguments.has("dry-run"), arguments.has("execute")) {
        (true, true) => usage("Option [reset-offsets] only accepts one of [execute] and [dry-run]"),
        (false, false) if is_required => {
            usage("Option [reset-offsets] takes the option: [execute] or [dry-run]")
        }
        _ => Ok(()),
    }
}

pub(crate) fn check_one_scenario(arguments: &Arguments) -> Result<()> {
    SCENARIOS.into_iter().try_for_each(|scenario| {
        let others: Vec<&str> = SCENARIOS.into_iter().filter(|other| *other != scenario).collect();
        arguments.exclude(scenario, &others)
    })
}

/// Checks that exactly one action is given. `listed` is the list of actions for the tool's error message.
pub(crate) fn check_one_action(arguments: &Arguments, listed: &str) -> Result<()> {
    let actions = ["list", "describe", "delete", "reset-offsets", "delete-offsets", "validate-regex"];
    match actions.iter().filter(|action| arguments.has(action)).count() {
        1 => Ok(()),
        _ => usage(format!("Command must include exactly one action: {listed}")),
    }
}
