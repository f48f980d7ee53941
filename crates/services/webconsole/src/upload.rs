//! Reads an uploaded file within the memory budget of requests. The file's records are held in memory until all are
//! checked.

use axum::body::Body;
use http_server::{RequestBody, Reservation};
use operations::{Error, Result};
use serde::de::IgnoredAny;

use crate::api::body_error;

pub(crate) const UPLOAD_MAX: usize = 128 << 20;
const RECORDS_MAX: usize = 1_000_000;
const CELLS_MAX: usize = 5_000_000;
/// The memory of a record and of a table's cell, apart from their text.
const RECORD_BYTES: usize = 256;
const CELL_BYTES: usize = 64;

pub(crate) async fn read(body: Body) -> Result<(RequestBody, Reservation)> {
    let file = RequestBody::read(body, UPLOAD_MAX).await.map_err(body_error)?;
    let (records, cells) = count(&file);
    if records > RECORDS_MAX || cells > CELLS_MAX {
        return Err(Error::invalid(format!(
            "The file has more than {RECORDS_MAX} records or {CELLS_MAX} cells. Use `ottla produce --file`."
        )));
    }
    let decoded =
        Reservation::for_decoding(3 * file.len() + records * RECORD_BYTES + cells * CELL_BYTES).await;
    Ok((file, decoded.map_err(body_error)?))
}

/// Estimates the records and cells of a file of any text type, without allocating.
fn count(file: &[u8]) -> (usize, usize) {
    let text = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
    let occurrences = |bytes: &[u8]| text.iter().filter(|byte| bytes.contains(byte)).count();
    let lines = occurrences(b"\n").max(occurrences(b"\r"));
    let values = serde_json::from_slice::<Vec<IgnoredAny>>(text).map(|items| items.len()).or_else(|_| {
        let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
        values.try_fold(0, |count, value| value.map(|_| count + 1))
    });
    match values {
        Ok(values) => (values.max(lines), 0),
        Err(_) => (lines, occurrences(b",;\t|")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_counted_in_each_type_of_file() {
        let files = ["\u{feff}[1,{\"a\":[2,3]},4]", "1 2 {}", "a;b\r\n1;2\r\n", "a\rb\rc\r"];
        assert_eq!(files.map(|file| count(file.as_bytes())), [(3, 0), (3, 0), (2, 2), (3, 0)]);
    }
}
