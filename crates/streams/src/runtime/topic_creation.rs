//! Creation of internal topics.

use std::sync::Arc;

use base::error_code::ErrorCode;
use client::Admin;
use client::admin::NewTopic;

use super::config::StreamsOptions;
use super::task_and_topic_layout::{Counts, Layout, plan};
use crate::error::{Error, Result};
use crate::topology::{Kind, Topics, Topology};

/// Creates the missing internal topics and returns the layout. Safe to run on several instances concurrently.
pub(crate) async fn ensure(admin: &Admin, topology: &Topology, options: &StreamsOptions) -> Result<Layout> {
    let layout = plan(topology, &options.application_id, &counts(admin).await?)?;
    let existing = counts(admin).await?;
    let mut missing = Vec::new();
    for topic in &layout.internal {
        match existing.get(&topic.name) {
            None => missing.push(topic),
            Some(there) if *there >= topic.partitions => {}
            Some(there) => {
                return Err(Error::Topology(format!(
                    "Existing internal topic {} has invalid partitions: expected: {}; actual: {there}",
                    topic.name, topic.partitions
                )));
            }
        }
    }
    let new = missing.iter().map(|topic| {
        let mut new = NewTopic::new(&topic.name).partitions(topic.partitions);
        if let Some(factor) = options.replication_factor {
            new = new.replication_factor(factor);
        }
        let own = topic.configs.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
        let configs: std::collections::BTreeMap<_, _> = own.chain(options.topic_configs.clone()).collect();
        configs.into_iter().fold(new, |new, (name, value)| new.config(name, value))
    });
    let new: Vec<_> = new.collect();
    if !new.is_empty() {
        for made in admin.create_topics(&new, false).await? {
            match made {
                Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
    }
    Ok(layout)
}

/// Returns the partition counts of all topics in the cluster.
pub(crate) async fn counts(admin: &Admin) -> Result<Counts> {
    counts_of(admin, &admin.list_topics(false).await?).await
}

/// Returns the partition counts of the source topics, or of all topics if a source uses a pattern.
pub(crate) async fn source_counts(admin: &Admin, topology: &Topology, application: &str) -> Result<Counts> {
    let mut names = Vec::new();
    for node in &topology.nodes {
        match &node.kind {
            Kind::Source { topics: Topics::Names(own), .. } => {
                names.extend(own.iter().map(|name| Arc::from(topology.topic_name(application, name))))
            }
            Kind::Source { topics: Topics::Pattern(_), .. } => return counts(admin).await,
            _ => {}
        }
    }
    counts_of(admin, &names).await
}

async fn counts_of(admin: &Admin, names: &[Arc<str>]) -> Result<Counts> {
    let rows = admin.describe_topics(names).await?;
    let count =
        |topic: client::admin::TopicDescription| (topic.name.to_string(), topic.partitions.len() as i32);
    // Skip topics that were deleted in the meantime.
    Ok(rows.into_iter().flatten().map(count).collect())
}
