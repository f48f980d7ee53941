//! `kafka-cluster-mirrors`, with the flags of KIP-1279.

use operations::mirrors::{self, Mirror, Status};
use reports::mirrors::{Action, PartitionState};
use serde_json::{Value as Json, json};
use terminal::bootstrap_check::connect;
use terminal::configuration::{BOOTSTRAP, COMMAND_CONFIG, client_options, read_properties};
use terminal::console::Console;
use terminal::failure::{Failure, Result, usage};
use terminal::flags::{Arguments, Flags, switch, value};
use terminal::runtime::block_on;
use terminal::tool::Tool;

use super::{PARTITION_COLUMNS, TIMEOUT, after_change, client_settings, losses, sentences};
use crate::output::table;

/// The definition of `kafka-cluster-mirrors`.
pub const TOOL: Tool = Tool {
    name: "kafka-cluster-mirrors",
    about: "Creates, starts, stops and describes the mirrors of other clusters.",
    flags: Flags::of(&[
        BOOTSTRAP,
        COMMAND_CONFIG,
        switch("create", "Store a source's address and login."),
        switch("start", "Start mirroring topics."),
        switch("pause", "Pause topics."),
        switch("resume", "Resume paused topics."),
        switch("recover", "Retry the failed partitions of topics."),
        switch("stop", "Fail over: make topics writable, without waiting for the source."),
        switch("list", "List the mirrors."),
        switch("describe", "Show the state and lag of each partition."),
        switch("delete", "Delete a mirror whose topics are all stopped."),
        value("mirror", "String: name", "The mirror."),
        value("mirror-config", "String: file", "With --create: the mirror's settings."),
        value("topics", "String: patterns", "Names or regular expressions, separated by commas."),
        switch("json", "With --describe: print JSON."),
        switch("failed", "With --describe: only the failed partitions."),
    ]),
    run,
};

/// Each action with its required and its optional flags.
const ACTIONS: [(&str, &[&str], &[&str]); 9] = [
    ("create", &["mirror", "mirror-config"], &[]),
    ("start", &["mirror", "topics"], &[]),
    ("pause", &["mirror", "topics"], &[]),
    ("resume", &["mirror", "topics"], &[]),
    ("recover", &["mirror", "topics"], &[]),
    ("stop", &["mirror", "topics"], &[]),
    ("list", &[], &[]),
    ("describe", &[], &["mirror", "json", "failed"]),
    ("delete", &["mirror"], &[]),
];

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let given_actions = Vec::from_iter(ACTIONS.into_iter().filter(|(name, ..)| arguments.has(name)));
    let [(action, required, optional)] = given_actions[..] else {
        return usage(format!("Give exactly one action: --{}.", ACTIONS.map(|(name, ..)| name).join(", --")));
    };
    for flag in
        ["mirror", "mirror-config", "topics", "json", "failed"].iter().filter(|flag| !optional.contains(flag))
    {
        if arguments.has(flag) != required.contains(flag) {
            return usage(format!(
                "--{action} {} --{flag}.",
                if arguments.has(flag) { "does not take" } else { "needs" }
            ));
        }
    }

    let settings = arguments.get("mirror-config").map(read_properties).transpose()?.unwrap_or_default();
    let options = client_options(arguments, console)?;
    block_on(async {
        let admin = connect(options, console).await?;
        let text =
            act(&admin, action, arguments, settings).await.map_err(|error| Failure::Error(error.message))?;
        console.line(format_args!("{}", text.trim_end()));
        Ok(())
    })
}

/// Runs one action, and returns the text to print. `settings` are those of a new mirror.
async fn act(
    admin: &client::Admin,
    action: &str,
    arguments: &Arguments,
    settings: Vec<(String, String)>,
) -> operations::Result<String> {
    let (name, topics) = (arguments.get("mirror").unwrap_or_default(), arguments.get("topics"));
    let mirror = Mirror::new(admin, name, TIMEOUT);
    let status = match action {
        "create" => {
            // With `false`, the mirror copies no topics until `--start` names them.
            return mirror
                .create(client_settings::without_unused(settings), false)
                .await
                .map(|_| format!("Created mirror {name}."));
        }
        "delete" => return mirror.delete().await.map(|()| format!("Deleted mirror {name}.")),
        "list" => {
            return Ok(table(
                &mirrors::list(admin).await?.iter().map(Status::summary).collect::<Vec<_>>(),
                "mirror topic_count source_cluster_id source",
            ));
        }
        "describe" if name.is_empty() => return Ok(describe(&mirrors::list(admin).await?, arguments)),
        "describe" => return Ok(describe(&[mirror.status().await?], arguments)),
        "stop" => {
            return Ok(
                losses(&mirror.act(Action::Failover, topics, |_| {}).await?) + "The topics are writable."
            );
        }
        "start" => mirror.start(topics.unwrap_or_default()).await?,
        "pause" => mirror.act(Action::Pause, topics, |_| {}).await?,

        // The remaining actions are `resume` and `recover`, which do the same.
        _ => mirror.act(Action::Resume { truncate: false, accept_loss: false }, topics, |_| {}).await?,
    };

    // `after_change` marks an error as found after the action took effect, so that the user does not take it for a
    // refusal.
    match status.problems() {
        problems if problems.is_empty() || action == "pause" => {
            Ok(describe(&[status.select(topics).map_err(after_change)?], arguments))
        }
        problems => Err(after_change(operations::Error::invalid(problems.join("\n")))),
    }
}

fn describe(mirrors: &[Status], arguments: &Arguments) -> String {
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for status in mirrors.iter().map(Status::describe) {
        for partition in &status.partitions {
            if !arguments.has("failed") || partition.state == Some(PartitionState::Failed) {
                let mut row = json!(partition);
                row["mirror"] = json!(status.summary.mirror);
                rows.push(row);
            }
        }
        notes += &sentences(&status);
    }

    let rows = Json::from(rows);
    if arguments.has("json") {
        format!("{rows:#}")
    } else {
        table(&rows, &format!("mirror {PARTITION_COLUMNS}")) + &notes
    }
}
