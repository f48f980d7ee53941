//! `ottla topic`.

use clap::{Args, Subcommand};
use operations::records::{self, Query};
use operations::{Error, Result, Session, topics};
use serde_json::{Value as Json, json};

use crate::output::{Output, fields, table};

#[derive(Args)]
pub(crate) struct Internal {
    /// Allow a topic in which Kafka or a service keeps its state, such as _schemas
    #[arg(long)]
    internal: bool,
}

impl Internal {
    pub(crate) fn check(&self, topic: &str) -> Result<()> {
        match service::topic_log::check_not_internal(topic) {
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
        #[arg(short, long)]
        replication_factor: Option<i16>,
        /// A config, such as cleanup.policy=compact
        #[arg(short, long, value_name = "NAME=VALUE", value_parser = crate::pair)]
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
    },
    /// Increase the number of partitions. Keys then go to other partitions
    Partitions {
        name: String,
        count: i32,
        #[command(flatten)]
        internal: Internal,
    },
    /// Send a topic's records again, with their bytes and headers unchanged
    Replay {
        name: String,
        /// The target topic [default: the one in each record's dead-letter header]
        #[arg(long, value_name = "TOPIC")]
        to: Option<String>,
        /// A SQL condition that records must meet
        #[arg(short, long = "where", value_name = "CONDITION", hide = !crate::HAS_SERVICES)]
        r#where: Option<String>,
        #[command(flatten)]
        internal: Internal,
    },
    /// Delete topics with all their records
    #[command(alias = "rm")]
    Delete {
        #[arg(required = true)]
        names: Vec<String>,
        #[command(flatten)]
        internal: Internal,
    },
}

pub(crate) async fn run(command: Command, session: &Session, output: &Output) -> Result<()> {
    match command {
        Command::List { all } => output.rows(
            topics::list(session, all).await?,
            "name partitions replication_factor records_estimate size lag",
        ),
        Command::Describe { name } => {
            let mut topic = topics::describe(session, &name).await?;
            topic["configs"] = topics::configs(session, &name)
                .await
                .ok()
                .map(|all| all.into_iter().filter(|entry| entry["source"] == "topic").collect::<Json>())
                .into();
            output.print(topic, |topic| {
                let lists = [
                    ("partition_details", "partition leader replicas isr start end size"),
                    ("configs", "name value"),
                    ("groups", "name lag"),
                ];
                let lists = lists
                    .into_iter()
                    .filter(|(list, _)| !topic[list][0].is_null())
                    .map(|(list, columns)| table(&topic[list], columns));
                [fields(topic, "name partitions replication_factor records_estimate size")]
                    .into_iter()
                    .chain(lists)
                    .collect::<Vec<_>>()
                    .join("\n")
            })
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
            output.rows(topics::configs(session, &name).await?, "name value source")
        }
        Command::Config { name, changes, reset, internal } => {
            internal.check(&name)?;
            let changes = changes
                .into_iter()
                .map(|(name, value)| (name, Some(value)))
                .chain(reset.into_iter().map(|name| (name, None)));
            topics::configure(session, &name, changes.collect()).await?;
            output.done(json!({"name": name}), &format!("Configured {name}."))
        }
        Command::Partitions { name, count, internal } => {
            internal.check(&name)?;
            topics::set_partitions(session, &name, count).await?;
            output
                .done(json!({"name": name, "partitions": count}), &format!("{name} has {count} partitions."))
        }
        Command::Replay { name, to, r#where, internal } => {
            to.iter().try_for_each(|target| internal.check(target))?;
            output.confirm(&format!("Send the records of {name} again?"))?;
            let mut query = Query::default();
            (query.topic, query.filter) = (name, r#where);
            let result = records::replay(session, query, to.as_deref()).await?;
            crate::consume::print_warnings(&result);
            let message = format!("Records sent again: {}.", result["records"]);
            output.done(result, &message)
        }
        Command::Delete { names, internal } => {
            for name in &names {
                internal.check(name)?;
                operations::snapshot::layout_of(session.admin().await?, name).await?;
            }
            output.confirm(&format!("Delete {} with all records?", names.join(", ")))?;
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
