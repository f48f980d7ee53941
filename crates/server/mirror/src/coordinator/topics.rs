//! Creates the source's topics and partitions here, and finds what the source has beyond a stopped copy.

use std::collections::BTreeMap;
use std::ops::Range;

use base::config::Properties;
use base::internal_topics::CONNECT_SCHEMAS_PREFIX;
use base::uuid::Uuid;
use broker::broker::Broker;
use protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use reports::mirrors::{PartitionChange, Patterns, StartAt, State, TIERED, TopicCommand, is_tiering_config};

use super::replacement::{self, reserved_version};
use super::{Findings, configs, is_following};
use crate::connections::TIMEOUT_MS;
use crate::error::{Error, Result};
use crate::local::{changes_of, requests};
use crate::mirror::{Mirror, MirrorTopic, View};
use crate::source::{EARLIEST, LATEST, Metadata, Route, STABLE};

/// Copies the configs and new partitions of the topics that follow the source, and then creates the new topics.
pub(super) async fn sync(
    mirror: &Mirror,
    view: &View,
    source: &Metadata,
    findings: &mut Findings,
) -> Result<()> {
    let new = if is_following(view.definition.state) {
        let mut new = discover(mirror, view, source, findings);

        // A name that a local topic already has is used only once that topic can be replaced.
        let taken: Vec<_> = new.extract_if(.., |name| view.image.topic_by_name(name).is_some()).collect();
        new.extend(replacement::advance(mirror, view, source, &taken, findings).await?);
        new
    } else {
        report_uncopied(mirror, view, source, findings);
        Vec::new()
    };

    let following = view.topics.iter().filter(|(name, topic)| {
        is_following(topic.stored.state) && source.topic(name, topic.source_id()).is_ok()
    });
    let names: Vec<&str> =
        following.clone().map(|(name, _)| name.as_str()).chain(new.iter().copied()).collect();
    let mut wanted = configs::wanted(mirror, source, &names, findings).await?;

    let mut altered = Vec::new();
    let mut grown = Vec::new();
    let mut tiered = Vec::new();
    for (name, topic) in following {
        let mut commands = vec![TopicCommand::ExpectVersion(topic.stored.version)];
        let count = source.topics[name].partitions.len();
        if count > topic.topic.partitions.len() {
            commands.push(TopicCommand::AllowPartitions(count as i32));
            grown.push(CreatePartitionsTopic { name: name.clone(), count: count as i32, assignments: None });
        }

        let mut changes = wanted
            .remove(name)
            .map_or_else(Vec::new, |wanted| configs::changes(mirror, &view.image, name, wanted));
        // The tiering configs go in a request of their own. An older controller refuses to tier a copy, and that must
        // not hold up the topic's other configs.
        if changes.iter().any(|(config, _)| config == TIERED) {
            let mut tiering = changes_of(&[TopicCommand::ExpectVersion(topic.stored.version)]);
            tiering.extend(changes.extract_if(.., |(config, _)| is_tiering_config(config)));
            tiered.push((name.clone(), tiering));
        }

        // The first command only expects a version, so a request with nothing else is not sent.
        if commands.len() + changes.len() > 1 {
            altered.push((name.clone(), [changes_of(&commands), changes].concat()));
        }
    }

    for (name, error) in mirror.local.alter_topics(altered).await {
        findings.fail(&name, "its configs are not copied", &error);
    }
    for (name, error) in mirror.local.alter_topics(tiered).await {
        findings.notes.push(format!("the topic {name} is tiered at the source, but not yet here: {error}"));
    }

    for topics in requests(grown, |topic| topic.count as usize) {
        let request = CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false };
        for row in mirror.local.own_channel()?.call(request).await?.results {
            match Error::check(row.error_code, row.error_message) {
                // `is_unsettled` has the comparison repeated soon.
                Ok(()) => findings.is_unsettled = true,
                Err(error) => findings.fail(&row.name, "its new partitions are not copied", &error),
            }
        }
    }

    // The loop above has taken the existing topics out of `wanted`, which now has only the new ones.
    create(mirror, view, source, wanted, findings).await
}

