//! Lets a copy replace a local topic that never had a user's record, such as one that a service or a consumer has created.
//!
//! ```text
//!  writable ─no user data─► reserved: read-only ─still none─► replaced, in one batch of the metadata log
//!      ▲───────────────────────────┘ user data, or no longer wanted
//! ```
//! Invariant: a topic is replaced only if it was read after it stopped taking writes. The simulator's world `mirrors` races
//! a producer against this.

use base::internal_topics::{self, CONNECT_SCHEMAS_PREFIX, is_housekeeping};
use bytes::Bytes;
use reports::mirrors::{TopicCommand, reservation};
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::record::Records;

use super::Findings;
use super::topics::routes;
use crate::error::{Error, Result};
use crate::leader::fetch_session::{FetchSession, Wanted};
use crate::local::changes_of;
use crate::mirror::{Mirror, View};
use crate::source::{EARLIEST, LATEST, Metadata, Route, Source};

/// The size of a fetch, and the limit of a decompressed batch. The batches that the services write are far smaller.
const READ_BYTES: i32 = 64 << 10;
pub(super) const CONNECT_CONFIGS: &str = "_ottla_connect_configs";
const COLLISION: &str = "it is not mirrored, because this cluster has a topic of that name; delete that, or add it to topics.exclude";

/// Returns the version of a topic that this mirror has reserved.
pub(super) fn reserved_version(mirror: &Mirror, view: &View, name: &str) -> Option<i64> {
    let topic = view.image.topic_mirror(name)?;
    (topic.mirror == reservation(&mirror.name)).then_some(topic.version)
}

/// Takes the next step for the local topics whose names are `wanted` for copies. Returns those that can be replaced now.
pub(super) async fn advance<'a>(
    mirror: &Mirror,
    view: &View,
    source: &Metadata,
    wanted: &[&'a str],
    findings: &mut Findings,
) -> Result<Vec<&'a str>> {
    let release = || changes_of(&[TopicCommand::Release { mirror: mirror.name.clone() }]);
    let mut changes = Vec::new();

    // A reserved topic is stored as a topic of the mirror `reservation`, which does not exist, and so is read-only. It
    // becomes writable again if its name is no longer wanted.
    for (name, _) in view.image.mirror_topics(&reservation(&mirror.name)) {
        if !wanted.contains(&name) {
            changes.push((name.to_owned(), release()));
        }
    }

    // `cluster` is a client that reads this cluster as a mirror reads its source.
    let cluster = mirror.local.as_source()?;
    let mut replaceable = Vec::new();
    for &name in wanted {
        let id = view.image.topic_by_name(name).expect("it is a local topic").id;
        let is_reserved = reserved_version(mirror, view, name).is_some();
        // A topic with the source's id needs a reversal, and a topic of another mirror may get records at any time.
        // Both count as in use.
        let is_related = id.0 == source.topics[name].topic_id || view.image.topic_mirror(name).is_some();
        let is_in_use =
            if is_related && !is_reserved { Ok(true) } else { is_in_use(&cluster, view, name).await };
        match is_in_use {
            Ok(false) if is_reserved => replaceable.push(name),
            Ok(false) => {
                let reserve = TopicCommand::Reserve { mirror: mirror.name.clone(), id: id.to_string() };
                changes.push((name.to_owned(), changes_of(&[reserve])));
            }
            Ok(true) if is_reserved => changes.push((name.to_owned(), release())),
            Ok(true) => findings.problems.push((name.to_owned(), COLLISION.to_owned())),
            // The leaders of a newly reserved topic may not know their new epochs yet.
            Err(error) if is_reserved => {
                findings.is_unsettled = true;
                findings.notes.push(format!("the local topic {name} is not replaced yet: {error}"));
            }
            Err(error) => {
                findings.fail(name, "it is not mirrored, because the local topic cannot be read", &error)
            }
        }
    }

    findings.is_unsettled |= !changes.is_empty();
    for (name, error) in mirror.local.alter_topics(changes).await {
        findings.fail(&name, "the local topic cannot be replaced", &error);
    }
    Ok(replaceable)
}

/// Returns whether a local topic has user data. One of Connect's topics also counts as in use if another of them has.
async fn is_in_use(cluster: &Source, view: &View, name: &str) -> Result<bool> {
    let service = internal_topics::owner(name);
    if service != internal_topics::owner(CONNECT_CONFIGS) {
        return has_user_data(cluster, name).await;
    }
    // Connect needs all its topics. A worker that runs only sinks is in use although its offsets topic stays empty.
    for other in view.image.topics().map(|topic| &*topic.name) {
        let is_own_state = internal_topics::owner(other) == service
            && !other.starts_with(CONNECT_SCHEMAS_PREFIX)
            && view.image.topic_mirror(other).is_none();
        if (other == name || is_own_state) && has_user_data(cluster, other).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a topic has, or once had, other records than those that a service writes just by running.
async fn has_user_data(cluster: &Source, name: &str) -> Result<bool> {
    let routes = routes(&cluster.metadata(Some(&[name])).await?, name, None)?;
    // A leader responds only when the records of earlier epochs are below its high watermark (KIP-207).
    let ends = cluster.offsets(&routes, LATEST).await;
    let starts = cluster.offsets(&routes, EARLIEST).await;
    for route in &routes {
        let end = ends.of(&route.key)?;
        if end == 0 {
            continue;
        }
        let is_whole_state = internal_topics::owner(name).is_some() && starts.of(&route.key)? == 0;
        if !is_whole_state || !has_only_housekeeping(cluster, route, end).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads a partition from offset 0 to `end`, and returns whether it has only the records that a service writes by
/// itself.
async fn has_only_housekeeping(cluster: &Source, route: &Route, end: i64) -> Result<bool> {
    let channel = cluster.connections.to(&route.address);
    let mut offset = 0;
    while offset < end {
        let wanted = vec![Wanted { route, offset, max_bytes: READ_BYTES }];
        let mut fetched = FetchSession::none().fetch(&channel, wanted, 0, READ_BYTES).await?;
        let data = fetched.pop().flatten().ok_or(Error::MISSING)?;
        Error::check(data.error_code, None)?;

        let batches = data.records.and_then(|records| records.to_bytes().ok()).unwrap_or_default();
        match housekeeping_end(batches) {
            Some(next) if next > offset => offset = next,
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Returns the offset after the batches, or `None` if one of them has user data or is unreadable.
fn housekeeping_end(mut batches: Bytes) -> Option<i64> {
    let mut decompressors = Decompressors::new();
    let mut end = None;
    while let Ok(batch) = Batch::parse(&batches) {
        if !batch.attributes().is_control() {
            for record in Records::new(&batches, &mut decompressors, READ_BYTES as usize).ok()? {
                if !is_housekeeping(&record.ok()?.key?) {
                    return None;
                }
            }
        }
        end = Some(batch.next_offset().0);
        batches = batches.slice(batch.size()..);
    }
    end
}
