//! AlterUserScramCredentials: sets and deletes SCRAM credentials (KIP-554). Forwarded to the controller
//! (`metadata::controller::scram`).

use base::error_code::ErrorCode;
use protocol::messages::alter_user_scram_credentials_request::AlterUserScramCredentialsRequest;
use protocol::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};

pub(crate) use super::forward::handle;

/// Returns a response with `error_code` for every item of the request.
pub(super) fn error_response(
    request: AlterUserScramCredentialsRequest,
    error_code: ErrorCode,
) -> AlterUserScramCredentialsResponse {
    let users: std::collections::BTreeSet<_> = request
        .deletions
        .into_iter()
        .map(|deletion| deletion.name)
        .chain(request.upsertions.into_iter().map(|upsertion| upsertion.name))
        .collect();
    let results = users
        .into_iter()
        .map(|user| AlterUserScramCredentialsResult { user, error_code, error_message: None })
        .collect();
    AlterUserScramCredentialsResponse { results, ..Default::default() }
}
