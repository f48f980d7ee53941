//! `ottla mirror`.

mod client_settings;
mod kafka_tool;

use std::time::{Duration, Instant};

use base::config::Properties;
use clap::{Args, Subcommand};
use operations::mirrors::{self, Description, Divergence, Mirror, Reversal, Status};
use operations::{Error, Result, Session};
use reports::mirrors::Action;
use serde_json::json;

use crate::output::{Output, fields, lines, printable, table, warn};
#[doc(hidden)]
pub use kafka_tool::TOOL;

const TIMEOUT: Duration = Duration::from_secs(120);
const PARTITION_COLUMNS: &str =
    "topic partition state source_offset destination_offset lag lag_seconds fetch_age_seconds error";

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Start copying another cluster into this one
    Create {
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        source: Source,
        /// Change the given settings of an existing mirror; an empty value removes one
        #[arg(long)]
        update: bool,
    },
    /// Show the lag and the problems of mirrors; exits with 1 if there are problems
    Status {
        /// The mirror's name [default: all]
        name: Option<String>,
        /// Show each partition
        #[arg(long)]
        partitions: bool,
    },
    /// Stop fetching; the topics stay read-only
    Pause(Scope),
    /// Continue after a pause, cancel a promotion, or retry failed partitions
    Resume {
        #[command(flatten)]
        scope: Scope,
        /// Quarantine the records that the source no longer has, and copy stale compacted partitions again;
        /// after a failover, return to mirroring
        #[arg(long)]
        truncate: bool,
        /// Clear the reported losses, and delete the records that a copy has kept because of them
        #[arg(long)]
        accept_loss: bool,
    },
    /// Wait until the source is idle and everything is copied, then make the topics writable
    Promote(Scope),
    /// Make the topics writable now; records that are not copied yet are lost
    Failover {
        #[command(flatten)]
        scope: Scope,
        /// Only show what would be lost
        #[arg(long)]
        dry_run: bool,
    },
    /// On the former source: become a copy of the cluster that took over, which --source names
    Reverse {
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        source: Source,
        /// Only show what would be quarantined
        #[arg(long)]
        dry_run: bool,
    },
    /// Forget a stopped mirror and its login; its topics stay
    Delete {
        /// The mirror's name
        name: String,
    },
}

#[derive(Args)]
pub(crate) struct Scope {
    /// The mirror's name
    name: String,
    /// Names or regular expressions, separated by commas [default: all]
    #[arg(long, value_name = "PATTERNS")]
    topics: Option<String>,
    /// How long to wait for the result
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT.as_secs())]
    timeout: u64,
}

#[derive(Args)]
pub(crate) struct Source {
    /// The bootstrap servers of the cluster to copy
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// A properties file with the login at the source and other settings of the mirror
    #[arg(long, value_name = "FILE")]
    mirror_config: Option<String>,
    /// A setting of the mirror; may be repeated
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = crate::pair)]
    config: Vec<(String, String)>,
}

impl Source {
    fn settings(self) -> Result<Properties> {
        let read = self.mirror_config.as_deref().map(terminal::configuration::read_properties).transpose();
        let file = read.map_err(|failure| match failure {
            terminal::failure::Failure::Error(text) => Error::invalid(text),
            _ => Error::invalid("--mirror-config cannot be read"),
        })?;
        let servers = self.source.map(|servers| ("bootstrap.servers".to_owned(), servers));
        Ok(client_settings::without_unused(file.into_iter().flatten().chain(self.config).chain(servers)))
    }
}

impl Scope {
    fn mirror<'a>(&'a self, admin: &'a client::Admin) -> Mirror<'a> {
        Mirror::new(admin, &self.name, Duration::from_secs(self.timeout))
    }

    async fn act(&self, admin: &client::Admin, action: Action) -> Result<Status> {
        let (mut shown, mut shown_at) = (String::new(), Instant::now());
        let progress = |reason: &str| {
            if shown != reason && shown_at.elapsed() > Duration::from_secs(2) {
                eprintln!("waiting: {}", printable(reason, false));
                (shown, shown_at) = (reason.to_owned(), Instant::now());
            }
        };
        self.mirror(admin).act(action, self.topics.as_deref(), progress).await
    }
}