/// Names the topics that a paused or stopped mirror would copy.
fn report_uncopied(mirror: &Mirror, view: &View, source: &Metadata, findings: &mut Findings) {
    for name in discover(mirror, view, source, &mut Findings::default()) {
        match view.image.topic_by_name(name) {
            // The source's topic is itself a copy of the local topic.
            Some(local) if local.id.0 == source.topics[name].topic_id => continue,
            Some(_) => findings
                .notes
                .push(format!("each cluster has its own topic {name}, and the source's is not copied")),
            None => findings.missed.push(format!("the source has the topic {name}, which is not copied")),
        }
        findings.uncopied_topics.push(name.to_owned());
    }
}

/// Returns the topics that the next sync creates, if the mirror follows the source.
pub(super) fn new_topics<'a>(mirror: &Mirror, view: &View, source: &'a Metadata) -> Vec<&'a str> {
    let mut names = discover(mirror, view, source, &mut Findings::default());
    names.retain(|name| {
        view.image.topic_by_name(name).is_none() || reserved_version(mirror, view, name).is_some()
    });
    names
}

/// Returns the selected topics of the source that have no copy.
fn discover<'a>(mirror: &Mirror, view: &View, source: &'a Metadata, findings: &mut Findings) -> Vec<&'a str> {
    // If `kafka-cluster-mirrors --start` has set these patterns, only the topics that also match them are mirrored.
    let started = view
        .definition
        .started
        .as_ref()
        .map(|patterns| Patterns::parse("topics", patterns).unwrap_or_default());
    let filter = &mirror.settings.topics;
    let named = filter.include.names().chain(started.iter().flat_map(Patterns::names));
    for name in named.filter(|name| !source.topics.contains_key(*name) && !view.topics.contains_key(*name)) {
        findings
            .problems
            .push((name.clone(), "the source does not have it, or the login may not describe it".to_owned()));
    }

    let names =
        source.topics.keys().map(String::as_str).chain(filter.include.names().map(String::as_str)).collect();
    findings.notes.extend(
        filter
            .include
            .unmatched(&names)
            .iter()
            .map(|entry| format!("topics.include: {entry} matches no topic of the source")),
    );

    let mut new = Vec::new();
    for (name, topic) in &source.topics {
        // Sink connectors need the schema topics to read the other topics. Another mirror of the same source may
        // already copy them.
        if name.starts_with(CONNECT_SCHEMAS_PREFIX) {
            if !filter.exclude.matches(name) && view.image.topic_by_name(name).is_none() {
                new.push(name.as_str());
            }
            continue;
        }

        let is_internal = Broker::is_internal(name)
            || name == base::config::tiered_storage::METADATA_TOPIC
            || name.starts_with("__ottla");
        if is_internal || topic.is_internal || view.topics.contains_key(name) || !filter.selects(&[name]) {
            continue;
        }
        if started.as_ref().is_some_and(|started| !started.matches(name)) {
            findings.notes.push(format!(
                "the topic {name} is not mirrored until kafka-cluster-mirrors --start names it"
            ));
        } else {
            new.push(name.as_str());
        }
    }
    new
}

/// Returns the routes of a source topic's partitions.
pub(super) fn routes(source: &Metadata, name: &str, id: Option<Uuid>) -> Result<Vec<Route>> {
    (0..source.topic(name, id)?.partitions.len() as i32)
        .map(|index| source.route(&(name.to_owned(), index), id))
        .collect()
}

