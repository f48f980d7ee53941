//! A log in one file, for a standalone worker's offsets (`offset.storage.file.filename`).
//!
//! The format is Kafka Connect's: a Java `HashMap<byte[], byte[]>` as `ObjectOutputStream` writes it. Each
//! change writes a temporary file and renames it, so a crash leaves either the old or the new file.
//!
//! ```text
//! AC ED 00 05                        stream
//! 73 72 "java.util.HashMap" …        object and class
//! loadFactor threshold               fields
//! 77 08 buckets size                 then size times key and value, each
//!   75 (72 "[B" … | 71 00 7E 00 02)  array, of a class that is described the first time
//!   length bytes                     or 70: null
//! 78
//! ```

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use base::sync::Mutex;
use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{Entry, Log, Replay};
use crate::error::{Error, Result};

/// The newest value of each key, in a file.
pub(crate) struct FileLog {
    path: PathBuf,
    entries: Mutex<BTreeMap<Bytes, Bytes>>,
    replay: Replay,
}

impl FileLog {
    /// Replays the file, if it exists.
    ///
    /// # Errors
    /// The file is unreadable, or is not an offsets file.
    pub(crate) fn open(path: &Path, replay: Replay) -> Result<Self> {
        let failed =
            |why: String| Error::config(format!("the offsets in {} cannot be read: {why}", path.display()));
        let entries = match std::fs::read(path) {
            Ok(bytes) if bytes.is_empty() => BTreeMap::new(),
            Ok(bytes) => parse(bytes.into()).ok_or_else(|| failed("it is not an offsets file".to_owned()))?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(failed(error.to_string())),
        };
        entries.iter().for_each(|(key, value)| replay(key, Some(value)));
        Ok(Self { path: path.to_owned(), entries: Mutex::new(entries), replay })
    }

    fn write(&self, entries: &BTreeMap<Bytes, Bytes>) -> std::io::Result<()> {
        let folder =
            self.path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut name = self.path.file_name().unwrap_or_default().to_owned();
        name.push(".new");
        let new = folder.join(name);

        let mut file = std::fs::File::create(&new)?;
        file.write_all(&serialize(entries))?;
        file.sync_all()?;
        std::fs::rename(&new, &self.path)?;
        std::fs::File::open(folder)?.sync_all()
    }
}

#[async_trait]
impl Log for FileLog {
    async fn append(&self, entries: Vec<Entry>) -> Result<()> {
        let mut all = self.entries.lock();
        let mut changed = all.clone();
        for (key, value) in &entries {
            match value {
                Some(value) => changed.insert(key.clone(), value.clone()),
                None => changed.remove(key),
            };
        }

        // Memory changes only once the file is durable, so that a failed write leaves the previous offsets in effect.
        self.write(&changed).map_err(|error| {
            Error::retriable(format!("the offsets in {} cannot be written: {error}", self.path.display()))
        })?;
        *all = changed;
        entries.iter().for_each(|(key, value)| (self.replay)(key, value.as_ref()));
        Ok(())
    }

    async fn catch_up(&self) -> Result<()> {
        Ok(())
    }
}

const MAP_HEAD: &[u8] = b"\xAC\xED\x00\x05sr\x00\x11java.util.HashMap\x05\x07\xDA\xC1\xC3\x16\x60\xD1\x03\x00\x02F\x00\x0AloadFactorI\x00\x09thresholdxp";
const ARRAY_CLASS: &[u8] = b"r\x00\x02[B\xAC\xF3\x17\xF8\x06\x08T\xE0\x02\x00\x00xp";
const ARRAY_CLASS_AGAIN: &[u8] = b"q\x00\x7E\x00\x02";
const ARRAY: u8 = b'u';
const NULL: u8 = b'p';
const END: u8 = b'x';

