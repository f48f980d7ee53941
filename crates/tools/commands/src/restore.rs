//! `ottla restore`.

use std::path::PathBuf;

use base::config::tiered_storage::{Backend, RemoteSettings};
use base::config::{NodeConfig, Properties, properties};
use base::ids::TopicId;
use clap::Args;
use operations::{Error, Result, Session};
use recovery::{LostOffsets, ObjectStorage, Report, Restore};
use serde_json::{Value as Json, json};
use terminal::progress::format_bytes;

use crate::output::{Output, lines, offsets, printable, table};

/// The exit code of a restore that brought back everything in the store, but whose result differs from the backed-up
/// cluster.
const EXIT_DIFFERENT: i32 = 3;

#[derive(Args)]
pub(crate) struct Command {
    /// A broker's server.properties, whose rsm.config.* settings name the store
    #[arg(required_unless_present = "overrides")]
    file: Option<PathBuf>,
    /// A setting in addition to those of the file; may be repeated
    #[arg(long = "override", value_name = "NAME=VALUE", value_parser = crate::pair)]
    overrides: Vec<(String, String)>,
    /// The backup to restore [default: the latest, unless the store has backups of unrelated clusters]
    #[arg(long, value_name = "ID", allow_hyphen_values = true, value_parser = topic_id)]
    from: Option<TopicId>,
    /// Bring back only this topic, which the running cluster has deleted. --from then takes a topic id
    #[arg(long, value_name = "NAME", conflicts_with_all = ["verify", "claim", "skip_lost"])]
    topic: Option<String>,
    /// Only show what the store holds
    #[arg(long)]
    dry_run: bool,
    /// Read and check every object that a restore needs. Needs no cluster, and changes nothing
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) verify: bool,
    /// Restore nothing, but make the running cluster the owner of a store that lacks its marker
    #[arg(long, conflicts_with_all = ["dry_run", "verify", "from"])]
    claim: bool,
    /// Restore nothing, but let consumers of a topic pass the offsets whose objects are lost
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["claim", "verify", "from"])]
    skip_lost: Option<String>,
}

fn topic_id(text: &str) -> Result<TopicId, String> {
    text.parse().map(TopicId).map_err(|_| "expected 22 characters of base64".to_owned())
}

/// Restores a cluster or one topic, or does what `--skip-lost`, `--claim`, `--verify` or `--dry-run` asks instead. A
/// complete restore that differs from the backup exits with `EXIT_DIFFERENT`.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    let (settings, backup_interval_ms) = settings(&command)?;
    settings.warnings.iter().for_each(|warning| eprintln!("warning: {}", printable(warning, false)));

    // A directory is checked first, because opening the store would create a missing one.
    if let Backend::Directory(root) = &settings.backend {
        let root = PathBuf::from(root);
        std::fs::metadata(&root).map_err(crate::io_error(&root))?;
    }
    let store = ObjectStorage::open(&settings, tokio::runtime::Handle::current())
        .map_err(|error| Error::invalid(error.to_string()))?;
    let progress = |step: &str| eprintln!("{}", printable(step, false));

    if let Some(topic) = &command.skip_lost {
        return skip_lost(topic, command.dry_run, (&store, &settings), session, output).await;
    }
    if command.claim {
        output.confirm("Another cluster that owns the store can no longer upload to it. Take the store?")?;
        let is_new = recovery::claim(session, store, &settings, progress).await?;
        let text = if is_new {
            "This cluster owns the store now.\n"
        } else {
            "This cluster owns the store already.\n"
        };
        return output.print(json!({"claimed": is_new}), |_| text.to_owned());
    }

    // `--verify` reads only the store, so its plan is made without a cluster.
    let cluster = (!command.verify).then_some(session);
    let plan = match &command.topic {
        Some(name) => Restore::plan_deleted_topic(session, store, &settings, name, command.from).await?,
        None => Restore::plan(cluster, store, &settings, command.from, backup_interval_ms).await?,
    };
    if command.dry_run {
        return output.print(plan.preview(), describe);
    }

    let (report, verdict) = if command.verify {
        (plan.verify(progress).await?, "A restore would be incomplete")
    } else {
        // A restore of one topic needs no confirmation, because it runs in the cluster that owns the store already.
        if command.topic.is_none() {
            output.confirm("The cluster that wrote the store can no longer use it afterwards. Restore?")?;
        }
        (plan.execute(session, progress).await?, "The restore is incomplete")
    };

    let problems = report.problems.len();
    let differences = report.differences.len();
    output.print(report, describe)?;
    if problems > 0 {
        return Err(Error::invalid(format!("{verdict}. Problems: {problems}.")));
    }
    if differences > 0 && !command.verify {
        eprintln!(
            "ottla: The restore is complete, but differs from the cluster at the time of the backup. Differences: {differences}."
        );
        std::process::exit(EXIT_DIFFERENT);
    }
    Ok(())
}