/// Returns the replication factor of a new copy; -1 for this cluster's default, if that is at least the source's.
fn replication_factor(mirror: &Mirror, view: &View, source: &Metadata, name: &str) -> i16 {
    if mirror.settings.replication_factor > 0 {
        return mirror.settings.replication_factor;
    }
    // The smallest count is used, because a partition has more replicas while it is reassigned.
    let counts = source.topics[name].partitions.iter().map(|partition| partition.replica_nodes.len());
    let factor = counts.min().unwrap_or(0).min(view.image.brokers().count());
    let default = mirror.local.broker.config().default_replication_factor;
    i16::try_from(factor).ok().filter(|factor| i32::from(*factor) > default).unwrap_or(-1)
}

/// Creates the copies of the `new` topics with their configs. Each partition begins at the offset that `start.at`
/// selects.
async fn create(
    mirror: &Mirror,
    view: &View,
    source: &Metadata,
    new: BTreeMap<String, Properties>,
    findings: &mut Findings,
) -> Result<()> {
    let routes: Vec<_> = new.keys().map(|name| routes(source, name, None)).collect();
    let all = || routes.iter().flatten().flatten();
    // The end offsets are read before the start offsets, so that a record that arrives between the two requests is
    // copied.
    let ends = mirror.source.offsets(all(), STABLE).await;
    let timestamp = match mirror.settings.start_at {
        StartAt::Timestamp(timestamp) => timestamp,
        StartAt::Latest => STABLE,
        _ => EARLIEST,
    };

    // A compacted topic or a service's log, whose name begins with an underscore, is wrong without its history, so it
    // is copied from its start whatever `start.at` says.
    let is_state = |name: &str| {
        name.starts_with('_')
            || new[name].get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    };
    let starts = mirror.source.offsets(all().filter(|route| !is_state(&route.key.0)), timestamp).await;
    let earliest = mirror.source.offsets(all().filter(|route| is_state(&route.key.0)), EARLIEST).await;

    let creatable = |name: &String, configs: Properties, routes: Vec<Route>| -> Result<_> {
        let topic_id = routes.first().ok_or(Error::MISSING)?.topic_id;
        let id = (topic_id != Uuid::ZERO).then(|| topic_id.to_string());

        // `ExceedEpoch` makes the copy's leader epochs start above all of the source's.
        let epoch = routes.iter().map(|route| route.leader_epoch).fold(0, i32::max);

        // If the copy replaces a reserved local topic, the command expects the version in which that was found unused.
        let mut commands =
            Vec::from_iter(reserved_version(mirror, view, name).map(TopicCommand::ExpectVersion));
        commands.push(TopicCommand::Create { mirror: mirror.name.clone(), id });
        commands.push(TopicCommand::ExceedEpoch(epoch));

        for Route { key, .. } in &routes {
            let start = if is_state(name) { earliest.of(key)? } else { starts.of(key)? };
            // A negative start means that the partition has no record from the timestamp on.
            let begin = if start < 0 { ends.of(key)? } else { start };
            if begin > 0 {
                commands.push(TopicCommand::Partition(key.1, PartitionChange::Begin(begin)));
            }
        }

        let configs =
            configs.into_iter().map(|(name, value)| (name, Some(value))).chain(changes_of(&commands));
        Ok(CreatableTopic {
            name: name.clone(),
            num_partitions: routes.len() as i32,
            replication_factor: replication_factor(mirror, view, source, name),
            assignments: Vec::new(),
            configs: configs.map(|(name, value)| CreatableTopicConfig { name, value }).collect(),
        })
    };

    let mut topics = Vec::new();
    for ((name, configs), routes) in new.clone().into_iter().zip(routes.clone()) {
        match routes.and_then(|routes| creatable(&name, configs, routes)) {
            Ok(topic) => topics.push(topic),
            Err(error) => findings.fail(&name, "it is not mirrored yet", &error),
        }
    }

    for topics in requests(topics, |topic| topic.num_partitions as usize + topic.configs.len()) {
        let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false };
        for row in mirror.local.own_channel()?.call(request).await?.topics {
            match Error::check(row.error_code, row.error_message) {
                Err(error) if !error.is(base::error_code::ErrorCode::TOPIC_ALREADY_EXISTS) => {
                    findings.fail(&row.name, "it cannot be created", &error)
                }

                // The topic was created, or exists by now. Either way, the comparison is repeated soon.
                _ => findings.is_unsettled = true,
            }
        }
    }
    Ok(())
}

