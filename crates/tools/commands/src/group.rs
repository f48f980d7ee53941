//! `ottla group`.

use clap::Subcommand;
use client::{Offset, TopicPartition};
use operations::{Position, Result, Session, groups};
use serde_json::json;

use crate::output::{DryRun, Output, fields, table, warn};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the groups of all types
    #[command(alias = "ls")]
    List {
        /// Only those that read this topic
        #[arg(short, long)]
        topic: Option<String>,
        /// Include the groups that SQL, Connect and the schema registry use for their own work
        #[arg(short, long)]
        all: bool,
    },
    /// Show a group's offsets, lag and members
    Describe { name: String },
    /// Move the offsets of a group that has no members
    Reset {
        name: String,
        /// oldest, end, an offset, a shift such as -10, a time (UTC unless it has a zone), @MILLISECONDS, or an age such as 15m
        #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
        to: Position,
        /// TOPIC or TOPIC:0,1 [default: all that the group has offsets for]
        #[arg(short, long)]
        topic: Vec<String>,
        /// Only show the new offsets
        #[arg(long)]
        dry_run: bool,
    },
    /// Create a group with the offsets of another
    #[command(alias = "clone")]
    Copy { source: String, target: String },
    /// Delete a group's offsets in topics that it no longer reads
    DeleteOffsets {
        name: String,
        /// TOPIC or TOPIC:0,1
        #[arg(short, long, required = true)]
        topic: Vec<String>,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Delete a group that has no members, with its offsets
    #[command(alias = "rm")]
    Delete {
        name: String,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

const OFFSETS: &str = "topic partition offset";
const PLAN: &str = "topic partition offset new_offset new_lag";

/// Runs a subcommand. `dry_run.stops` prints the effect of a dry run and returns true, and otherwise asks for
/// confirmation.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    match command {
        Command::List { topic, all } => {
            let mut groups = groups::list(session).await?;
            groups.retain(|group| all || !group.is_internal);
            if let Some(topic) = &topic {
                groups.retain(|group| group.topics.contains(topic));
            }
            groups.iter().filter(|group| !group.is_internal).for_each(print_warnings);
            output.rows(groups, "name type state members lag topics")
        }
        Command::Describe { name } => output.print(groups::describe(session, &name).await?, |group| {
            print_warnings(&group.summary);
            let members = (!group.member_details.is_empty())
                .then(|| table(&group.member_details, "id client_id host assignment"));
            let parts = [
                fields(group, "name type state members lag lag_ms"),
                table(&group.offsets, "topic partition offset end lag lag_ms client_id"),
            ];
            parts.into_iter().chain(members).collect::<Vec<_>>().join("\n")
        }),
        Command::Reset { name, to, topic, dry_run } => {
            let plan = groups::plan_reset(session, &name, &topic, to).await?;
            if plan.iter().all(|row| row.offset.is_none()) {
                warn(format!(
                    "The group {name} has no offsets in these partitions yet. `ottla group list` shows the groups."
                ));
            }

            if !dry_run {
                output.confirm(&format!("\n{}Commit these offsets for {name}?", table(&plan, PLAN)))?;
                let offsets = plan
                    .iter()
                    .map(|row| (TopicPartition::new(&*row.topic, row.partition), Offset(row.new_offset)));
                groups::reset(session, &name, &offsets.collect()).await?;
            }
            output.rows(plan, PLAN)
        }
        Command::Copy { source, target } => {
            output.rows(groups::copy(session, &source, &target).await?, OFFSETS)
        }
        Command::DeleteOffsets { name, topic, dry_run } => {
            let plan = groups::plan_offset_deletion(session, &name, &topic).await?;
            if dry_run.stops(
                output,
                &plan,
                &table(&plan, OFFSETS),
                &format!("Delete these offsets of {name}"),
            )? {
                return Ok(());
            }
            let deleted = groups::delete_offsets(session, &name, &topic).await?;
            output.done(deleted, &format!("Deleted the offsets of {name} in {}.", topic.join(", ")))
        }
        Command::Delete { name, dry_run } => {
            // The group is described only if it will be shown, because that could need further permissions.
            if dry_run.needs_effect(output) {
                let group = groups::describe(session, &name).await?;
                let offsets = table(&group.offsets, "topic partition offset lag");
                if dry_run.stops(
                    output,
                    &group,
                    &offsets,
                    &format!("Delete the group {name} with its offsets"),
                )? {
                    return Ok(());
                }
            }

            groups::delete(session, &name).await?;
            output.done(json!({"name": name}), &format!("Deleted {name}."))
        }
    }
}

fn print_warnings(group: &groups::Summary) {
    for warning in &group.warnings {
        warn(format!("{}: {warning}", group.name));
    }
}
