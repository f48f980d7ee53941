//! `kafka-reassign-partitions`: moves partitions to other brokers, and replicas to other log directories.
//!
//! ```text
//!  --generate: propose ─► --execute: start ─► --verify: if done, clear the throttles (--cancel: revert)
//! ```

mod log_dirs;
mod plan;
mod throttles;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::admin::{Admin, Reassignment};
use client::{Error, TopicPartition};
use metadata::controller::replica_placement::spread;

use super::{SystemRandom, Tool};
use crate::bootstrap_check::connect_to_brokers_or_controllers;
use crate::configuration::{
    BOOTSTRAP, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG, block_on, client_options, read_text,
};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flags, switch, value};
use plan::{Plan, join, plural};

const FILE: &str = "reassignment-json-file";

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-reassign-partitions",
    about: "Moves partitions between brokers and log directories.",
    flags: Flags::of(&[
        BOOTSTRAP,
        BOOTSTRAP_CONTROLLER,
        COMMAND_CONFIG,
        switch("generate", "Propose a replica assignment for topics without applying it."),
        switch("execute", "Start the reassignment in the file."),
        switch(
            "verify",
            "Show the progress of the reassignment, and remove the throttles once it is complete.",
        ),
        switch("cancel", "Cancel the reassignment in the file."),
        switch("list", "List the reassignments in progress."),
        value(
            FILE,
            "String: file",
            "{\"partitions\": [{\"topic\": \"foo\", \"partition\": 1, \"replicas\": [1,2], \"log_dirs\": [\"any\",\"/dir\"]}], \
             \"version\": 1}; log_dirs may be left out.",
        ),
        value(
            "topics-to-move-json-file",
            "String: file",
            "{\"topics\": [{\"topic\": \"foo\"}], \"version\": 1}",
        ),
        value("broker-list", "String: ids", "The target brokers, as 0,1,2."),
        switch("disable-rack-aware", "Ignore racks."),
        value("throttle", "Long: bytes/s", "Rate limit for moves between brokers, at least 1 KB/s."),
        value(
            "replica-alter-log-dirs-throttle",
            "Long: bytes/s",
            "Rate limit for moves between the log directories of a broker.",
        ),
        value("timeout", "Long: ms", "Timeout for moves between log directories to start. (default: 10000)"),
        switch("additional", "Start this reassignment alongside those in progress, or change its throttle."),
        switch("preserve-throttles", "Leave the throttles unchanged."),
        switch("disallow-replication-factor-change", "Reject a change of the replication factor."),
    ]),
    run,
};

/// Each action with its required and its optional flags.
const ACTIONS: [(&str, &[&str], &[&str]); 5] = [
    ("generate", &["topics-to-move-json-file", "broker-list"], &["disable-rack-aware"]),
    (
        "execute",
        &[FILE],
        &[
            "additional",
            "throttle",
            "replica-alter-log-dirs-throttle",
            "timeout",
            "disallow-replication-factor-change",
        ],
    ),
    ("verify", &[FILE], &["preserve-throttles"]),
    ("cancel", &[FILE], &["preserve-throttles", "timeout", "bootstrap-controller"]),
    ("list", &[], &["bootstrap-controller"]),
];

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let action = action(arguments)?;
    let text = |name: &str| {
        let file = arguments.get(name).unwrap_or_default();
        read_text(file).map_err(|error| Failure::Error(format!("Unable to read file {file}: {error}")))
    };
    let plan = if arguments.has(FILE) { Plan::parse(&text(FILE)?)? } else { Plan::default() };
    let topics = if action == "generate" {
        plan::topics(&text("topics-to-move-json-file")?)?
    } else {
        BTreeSet::new()
    };

    let options = client_options(arguments, console)?;
    block_on(async {
        let admin = connect_to_brokers_or_controllers(arguments, options, console).await?;
        match action {
            "generate" => generate(&admin, &topics, arguments, console).await,
            "execute" => execute(&admin, &plan, arguments, console).await,
            "verify" => verify(&admin, &plan, arguments, console).await,
            "cancel" => cancel(&admin, &plan, arguments, console).await,
            _ => list(&admin, console).await,
        }
    })
}

