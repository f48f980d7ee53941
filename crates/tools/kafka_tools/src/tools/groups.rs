//! `kafka-groups`: lists groups of all types.

use std::time::Duration;

use client::admin::{GroupListing, GroupType};

use super::Tool;
use super::hash_order::{in_hash_order, string_hash};
use super::table::padded;
use crate::bootstrap_check::connect;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Result, failed, usage};
use crate::flags::{Arguments, Flags, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-groups",
    about: "Lists groups of all types.",
    flags: Flags::allowing_no_arguments(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        switch("list", "List groups."),
        value("group-type", "String: type", "Only groups of this type: classic, consumer, share or streams."),
        value("protocol", "String: protocol", "Only groups of this protocol type."),
        switch(
            "consumer",
            "Only consumer groups, including classic groups and groups that only have offsets.",
        ),
        switch("share", "Only share groups."),
        switch("streams", "Only streams groups."),
    ]),
    run,
};

/// How long listing may take.
const TIMEOUT: Duration = Duration::from_secs(30);

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    if !arguments.has("list") {
        return usage("Command must include exactly one action: --list.");
    }
    let group_type = arguments.get("group-type").map(GroupType::parse);
    if group_type == Some(GroupType::Unknown) {
        return failed("--group-type must be a valid group type.");
    }
    let filters = ["consumer", "group-type", "protocol", "share", "streams"];
    for filter in ["consumer", "share", "streams"] {
        let others: Vec<&str> = filters.into_iter().filter(|other| *other != filter).collect();
        arguments.exclude(filter, &others)?;
    }

    let done = list(arguments, group_type, console);
    done.map_err(|error| error.print_to_stdout("Error while executing groups command : ", console))
}

fn list(arguments: &Arguments, group_type: Option<GroupType>, console: &mut Console) -> Result<()> {
    let mut options = client_options(arguments, console)?;
    options.api_timeout = options.api_timeout.min(TIMEOUT);
    let groups = block_on(async {
        let admin = connect(options, console).await?;
        Ok(admin.list_groups(&[], &[]).await?)
    })?;

    let mut groups = in_hash_order(groups, |group| string_hash(&group.group_id));
    let protocol = arguments.get("protocol");
    let has = |group: &GroupListing, wanted| group.group_type == Some(wanted);
    groups.retain(|group| {
        group_type.is_none_or(|wanted| has(group, wanted))
            && protocol.is_none_or(|wanted| group.protocol_type == wanted)
            && (!arguments.has("share") || has(group, GroupType::Share))
            && (!arguments.has("streams") || has(group, GroupType::Streams))
            && (!arguments.has("consumer")
                || has(group, GroupType::Consumer)
                || ["", "consumer"].contains(&group.protocol_type.as_str()))
    });

    print(groups, console);
    Ok(())
}

fn print(groups: Vec<GroupListing>, console: &mut Console) {
    let row = |group: GroupListing| {
        let group_type = group.group_type.map(|group_type| group_type.to_string()).unwrap_or_default();
        [group.group_id, group_type, group.protocol_type]
    };
    let rows: Vec<[String; 3]> = groups.into_iter().map(row).collect();
    let width = rows.iter().flatten().map(|cell| cell.chars().count()).max().unwrap_or(0).max(20);
    let head = ["GROUP", "TYPE", "PROTOCOL"].map(|cell| (width, cell));
    console.line(format_args!("{}", padded(&head)));
    for row in rows {
        let cells = row.each_ref().map(|cell| (width, cell.as_str()));
        // Kafka's rows end with one blank more than the header.
        console.line(format_args!("{} ", padded(&cells)));
    }
}
