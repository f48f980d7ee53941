//! DescribeClientQuotas: the quotas of the entities that a filter selects.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use metadata::image::QuotaEntity;
use net::session::Close;
use protocol::messages::describe_client_quotas_request::{ComponentData, DescribeClientQuotasRequest};
use protocol::messages::describe_client_quotas_response::{
    DescribeClientQuotasResponse, EntityData, EntryData, ValueData,
};
use security::quota::{CLIENT_ID, IP, USER};

use crate::handler_context::Call;

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeClientQuotasRequest = call.decode()?;
    if let Err(refusal) = validate(&request.components) {
        return call.send_response(&DescribeClientQuotasResponse {
            error_code: refusal.code,
            error_message: refusal.message,
            entries: None,
            ..Default::default()
        });
    }

    let image = call.broker.image();
    let quotas: Vec<_> = image.client_quotas().filter(|(entity, ..)| selects(&request, entity)).collect();
    let entries = quotas.chunk_by(|quota, next| quota.0 == next.0).map(|quotas| EntryData {
        entity: quotas[0]
            .0
            .iter()
            .map(|(kind, name)| EntityData {
                entity_type: kind.to_string(),
                entity_name: name.as_deref().map(str::to_owned),
            })
            .collect(),
        values: quotas.iter().map(|&(_, key, value)| ValueData { key: key.to_owned(), value }).collect(),
    });
    call.send_response(&DescribeClientQuotasResponse {
        entries: Some(entries.collect()),
        ..Default::default()
    })
}

fn validate(components: &[ComponentData]) -> Result<(), Refusal> {
    let mut kinds = BTreeSet::new();
    for ComponentData { entity_type: kind, match_type, r#match } in components {
        if kind.is_empty() || !kinds.insert(kind.as_str()) {
            return Err(Refusal::invalid_request("An entity type in the filter is empty or repeated."));
        }
        if ![USER, CLIENT_ID, IP].contains(&kind.as_str()) {
            return Err(Refusal::new(
                ErrorCode::UNSUPPORTED_VERSION,
                format!("Unsupported entity type {kind}"),
            ));
        }
        if !matches!((*match_type, r#match), (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT | MATCH_ANY, None)) {
            return Err(Refusal::invalid_request(format!(
                "Match type {match_type} is unknown or does not fit the match string."
            )));
        }
    }

    if kinds.contains(IP) && kinds.len() > 1 {
        return Err(Refusal::invalid_request(
            "Invalid entity filter component combination: ip cannot be combined with user or client-id.",
        ));
    }
    Ok(())
}

fn selects(request: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    let has = |wanted: &ComponentData| {
        entity.iter().any(|(kind, name)| {
            **kind == wanted.entity_type
                && (wanted.match_type == MATCH_ANY || name.as_deref() == wanted.r#match.as_deref())
        })
    };
    (!request.strict || entity.len() == request.components.len()) && request.components.iter().all(has)
}
