//! Replaces error codes that older API versions do not support.
//!
//! Clients treat an unknown code as fatal, and the replacement makes an older client react correctly. The replacement
//! is applied when a response is encoded, so handlers need not consider versions.

use base::error_code::ErrorCode;

use crate::api::ApiKey;

/// A rule: responses of `api` below `version` carry the error code `instead` in place of `code`.
struct Downgrade {
    api: ApiKey,
    code: ErrorCode,
    version: i16,
    instead: ErrorCode,
}

const fn rule(api: ApiKey, code: ErrorCode, version: i16, instead: ErrorCode) -> Downgrade {
    Downgrade { api, code, version, instead }
}

static DOWNGRADES: [Downgrade; 13] = [
    // Older clients do not retry CONCURRENT_TRANSACTIONS on Produce, so send a code that they do retry
    // (KIP-890).
    rule(ApiKey::PRODUCE, ErrorCode::CONCURRENT_TRANSACTIONS, 12, ErrorCode::NOT_ENOUGH_REPLICAS),
    // These versions predate TRANSACTION_ABORTABLE (KIP-890).
    rule(ApiKey::PRODUCE, ErrorCode::TRANSACTION_ABORTABLE, 11, ErrorCode::INVALID_TXN_STATE),
    rule(ApiKey::TXN_OFFSET_COMMIT, ErrorCode::TRANSACTION_ABORTABLE, 4, ErrorCode::INVALID_TXN_STATE),
    // Producers before 2.0 treat COORDINATOR_LOAD_IN_PROGRESS as fatal here.
    rule(
        ApiKey::TXN_OFFSET_COMMIT,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        2,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ),
    rule(ApiKey::FETCH, ErrorCode::KAFKA_STORAGE_ERROR, 6, ErrorCode::NOT_LEADER_OR_FOLLOWER),
    rule(ApiKey::LIST_OFFSETS, ErrorCode::OFFSET_NOT_AVAILABLE, 5, ErrorCode::LEADER_NOT_AVAILABLE),
    rule(ApiKey::METADATA, ErrorCode::LISTENER_NOT_FOUND, 6, ErrorCode::LEADER_NOT_AVAILABLE),
    // Before KIP-588, fencing was reported as INVALID_PRODUCER_EPOCH.
    rule(ApiKey::INIT_PRODUCER_ID, ErrorCode::PRODUCER_FENCED, 4, ErrorCode::INVALID_PRODUCER_EPOCH),
    rule(ApiKey::ADD_PARTITIONS_TO_TXN, ErrorCode::PRODUCER_FENCED, 2, ErrorCode::INVALID_PRODUCER_EPOCH),
    rule(ApiKey::ADD_OFFSETS_TO_TXN, ErrorCode::PRODUCER_FENCED, 2, ErrorCode::INVALID_PRODUCER_EPOCH),
    rule(ApiKey::END_TXN, ErrorCode::PRODUCER_FENCED, 2, ErrorCode::INVALID_PRODUCER_EPOCH),
    rule(ApiKey::OFFSET_COMMIT, ErrorCode::STALE_MEMBER_EPOCH, 9, ErrorCode::UNSUPPORTED_VERSION),
    rule(ApiKey::OFFSET_COMMIT, ErrorCode::GROUP_ID_NOT_FOUND, 9, ErrorCode::ILLEGAL_GENERATION),
];

/// Returns the code to send for `code` in a response of `api` at `version`.
pub fn downgrade(api: ApiKey, version: i16, code: ErrorCode) -> ErrorCode {
    let rule = DOWNGRADES.iter().find(|rule| rule.api == api && rule.code == code && version < rule.version);
    rule.map_or(code, |rule| rule.instead)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_versions_get_what_they_know() {
        let check = |api, version, code, expect| assert_eq!(downgrade(api, version, code), expect);
        check(ApiKey::FETCH, 5, ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        check(ApiKey::FETCH, 6, ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::KAFKA_STORAGE_ERROR);
        check(ApiKey::METADATA, 5, ErrorCode::LISTENER_NOT_FOUND, ErrorCode::LEADER_NOT_AVAILABLE);
        check(ApiKey::INIT_PRODUCER_ID, 3, ErrorCode::PRODUCER_FENCED, ErrorCode::INVALID_PRODUCER_EPOCH);
        check(ApiKey::INIT_PRODUCER_ID, 4, ErrorCode::PRODUCER_FENCED, ErrorCode::PRODUCER_FENCED);
        check(ApiKey::PRODUCE, 3, ErrorCode::NONE, ErrorCode::NONE);
    }
}
