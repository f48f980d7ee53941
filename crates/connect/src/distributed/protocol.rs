//! Kafka Connect's embedded group protocol, versions 1 ("compatible") and 2 ("sessioned").
//!
//! ```text
//! metadata     version i16 │ url │ config offset i64 │ allocation: an assignment as bytes, or null
//! assignment   version i16 │ error i16 │ leader │ leader's url │ config offset i64 │ new │ revoked │ delay i32
//! new, revoked [ connector │ [ task i32 ] ]      task -1 is the connector itself
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::status::TaskId;

/// The supported protocols in order of preference, each with its version.
pub(super) const PROTOCOLS: [(&str, i16); 2] = [("sessioned", 2), ("compatible", 1)];

/// Connectors and tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Work {
    pub(super) connectors: BTreeSet<String>,
    pub(super) tasks: BTreeSet<TaskId>,
}

/// The member metadata that a worker sends in JoinGroup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Metadata {
    /// The worker's REST address.
    pub(super) url: String,
    /// The offset up to which the worker has read the config topic.
    pub(super) config_offset: i64,
    /// The worker's current assignment.
    pub(super) allocation: Work,
}

/// The assignment that the leader sends to a worker in SyncGroup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Decision {
    /// The leader's member id.
    pub(super) leader: String,
    /// The leader's REST address.
    pub(super) leader_url: String,
    pub(super) config_offset: i64,
    /// Work to start, in addition to the current assignment.
    pub(super) new: Work,
    /// Work to stop.
    pub(super) revoked: Work,
}

/// The task number that stands for the connector itself.
const CONNECTOR: i32 = -1;

impl Work {
    pub(super) fn is_empty(&self) -> bool {
        self.connectors.is_empty() && self.tasks.is_empty()
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.connectors.extend(other.connectors.iter().cloned());
        self.tasks.extend(other.tasks.iter().cloned());
    }

    pub(super) fn remove(&mut self, other: &Self) {
        self.connectors.retain(|name| !other.connectors.contains(name));
        self.tasks.retain(|id| !other.tasks.contains(id));
    }

    fn put(&self, bytes: &mut BytesMut) {
        let mut by_connector: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for name in &self.connectors {
            by_connector.entry(name).or_default().push(CONNECTOR);
        }
        for id in &self.tasks {
            by_connector.entry(&id.connector).or_default().push(id.task as i32);
        }
        bytes.put_i32(by_connector.len() as i32);
        for (name, tasks) in by_connector {
            put_text(bytes, name);
            bytes.put_i32(tasks.len() as i32);
            tasks.into_iter().for_each(|task| bytes.put_i32(task));
        }
    }

    /// Decodes a nullable array. Null is read as empty.
    fn take(bytes: &mut Bytes) -> Option<Self> {
        let mut work = Self::default();
        for _ in 0..bytes.try_get_i32().ok()?.max(0) {
            let name = take_text(bytes)?;
            for _ in 0..bytes.try_get_i32().ok()?.max(0) {
                match bytes.try_get_i32().ok()? {
                    CONNECTOR => drop(work.connectors.insert(name.clone())),
                    task => drop(work.tasks.insert(TaskId::new(name.clone(), usize::try_from(task).ok()?))),
                }
            }
        }
        Some(work)
    }
}

fn put_text(bytes: &mut BytesMut, text: &str) {
    bytes.put_i16(i16::try_from(text.len()).expect("names and addresses are short"));
    bytes.put(text.as_bytes());
}

fn take_text(bytes: &mut Bytes) -> Option<String> {
    let length = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
    (bytes.len() >= length).then(|| String::from_utf8(bytes.split_to(length).to_vec()).ok())?
}

impl Metadata {
    pub(super) fn encode(&self, version: i16) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_i16(version);
        put_text(&mut bytes, &self.url);
        bytes.put_i64(self.config_offset);
        let allocation = Decision { new: self.allocation.clone(), ..Decision::default() }.encode(version);
        match self.allocation.is_empty() {
            true => bytes.put_i32(-1),
            false => {
                bytes.put_i32(allocation.len() as i32);
                bytes.put(allocation);
            }
        }
        bytes.freeze()
    }

    /// Returns `None` for malformed bytes.
    pub(super) fn decode(mut bytes: Bytes) -> Option<Self> {
        bytes.try_get_i16().ok()?;
        let (url, config_offset) = (take_text(&mut bytes)?, bytes.try_get_i64().ok()?);
        let allocation = match bytes.try_get_i32() {
            Ok(length) if length > 0 => Decision::decode(bytes)?.new,
            _ => Work::default(),
        };
        Some(Self { url, config_offset, allocation })
    }
}

impl Decision {
    pub(super) fn encode(&self, version: i16) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_i16(version);
        bytes.put_i16(0);
        put_text(&mut bytes, &self.leader);
        put_text(&mut bytes, &self.leader_url);
        bytes.put_i64(self.config_offset);
        self.new.put(&mut bytes);
        self.revoked.put(&mut bytes);
        bytes.put_i32(0);
        bytes.freeze()
    }

    /// Returns `None` for malformed bytes.
    pub(super) fn decode(mut bytes: Bytes) -> Option<Self> {
        let _version = bytes.try_get_i16().ok()?;
        let _error = bytes.try_get_i16().ok()?;
        Some(Self {
            leader: take_text(&mut bytes)?,
            leader_url: take_text(&mut bytes)?,
            config_offset: bytes.try_get_i64().ok()?,
            new: Work::take(&mut bytes)?,
            revoked: Work::take(&mut bytes)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_reads_back_and_what_is_cut_does_not() {
        let work = |names: &[&str], tasks: &[(&str, usize)]| Work {
            connectors: names.iter().map(|name| (*name).to_owned()).collect(),
            tasks: tasks.iter().map(|(name, task)| TaskId::new(*name, *task)).collect(),
        };
        let decision = Decision {
            leader: "w-1".to_owned(),
            leader_url: "http://a:8083/".to_owned(),
            config_offset: 7,
            new: work(&["a"], &[("a", 0), ("b", 11)]),
            revoked: work(&[], &[("c", 2)]),
        };
        let bytes = decision.encode(2);
        assert_eq!(Decision::decode(bytes.clone()), Some(decision.clone()));
        for length in 0..bytes.len() - 4 {
            assert_eq!(Decision::decode(bytes.slice(..length)), None, "cut at {length}");
        }
        for allocation in [Work::default(), decision.new] {
            let metadata = Metadata { url: "http://b:1/".to_owned(), config_offset: -1, allocation };
            assert_eq!(Metadata::decode(metadata.encode(1)), Some(metadata));
        }
    }
}
