//! The `quorum-state` file and the snapshot files in the metadata log's directory, and copies of that directory.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::time::{Now, WallTime};
use base::uuid::Uuid;
use bytes::Bytes;
use quorum::snapshot::PART_SUFFIX;
use quorum::{Content, ControlRecord, LogBatches, Snapshot, SnapshotId, StateFile, state_file};
use storage::disk::{Disk, OpenMode, read_file, read_full, remove_if_there, replace_file};
use storage::file_names::{DirKind, HALTED_FILE, METADATA_TOPIC, TopicPartition};

use super::inbound_requests::is_fetchable;
use crate::error::Error;

/// The suffix of a snapshot that Apache Kafka has marked for deletion.
const DELETED_SUFFIX: &str = ".checkpoint.deleted";

/// An upper bound for the size of a snapshot's first batch, which includes the voter set.
const HEADER_BYTES_MAX: usize = 16 * 1024;

/// The largest snapshot chunk in one FetchSnapshot response.
const CHUNK_BYTES_MAX: usize = 8 << 20;

/// One snapshot on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SnapshotFile {
    pub(super) id: SnapshotId,
    pub(super) size: u64,
    /// The append time of the last record that the snapshot contains.
    pub(super) timestamp: WallTime,
}

/// The directory of the metadata log.
pub(super) struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Files {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self { disk, dir }
    }

    /// Removes the files left by an interrupted snapshot write or deletion.
    pub(super) fn remove_leftovers(&self) -> Result<(), Error> {
        for entry in self.disk.list(&self.dir).map_err(|error| io_error("list", &self.dir, error))? {
            if entry.name.ends_with(PART_SUFFIX) || entry.name.ends_with(DELETED_SUFFIX) {
                self.remove(&entry.name)?;
            }
        }
        Ok(())
    }

    /// Returns the snapshots on disk, oldest first.
    pub(super) fn snapshots(&self) -> Result<Vec<SnapshotFile>, Error> {
        let mut files = Vec::new();
        for entry in self.disk.list(&self.dir).map_err(|error| io_error("list", &self.dir, error))? {
            let Some(id) = SnapshotId::parse(&entry.name) else { continue };
            let path = self.dir.join(&entry.name);
            let metadata = self.disk.metadata(&path).map_err(|error| io_error("stat", &path, error))?;
            let timestamp = self.timestamp(&path)?.unwrap_or(metadata.modified);
            files.push(SnapshotFile { id, size: metadata.length, timestamp });
        }
        files.sort_unstable_by_key(|file| file.id);
        Ok(files)
    }

    /// Returns the last contained log timestamp from a snapshot's header, or `None` if that cannot be
    /// decoded.
    fn timestamp(&self, path: &Path) -> Result<Option<WallTime>, Error> {
        let mut bytes = vec![0; HEADER_BYTES_MAX];
        let mut read = || read_full(&*self.disk.open(path, OpenMode::Read)?, &mut bytes, 0);
        let length = read().map_err(|error| io_error("read", path, error))?;
        bytes.truncate(length);

        let header = LogBatches::new(Bytes::from(bytes)).next().and_then(Result::ok);
        let records = match header.map(|batch| batch.content) {
            Some(Content::Control(records)) => records,
            _ => return Ok(None),
        };
        Ok(records.into_iter().find_map(|(_, record)| match record {
            ControlRecord::SnapshotHeader(header) => Some(WallTime(header.last_contained_log_timestamp)),
            _ => None,
        }))
    }

    pub(super) fn read_snapshot(&self, id: SnapshotId) -> Result<Snapshot, Error> {
        self.read_named(&id.file_name())
    }

    /// Returns a snapshot's size and up to `max_bytes` from `position` on, or the error code for the
    /// response.
    pub(super) fn read_chunk(
        &self,
        id: SnapshotId,
        position: u64,
        max_bytes: usize,
    ) -> Result<Result<(u64, Bytes), ErrorCode>, Error> {
        let path = self.dir.join(id.file_name());
        let read = || -> io::Result<Result<(u64, Bytes), ErrorCode>> {
            let size = self.disk.metadata(&path)?.length;
            if position >= size {
                return Ok(Err(ErrorCode::POSITION_OUT_OF_RANGE));
            }
            let left = usize::try_from(size - position).unwrap_or(usize::MAX);
            let mut bytes = vec![0; left.min(max_bytes).min(CHUNK_BYTES_MAX)];
            let length = read_full(&*self.disk.open(&path, OpenMode::Read)?, &mut bytes, position)?;
            bytes.truncate(length);
            Ok(Ok((size, Bytes::from(bytes))))
        };

        match read() {
            _ if !is_fetchable(id) => Ok(Err(ErrorCode::SNAPSHOT_NOT_FOUND)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Err(ErrorCode::SNAPSHOT_NOT_FOUND)),
            Err(error) => Err(io_error("read", &path, error)),
            Ok(part) => Ok(part),
        }
    }

    /// Reads and decodes the snapshot file `name`.
    fn read_named(&self, name: &str) -> Result<Snapshot, Error> {
        let path = self.dir.join(name);
        let bytes = read_file(&*self.disk, &path).map_err(|error| io_error("read", &path, error))?;
        let bytes = bytes.ok_or_else(|| io_error("read", &path, io::ErrorKind::NotFound.into()))?;
        Snapshot::read(Bytes::from(bytes)).map_err(|error| Error::Quorum { path, error })
    }

    /// Writes a snapshot atomically: to a temporary file, which is fsynced and renamed.
    pub(super) fn write_snapshot(&self, id: SnapshotId, content: &[u8]) -> Result<(), Error> {
        let part = self.dir.join(id.part_name());
        let path = self.dir.join(id.file_name());
        let write = || {
            let file = self.disk.open(&part, OpenMode::Truncate)?;
            file.write_at(&mut [IoSlice::new(content)], 0)?;
            file.sync_data()?;
            self.disk.rename(&part, &path)?;
            self.disk.sync_dir(&self.dir)
        };
        write().map_err(|error| io_error("write", &path, error))
    }

    pub(super) fn remove_snapshot(&self, id: SnapshotId) -> Result<(), Error> {
        self.remove(&id.file_name())
    }

    pub(super) fn read_state(&self) -> Result<Option<StateFile>, Error> {
        let path = self.dir.join(state_file::NAME);
        let bytes = read_file(&*self.disk, &path).map_err(|error| io_error("read", &path, error))?;
        let state = bytes.map(|bytes| StateFile::from_json(&bytes)).transpose();
        state.map_err(|error| Error::Quorum { path, error })
    }

    pub(super) fn write_state(&self, text: &str) -> Result<(), Error> {
        let path = self.dir.join(state_file::NAME);
        replace_file(&*self.disk, &path, text.as_bytes()).map_err(|error| io_error("write", &path, error))
    }

    /// Durably copies the log's files, without this node's `quorum-state` and `halted` files.
    pub(super) fn copy_log(&self, disk: &dyn Disk, to: &Path) -> Result<(), Error> {
        let copy = || {
            disk.create_dir_all(to)?;
            for entry in self.disk.list(&self.dir)? {
                if entry.is_dir || [HALTED_FILE, state_file::NAME].contains(&entry.name.as_str()) {
                    continue;
                }
                let bytes =
                    read_file(&*self.disk, &self.dir.join(&entry.name))?.ok_or(io::ErrorKind::NotFound)?;
                let file = disk.open(&to.join(&entry.name), OpenMode::Truncate)?;
                file.write_at(&mut [IoSlice::new(&bytes)], 0)?;
                file.sync_data()?;
            }
            disk.sync_dir(to)?;
            to.parent().map_or(Ok(()), |parent| disk.sync_dir(parent))
        };
        copy().map_err(|error| io_error("copy", &self.dir, error))
    }

    /// Copies the log to a new `-stray` folder beside it, and returns the folder's path.
    pub(super) fn copy_to_quarantine(&self, now: Now) -> Result<PathBuf, Error> {
        let stray = self.unused_stray(now);
        self.copy_log(&*self.disk, &stray).map(|()| stray)
    }

    /// Returns the path of a `-stray` folder beside the log that does not exist yet.
    pub(super) fn unused_stray(&self, now: Now) -> PathBuf {
        let name = TopicPartition::new(METADATA_TOPIC, 0);
        let path =
            |unique| self.dir.with_file_name(name.renamed_dir(DirKind::Stray, Uuid::from_u128(unique)));
        let mut unique = u128::from(now.wall.0.unsigned_abs());
        while self.disk.metadata(&path(unique)).is_ok() {
            unique += 1;
        }
        path(unique)
    }

    fn remove(&self, name: &str) -> Result<(), Error> {
        let path = self.dir.join(name);
        remove_if_there(&*self.disk, &path).map_err(|error| io_error("remove", &path, error))
    }
}

/// Wraps an I/O error with the action and path.
pub(crate) fn io_error(action: &'static str, path: &Path, source: io::Error) -> Error {
    Error::Storage(storage::Error::Io { action, path: path.to_owned(), source })
}
