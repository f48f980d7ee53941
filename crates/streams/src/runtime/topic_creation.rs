//! Describes an application's topics, and creates the internal ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use base::ids::TopicId;
use client::Admin;
use client::admin::{NewTopic, ResourceType};

use super::config::{Guarantee, StreamsOptions};
use super::task_and_topic_layout::{InternalTopic, Layout, plan};
use crate::error::{Error, Result};
use crate::topic_limits::{Limits, TopicLimits};
use crate::topology::{Kind, Topics, Topology, matches};

/// The partition count and the id of each existing source topic and internal topic.
pub(crate) type Described = BTreeMap<String, (i32, TopicId)>;

/// Returns the topics that must exist while the application runs: all but those that match a pattern.
pub(crate) fn required(topology: &Topology, application: &str) -> BTreeSet<String> {
    let mut names = topology.internal_topics(application);
    for node in &topology.nodes {
        if let Kind::Source { topics: Topics::Names(source_topics), .. } = &node.kind {
            names.extend(source_topics.iter().map(|name| topology.topic_name(application, name)));
        }
    }
    names
}

/// Describes the application's source topics and internal topics. Topics that do not exist are left out.
pub(crate) async fn describe(admin: &Admin, topology: &Topology, application: &str) -> Result<Described> {
    let mut names: BTreeSet<Arc<str>> = required(topology, application).into_iter().map(Into::into).collect();
    for node in &topology.nodes {
        if let Kind::Source { topics: Topics::Pattern(pattern), .. } = &node.kind {
            names.extend(admin.list_topics(false).await?.into_iter().filter(|name| matches(pattern, name)));
        }
    }

    let mut described = Described::new();
    if names.is_empty() {
        return Ok(described);
    }

    let names = Vec::from_iter(names);
    for (name, row) in names.iter().zip(admin.describe_topics(&names).await?) {
        match row {
            Ok(topic) => drop(described.insert(name.to_string(), (topic.partitions.len() as i32, topic.id))),
            Err(error) => match error.code() {
                Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {}
                Some(code) => {
                    return Err(client::Error::refused(code, Some(format!("topic {name}: {error}"))).into());
                }
                None => return Err(error.into()),
            },
        }
    }
    Ok(described)
}

/// Computes the layout, and checks the internal topics that exist.
pub(crate) fn layout(topology: &Topology, application: &str, topics: &Described) -> Result<Layout> {
    let counts = topics.iter().map(|(name, (count, _))| (name.clone(), *count)).collect();
    let mut layout = plan(topology, application, &counts)?;
    // A pattern that matches nothing yet has no tasks.
    layout.internal.retain(|topic| topic.partitions > 0);
    for InternalTopic { name, partitions, .. } in &layout.internal {
        // With another number of partitions, keys would be looked up in the state of other keys.
        if let Some(there) = counts.get(name).filter(|there| *there != partitions) {
            return Err(Error::Topology(format!(
                "Existing internal topic {name} has invalid partitions: expected: {partitions}; actual: {there}. \
                 Reset the application with kafka-streams-application-reset"
            )));
        }
    }
    layout.topic_ids = topics.iter().map(|(name, (_, id))| (name.clone(), *id)).collect();
    Ok(layout)
}

