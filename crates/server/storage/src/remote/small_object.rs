//! The format of Ottla's own small objects: a line of JSON with a `format` field, and a line with its CRC-32C
//! in hexadecimal.

use bytes::Bytes;
use serde_json::Value;
use wire::crc::crc32c;

use super::store::{RemoteStore, StoreError};

const FORMAT: u64 = 1;

pub(super) fn encode(mut object: Value) -> Bytes {
    object["format"] = FORMAT.into();
    let line = object.to_string();
    format!("{line}\n{:08x}\n", crc32c(line.as_bytes())).into()
}

/// Downloads and verifies a small object, and passes its JSON to `parse`, which returns `None` if a field is missing.
pub(super) async fn read<T>(
    store: &dyn RemoteStore,
    key: String,
    parse: impl FnOnce(&Value) -> Option<T>,
) -> Result<T, StoreError> {
    let bytes = store.get(&key, None).await?;
    let lines = str::from_utf8(&bytes).ok().and_then(|text| text.split_once('\n'));
    let verified = lines.filter(|(line, crc)| crc.trim_end() == format!("{:08x}", crc32c(line.as_bytes())));

    let parsed = match verified.and_then(|(line, _)| serde_json::from_str::<Value>(line).ok()) {
        None => Err("its checksum does not match"),
        Some(object) if object["format"] != FORMAT => Err("its format needs a later version of Ottla"),
        Some(object) => parse(&object).ok_or("a field is missing"),
    };
    parsed.map_err(|reason| StoreError::Unusable { key, reason: reason.to_owned() })
}

/// Maps a missing object to `None`.
pub(super) fn optional<T>(read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match read {
        Err(StoreError::NotFound(_)) => Ok(None),
        read => read.map(Some),
    }
}