/// Runs a subcommand. Those that do not return early print a brief status, and fail if the mirror then has a problem.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    let admin = session.admin().await?;
    let status = match command {
        Command::Create { scope, source, update } => {
            let (mirror, mut settings) = (scope.mirror(admin), source.settings()?);
            settings.extend(scope.topics.clone().map(|topics| ("topics.include".to_owned(), topics)));
            if update {
                update_settings(&mirror, settings).await?
            } else {
                // The `true` starts copying at once, and the `false` leaves the partitions out of the output.
                let status = mirror.create(settings, true).await?;
                return show(&status, false, output).map_err(after_change);
            }
        }
        Command::Status { name: Some(name), partitions } => {
            return show(&Mirror::new(admin, &name, TIMEOUT).status().await?, partitions, output);
        }
        Command::Status { name: None, partitions } => {
            let all = mirrors::list(admin).await?;
            let rows: Vec<_> = all.iter().map(Status::describe).collect();
            let text =
                rows.iter().map(|row| describe(row, partitions)).reduce(|text, next| text + "\n" + &next);
            output.print(rows, |_| text.unwrap_or_else(|| "This cluster has no mirrors.\n".to_owned()))?;
            return all.iter().try_for_each(check);
        }
        Command::Pause(scope) => {
            return show_briefly(&scope.act(admin, Action::Pause).await?, output);
        }
        Command::Resume { scope, truncate, accept_loss } => {
            let mirror = scope.mirror(admin);

            // With `--truncate`, topics that have stopped rejoin the mirror, and the records that were written to them
            // since are quarantined. `plan_rejoin` returns `None` if none has stopped, and `written` leaves out the
            // markers that the stop itself wrote.
            if truncate && let Some(rejoin) = mirror.plan_rejoin(scope.topics.as_deref()).await? {
                let diverged = rejoin.written(session).await;
                if !rejoin.own_topics.is_empty() {
                    warn(format!(
                        "These topics are no copies, and stay: {}. Delete those that were created since the failover.",
                        listed(&rejoin.own_topics)
                    ));
                }
                confirm_quarantine(&diverged, rejoin.topic_count(), output)?;
                return show_quarantine(&diverged, &mirror.rejoin(rejoin).await?, output);
            }

            if truncate || accept_loss {
                let problems = mirror.status().await?.select(scope.topics.as_deref())?.problems();
                let question = if truncate {
                    "Remove the records that the source no longer has from the copy?"
                } else {
                    "Accept these losses?"
                };
                output.confirm(&format!("{}\n{question}", problems.join("\n")))?;
            }
            scope.act(admin, Action::Resume { truncate, accept_loss }).await?
        }
        Command::Promote(scope) => promote(&scope, admin).await?,
        Command::Failover { scope, dry_run } => return fail_over(&scope, dry_run, admin, output).await,
        Command::Reverse { scope, source, dry_run } => {
            let mirror = scope.mirror(admin);
            let reversal = mirror.plan_reversal(source.settings()?, scope.topics.as_deref()).await?;
            let diverged = reversal.diverged.clone();
            warn_of_scope(&reversal);
            if dry_run {
                return output.print(json!(diverged), |_| describe_diverged(&diverged));
            }
            confirm_quarantine(&diverged, reversal.topic_count(), output)?;
            return show_quarantine(&diverged, &mirror.reverse(reversal).await?, output);
        }
        Command::Delete { name } => {
            output.confirm(&format!("Delete the mirror {name}? It can no longer be reversed."))?;
            Mirror::new(admin, &name, TIMEOUT).delete().await?;
            return output.done(json!({"deleted": name}), &format!("Deleted the mirror {name}."));
        }
    };

    show_briefly(&status, output)?;
    check(&status).map_err(after_change)
}

