//! AlterClientQuotas (49). Each entity is changed completely or not at all.

use std::collections::BTreeSet;

use base::refusal::{Refusal, code_and_message};
use protocol::messages::alter_client_quotas_request::{AlterClientQuotasRequest, OpData};
use protocol::messages::alter_client_quotas_response::{AlterClientQuotasResponse, EntityData, EntryData};
use protocol::metadata_record::MetadataRecord;
use protocol::records::client_quota_record::{self, ClientQuotaRecord};
use security::quota::{CLIENT_ID, IP, QuotaType, USER, parse_address};

use super::topics::check_record_count;
use crate::image::{Image, QuotaEntity};

/// Handles AlterClientQuotas. Returns the records and the response.
pub(super) fn alter(
    image: &Image,
    request: &AlterClientQuotasRequest,
) -> (Vec<MetadataRecord>, AlterClientQuotasResponse) {
    let mut records = Vec::new();
    let mut entries = Vec::new();
    let mut seen = BTreeSet::new();
    let count = request.entries.iter().map(|entry| entry.ops.len()).sum();

    for entry in &request.entries {
        // The parts are sorted, so that an entity is the same key in whatever order the request lists them.
        let mut entity: QuotaEntity = entry
            .entity
            .iter()
            .map(|part| (part.entity_type.as_str().into(), part.entity_name.as_deref().map(Into::into)))
            .collect();
        entity.sort();

        let checked = if seen.insert(entity.clone()) {
            validate(image, &entity, &entry.ops)
        } else {
            Err("Ignoring duplicate entity".to_owned())
        };

        // `count` covers the whole request, so every entity fails if the records might not fit one batch.
        let (error_code, error_message) =
            code_and_message(check_record_count(count).and(checked.map_err(Refusal::invalid_request)));

        if error_code.is_none() && !request.validate_only {
            // An operation that would leave the quota as it is writes no record.
            let changes = entry
                .ops
                .iter()
                .filter(|op| image.client_quota(&entity, &op.key) != (!op.remove).then_some(op.value));
            records.extend(changes.map(|op| record(&entity, op)));
        }

        let entity = entry
            .entity
            .iter()
            .cloned()
            .map(|part| EntityData { entity_type: part.entity_type, entity_name: part.entity_name })
            .collect();
        entries.push(EntryData { error_code, error_message, entity });
    }
    (records, AlterClientQuotasResponse { entries, ..Default::default() })
}

/// Checks an entity and the operations on its quotas. `entity` is a sorted list of entity types with their names,
/// where no name means the default. The error is the message for the client.
fn validate(image: &Image, entity: &QuotaEntity, ops: &[OpData]) -> Result<(), String> {
    for (kind, name) in entity {
        match (&**kind, name.as_deref()) {
            (USER | CLIENT_ID | IP, Some("")) => return Err(format!("Empty {kind} not supported")),
            // Apache Kafka may have stored a host name, which must stay removable.
            (IP, Some(name))
                if parse_address(name).is_none()
                    && image.client_quota(entity, QuotaType::Connection.key()).is_none() =>
            {
                return Err(format!("{name} is not a valid IP address"));
            }
            (USER | CLIENT_ID | IP, _) => {}
            _ => return Err(format!("Unhandled client quota entity type: {kind}")),
        }
    }

    let is_ip = match entity.iter().map(|(kind, _)| &**kind).collect::<Vec<_>>()[..] {
        [] => return Err("Invalid empty client quota entity".to_owned()),
        [IP] => true,
        [_] | [CLIENT_ID, USER] => false,
        _ => {
            return Err(
                "Invalid quota entity combination: only user and client-id can be combined".to_owned()
            );
        }
    };

    let mut keys = BTreeSet::new();
    for op in ops {
        if !keys.insert(&op.key) {
            return Err(format!("Duplicate quota key {}", op.key));
        }
        if !op.remove {
            validate_value(&op.key, op.value, is_ip)?;
        }
    }
    Ok(())
}

fn validate_value(key: &str, value: f64, is_ip: bool) -> Result<(), String> {
    let kind = QuotaType::from_key(key)
        .filter(|kind| (*kind == QuotaType::Connection) == is_ip)
        .ok_or_else(|| format!("Invalid configuration key {key}"))?;
    let max = if is_ip { f64::from(i32::MAX) } else { i64::MAX as f64 };
    match kind {
        _ if value.is_nan() || value <= 0.0 => Err(format!("Quota {key} must be greater than 0")),
        QuotaType::Request | QuotaType::Mutation => Ok(()),
        _ if value > max => Err(format!("Proposed value for {key} is too large")),
        _ if value.fract() > 1e-6 => Err(format!("{key} cannot be a fractional value.")),
        _ => Ok(()),
    }
}

fn record(entity: &QuotaEntity, op: &OpData) -> MetadataRecord {
    let entity = entity.iter().map(|(kind, name)| client_quota_record::EntityData {
        entity_type: kind.to_string(),
        entity_name: name.as_deref().map(str::to_owned),
        ..Default::default()
    });
    let value = if op.remove { 0.0 } else { op.value };
    MetadataRecord::ClientQuota(ClientQuotaRecord {
        entity: entity.collect(),
        key: op.key.clone(),
        value,
        remove: op.remove,
        ..Default::default()
    })
}