/// Returns why a stopped topic cannot follow the source again, if anything speaks against it.
fn rejoin_refusal(topic: &MirrorTopic, source: &Metadata) -> Option<String> {
    let stop_epoch = topic.stored.stop.as_ref()?.leader_epoch;
    let routes = match routes(source, &topic.topic.name, topic.source_id()) {
        Ok(routes) => routes,
        Err(error) if error.is_transient() => return Some(error.to_string()),
        Err(error) => return Some(format!("{error}; delete it here, or add it to topics.exclude")),
    };
    if routes.iter().any(|route| route.leader_epoch >= stop_epoch) {
        return Some(
            "the source has become a copy of this cluster since; promote it there, and run reverse here"
                .to_owned(),
        );
    }
    if routes.len() < topic.topic.partitions.len() {
        return Some(
            "it has more partitions here; add them at the source, or delete the topic here".to_owned(),
        );
    }
    None
}

/// Returns the offsets that only the source has, for each stopped topic whose source leaders all respond.
pub(super) async fn uncopied(
    mirror: &Mirror,
    view: &View,
    source: &Metadata,
    findings: &mut Findings,
) -> BTreeMap<String, BTreeMap<i32, Range<i64>>> {
    let stopped = view.topics.iter().filter(|(_, topic)| topic.stored.state == State::Stopped);
    for (name, topic) in stopped.clone() {
        if let Some(reason) = rejoin_refusal(topic, source) {
            findings.rejoin_refusals.insert(name.clone(), reason);
        }
    }

    let recreated = stopped
        .clone()
        .filter(|(name, topic)| matches!(source.topic(name, topic.source_id()), Err(Error::Recreated)));
    findings.missed.extend(recreated.map(|(name, _)| {
        format!("the source has created the topic {name} again, and its records are not copied")
    }));

    let stopped: Vec<_> = stopped
        .filter_map(|(name, topic)| {
            Some((
                name,
                topic.stored.stop.as_ref()?.leader_epoch,
                routes(source, name, topic.source_id()).ok()?,
            ))
        })
        .collect();
    let ends = mirror.source.offsets(stopped.iter().flat_map(|(.., routes)| routes), LATEST).await;

    // A source that has lost its tail may have other records below the end of the copy.
    let stored = |route: &Route| view.image.partition_mirror(&route.key.0, route.key.1);
    let last_epochs = stopped
        .iter()
        .flat_map(|(.., routes)| routes)
        .filter_map(|route| Some((route, stored(route).last_epoch?)));
    let epoch_ends = mirror.source.epoch_ends(last_epochs).await;

    let of_topic = |(name, stop_epoch, routes): &(&String, i32, Vec<Route>)| {
        let mut ranges = BTreeMap::new();
        // A source whose leader epoch has reached the stop's epoch was reversed, and copies this cluster now.
        for route @ Route { key, .. } in routes.iter().filter(|route| route.leader_epoch < *stop_epoch) {
            let stored = stored(route);
            let epoch_end = if stored.last_epoch.is_some() { epoch_ends.of(key).ok()? } else { None };

            // The uncopied range starts where the copy ended, or earlier if the copy's last epoch ends earlier at the
            // source.
            let start = stored.stopped_at.unwrap_or(0).min(epoch_end.map_or(i64::MAX, |(_, end)| end));
            let end = ends.of(key).ok()?;
            if start < end {
                ranges.insert(key.1, start..end);
            }
        }
        Some(((*name).clone(), ranges))
    };
    stopped.iter().filter_map(of_topic).collect()
}
