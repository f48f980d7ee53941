//! Which objects a task reads, in what order, and to which topics.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use connect::{Config, Error, Result};
use formats::regex::Regex;

use crate::common::object_storage::Listed;

pub(super) struct Routed {
    pub(super) name: String,
    pub(super) version: String,
    pub(super) topic: Arc<str>,
    pub(super) partition: Option<i32>,
    /// The objects with the keys and the headers of its records.
    pub(super) keys: Option<Listed>,
    pub(super) headers: Option<Listed>,
    /// `keys` or `headers`, if it lacks that object although an earlier one of its partition has it.
    pub(super) missing: Option<&'static str>,
}

pub(super) struct Routes {
    directory: String,
    /// Empty when a backup is restored.
    patterns: Vec<(Arc<str>, Regex)>,
    delimiter: String,
    /// This task's index, and the number of tasks.
    share: (u32, u32),
}

/// What the S3 sink puts in a name: `directory/topic/…/origin+partition+offset.extension`.
struct BackupName<'a> {
    topic: &'a str,
    origin: &'a str,
    partition: i32,
    offset: u64,
    /// The whole name without the extension.
    stem: &'a str,
    extension: &'a str,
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

    fn parse<'a>(&self, name: &'a str) -> Option<BackupName<'a>> {
        let (topic, rest) = self.relative(name).split_once('/')?;
        let mut parts = rest.rsplit('/').next()?.rsplitn(3, &*self.delimiter);
        let (offset, extension) = parts.next()?.split_once('.')?;
        let (partition, origin) =
            (parts.next()?.parse().ok().filter(|partition| *partition >= 0)?, parts.next()?);
        // No topic has this character: the name has two offsets, as in HDFS.
        if origin.contains('+') {
            return None;
        }
        // The sink's `topics.dir` was deeper, so the first directory is not a topic.
        if topic != origin && rest.split('/').any(|directory| directory == origin) {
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

    fn is_own(&self, identity: &str) -> bool {
        crate::common::task_distribution::is_task_of(identity, self.share)
    }

    /// Returns this task's objects in order. With `warns`, it logs those that have no topic.
    pub(super) fn route(&self, mut objects: Vec<Listed>, warns: bool) -> Vec<Routed> {
        if objects.is_empty() && warns && self.share.0 == 0 {
            tracing::warn!("there is no object below {}/ yet; see topics.dir", self.directory);
        }
        objects.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        let (mut routed, mut companions, mut unrouted) = (Vec::new(), HashMap::new(), Vec::new());
        let route = |object: &Listed, topic: Arc<str>, partition| Routed {
            name: object.name.clone(),
            version: object.version.clone(),
            topic,
            partition,
            keys: None,
            headers: None,
            missing: None,
        };
        let mut backups = Vec::new();
        for object in &objects {
            let matches = |pattern: &Regex| {
                pattern.is_match(&object.name) || pattern.is_match(self.relative(&object.name))
            };
            if let Some((topic, _)) = self.patterns.iter().find(|(_, pattern)| matches(pattern)) {
                routed.extend(self.is_own(&object.name).then(|| route(object, topic.clone(), None)));
            } else if let Some(name) = self.parse(&object.name).filter(|_| self.patterns.is_empty()) {
                match name.extension.split('.').next().unwrap_or_default() {
                    part @ ("keys" | "headers") => drop(companions.insert((name.stem, part), object)),
                    _ if self.is_own(&format!("{}/{}", name.topic, name.partition)) => {
                        backups.push((name, object))
                    }
                    _ => {}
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
            tracing::warn!("{} objects, such as {name}, are not read because they {why}", unrouted.len());
        }
        backups.sort_by_key(|(name, _)| (name.topic, name.partition, name.origin, name.offset));
        let mut stored_parts = HashSet::new();
        routed.extend(backups.iter().map(|(name, object)| {
            let mut missing = None;
            let [keys, headers] = ["keys", "headers"].map(|part| {
                let (companion, kind) =
                    (companions.get(&(name.stem, part)), (name.topic, name.partition, name.origin, part));
                if companion.is_some() {
                    stored_parts.insert(kind);
                } else if stored_parts.contains(&kind) {
                    missing = Some(part);
                }
                companion.copied().cloned()
            });
            Routed { keys, headers, missing, ..route(object, name.topic.into(), Some(name.partition)) }
        }));
        routed
    }
}