fn serialize(entries: &BTreeMap<Bytes, Bytes>) -> Bytes {
    let mut file = BytesMut::new();
    let buckets = (entries.len() * 4 / 3 + 1).next_power_of_two().max(16);
    file.put(MAP_HEAD);
    file.put_f32(0.75);
    file.put_u32((buckets * 3 / 4) as u32);
    file.put(&b"w\x08"[..]);
    file.put_u32(buckets as u32);
    file.put_u32(entries.len() as u32);
    for (index, part) in entries.iter().flat_map(|(key, value)| [key, value]).enumerate() {
        file.put_u8(ARRAY);
        file.put(if index == 0 { ARRAY_CLASS } else { ARRAY_CLASS_AGAIN });
        file.put_u32(part.len() as u32);
        file.put(&part[..]);
    }
    file.put_u8(END);
    file.freeze()
}

/// Returns `None` if the bytes are not an offsets file.
fn parse(mut file: Bytes) -> Option<BTreeMap<Bytes, Bytes>> {
    take(&mut file, MAP_HEAD)?;
    // Skips the load factor, the threshold, the marker `77 08` and the bucket count.
    (file.len() >= 18).then(|| file.advance(14))?;
    let size = file.get_u32();
    let mut entries = BTreeMap::new();
    for _ in 0..size {
        if let (Some(key), Some(value)) = (array(&mut file)?, array(&mut file)?) {
            entries.insert(key, value);
        }
    }
    take(&mut file, &[END])?;
    Some(entries)
}

fn take(file: &mut Bytes, expect: &[u8]) -> Option<()> {
    file.starts_with(expect).then(|| file.advance(expect.len()))
}

/// Reads a byte array or a null. The outer `None` means that the file is malformed.
fn array(file: &mut Bytes) -> Option<Option<Bytes>> {
    if take(file, &[NULL]).is_some() {
        return Some(None);
    }
    take(file, &[ARRAY])?;
    take(file, ARRAY_CLASS).or_else(|| take(file, ARRAY_CLASS_AGAIN))?;
    let length = file.try_get_u32().ok()? as usize;
    (file.len() >= length).then(|| Some(file.split_to(length)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// What Java 17 writes for a map of one entry and one null.
    const JAVA: &str = include_str!("../../testdata/offsets-file.hex");

    #[test]
    fn the_file_of_java_is_read() {
        let hex = JAVA.trim().as_bytes().chunks(2);
        let bytes: Vec<u8> =
            hex.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect();
        let entries = parse(bytes.clone().into()).unwrap();
        let key: &[u8] = br#"["src",{"filename":"/tmp/in.txt"}]"#;
        assert_eq!(entries.len(), 1);
        assert_eq!(entries[key], &br#"{"position":4}"#[..]);
        for length in 0..bytes.len() {
            assert_eq!(parse(bytes[..length].to_vec().into()), None, "cut at {length}");
        }
    }

    #[tokio::test]
    async fn entries_are_there_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("connect.offsets");
        let nothing: Replay = Arc::new(|_, _| {});
        let log = FileLog::open(&path, nothing.clone()).unwrap();
        let entry = |number: u8, value: Option<u8>| {
            (Bytes::from(vec![number]), value.map(|value| vec![value].into()))
        };
        log.append((0..50).map(|number| entry(number, Some(number))).collect()).await.unwrap();
        log.append(vec![entry(7, None), entry(8, Some(9))]).await.unwrap();
        let seen = Arc::new(Mutex::new(BTreeMap::new()));
        let heard = seen.clone();
        let replay: Replay = Arc::new(move |key, value| {
            heard.lock().insert(key[0], value.unwrap()[0]);
        });
        FileLog::open(&path, replay).unwrap();
        let seen = seen.lock();
        assert_eq!((seen.len(), seen.get(&7), seen[&8], seen[&49]), (49, None, 9, 49));

        std::fs::write(&path, "a=b").unwrap();
        let error = FileLog::open(&path, nothing).err().unwrap().to_string();
        assert!(error.ends_with("it is not an offsets file"), "{error}");
    }
}
