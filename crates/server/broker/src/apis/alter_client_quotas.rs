//! AlterClientQuotas: sets and removes client quotas (KIP-546). Forwarded to the controller
//! (`metadata::controller::client_quotas`).

use base::error_code::ErrorCode;
use protocol::messages::alter_client_quotas_request::AlterClientQuotasRequest;
use protocol::messages::alter_client_quotas_response::{AlterClientQuotasResponse, EntityData, EntryData};

pub(crate) use super::forward::handle;

/// Returns a response with `error_code` for every item of the request.
pub(super) fn error_response(
    request: AlterClientQuotasRequest,
    error_code: ErrorCode,
) -> AlterClientQuotasResponse {
    let entries = request.entries.into_iter().map(|entry| {
        let entity = entry
            .entity
            .into_iter()
            .map(|part| EntityData { entity_type: part.entity_type, entity_name: part.entity_name });
        EntryData { error_code, error_message: None, entity: entity.collect() }
    });
    AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}
