//! `ottla topic`.

#[cfg(feature = "services")]
mod iceberg;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use client::TopicPartition;
use client::admin::ResourceType;
use operations::records::{Partitioner, Query, Replay, Start, WriteOptions};
use operations::{Error, ErrorKind, Position, Result, Session, cluster, configs, topics};
use serde::Serialize;
use serde_json::json;

use crate::output::{DryRun, Output, counted, fields, first_records, is_interactive, table, warn};

#[derive(Args)]
pub(crate) struct Internal {
    /// Allow this although Kafka or a service has stored data in the topic, as in _schemas
    #[arg(long)]
    internal: bool,
}

impl Internal {
    pub(crate) async fn check(&self, session: &Session, topic: &str) -> Result<()> {
        self.guard(topics::check_change(session, topic)).await
    }

    async fn guard(&self, check: impl Future<Output = Result<Option<String>>>) -> Result<()> {
        if self.internal {
            return Ok(());
        }
        match check.await {
            Ok(None) => {}
            Ok(Some(warning)) => warn(warning),
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Denied) => return Err(error),
            Err(error) => {
                return Err(Error::invalid(format!("{error} To change it anyway, add --internal.")));
            }
        }
        Ok(())
    }
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the topics
    #[command(alias = "ls")]
    List {
        /// Include internal topics
        #[arg(short, long)]
        all: bool,
    },
    /// Show a topic's partitions, groups and own configs
    Describe { name: String },
    /// Create topics
    Create(CreateFlags),
    /// Show all configs of a topic, or change some
    Config {
        name: String,
        /// Configs to set
        #[arg(value_name = "NAME=VALUE", value_parser = crate::pair)]
        changes: Vec<(String, String)>,
        /// A config to reset to its default
        #[arg(long, value_name = "NAME")]
        reset: Vec<String>,
        #[command(flatten)]
        internal: Internal,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Increase the number of partitions. Keys then go to other partitions
    Partitions {
        name: String,
        count: i32,
        #[command(flatten)]
        internal: Internal,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Start to move a partition to other brokers
    Reassign {
        name: String,
        /// The partition
        #[arg(short, long)]
        partition: i32,
        /// The brokers, the preferred leader first
        #[arg(short, long, required = true, value_name = "ID", value_delimiter = ',')]
        replicas: Vec<i32>,
    },
    /// Send a topic's records again, with their bytes and headers unchanged
    Replay(ReplayFlags),
    /// Keep a topic in an Iceberg table, by creating a sink connector
    #[cfg(feature = "services")]
    Iceberg(iceberg::Flags),
    /// Delete the records of a topic, and keep the topic
    Truncate {
        name: String,
        /// Only the records before an offset, a time, an age such as 7d, or -N to keep N offsets of each partition
        #[arg(
            long,
            alias = "to",
            value_name = "POSITION",
            default_value = "end",
            allow_hyphen_values = true
        )]
        before: Position,
        /// Only these partitions
        #[arg(short, long, value_delimiter = ',')]
        partition: Vec<i32>,
        #[command(flatten)]
        internal: Internal,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// The same as `ottla produce`
    #[command(hide = true)]
    Produce(Box<crate::produce::Command>),
    /// The same as `ottla consume`
    #[command(hide = true)]
    Consume(Box<crate::consume::Command>),
    /// Delete topics with all their records
    #[command(alias = "rm")]
    Delete(DeleteFlags),
}

