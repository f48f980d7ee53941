//! `ottla topic`.

use clap::{Args, Subcommand};
use client::admin::ResourceType;
use operations::records::{Partitioner, Query, Replay, Start, WriteOptions};
use operations::{Error, Result, Session, configs, topics};
use serde::Serialize;
use serde_json::json;

use crate::output::{DryRun, Output, counted, fields, first_records, table, warn};

#[derive(Args)]
pub(crate) struct Internal {
    /// Allow a topic in which Kafka or a service keeps its state, such as _schemas
    #[arg(long)]
    internal: bool,
}

impl Internal {
    pub(crate) fn check(&self, topic: &str) -> Result<()> {
        match topics::check_not_internal(topic) {
            Err(error) if !self.internal => {
                Err(Error::invalid(format!("{error} To change it anyway, add --internal.")))
            }
            _ => Ok(()),
        }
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
    Create {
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
    },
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
    /// Send a topic's records again, with their bytes and headers unchanged
    Replay(ReplayFlags),
    /// Delete the records of a topic, and keep the topic
    Truncate {
        name: String,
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
    Delete {
        #[arg(required = true)]
        names: Vec<String>,
        #[command(flatten)]
        internal: Internal,
        #[command(flatten)]
        dry_run: DryRun,
    },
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
    /// Send records even if those of the target have another format
    #[arg(long)]
    raw: bool,
    /// Go on if the filter cannot test some records, or names a field that none has
    #[arg(long)]
    ignore_filter_warnings: bool,
    #[command(flatten)]
    internal: Internal,
    #[command(flatten)]
    dry_run: DryRun,
}

async fn replay(flags: ReplayFlags, session: &Session, output: &Output) -> Result<()> {
    flags.to.iter().try_for_each(|target| flags.internal.check(target))?;
    if flags.from == Start::Newest {
        return Err(Error::invalid(
            "For the newest records of each partition, use a position such as --from -10.",
        ));
    }
    let (mut query, mut options) = (Query::default(), WriteOptions::default());
    (query.topic, query.start, query.filter, query.text) =
        (flags.name.clone(), flags.from, flags.r#where, flags.grep);
    (options.partitioner, options.raw) = (flags.partitioner, flags.raw);
    let (replay, effect) = Replay::plan(session, query, flags.to.as_deref(), options).await?;
    effect.warnings.iter().for_each(warn);
    if effect.is_filter_doubtful && !flags.ignore_filter_warnings {
        return Err(Error::invalid(
            "Nothing was sent. Correct the filter, or pass --ignore-filter-warnings.",
        ));
    }
    let action = format!("Send {} of {} again", counted(effect.records), flags.name);
    if flags.dry_run.stops(output, &effect, &first_records(&effect.first), &action)? {
        return Ok(());
    }
    let result = replay.run().await?;
    let message = format!("Records sent again: {}.", result.records);
    output.done(result, &message)
}

/// Asks only if the change deletes records.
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
    let is_dry_run = match deletes {
        Some(deletes) => dry_run.stops(output, &effect, &format!("{deletes}\n"), &action)?,
        None => dry_run.shows(output, &effect, "", &action)?,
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
    /// Those that are set on the topic, if they can be read.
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

/// Warns of a lag that is not the whole truth. The column itself stays a number for scripts.
fn warn_of_lag(name: &str, lag: Option<i64>, lag_at_most: Option<i64>) {
    if lag != lag_at_most {
        let limit = lag_at_most.map_or("its limit is unknown".to_owned(), |most| format!("at most {most}"));
        warn(format!("{name}: The lag is incomplete, and {limit}."));
    }
}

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
            let mut configs = topics::configs(session, &name).await.ok();
            if let Some(configs) = &mut configs {
                configs.retain(|config| config.source == configs::Source::Topic);
            }
            output.print(TopicWithConfigs { topic, configs }, describe)
        }
        Command::Create { names, partitions, replication_factor, config } => {
            let mut created = Vec::new();
            for name in &names {
                created.push(
                    topics::create(
                        session,
                        name,
                        partitions,
                        replication_factor,
                        config.iter().cloned().collect(),
                    )
                    .await
                    .map_err(|error| error.at(name))?,
                );
            }
            output.done(created, &format!("Created {}.", names.join(", ")))
        }
        Command::Config { name, changes, reset, .. } if changes.is_empty() && reset.is_empty() => {
            output.rows(topics::configs(session, &name).await?, "name value source meaning")
        }
        Command::Config { name, changes, reset, internal, dry_run } => {
            internal.check(&name)?;
            if let Some((twice, _)) = changes.iter().find(|(config, _)| reset.contains(config)) {
                return Err(Error::invalid(format!("{twice} cannot be both set and reset.")));
            }
            let changes = changes
                .into_iter()
                .map(|(name, value)| (name, Some(value)))
                .chain(reset.into_iter().map(|name| (name, None)));
            configure(&name, changes.collect(), dry_run, session, output).await
        }
        Command::Partitions { name, count, internal, dry_run } => {
            internal.check(&name)?;
            let before =
                operations::snapshot::layout_of(session.admin().await?, &name).await?.partitions.len();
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
        Command::Replay(flags) => replay(flags, session, output).await,
        Command::Produce(command) => crate::produce::run(*command, session, output).await,
        Command::Consume(command) => crate::consume::run(*command, session, output).await,
        Command::Truncate { name, partition, internal, dry_run } => {
            internal.check(&name)?;
            let plan = topics::plan_truncation(session, &name, &partition).await?;
            let records = format!("about {} of {name}", counted(plan.records));
            if dry_run.stops(output, &plan, "", &format!("Delete {records}"))? {
                return Ok(());
            }
            topics::truncate(session, &name, &plan.ends).await?;
            output.done(plan, &format!("Deleted {records}."))
        }
        Command::Delete { names, internal, dry_run } => {
            for name in &names {
                internal.check(name)?;
                operations::snapshot::layout_of(session.admin().await?, name).await?;
            }
            // A topic must stay deletable while its figures are unavailable.
            if dry_run.dry_run || !output.is_confirmed() {
                let rows = topics::list_some(session, |all| {
                    all.retain(|name, _| names.iter().any(|own| *own == **name))
                })
                .await?;
                let details = table(&rows, "name partitions records_estimate size groups");
                if dry_run.stops(
                    output,
                    &rows,
                    &details,
                    &format!("Delete {} with all records", names.join(", ")),
                )? {
                    return Ok(());
                }
            }
            for (index, name) in names.iter().enumerate() {
                topics::delete(session, name).await.map_err(|error| match &names[..index] {
                    [] => error.at(name),
                    deleted => error.at(format!("Deleted {}, but not {name}", deleted.join(", "))),
                })?;
            }
            output.done(names.clone(), &format!("Deleted {}.", names.join(", ")))
        }
    }
}