/// Returns the one action that the flags select, after checking the other flags against it.
fn action(arguments: &Arguments) -> Result<&'static str> {
    let chosen: Vec<_> = ACTIONS.iter().filter(|(name, ..)| arguments.has(name)).collect();
    let [(name, needed, allowed)] = chosen[..] else {
        let all = ["generate", "execute", "verify", "cancel", "list"].map(|name| format!("--{name}"));
        return usage(format!("Command must include exactly one action: {}", all.join(", ")));
    };

    if let Some(missing) = needed.iter().find(|flag| !arguments.has(flag)) {
        return usage(format!("Missing required argument \"[{missing}]\""));
    }
    let others = ACTIONS.iter().flat_map(|(_, needed, allowed)| needed.iter().chain(*allowed));
    let mut others = others.filter(|flag| !needed.contains(flag) && !allowed.contains(flag));
    match others.find(|flag| arguments.has(flag)) {
        Some(other) => usage(format!("Option \"[{other}]\" can't be used with action \"[{name}]\"")),
        None => Ok(name),
    }
}

/// Prints the current assignment of the topics, and proposes one on the brokers of `--broker-list`. Changes nothing.
async fn generate(
    admin: &Admin,
    topics: &BTreeSet<String>,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let wanted = arguments.get("broker-list").unwrap_or_default();
    let mut brokers = BTreeSet::new();
    for id in wanted.split(',').map(str::trim) {
        let id = NodeId(id.parse().map_err(|_| Failure::Error(format!("For input string: \"{id}\"")))?);
        if !brokers.insert(id) {
            return failed(format!("Broker list contains duplicate entries: [{id}]"));
        }
    }

    let with_racks = !arguments.has("disable-rack-aware");
    let known =
        admin.describe_cluster().await?.brokers.into_iter().filter(|broker| brokers.contains(&broker.id));
    let usable: Vec<_> = known.map(|broker| (broker.id, broker.rack.filter(|_| with_racks))).collect();
    let without = usable.iter().filter(|(_, rack)| rack.is_none()).count();
    if with_racks && without != 0 && without != usable.len() {
        return failed(
            "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica assignment \
             without rack information.",
        );
    }

    let names: Vec<Arc<str>> = topics.iter().map(|topic| topic.as_str().into()).collect();
    let (mut current, mut proposed) = (Plan::default(), Plan::default());
    for (name, described) in names.iter().zip(admin.describe_topics(&names).await?) {
        let topic = described.map_err(|error| not_found(name, error))?;
        let factor = topic.partitions.first().map_or(1, |partition| partition.replicas.len());
        let placed =
            spread(&usable, topic.partitions.len(), factor, &mut SystemRandom).map_err(Failure::Error)?;
        for (partition, placed) in topic.partitions.into_iter().zip(placed) {
            let id = TopicPartition::new(name.clone(), partition.index.0);
            current.partitions.insert(id.clone(), partition.replicas);
            proposed.partitions.insert(id, placed);
        }
    }

    current.log_dirs = log_dirs::of(admin, &current).await?;
    console.line(format_args!("Current partition replica assignment\n{}\n", current.to_json()));
    console.line(format_args!("Proposed partition reassignment configuration\n{}", proposed.to_json()));
    Ok(())
}

fn not_found(topic: &str, error: Error) -> Failure {
    match error {
        Error::Refused { code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, .. } => {
            Failure::Error(format!("Topic {topic} not found."))
        }
        error => error.into(),
    }
}

