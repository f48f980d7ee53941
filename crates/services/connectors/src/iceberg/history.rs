//! A table's snapshots. A catalog returns all of them with each response, so a large response stays in a
//! temporary file, and memory holds only the current snapshot and a few numbers for each other one.

use std::collections::HashSet;
use std::fmt;
use std::io::{BufReader, Seek};
use std::sync::Arc;

use base::sync::Mutex;
use connect::{Error, Result};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value as Json;
use serde_json::value::RawValue;
use tempfile::SpooledTempFile;

use super::failed;

/// The summaries of the sink's snapshots have a key with this prefix and the connector's name.
pub(super) const OFFSETS_PREFIX: &str = "ottla.offsets.";
/// The summary key that marks a snapshot of upkeep, which rewrites files and changes no row.
pub(super) const REWRITE_KEY: &str = "ottla.rewrite";
/// The key in a summary for a JSON array: the manifest lists of the commit's attempts that the catalog refused.
pub(super) const REFUSED_KEY: &str = "ottla.refused";

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Snapshot {
    pub(super) snapshot_id: i64,
    parent_snapshot_id: Option<i64>,
    #[serde(default)]
    pub(super) sequence_number: i64,
    timestamp_ms: i64,
    #[serde(default)]
    pub(super) manifest_list: String,
    summary: Option<Box<RawValue>>,
}

impl Snapshot {
    fn summary_text(&self) -> &str {
        self.summary.as_deref().map_or("", RawValue::get)
    }

    pub(super) fn summary(&self) -> Json {
        serde_json::from_str(self.summary_text()).unwrap_or_default()
    }

    /// Returns the snapshot's manifest list, and the lists of the refused attempts to commit the snapshot.
    pub(super) fn into_written_lists(self) -> Vec<String> {
        let summary = self.summary();
        let refused = summary[REFUSED_KEY].as_str().unwrap_or("[]");
        let mut lists: Vec<String> = serde_json::from_str(refused).unwrap_or_default();
        lists.push(self.manifest_list);
        lists
    }

    fn link(&self) -> Link {
        let author = if self.summary_text().contains(REWRITE_KEY) {
            Author::Upkeep
        } else if self.summary_text().contains(OFFSETS_PREFIX) {
            Author::Sink
        } else {
            Author::Other
        };
        Link {
            id: self.snapshot_id,
            parent: self.parent_snapshot_id,
            sequence: self.sequence_number,
            timestamp_ms: self.timestamp_ms,
            author,
        }
    }
}

/// Who has committed a snapshot, as far as its summary shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Author {
    Sink,
    Upkeep,
    Other,
}

/// A snapshot's place in the history.
pub(super) struct Link {
    pub(super) id: i64,
    pub(super) parent: Option<i64>,
    pub(super) sequence: i64,
    pub(super) timestamp_ms: i64,
    pub(super) author: Author,
}

/// The links of all snapshots of a table, sorted by snapshot id.
pub(super) struct Links(Vec<Link>);

impl Links {
    pub(super) fn new(mut links: Vec<Link>) -> Self {
        links.sort_unstable_by_key(|link| link.id);
        links.shrink_to_fit();
        Self(links)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Link> {
        self.0.iter()
    }

    pub(super) fn get(&self, id: Option<i64>) -> Option<&Link> {
        self.0.binary_search_by_key(&id?, |link| link.id).ok().map(|index| &self.0[index])
    }

    /// Returns a snapshot and its ancestors that have not expired, newest first.
    pub(super) fn ancestors(&self, head: Option<i64>) -> impl Iterator<Item = &Link> {
        std::iter::successors(self.get(head), |child| self.get(child.parent)).take(self.0.len())
    }
}

pub(super) struct History {
    response: Arc<Mutex<SpooledTempFile>>,
    pub(super) links: Links,
    pub(super) current: Option<Snapshot>,
}

impl History {
    /// Splits the catalog's response for a table into its history and the rest.
    pub(super) async fn split(response: SpooledTempFile) -> Result<(Self, Json)> {
        on_another_thread(move || Self::split_blocking(response)).await
    }