async fn fail_over(scope: &Scope, dry_run: bool, admin: &client::Admin, output: &Output) -> Result<()> {
    let mut status = scope.mirror(admin).status().await?.select(scope.topics.as_deref())?;
    if !dry_run {
        output.confirm(&format!(
            "{}Make {} topics writable, without waiting for the source?",
            losses(&status),
            status.mirror.topics.len()
        ))?;

        // The result keeps the problems from before the failover too.
        let mut problems = std::collections::BTreeSet::from_iter(status.problems());
        status = scope.act(admin, Action::Failover).await?;
        problems.extend(status.mirror.problems);
        status.mirror.problems = problems.into_iter().collect();
    }

    let mut result = json!(status.describe());
    result["losses"] = json!(status.losses());
    output.print(result, |_| losses(&status) + if dry_run { "" } else { "The topics are writable.\n" })
}

/// Names what a reversal leaves out, and what it copies besides the reversed topics.
fn warn_of_scope(reversal: &Reversal) {
    if !reversal.uncopied_topics().is_empty() {
        warn(format!(
            "The other cluster has no copy of these topics, so they are not reversed: {}.",
            listed(reversal.uncopied_topics())
        ));
    }
    if !reversal.new_topics.is_empty() {
        warn(format!(
            "These topics of the other cluster are copied too, and this cluster's ACLs then apply to them: {}. To leave them \
             out, give --topics or topics.exclude.",
            listed(&reversal.new_topics)
        ));
    }
    if let Some(patterns) = reversal.excluded_groups() {
        warn(format!(
            "The groups of groups.exclude={} keep their old offsets here. To copy theirs too, give -c groups.exclude= instead.",
            printable(patterns, false)
        ));
    }
}

/// Marks an error as a problem found after the change was made, so that the user does not take it for a refusal.
fn after_change(error: Error) -> Error {
    Error::new(error.kind, format!("The command has taken effect. {}", error.message))
}

async fn update_settings(mirror: &Mirror<'_>, settings: Properties) -> Result<Status> {
    let released = mirror.status().await?.released_by(&settings)?;
    let status = mirror.update(settings).await?;
    for topic in released {
        warn(format!("{topic} is no longer mirrored. It keeps its records here, and is writable."));
    }
    Ok(status)
}

async fn promote(scope: &Scope, admin: &client::Admin) -> Result<Status> {
    let before = scope.mirror(admin).status().await?;
    let after = scope.act(admin, Action::Promote).await?;

    let is_failed_over = |status: &Status, name: &str| {
        let stop = status.mirror.topics.get(name).and_then(|topic| topic.stored.stop.as_ref());
        stop.is_some_and(|stop| !stop.is_planned)
    };
    for name in
        after.mirror.topics.keys().filter(|name| is_failed_over(&after, name) && !after.is_excluded(name))
    {
        if !is_failed_over(&before, name) {
            return Err(Error::invalid(format!(
                "The topics are writable, but {name} was failed over meanwhile, so it may lack records."
            )));
        }
        warn(format!("{name} was failed over earlier, so it may lack records."));
    }
    Ok(after)
}

fn confirm_quarantine(diverged: &[Divergence], topic_count: usize, output: &Output) -> Result<()> {
    let text = describe_diverged(diverged);
    output.confirm(&format!("{text}Make {topic_count} topics of this cluster read-only copies?"))
}

fn show_quarantine(diverged: &[Divergence], status: &Status, output: &Output) -> Result<()> {
    let mut result = json!(status.describe());
    result["quarantined"] = json!(diverged);
    output.print(result, |_| describe_diverged(diverged) + "\n" + &describe(&status.describe(), false))?;
    check(status).map_err(after_change)
}

fn describe_diverged(diverged: &[Divergence]) -> String {
    if diverged.is_empty() {
        return "The source has received all records of this cluster.\n".to_owned();
    }
    format!(
        "Records that only this cluster has, to be quarantined:\n{}{}\
         Delete the local state of Kafka Streams applications that read or wrote these records.\n",
        table(&diverged, "topic partition from records aborted_from"),
        aborted(diverged.iter().map(|row| row.aborted_from))
    )
}