async fn skip_lost(
    topic: &str,
    is_dry_run: bool,
    (store, settings): (&ObjectStorage, &RemoteSettings),
    session: &Session,
    output: &Output,
) -> Result<()> {
    let lost = LostOffsets::list(session.admin().await?, topic).await?;
    let lines: Vec<_> = lost.iter().map(ToString::to_string).collect();
    if !lost.is_empty() && !is_dry_run {
        output
            .confirm(&format!("{}. Consumers will never get these records. Skip them?", lines.join("; ")))?;
        LostOffsets::skip(&lost, session.admin().await?, store, settings).await?;
    }

    let (field, verb) = if is_dry_run { ("lost", "are lost") } else { ("skipped", "are skipped") };
    let text: String = lines.iter().map(|line| format!("{line} {verb}.\n")).collect();
    let text = if lines.is_empty() { "The leaders know of no lost offsets.\n".to_owned() } else { text };
    output.print(json!({field: lines}), |_| text.clone())
}

/// Returns the store's settings, and the interval of backups.
fn settings(command: &Command) -> Result<(RemoteSettings, i64)> {
    let invalid = |error: &dyn std::fmt::Display| Error::invalid(error.to_string());
    let mut given = match &command.file {
        Some(file) => properties::read(&std::fs::read(file).map_err(crate::io_error(file))?)
            .map_err(|error| invalid(&error).at(file.display()))?,
        None => Properties::new(),
    };
    given.extend(command.overrides.clone());
    let given = operations::resolve_providers(&given)?;
    // Only the configs of tiered storage matter here; the file need not describe a node of this machine.
    let own = given
        .iter()
        .filter(|(name, _)| name.starts_with("remote.log.") || *name == "ottla.backup.interval.ms")
        .map(|(name, value)| (name.clone(), value.clone()));
    let node =
        NodeConfig::parse(NodeConfig::without_file(".", own.collect())).map_err(|error| invalid(&error))?;
    let settings = RemoteSettings::parse(&node.broker, &given).map_err(|error| invalid(&error))?;
    Ok((settings, node.broker.ottla_backup_interval_ms))
}

fn describe(report: &Report) -> String {
    let mut text = match &report.backup {
        None => "No backup has these topics: only their segments are restored.\n".to_owned(),
        Some(backup) => format!("Backup {} of {}.\n", backup.id, backup.time),
    };
    text += &format!(
        "Topics: {}. Groups: {}. ACLs: {}. Quotas: {}.\n\n",
        report.topics, report.groups, report.acls, report.quotas
    );

    let rows = report.partitions.iter().map(|partition| {
        let mut row = json!(partition);
        row["offsets"] = offsets(partition.start, partition.end).into();
        row["size"] = format_bytes(partition.bytes).into();
        if partition.restored == Some(false) {
            row["from"] = "FAILED".into();
        }
        row
    });
    text += &table(&rows.collect::<Json>(), "topic partition from offsets size lost aborted");
    text += "\nLOST counts the offsets that existed at the time of the backup and are not in the store. Later ones are not known.\n";
    text += &lines("", &report.notes);
    text += &lines("Difference: ", &report.differences);
    text += &lines("Problem: ", &report.problems);
    text
}