    fn split_blocking(mut response: SpooledTempFile) -> Result<(Self, Json)> {
        let mut links = Vec::new();
        let mut newest: Option<Snapshot> = None;
        let rest = parse(&mut response, &mut |snapshot| {
            links.push(snapshot.link());
            if newest.as_ref().is_none_or(|newest| newest.sequence_number < snapshot.sequence_number) {
                newest = Some(snapshot);
            }
        })?;

        // The current snapshot is usually the newest. Otherwise the response is parsed a second time.
        let mut history =
            Self { response: Arc::new(Mutex::new(response)), links: Links::new(links), current: None };
        if let Some(id) = rest["metadata"]["current-snapshot-id"].as_i64().filter(|id| *id != -1) {
            history.current = match newest {
                Some(newest) if newest.snapshot_id == id => Some(newest),
                _ => history.newest(|snapshot| snapshot.snapshot_id == id)?,
            };
            if history.current.is_none() {
                return Err(Error::fatal("the table's metadata lacks its current snapshot"));
            }
        }
        Ok((history, rest))
    }

    pub(super) fn current_id(&self) -> Option<i64> {
        self.current.as_ref().map(|current| current.snapshot_id)
    }

    /// Returns the current snapshot and its ancestors, newest first.
    pub(super) fn lineage(&self) -> impl Iterator<Item = &Link> {
        self.links.ancestors(self.current_id())
    }

    /// Parses the catalog's response again, and returns the newest snapshot that matches.
    pub(super) fn newest(&self, matches: impl Fn(&Snapshot) -> bool) -> Result<Option<Snapshot>> {
        let mut found: Option<Snapshot> = None;
        parse(&mut self.response.lock(), &mut |snapshot| {
            let is_newer =
                found.as_ref().is_none_or(|found| found.sequence_number < snapshot.sequence_number);
            if is_newer && matches(&snapshot) {
                found = Some(snapshot);
            }
        })?;
        Ok(found)
    }

    /// Reads the response again, and returns what `select` takes from each of these snapshots.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        snapshots: &[&Link],
        select: fn(Snapshot) -> T,
    ) -> Result<Vec<T>> {
        let ids: HashSet<_> = snapshots.iter().map(|link| link.id).collect();
        let response = self.response.clone();
        on_another_thread(move || {
            let mut selected = Vec::new();
            parse(&mut response.lock(), &mut |snapshot| {
                if ids.contains(&snapshot.snapshot_id) {
                    selected.push(select(snapshot));
                }
            })?;
            Ok(selected)
        })
        .await
    }
}

/// Runs `work` on a blocking thread. A long history takes seconds to parse, and the task's own thread must keep
/// sending its consumer's heartbeats.
async fn on_another_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(failed)?
}

/// Passes each snapshot of a response to `visit`, and returns the rest of the response.
fn parse(response: &mut SpooledTempFile, visit: &mut dyn FnMut(Snapshot)) -> Result<Json> {
    response.rewind().map_err(failed)?;
    let mut json = serde_json::Deserializer::from_reader(BufReader::new(response));
    WithoutHistory(visit).deserialize(&mut json).map_err(|error| failed(error).within("the table's metadata"))
}

/// Parses a response, and passes its snapshots to a function instead of keeping them.
struct WithoutHistory<'a>(&'a mut dyn FnMut(Snapshot));

impl<'de> DeserializeSeed<'de> for WithoutHistory<'_> {
    type Value = Json;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> std::result::Result<Json, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for WithoutHistory<'_> {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an Iceberg table")
    }

    fn visit_unit<E>(self) -> std::result::Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut snapshots: A) -> std::result::Result<Json, A::Error> {
        while let Some(snapshot) = snapshots.next_element()? {
            (self.0)(snapshot);
        }
        Ok(Json::Null)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> std::result::Result<Json, A::Error> {
        let mut kept = serde_json::Map::new();
        while let Some(name) = members.next_key::<String>()? {
            let value = match &*name {
                "metadata" | "snapshots" => members.next_value_seed(WithoutHistory(&mut *self.0))?,
                "snapshot-log" => members.next_value::<IgnoredAny>().map(|_| Json::Null)?,
                _ => members.next_value()?,
            };
            kept.insert(name, value);
        }
        Ok(kept.into())
    }
}