#[derive(Args)]
pub(crate) struct CreateFlags {
    #[arg(required = true)]
    names: Vec<String>,
    /// The number of partitions [default: the cluster's]
    #[arg(short, long)]
    partitions: Option<i32>,
    /// The number of replicas [default: the cluster's]
    #[arg(short, long, alias = "replicas")]
    replication_factor: Option<i16>,
    /// A config, such as cleanup.policy=compact or retention.ms=7d
    #[arg(short, long, alias = "topic-config", value_name = "NAME=VALUE", value_parser = crate::pair)]
    config: Vec<(String, String)>,
    /// Take the partitions, replication factor and configs that are not given from this topic
    #[arg(long, value_name = "TOPIC")]
    like: Option<String>,
    /// Leave a topic that exists as it is
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Args)]
pub(crate) struct DeleteFlags {
    #[arg(required = true)]
    names: Vec<String>,
    /// Take the names as regular expressions for a whole name, such as 'test-.*'. Internal topics never match
    #[arg(short, long, conflicts_with = "internal")]
    regex: bool,
    #[command(flatten)]
    internal: Internal,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Args)]
pub(crate) struct ReplayFlags {
    name: String,
    /// The target topic [default: the one in each record's dead-letter header]
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Where to begin, as for `ottla consume`
    #[arg(long, value_name = "POSITION", default_value = "oldest", allow_hyphen_values = true)]
    from: Start,
    /// A SQL condition that records must meet
    #[arg(short, long = "where", value_name = "CONDITION", hide = !crate::HAS_SERVICES)]
    r#where: Option<String>,
    /// A text that records must contain
    #[arg(long, value_name = "TEXT")]
    grep: Option<String>,
    /// murmur2, crc32 or fnv1a [default: that of the target's keys]
    #[arg(long, value_name = "HASH")]
    partitioner: Option<Partitioner>,
    /// Do not warn if the target has another format, or if a key is in several partitions
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    internal: Internal,
    #[command(flatten)]
    dry_run: DryRun,
}

async fn replay(flags: ReplayFlags, session: &Session, output: &Output) -> Result<()> {
    if let Some(target) = &flags.to {
        flags.internal.check(session, target).await?;
    }
    if flags.from == Start::Newest {
        return Err(Error::invalid(
            "For the newest records of each partition, use a position such as --from -10.",
        ));
    }

    let (mut query, mut options) = (Query::default(), WriteOptions::default());
    query.topic = flags.name.clone();
    query.start = flags.from;
    query.filter = flags.r#where;
    query.text = flags.grep;
    options.partitioner = flags.partitioner;
    options.raw = flags.raw;

    let (replay, effect) = Replay::plan(session, query, flags.to.as_deref(), options).await?;
    effect.warnings.iter().for_each(warn);
    let action = format!("Send {} of {} again", counted(effect.records), flags.name);
    if flags.dry_run.stops(output, &effect, &first_records(&effect.first), &action)? {
        return Ok(());
    }

    let result = replay.run().await?;
    let message = format!("Records sent again: {}.", result.records);
    output.done(result, &message)
}

/// Creates the named topics. With `--like`, the counts and the own configs of that topic are the defaults.
async fn create(mut flags: CreateFlags, session: &Session, output: &Output) -> Result<()> {
    let mut settings = BTreeMap::new();
    if let Some(model) = &flags.like {
        let summary = topics::describe(session, model).await?.summary;
        flags.partitions = flags.partitions.or(summary.partitions.try_into().ok());
        flags.replication_factor =
            flags.replication_factor.or_else(|| summary.replication_factor?.try_into().ok());
        for config in topics::configs(session, model).await? {
            if let (configs::Source::Topic, Some(value)) = (config.source, config.value) {
                settings.insert(config.name, value);
            }
        }
    }
    settings.extend(flags.config);

    let mut created = Vec::new();
    let mut sentences = Vec::new();
    for name in &flags.names {
        match topics::create(session, name, flags.partitions, flags.replication_factor, settings.clone())
            .await
        {
            Ok(topic) => created.push(topic),
            Err(error) if flags.if_not_exists && error.kind == ErrorKind::Conflict => {
                sentences.push(format!("{name} already exists."));
            }
            Err(error) => return Err(error.at(name)),
        }
    }

    if !created.is_empty() {
        let names: Vec<_> = created.iter().map(|topic| topic.name.as_str()).collect();
        sentences.push(format!("Created {}.", names.join(", ")));
    }
    output.done(created, &sentences.join(" "))
}

