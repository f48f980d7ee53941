//! Sends a batch to Ottla's registry, which decodes its keys and values.

use std::sync::Arc;

use broker::schema_check::registry::{
    BAD_RECORDS_MAX, BadRecord, BodyCheck, BodyVerdict, DECOMPRESSED_BYTES_MAX, Fault,
};
use http_server::{Method, StatusCode, encode_segment};
use serde::Deserialize;
use wire::batch::Batch;

use super::endpoint::{Endpoint, Failure, send};
use super::shortened;

/// The registry's error code for a batch that it could not check in time.
const CHECK_TOO_SLOW: u32 = 50090;

#[derive(Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
enum Response {
    Valid,
    Invalid { bad_records: Vec<ListedRecord>, omitted: u32 },
    TooLarge,
    Unreadable,
}

#[derive(Deserialize)]
struct ListedRecord {
    index: i32,
    fault: String,
    reason: String,
}

pub(super) async fn check(endpoint: Arc<Endpoint>, check: BodyCheck) -> Result<BodyVerdict, Failure> {
    if check.batch.len() > DECOMPRESSED_BYTES_MAX {
        return Ok(BodyVerdict::TooLarge);
    }
    let record_count = Batch::parse(&check.batch).map_or(0, |batch| batch.record_count());
    let request = endpoint.request(Method::POST, &path(&check)).body(check.batch);
    match send(request).await {
        Ok(Response::Valid) => Ok(BodyVerdict::Checked { bad_records: Vec::new(), omitted: 0 }),
        Ok(Response::Invalid { bad_records, omitted }) => {
            let bad_records = verified(&bad_records, record_count)
                .ok_or_else(|| Failure::unexpected("its list of bad records does not fit the batch"))?;
            Ok(BodyVerdict::Checked { bad_records, omitted: omitted.into() })
        }
        Ok(Response::TooLarge) => Ok(BodyVerdict::TooLarge),
        Ok(Response::Unreadable) => Ok(BodyVerdict::Unreadable),
        Err(Failure::Refused { status: StatusCode::NOT_FOUND, .. }) => Err(Failure::CannotCheckBodies),
        Err(Failure::Refused { error_code: CHECK_TOO_SLOW, .. }) => Ok(BodyVerdict::TooSlow),
        Err(failure) => Err(failure),
    }
}

fn path(check: &BodyCheck) -> String {
    let mut path = format!("/topics/{}/validate", encode_segment(&check.topic));
    let mut separator = "?";
    for (parameter, strategy) in [("key=", check.key), ("value=", check.value)] {
        if let Some(strategy) = strategy {
            path.extend([separator, parameter, strategy.name()]);
            separator = "&";
        }
    }
    path
}

/// Returns `None` unless the list names some records of the batch, in order.
fn verified(listed: &[ListedRecord], record_count: i32) -> Option<Vec<BadRecord>> {
    let is_plausible = (1..=BAD_RECORDS_MAX).contains(&listed.len())
        && listed.is_sorted_by(|first, second| first.index < second.index)
        && listed.iter().all(|record| (0..record_count).contains(&record.index));
    if !is_plausible {
        return None;
    }
    let convert = |record: &ListedRecord| {
        let faults = [Fault::NoId, Fault::NotRegistered, Fault::InvalidBody];
        let fault = faults.into_iter().find(|fault| fault.label() == record.fault)?;
        Some(BadRecord::new(record.index, fault, shortened(&record.reason)))
    };
    listed.iter().map(convert).collect()
}
