//! The three topics in which distributed workers store configs, statuses and offsets.

use client::Admin;

use super::{AUTOMATIC_CREATION, KEYS};
use crate::config::{Config, Properties};
use crate::error::{Error, Result};
use crate::store::TopicSettings;
use crate::worker::{WorkerConfig, admin_options};

/// Returns the config, status and offset topics.
pub(super) fn settings(config: &Config) -> [TopicSettings; 3] {
    let settings = |store: &str, partitions: i64| TopicSettings {
        topic: config.string(&format!("{store}.storage.topic")).to_owned(),
        partitions: i32::try_from(partitions).unwrap_or(1),
        replication_factor: i16::try_from(config.int(&format!("{store}.storage.replication.factor")))
            .unwrap_or(-1),
    };
    [
        // The config topic needs a total order, so it has one partition.
        settings("config", 1),
        settings("status", config.int("status.storage.partitions")),
        settings("offset", config.int("offset.storage.partitions")),
    ]
}

/// Checks that a worker may start on these topics.
pub(super) async fn check(admin: &Admin, topics: &[TopicSettings], may_create: bool) -> Result<()> {
    for TopicSettings { topic, .. } in topics {
        // The connectors of a standby would write to the same systems as those of its source.
        service_runtime::topic_log::check_writable(admin, topic).await?;
        if !may_create && let Some(Err(error)) = admin.describe_topics(&[topic.as_str().into()]).await?.pop()
        {
            return Err(Error::fatal(format!(
                "{topic}: {error} With {AUTOMATIC_CREATION}=false, run connect-internal-topics create first."
            )));
        }
    }
    Ok(())
}

/// Creates the storage topics of a worker's configuration, unless they exist (KIP-1209).
///
/// # Errors
/// An invalid configuration, or an error of the cluster.
pub async fn create_storage_topics(properties: &Properties) -> Result<()> {
    let topics = settings(&Config::parse(&[KEYS], properties)?);
    let worker = WorkerConfig::parse(properties)?.for_itself()?;
    let admin = Admin::of(admin_options(&worker, &Properties::new())?.connect().await?);
    for topic in topics {
        topic.create(&admin).await?;
    }
    Ok(())
}
