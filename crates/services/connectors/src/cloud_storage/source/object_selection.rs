//! Which objects a task reads, in what order, and to which topics.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use connect::{Config, Error, InputProblem, Result, Warnings};
use formats::regex::Regex;

use crate::common::object_storage::Listed;

/// An object to read, with the topic and partition that its records go to.
pub(super) struct Routed {
    pub(super) name: String,
    pub(super) version: String,
    pub(super) topic: Arc<str>,
    pub(super) partition: Option<i32>,
    /// The companion objects, which hold the keys, the headers and the metadata of this object's records.
    pub(super) keys: Option<Listed>,
    pub(super) headers: Option<Listed>,
    pub(super) metadata: Option<Listed>,
    pub(super) missing: Option<Missing>,
    pub(super) successor: Option<Successor>,
}

/// An object that is missing from a backup, although other objects prove that it existed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    /// The companion object with the `keys` or the `headers`. An earlier object of the partition has such a companion.
    Companion(&'static str),
    /// The object with the values, of which only a companion is left.
    Values,
}

/// The next object of the same partition.
#[derive(Clone, Copy)]
pub(super) struct Successor {
    /// The Kafka offset of the next object's first record.
    pub(super) offset: u64,
    /// The first offset of the next object, minus the first offset of this object.
    pub(super) distance: u64,
    /// Whether both objects are in one directory. Such objects never interleave, so `distance` bounds the number of
    /// records.
    pub(super) shares_directory: bool,
}

/// The rules that assign objects to topics and to tasks.
pub(super) struct Routes {
    directory: String,
    /// The pairs of `topic.regex.list`. The list is empty when a backup is restored.
    patterns: Vec<(Arc<str>, Regex)>,
    delimiter: String,
    /// This task's index, and the number of tasks.
    share: (u32, u32),
    warnings: Warnings,
}

/// What the S3 sink puts in a name: `directory/topic/…/origin+partition+offset.extension`.
struct BackupName<'a> {
    topic: &'a str,
    /// The topic in the file name. The field `topic` comes from the directory.
    origin: &'a str,
    partition: i32,
    offset: u64,
    /// The whole name without the extension.
    stem: &'a str,
    extension: &'a str,
}

impl BackupName<'_> {
    /// Identifies the Kafka log that the offsets in the name belong to.
    fn log(&self) -> (&str, i32, &str) {
        (self.topic, self.partition, self.origin)
    }

    fn directory(&self) -> &str {
        self.stem.rsplit_once('/').map_or("", |(directory, _)| directory)
    }

    /// The first word of the extension, which is `keys`, `headers` or `metadata` for a companion object.
    fn part(&self) -> &str {
        self.extension.split('.').next().unwrap_or_default()
    }
}

impl Routed {
    fn new(object: &Listed, topic: Arc<str>, partition: Option<i32>) -> Self {
        let Listed { name, version, .. } = object.clone();
        Self {
            name,
            version,
            topic,
            partition,
            keys: None,
            headers: None,
            metadata: None,
            missing: None,
            successor: None,
        }
    }
}

impl Routes {
    pub(super) fn of(config: &Config) -> Result<Self> {
        let pattern = |pair: &String| {
            let (topic, pattern) = pair
                .split_once(':')
                .ok_or_else(|| Error::config(format!("topic.regex.list: {pair} is not topic:regex")))?;
            let pattern = Regex::new(&format!("^(?:{pattern})$"))
                .map_err(|error| Error::config(format!("topic.regex.list: {error}")))?;
            Ok((topic.trim().into(), pattern))
        };
        let patterns = config.list("topic.regex.list").iter().map(pattern).collect::<Result<Vec<_>>>()?;

        if patterns.is_empty() == config.string("mode").eq_ignore_ascii_case("GENERIC") {
            return Err(Error::config("topic.regex.list and mode=GENERIC need each other"));
        }

        Ok(Self {
            directory: config.string("topics.dir").trim().trim_matches('/').to_owned(),
            patterns,
            warnings: config.warnings().clone(),
            delimiter: config.string("file.delim").to_owned(),
            share: (config.int("task.index") as u32, config.int("task.count") as u32),
        })
    }

    pub(super) fn directory(&self) -> &str {
        &self.directory
    }