async fn topics_to_delete(flags: &DeleteFlags, session: &Session) -> Result<Vec<String>> {
    if !flags.regex {
        for name in &flags.names {
            operations::offset_snapshot::layout_of(session.admin().await?, name).await?;
            flags.internal.check(session, name).await?;
        }
        return Ok(flags.names.clone());
    }

    let mut names = BTreeSet::new();
    for pattern in &flags.names {
        let matching = topics::matching(session, pattern).await?;
        if matching.is_empty() {
            warn(format!("No topic's whole name matches the regular expression {pattern}"));
        }
        names.extend(matching);
    }
    Ok(Vec::from_iter(names))
}

async fn delete(flags: DeleteFlags, session: &Session, output: &Output) -> Result<()> {
    let names = topics_to_delete(&flags, session).await?;
    if names.is_empty() {
        return output.done(names, "Nothing was deleted.");
    }

    let list = names.join(", ");
    if flags.dry_run.needs_effect(output) {
        let chosen: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let rows = topics::list_some(session, |all| all.retain(|name, _| chosen.contains(&**name))).await?;
        let details = table(&rows, "name partitions records_estimate size groups");
        if flags.dry_run.stops(output, &rows, &details, &format!("Delete {list} with all records"))? {
            return Ok(());
        }
    }
    topics::delete_all(session, &names).await?;
    output.done(names, &format!("Deleted {list}."))
}

/// Changes a topic's configs. If the change would delete records, a user at a terminal is asked first, while a script
/// only gets a warning.
async fn configure(
    name: &str,
    changes: configs::Changes,
    dry_run: DryRun,
    session: &Session,
    output: &Output,
) -> Result<()> {
    let effect = configs::effect(session, ResourceType::Topic, name, &changes).await?;
    if dry_run.dry_run {
        configs::validate(session, name, &changes).await?;
    }

    let action = format!("Set {}", effect.changes);
    let deletes = effect.deletes.as_deref();
    let details = deletes.map(|deletes| format!("{deletes}\n")).unwrap_or_default();
    let is_dry_run = if deletes.is_some() && is_interactive() {
        dry_run.stops(output, &effect, &details, &action)?
    } else {
        dry_run.shows(output, &effect, &details, &action)?
    };
    if is_dry_run {
        return Ok(());
    }

    topics::configure(session, name, changes).await?;
    if let Some(deletes) = deletes {
        warn(deletes);
    }
    output.done(effect, &format!("Configured {name}. {action}."))
}

#[derive(Serialize)]
struct TopicWithConfigs {
    #[serde(flatten)]
    topic: topics::Description,
    /// The configs that are set on the topic itself, if they can be read.
    configs: Option<Vec<configs::ConfigRow>>,
}

fn describe(TopicWithConfigs { topic, configs }: &TopicWithConfigs) -> String {
    for group in &topic.groups {
        warn_of_lag(&group.name, Some(group.lag), group.lag_at_most);
    }
    let mut parts = vec![fields(&topic.summary, "name partitions replication_factor records_estimate size")];
    if !topic.partition_details.is_empty() {
        parts.push(table(&topic.partition_details, "partition leader replicas isr start end size"));
    }
    if let Some(configs) = configs
        && !configs.is_empty()
    {
        parts.push(table(configs, "name value meaning"));
    }
    if !topic.groups.is_empty() {
        parts.push(table(&topic.groups, "name lag"));
    }
    parts.join("\n")
}

/// Warns if the shown lag may be too low. The warning goes to standard error, so that the column stays a number for
/// scripts.
fn warn_of_lag(name: &str, lag: Option<i64>, lag_at_most: Option<i64>) {
    if lag != lag_at_most {
        let limit = lag_at_most.map_or("its limit is unknown".to_owned(), |most| format!("at most {most}"));
        warn(format!("{name}: The lag is incomplete, and {limit}."));
    }
}

