//! `kafka-client-metrics`: manages client metrics subscriptions (KIP-714).

use client::Admin;
use client::admin::{ConfigChange, ConfigEntry, ResourceType};
use metadata::format::draw_id;

use super::{SystemRandom, Tool};
use crate::bootstrap_check::connect;
use crate::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Result, failed, usage};
use crate::flags::{Arguments, Flags, switch, value};

const KIND: ResourceType = ResourceType::ClientMetrics;
const ACTIONS: [&str; 4] = ["alter", "delete", "describe", "list"];
/// The flags that define a subscription, each with the config that it sets.
const CONTENT: [(&str, &str); 3] = [("interval", "interval.ms"), ("match", "match"), ("metrics", "metrics")];

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-client-metrics",
    about: "Shows and alters client metrics subscriptions.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        switch("alter", "Create or alter a subscription."),
        switch("delete", "Delete a subscription."),
        switch("describe", "Show the configs of subscriptions."),
        switch("list", "List the names of subscriptions."),
        value("name", "String: name", "The name of a subscription."),
        switch("generate-name", "With --alter: generate a name."),
        value("interval", "String: ms", "Push interval in milliseconds; empty for the default."),
        value(
            "match",
            "String: k1=v1,k2=v2",
            "Client selectors, each with a pattern: client_id, client_instance_id, client_software_name, \
             client_software_version, client_source_address, client_source_port.",
        ),
        value("metrics", "String: m1,m2", "Name prefixes of the metrics to collect."),
    ]),
    run,
};

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    check(arguments)?;
    let done = execute(arguments, console);
    done.map_err(|error| error.print_to_stdout("Error while executing client metrics command : ", console))
}

fn check(arguments: &Arguments) -> Result<()> {
    if ACTIONS.iter().filter(|action| arguments.has(action)).count() != 1 {
        return usage("Command must include exactly one action: --alter, --delete, --describe or --list.");
    }
    let content = ["generate-name", "interval", "match", "metrics"];
    arguments.exclude("delete", &content)?;
    arguments.exclude("describe", &content)?;
    arguments.exclude("list", &[&["name"], &content[..]].concat())?;

    if arguments.has("alter") && arguments.has("name") == arguments.has("generate-name") {
        return failed("One of --name or --generate-name must be specified with --alter.");
    }
    let interval = arguments.get("interval").filter(|interval| !interval.is_empty());
    if interval.is_some_and(|interval| interval.parse::<i32>().is_err()) {
        return failed("Invalid interval value. Enter an integer, or leave empty to reset.");
    }
    if arguments.has("delete") && !arguments.has("name") {
        return failed("A client metrics resource name must be specified with --delete.");
    }
    Ok(())
}

fn execute(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let options = client_options(arguments, console)?;
    block_on(async {
        let admin = connect(options, console).await?;
        let name = arguments.get("name");
        if arguments.has("list") {
            let names = admin.list_config_resources(KIND).await?;
            console.line(format_args!("{}", names.join("\n")));
        } else if arguments.has("describe") {
            describe(&admin, name, console).await?;
        } else if arguments.has("alter") {
            let name = name.map_or_else(|| draw_id(&mut SystemRandom).to_string(), str::to_owned);
            admin.alter_config(KIND, &name, &changes(arguments)).await?;
            console.line(format_args!("Altered client metrics config for {name}."));
        } else {
            let name = name.unwrap_or_default();
            let all = configs(&admin, name).await?.into_iter();
            let deleted: Vec<_> = all.map(|entry| (entry.name, ConfigChange::Delete)).collect();
            admin.alter_config(KIND, name, &deleted).await?;
            console.line(format_args!("Deleted client metrics config for {name}."));
        }
        Ok(())
    })
}

fn changes(arguments: &Arguments) -> Vec<(String, ConfigChange)> {
    let change = |(flag, config): &(&str, &str)| {
        let change = match arguments.get(flag)? {
            "" => ConfigChange::Delete,
            value => ConfigChange::Set(value.to_owned()),
        };
        Some(((*config).to_owned(), change))
    };
    CONTENT.iter().filter_map(change).collect()
}

async fn describe(admin: &Admin, name: Option<&str>, console: &mut Console) -> Result<()> {
    let mut names = admin.list_config_resources(KIND).await?;
    if let Some(name) = name {
        names.retain(|known| known == name);
        if names.is_empty() {
            let why = "doesn't exist and doesn't have dynamic config.";
            console.line(format_args!("The client metric resource {name} {why}"));
        }
    }
    for name in names {
        console.line(format_args!("Client metrics configs for {name} are:"));
        for entry in configs(admin, &name).await? {
            console.line(format_args!("  {}={}", entry.name, entry.value.unwrap_or_default()));
        }
    }
    Ok(())
}

async fn configs(admin: &Admin, name: &str) -> Result<Vec<ConfigEntry>> {
    Ok(admin.describe_config(KIND, name, false).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines() {
        let check = |line: &str, expect: std::result::Result<&[(&str, Option<&str>)], &str>| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let parsed = TOOL.flags.parse(TOOL.name, &words).unwrap();
            let found =
                super::check(&parsed).map(|()| changes(&parsed)).map_err(|error| format!("{error:?}"));
            let expect = expect.map(|changes| {
                let change = |(name, value): &(&str, Option<&str>)| {
                    let change =
                        value.map_or(ConfigChange::Delete, |value| ConfigChange::Set(value.to_owned()));
                    ((*name).to_owned(), change)
                };
                changes.iter().map(change).collect::<Vec<_>>()
            });
            match (&found, &expect) {
                (Err(found), Err(expect)) => assert!(found.contains(expect), "{line}: {found}"),
                _ => assert_eq!(found, expect.map_err(str::to_owned), "{line}"),
            }
        };
        check("--list", Ok(&[]));
        check(
            "--alter --name a --interval= --metrics x,y",
            Ok(&[("interval.ms", None), ("metrics", Some("x,y"))]),
        );
        check("--alter --generate-name --match client_id=a.*", Ok(&[("match", Some("client_id=a.*"))]));
        check("--alter", Err("One of --name or --generate-name"));
        check("--alter --name a --interval x", Err("Invalid interval value"));
        check("--delete", Err("must be specified with --delete"));
        check("--list --describe", Err("exactly one action"));
        check("--list --name a", Err("can't be used with option"));
    }
}