    fn relative<'a>(&self, name: &'a str) -> &'a str {
        name.strip_prefix(&self.directory).unwrap_or(name).trim_start_matches('/')
    }

    /// Parses the name of an object that the S3 sink has written. Returns `None` for any other name.
    fn parse<'a>(&self, name: &'a str) -> Option<BackupName<'a>> {
        let (topic, rest) = self.relative(name).split_once('/')?;
        let mut parts = rest.rsplit('/').next()?.rsplitn(3, &*self.delimiter);
        let (offset, extension) = parts.next()?.split_once('.')?;
        let partition = parts.next()?.parse().ok().filter(|partition| *partition >= 0)?;
        let origin = parts.next()?;

        // No topic name contains `+`, so this object name has two offsets, as the names of the HDFS sink do.
        if origin.contains('+') {
            return None;
        }

        // If `topics.dir` is shallower or deeper than the sink's was, the first directory is not the topic.
        let is_too_shallow = rest.split('/').any(|directory| directory == origin);
        let is_too_deep = self.directory.rsplit('/').next() == Some(origin)
            && (topic.contains('=') || topic.starts_with(|letter: char| letter.is_ascii_digit()));
        if topic != origin && (is_too_shallow || is_too_deep) {
            return None;
        }

        Some(BackupName {
            topic,
            origin,
            partition,
            offset: offset.parse().ok()?,
            stem: name.strip_suffix(extension)?,
            extension,
        })
    }

    /// Whether the object or partition with this identity is assigned to this task.
    fn is_own(&self, identity: &str) -> bool {
        crate::common::task_distribution::is_task_of(identity, self.share)
    }

    /// Returns this task's objects in the order of reading. With `warns`, it warns about objects that match no topic.
    pub(super) fn route(&self, mut objects: Vec<Listed>, warns: bool) -> Vec<Routed> {
        // An empty object may only stand for a directory, so it is kept only if it is named like a backup's object.
        // There are no patterns when a backup is restored.
        objects.retain(|object| {
            !object.may_be_directory || (self.patterns.is_empty() && self.parse(&object.name).is_some())
        });

        // All tasks see the same listing, so only the first task reports its problems. `share.0` is this task's index.
        let lacks_objects = objects.is_empty() && self.share.0 == 0;
        self.warnings.set_input_problem(
            InputProblem::Awaited,
            lacks_objects.then(|| format!("there is no object below {}/", self.directory)),
        );
        if lacks_objects && warns {
            tracing::warn!("there is no object below {}/ yet; see topics.dir", self.directory);
        }

        objects.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        let (mut routed, mut backups, mut unrouted) = (Vec::new(), Vec::new(), Vec::new());
        for object in &objects {
            let matches = |pattern: &Regex| {
                pattern.is_match(&object.name) || pattern.is_match(self.relative(&object.name))
            };
            if let Some((topic, _)) = self.patterns.iter().find(|(_, pattern)| matches(pattern)) {
                if self.is_own(&object.name) {
                    routed.push(Routed::new(object, topic.clone(), None));
                }
            } else if let Some(name) = self.parse(&object.name).filter(|_| self.patterns.is_empty()) {
                // One task reads all objects of a partition, which keeps its records in order.
                if self.is_own(&format!("{}/{}", name.topic, name.partition)) {
                    backups.push((name, object));
                }
            } else {
                unrouted.push(&object.name);
            }
        }

        if let Some(name) = unrouted.first().filter(|_| warns && self.share.0 == 0) {
            let why = if self.patterns.is_empty() {
                "are not named like those of the S3 sink; see mode and topics.dir"
            } else {
                "do not match topic.regex.list"
            };
            let count = unrouted.len();
            self.warnings.warn(
                "skipped objects",
                format_args!("{count} objects, such as {name}, are not read because they {why}"),
            );
        }

        // `origin` is the topic in the file name, and `topic` the one in the directory. Offsets can be compared only
        // within one log, which has the same topic, partition and origin.
        backups.sort_by_key(|(name, _)| (name.topic, name.partition, name.origin, name.offset));
        let logs = backups.chunk_by(|(left, _), (right, _)| left.log() == right.log());
        routed.extend(logs.flat_map(|objects| route_partition(objects, warns.then_some(&self.warnings))));
        routed
    }
}

/// Pairs each value object of one partition with its companion objects, which hold the keys, headers and metadata of
/// its records. `objects` is sorted by offset. With `warnings`, it warns if keys or headers begin only after the first
/// object.
fn route_partition(objects: &[(BackupName<'_>, &Listed)], warnings: Option<&Warnings>) -> Vec<Routed> {
    const PARTS: [&str; 2] = ["keys", "headers"];
    let (companions, values): (Vec<_>, Vec<_>) =
        objects.iter().partition(|(name, _)| PARTS.contains(&name.part()) || name.part() == "metadata");
    let by_stem: HashMap<_, _> =
        companions.iter().map(|(name, object)| ((name.stem, name.part()), *object)).collect();

    // `stored_parts` has the parts that an object so far has had. A later object without such a part has lost it.
    let (mut routed, mut stored_parts) = (BTreeMap::new(), HashSet::new());
    for (index, (name, object)) in values.iter().enumerate() {
        let mut missing = None;
        let [keys, headers] = PARTS.map(|part| {
            let companion = by_stem.get(&(name.stem, part));
            if companion.is_none() {
                missing = missing.or(stored_parts.contains(part).then_some(Missing::Companion(part)));
            } else if stored_parts.insert(part)
                && index > 0
                && let Some(warnings) = warnings
            {
                warnings.warn(part, format_args!("the objects before {} have none", object.name));
            }
            companion.copied().cloned()
        });
        let metadata = by_stem.get(&(name.stem, "metadata")).copied().cloned();

        let successor = values.get(index + 1).map(|(next, _)| Successor {
            offset: next.offset,
            distance: next.offset - name.offset,
            shares_directory: next.directory() == name.directory(),
        });
        let object = Routed::new(object, name.topic.into(), Some(name.partition));
        routed.insert((name.offset, index), Routed { keys, headers, metadata, missing, successor, ..object });
    }

    // A companion without values means that the values were lost. But a sink writes the values last, so the companions
    // after the last value object may belong to an upload in progress.
    for (name, _) in companions {
        if let Err(index) = values.binary_search_by_key(&name.offset, |(name, _)| name.offset)
            && let Some((next, _)) = values.get(index)
        {
            // A stand-in takes the place of the lost object in the order, so that the reader reports the loss when it
            // gets there.
            let lost = Listed::new(format!("{}{}", name.stem, next.extension), String::new());
            let object = Routed::new(&lost, name.topic.into(), Some(name.partition));
            routed.insert((name.offset, 0), Routed { missing: Some(Missing::Values), ..object });
        }
    }

    routed.into_values().collect()
}
