//! `ottla cluster balance`, `decommission` and `replicate`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base::ids::NodeId;
use clap::{Args, Subcommand};
use client::Admin;
use operations::balance::{self, BrokerChange, Goal, Plan, PlanReport, Progress};
use operations::{Error, Result, Session};
use serde_json::{Value as Json, json};
use terminal::progress::format_bytes;

use crate::output::{Output, table};

/// The most moves that the text output lists. The JSON output has all.
const MOVES_SHOWN: usize = 20;
/// How often progress is printed when there is no terminal for a bar.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show or run a plan that evens out bytes, traffic, replicas and leaders
    Balance {
        /// Run the plan, or resume an interrupted one
        #[arg(long)]
        execute: bool,
        /// Revert all reassignments in progress, and remove the throttle that ottla set
        #[arg(long, conflicts_with_all = ["execute", "throttle", "sample"])]
        cancel: bool,
        #[command(flatten)]
        pace: Pace,
    },
    /// Move all replicas off brokers, and unregister them
    Decommission {
        /// The brokers, running or lost
        #[arg(required = true, value_name = "ID", value_delimiter = ',')]
        ids: Vec<i32>,
        /// Only show the plan
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        pace: Pace,
    },
    /// Raise the replication factor of topics
    Replicate {
        /// The replication factor
        #[arg(value_parser = clap::value_parser!(u16).range(1..))]
        factor: u16,
        /// The topics [default: all, internal ones included]
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        /// Only show the plan
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        pace: Pace,
    },
    /// Show which offsets of each replica are remote and local, and why the rest is not uploaded
    Tiers {
        /// The topics [default: all tiered ones]
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
    },
}

#[derive(Args)]
pub(crate) struct Pace {
    /// What each broker may send and receive for moves per second; 0 is no limit [default: 50MiB]
    #[arg(long, value_name = "RATE", value_parser = balance::parse_rate)]
    throttle: Option<u64>,
    /// How long to measure traffic; 0 ignores it
    #[arg(long, value_name = "SECONDS", default_value = "3")]
    sample: u16,
}

/// Prints the plan for a command's goal, and executes it unless only the plan is wanted. `--cancel` and `tiers` need
/// no plan.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    let admin = session.admin().await?;
    let (goal, executes, pace) = match command {
        Command::Balance { cancel: true, .. } => {
            let count = balance::cancel(admin).await?;
            return output.done(json!({"cancelled": count}), &format!("Reassignments cancelled: {count}."));
        }
        Command::Tiers { topics } => return super::tiers::run(&topics, session, output).await,
        Command::Balance { execute, pace, .. } => (Goal::Balance, execute, pace),
        Command::Decommission { ids, dry_run, pace } => {
            (Goal::Drain(ids.into_iter().map(NodeId).collect()), !dry_run, pace)
        }
        Command::Replicate { factor, topics, dry_run, pace } => {
            (Goal::Replicate { factor: factor.into(), topics: topics.into_iter().collect() }, !dry_run, pace)
        }
    };

    let plan = Plan::new(admin, &goal, Duration::from_secs(pace.sample.into())).await?;
    output.print(plan.report(), describe)?;
    if !executes {
        if matches!(goal, Goal::Balance) && !plan.is_empty() {
            eprintln!("Nothing was changed. Add --execute to run the plan and elect the preferred leaders.");
        }
        return Ok(());
    }

    if let Goal::Drain(ids) = &goal {
        output.confirm(&format!("Drain and unregister {}?", broker_names(ids)))?;
    }
    let result = tokio::select! {
        result = execute(admin, &goal, plan, pace.throttle.unwrap_or(balance::DEFAULT_THROTTLE)) => result,
        () = terminal::runtime::shutdown_signal() => Err(Error::invalid("Interrupted.")),
    };
    result.map_err(|error| {
        let hint = "Moves in flight continue. Run the command again to resume, or ottla cluster balance --cancel to revert them.";
        Error::new(error.kind, format!("{}\n{hint}", error.message))
    })?;

    let Goal::Drain(ids) = &goal else {
        eprintln!("Done.");
        return Ok(());
    };
    eprintln!(
        "Unregistered {}. Stop the process if it is running; a restart would register it again.",
        broker_names(ids)
    );
    for voter in admin.describe_quorum().await?.voters.iter().filter(|voter| ids.contains(&voter.id)) {
        eprintln!(
            "Node {} is still a controller. Remove it with kafka-metadata-quorum remove-controller first.",
            voter.id
        );
    }
    Ok(())
}