/// Creates the missing internal topics and returns the layout. Safe to run on several instances concurrently.
pub(crate) async fn ensure(
    admin: &Admin,
    topology: &Topology,
    options: &StreamsOptions,
    mut topics: Described,
) -> Result<Layout> {
    let (application, began) = (&options.application_id, Instant::now());
    loop {
        let layout = layout(topology, application, &topics)?;
        let missing = layout.internal.iter().filter(|topic| !topics.contains_key(&topic.name));
        let missing: Vec<_> = missing.map(|topic| new_topic(topic, options)).collect();
        let Some(first) = missing.first() else { return Ok(layout) };

        if began.elapsed() > options.consumer()?.client.api_timeout {
            let text =
                format!("the internal topic {} was created, but the brokers do not list it", first.name);
            return Err(client::Error::TimedOut(text).into());
        }
        let mut failures = admin.create_topics(&missing, false).await?.into_iter().filter_map(Result::err);
        if let Some(error) = failures.find(|error| error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS)) {
            return Err(error.into());
        }

        topics.extend(describe(admin, topology, application).await?);
        if missing.iter().any(|topic| !topics.contains_key(&topic.name)) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

fn new_topic(topic: &InternalTopic, options: &StreamsOptions) -> NewTopic {
    let mut new = NewTopic::new(&topic.name).partitions(topic.partitions);
    new.replication_factor = options.replication_factor;
    let is_unlimited = |name| name == "retention.ms" && options.has_event_time_retention;
    let configs = topic
        .configs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), if is_unlimited(*name) { "-1" } else { value }.to_owned()));
    new.configs = configs.chain(options.topic_configs.clone()).collect();
    new
}

/// Warns of internal topics under the application's prefix that its topology does not use.
pub(crate) async fn report_orphans(admin: &Admin, topology: &Topology, application: &str) -> Result<()> {
    let (used, prefix) = (required(topology, application), format!("{application}-"));
    for topic in admin.list_topics(false).await? {
        let is_internal = topic.ends_with("-changelog") || topic.ends_with("-repartition");
        if is_internal && topic.starts_with(&prefix) && !used.contains(&*topic) {
            tracing::warn!(
                application,
                "the topology does not use the topic {topic}. If an earlier version of this application wrote it, its state \
                 is not restored: generated names change when operators are added, so name stores with `materialized`"
            );
        }
    }
    Ok(())
}

/// Reads the limits of the topics that the application writes. A topic has no limits if it is missing or its configs
/// may not be read.
pub(crate) async fn limits(admin: &Admin, options: &StreamsOptions, layout: &Layout) -> Result<TopicLimits> {
    let sinks = layout.subtopologies.iter().flat_map(|group| &group.sinks);
    let names: BTreeSet<&str> =
        sinks.chain(layout.internal.iter().map(|topic| &topic.name)).map(String::as_str).collect();
    if names.is_empty() {
        return Ok(TopicLimits::default());
    }

    // Sizes are checked in advance only in transactions, because elsewhere the broker's rejection can be handled. The
    // broker's limit applies to the compressed size, so the check also needs uncompressed batches.
    let checks_size = options.guarantee == Guarantee::ExactlyOnce
        && options.producer()?.compression == client::Compression::None;

    let names = Vec::from_iter(names);
    let described = admin.describe_configs(ResourceType::Topic, &names).await?;
    let limits = names.into_iter().zip(described).filter_map(|(name, entries)| {
        let entries = entries.ok()?;
        let mut limits = Limits::of(|name| entries.iter().find(|entry| entry.name == name)?.value.as_deref());
        if !checks_size {
            limits.max_bytes = usize::MAX;
        }
        Some((name.to_owned(), limits))
    });
    Ok(Arc::new(limits.collect()))
}

/// Returns the size of the largest record that the producer and this topic accept.
pub(crate) async fn record_limit(admin: &Admin, options: &StreamsOptions, topic: &str) -> Result<usize> {
    /// The brokers' default, for a topic that does not exist yet or whose configs may not be read.
    const DEFAULT: usize = 1_048_588;
    /// Room for the batch header, which is smaller than this.
    const MARGIN: usize = 128;
    let configs =
        admin.describe_configs(ResourceType::Topic, &[topic]).await?.into_iter().flatten().flatten();
    let limit =
        configs.filter(|entry| entry.name == "max.message.bytes").find_map(|entry| entry.value?.parse().ok());
    Ok(limit.unwrap_or(DEFAULT).saturating_sub(MARGIN).min(options.producer()?.max_request_size))
}