fn show(status: &Status, partitions: bool, output: &Output) -> Result<()> {
    output.print(status.describe(), |status| describe(status, partitions))?;
    check(status)
}

fn check(status: &Status) -> Result<()> {
    match status.problems().is_empty() {
        true => Ok(()),
        false => Err(Error::invalid(format!("The mirror {} has problems.", status.name))),
    }
}

/// Prints the status after a command. In the text output, long lists within a note are cut, so that they do not bury
/// the other notes.
fn show_briefly(status: &Status, output: &Output) -> Result<()> {
    const NOTE_BYTES: usize = 200;
    let mut brief = status.describe();
    for note in &mut brief.notes {
        if let Some((end, _)) = note.match_indices("; ").find(|(index, _)| *index > NOTE_BYTES) {
            note.replace_range(end.., "; and more, see ottla mirror status");
        }
    }
    output.print(status.describe(), |_| describe(&brief, false))
}

fn describe(status: &Description, partitions: bool) -> String {
    let rows = match partitions {
        true => table(&status.partitions, PARTITION_COLUMNS),
        false => table(&status.topics, "topic partitions state lag lag_seconds fetch_age_seconds"),
    };
    format!(
        "{}\n{rows}{}",
        fields(&status.summary, "mirror source state group_offsets_age_seconds"),
        sentences(status)
    )
}

fn sentences(status: &Description) -> String {
    lines("waiting: ", &status.waiting_for)
        + &lines("note: ", &status.notes)
        + &lines("problem: ", &status.problems)
}

/// Describes what a failover loses, or would lose.
fn losses(status: &Status) -> String {
    let rows = status.losses();
    let mut text = lines("problem: ", &status.mirror.problems);
    if !status.mirror.groups_ahead.is_empty() {
        text += &format!(
            "These groups are further here than at the source, and skip the records between unless you reset them: {}.\n",
            listed(&status.mirror.groups_ahead)
        );
    }
    if rows.is_empty() {
        return text + "The source has no further records in these topics.\n";
    }

    let is_exact = rows.iter().all(|row| row.is_exact);
    let aborted = aborted(rows.iter().map(|row| row.aborted_from));
    text += &table(
        &rows,
        "topic partition copy_ends_at not_copied aborted_from fetch_age_seconds earlier_problem",
    );
    if !is_exact {
        text += "Records that reached the source after the last fetch are not copied either.\n";
    }
    text + aborted
        + "A transaction that spans partitions may be torn. A group may read records again, or be past input whose results are lost.\n"
        + &inexact_state(status)
}

/// Warns that stream state may be inexact after a failover, because a changelog and the offsets of its input are
/// copied at different times.
fn inexact_state(status: &Status) -> String {
    let changelogs: Vec<_> =
        status.mirror.topics.keys().filter(|name| name.ends_with("-changelog")).cloned().collect();
    if changelogs.is_empty() {
        return String::new();
    }
    format!(
        "The aggregates of SQL queries and Streams applications may count their last records twice, or miss some. Where they \
         must be exact, create the table again or reset the application. Their changelogs: {}.\n",
        listed(&changelogs)
    )
}

/// Joins up to 20 names with commas, and counts the rest.
fn listed(names: &[String]) -> String {
    const NAMED_MAX: usize = 20;
    let (named, others) = names.split_at(names.len().min(NAMED_MAX));
    let text = printable(&named.join(", "), false).into_owned();
    if others.is_empty() { text } else { format!("{text} and {} more", others.len()) }
}

fn aborted(mut aborted_from: impl Iterator<Item = Option<i64>>) -> &'static str {
    if aborted_from.all(|offset| offset.is_none()) {
        return "";
    }
    "Transactions from ABORTED-FROM on are aborted if their commit marker was not copied; ottla consume --uncommitted reads them.\n"
}