/// Executes a plan with a progress bar, or with periodic lines if the bar is hidden. `throttle` is in bytes per
/// second.
async fn execute(admin: &Admin, goal: &Goal, plan: Plan, throttle: u64) -> Result<()> {
    let (total, mut logged, mut waiting_for) = (plan.bytes(), Instant::now(), BTreeSet::new());
    let bar = terminal::progress::byte_bar(total);
    let mut stuck = BTreeSet::new();

    let report = |progress: &Progress| {
        progress.stuck.difference(&stuck).for_each(|line| bar.suspend(|| eprintln!("{line}")));
        stuck.clone_from(&progress.stuck);
        let moved = format!("{} of {} partitions", progress.moved, progress.total);
        if progress.waiting_for != waiting_for {
            waiting_for.clone_from(&progress.waiting_for);
            if !waiting_for.is_empty() {
                bar.suspend(|| eprintln!("Waiting for {} to come back.", broker_names(&waiting_for)));
            }
        }
        if bar.is_hidden() && logged.elapsed() > LOG_INTERVAL {
            eprintln!("{moved}, {} of {}", format_bytes(progress.bytes), format_bytes(total));
            logged = Instant::now();
        }
        bar.set_message(moved);
        bar.set_position(progress.bytes);
    };

    let result = match goal {
        Goal::Drain(ids) => balance::decommission(admin, ids, plan, throttle, report).await,
        _ => plan.execute(admin, throttle, report).await,
    };
    bar.finish_and_clear();
    result
}

fn broker_names(ids: &BTreeSet<NodeId>) -> String {
    let list = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    format!("broker{} {list}", if ids.len() == 1 { "" } else { "s" })
}

/// Formats a plan: the brokers before and after, what was left out, and the largest moves.
fn describe(plan: &PlanReport) -> String {
    let change =
        |before: String, after: String| if before == after { before } else { format!("{before} -> {after}") };
    let brokers = plan.brokers.iter().map(|broker| {
        let BrokerChange { before, after, .. } = broker;
        json!({
            "broker": broker.id,
            "rack": broker.rack,
            "state": broker.state,
            "replicas": change(before.replicas.to_string(), after.replicas.to_string()),
            "leaders": change(before.leaders.to_string(), after.leaders.to_string()),
            "size": change(format_bytes(before.bytes), format_bytes(after.bytes)),
            "writes/s": change(format_bytes(before.bytes_per_second), format_bytes(after.bytes_per_second)),
        })
    });
    let mut text = table(&brokers.collect::<Json>(), "broker rack state replicas leaders size writes/s");

    let left_out = &plan.left_out;
    for reason in left_out.iter().take(MOVES_SHOWN) {
        text += &format!("Left out: {reason}\n");
    }
    if left_out.len() > MOVES_SHOWN {
        text += &format!("and {} more; --output json lists all\n", left_out.len() - MOVES_SHOWN);
    }

    let mut moves = Vec::from_iter(&plan.moves);
    let count = moves.len();
    if count == 0 {
        return text + "\nNothing to move.\n";
    }
    moves.sort_by_key(|planned| std::cmp::Reverse(planned.bytes));
    let rows = moves.iter().take(MOVES_SHOWN).map(|planned| {
        let mut row = json!(planned);
        row["copies"] = format_bytes(planned.bytes).into();
        row
    });
    text += &format!("\n{}", table(&rows.collect::<Json>(), "topic partition from to copies"));
    if count > MOVES_SHOWN {
        text += &format!("and {} more; --output json lists all\n", count - MOVES_SHOWN);
    }

    text + &format!(
        "\nPartitions to reassign: {count} ({} in progress). New replicas: {}. To copy: {}.\n",
        plan.in_progress,
        plan.new_replicas,
        format_bytes(plan.bytes)
    )
}