/// Returns the current assignment of the plan's partitions, without those that do not exist.
async fn current(admin: &Admin, plan: &Plan) -> Result<Plan> {
    let topics: BTreeSet<&Arc<str>> = plan.partitions.keys().map(|partition| &partition.topic).collect();
    let names: Vec<Arc<str>> = topics.into_iter().cloned().collect();
    let mut current = Plan::default();
    for (name, described) in names.iter().zip(admin.describe_topics(&names).await?) {
        let topic = match described {
            Ok(topic) => topic,
            Err(Error::Refused { code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, .. }) => continue,
            Err(error) => return Err(error.into()),
        };
        let rows = topic.partitions.into_iter();
        let rows = rows.map(|row| (TopicPartition::new(name.clone(), row.index.0), row.replicas));
        current.partitions.extend(rows.filter(|(partition, _)| plan.partitions.contains_key(partition)));
    }
    Ok(current)
}

/// Checks a plan, prints the current assignment for a rollback, and starts the moves between brokers and then those
/// between log directories.
async fn execute(admin: &Admin, plan: &Plan, arguments: &Arguments, console: &mut Console) -> Result<()> {
    // An invalid timeout must fail the command before anything has changed.
    let timeout = arguments.parsed("timeout")?;

    plan.check()?;
    let ongoing = admin.list_reassignments().await?;
    if !ongoing.is_empty() && !arguments.has("additional") {
        return failed(
            "Cannot execute because there is an existing partition assignment.  Use --additional to override this and \
             create a new partition assignment in addition to the existing one. The --additional flag can also be used to \
             change the throttle by resubmitting the current reassignment.",
        );
    }

    let alive: BTreeSet<NodeId> =
        admin.describe_cluster().await?.brokers.into_iter().map(|broker| broker.id).collect();
    if let Some(unknown) = plan.partitions.values().flatten().find(|id| !alive.contains(id)) {
        return failed(format!("Unknown broker id {unknown}"));
    }

    let mut current = current(admin, plan).await?;
    let is_missing = |partition: &&TopicPartition| !current.partitions.contains_key(partition);
    let missing: Vec<_> = plan.partitions.keys().filter(is_missing).map(ToString::to_string).collect();
    if !missing.is_empty() {
        return failed(format!("Unable to find partition: {}", missing.join(", ")));
    }

    current.log_dirs = log_dirs::of(admin, &current).await?;
    console.line(format_args!(
        "Current partition replica assignment\n\n{}\n\nSave this to use as the --reassignment-json-file option during \
         rollback",
        current.to_json()
    ));

    // The throttle is set first, so that no replica starts to move without it.
    throttle(admin, plan, &current, &ongoing, arguments, console).await?;
    let targets: BTreeMap<_, _> =
        plan.partitions.iter().map(|(partition, ids)| (partition.clone(), Some(ids.clone()))).collect();
    let may_resize = !arguments.has("disallow-replication-factor-change");
    let results = admin.alter_reassignments(&targets, may_resize).await?;
    fail_on_errors("Error reassigning partition(s):", &results)?;

    let partitions: Vec<_> = plan.partitions.keys().map(ToString::to_string).collect();
    let suffix = plural(partitions.len());
    console.line(format_args!(
        "Successfully started partition reassignment{suffix} for {}",
        partitions.join(",")
    ));
    log_dirs::begin(admin, &plan.log_dirs, timeout, console).await
}

async fn throttle(
    admin: &Admin,
    plan: &Plan,
    current: &Plan,
    ongoing: &BTreeMap<TopicPartition, Reassignment>,
    arguments: &Arguments,
    console: &mut Console,
) -> Result<()> {
    let rate = |name: &str| Ok::<_, Failure>(arguments.parsed::<i64>(name)?.filter(|rate| *rate >= 0));
    let (between_brokers, between_dirs) = (rate("throttle")?, rate("replica-alter-log-dirs-throttle")?);
    if between_brokers.is_some() || between_dirs.is_some() {
        console.line(format_args!(
            "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is \
             removed."
        ));
    }
    if let Some(rate) = between_brokers {
        throttles::set(admin, plan, current, ongoing, rate, console).await?;
    }
    if let Some(rate) = between_dirs {
        throttles::set_for_log_dirs(admin, plan, rate, console).await?;
    }
    Ok(())
}