/// Runs a subcommand.
///
/// `internal` refuses a change to a topic of Kafka or of a service, unless `--internal` is given. In a dry run,
/// `shows` and `stops` print the effect and return true. Otherwise `stops` asks for confirmation, and `shows` does
/// not.
pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    match command {
        Command::List { all } => {
            let topics = topics::list(session, all).await?;
            for topic in &topics {
                warn_of_lag(&topic.summary.name, topic.lag, topic.lag_at_most);
            }
            output.rows(topics, "name partitions replication_factor records_estimate size lag")
        }
        Command::Describe { name } => {
            let topic = topics::describe(session, &name).await?;

            // The topic is described even if its configs cannot be read.
            let mut configs = topics::configs(session, &name).await.ok();
            if let Some(configs) = &mut configs {
                configs.retain(|config| config.source == configs::Source::Topic);
            }
            output.print(TopicWithConfigs { topic, configs }, describe)
        }
        Command::Create(flags) => create(flags, session, output).await,
        Command::Config { name, changes, reset, .. } if changes.is_empty() && reset.is_empty() => {
            output.rows(topics::configs(session, &name).await?, "name value source meaning")
        }
        Command::Config { name, changes, reset, internal, dry_run } => {
            for (twice, _) in changes.iter().filter(|(config, _)| reset.contains(config)) {
                warn(format!("{twice} is both set and reset, and returns to its default."));
            }
            let changes = changes
                .into_iter()
                .map(|(name, value)| (name, Some(value)))
                .chain(reset.into_iter().map(|name| (name, None)))
                .collect();
            internal.guard(topics::check_config_change(session, &name, &changes)).await?;
            configure(&name, changes, dry_run, session, output).await
        }
        Command::Partitions { name, count, internal, dry_run } => {
            internal.check(session, &name).await?;
            let before =
                operations::offset_snapshot::layout_of(session.admin().await?, &name).await?.partitions.len();

            // A real run leaves this check to the controller, which a dry run never asks.
            if dry_run.dry_run && i64::from(count) <= before as i64 {
                return Err(Error::invalid(format!(
                    "The number of partitions can only grow, and {name} has {before}."
                )));
            }

            let action = format!(
                "Raise the partitions of {name} from {before} to {count}, which sends keys to other partitions"
            );
            if dry_run.shows(output, &json!({"name": name, "partitions": count}), "", &action)? {
                return Ok(());
            }
            topics::set_partitions(session, &name, count).await?;
            output
                .done(json!({"name": name, "partitions": count}), &format!("{name} has {count} partitions."))
        }
        Command::Reassign { name, partition, replicas } => {
            let result = json!({"name": name, "partition": partition, "replicas": replicas});
            let partition = TopicPartition::new(name, partition);
            cluster::move_partition(session, partition.clone(), Some(replicas)).await?;
            output.done(result, &format!("Started to move {partition}."))
        }
        Command::Replay(flags) => replay(flags, session, output).await,
        #[cfg(feature = "services")]
        Command::Iceberg(flags) => iceberg::run(flags, session, output).await,
        Command::Produce(command) => crate::produce::run(*command, session, output).await,
        Command::Consume(command) => crate::consume::run(*command, session, output).await,
        Command::Truncate { name, before, partition, internal, dry_run } => {
            internal.check(session, &name).await?;
            let plan = topics::plan_truncation_before(session, &name, &partition, before).await?;
            let records = format!("about {} of {name}", counted(plan.records));
            if dry_run.stops(output, &plan, "", &format!("Delete {records}"))? {
                return Ok(());
            }
            topics::truncate(session, &name, &plan.ends).await?;
            output.done(plan, &format!("Deleted {records}."))
        }
        Command::Delete(flags) => delete(flags, session, output).await,
    }
}