fn fail_on_errors(title: &str, results: &[(TopicPartition, client::error::Result<()>)]) -> Result<()> {
    let errors = results.iter().filter_map(|(partition, result)| {
        result.as_ref().err().map(|error| format!("\n{partition}: {error}"))
    });
    match errors.collect::<String>() {
        errors if errors.is_empty() => Ok(()),
        errors => failed(format!("{title}{errors}")),
    }
}

async fn verify(admin: &Admin, plan: &Plan, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let ongoing = admin.list_reassignments().await?;
    let current = current(admin, plan).await?;
    console.line(format_args!("Status of partition reassignment:"));
    for (partition, wanted) in &plan.partitions {
        let actual = current.partitions.get(partition).map(Vec::as_slice).unwrap_or_default();
        if ongoing.contains_key(partition) {
            console.line(format_args!("Reassignment of partition {partition} is still in progress."));
        } else if actual == wanted {
            console.line(format_args!("Reassignment of partition {partition} is completed."));
        } else {
            let (actual, wanted) = (join(actual, ","), join(wanted, ","));
            console.line(format_args!(
                "There is no active reassignment of partition {partition}, but replica set is {actual} rather than {wanted}."
            ));
        }
    }

    let are_moving = log_dirs::verify(admin, &plan.log_dirs, console).await?;
    if ongoing.is_empty() && !are_moving && !arguments.has("preserve-throttles") {
        throttles::clear(admin, plan, console).await?;
    }
    Ok(())
}

async fn cancel(admin: &Admin, plan: &Plan, arguments: &Arguments, console: &mut Console) -> Result<()> {
    // An invalid timeout must fail the command before anything has changed.
    let timeout = arguments.parsed("timeout")?;

    let ongoing = admin.list_reassignments().await?;

    // A target of `None` cancels the partition's reassignment.
    let active = ongoing.into_keys().filter(|partition| plan.partitions.contains_key(partition));
    let targets: BTreeMap<_, _> = active.map(|partition| (partition, None)).collect();
    if targets.is_empty() {
        console.line(format_args!("None of the specified partition reassignments are active."));
    } else {
        let results = admin.alter_reassignments(&targets, true).await?;
        let suffix = plural(results.len());
        fail_on_errors(&format!("Error cancelling partition reassignment{suffix} for:"), &results)?;
        let partitions: Vec<_> = targets.keys().map(ToString::to_string).collect();
        console.line(format_args!(
            "Successfully cancelled partition reassignment{suffix} for: {}",
            partitions.join(",")
        ));
    }

    log_dirs::cancel_moves(admin, &plan.log_dirs, timeout, console).await?;
    if arguments.has("preserve-throttles") {
        return Ok(());
    }

    // Through a controller, only the topics' throttled replicas are cleared. Without those, the brokers' rates have no
    // effect.
    if arguments.has("bootstrap-controller") {
        console.error(format_args!("Broker-level throttle rates are unchanged; --verify clears them."));
        return throttles::clear_topics(admin, plan, console).await;
    }
    throttles::clear(admin, plan, console).await
}

async fn list(admin: &Admin, console: &mut Console) -> Result<()> {
    let ongoing = admin.list_reassignments().await?;
    if ongoing.is_empty() {
        console.line(format_args!("No partition reassignments found."));
        return Ok(());
    }
    console.line(format_args!("Current partition reassignments:"));
    for (partition, moved) in ongoing {
        let part = |name: &str, ids: &[NodeId]| match ids {
            [] => String::new(),
            ids => format!(" {name}: {}.", join(ids, ",")),
        };
        console.line(format_args!(
            "{partition}: replicas: {}.{}{}",
            join(&moved.replicas, ","),
            part("adding", &moved.adding),
            part("removing", &moved.removing)
        ));
    }
    Ok(())
}
