//! Client quotas.

use std::collections::BTreeMap;

use protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use protocol::messages::describe_client_quotas_request::DescribeClientQuotasRequest;

use super::Admin;
use crate::error::{Error, Result};

/// Names by entity type (`user`, `client-id`, `ip`). `None` is the default entity.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

impl Admin {
    /// Returns all quotas, by entity and key.
    pub async fn describe_client_quotas(&self) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>> {
        self.request("describing quotas", DescribeClientQuotasRequest::default(), |response| {
            Error::check(response.error_code, response.error_message)?;
            let entries = response.entries.into_iter().flatten().map(|entry| {
                (
                    entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name)).collect(),
                    entry.values.into_iter().map(|quota| (quota.key, quota.value)).collect(),
                )
            });
            Ok(entries.collect())
        })
        .await
    }

    /// Sets quotas of an entity. A value of `None` removes that quota.
    pub async fn alter_client_quotas(
        &self,
        entity: QuotaEntity,
        changes: &[(&str, Option<f64>)],
    ) -> Result<()> {
        let entry = EntryData {
            entity: entity
                .into_iter()
                .map(|(entity_type, entity_name)| EntityData { entity_type, entity_name })
                .collect(),
            ops: changes
                .iter()
                .map(|&(key, value)| OpData {
                    key: key.to_owned(),
                    value: value.unwrap_or_default(),
                    remove: value.is_none(),
                })
                .collect(),
        };

        self.request(
            "altering quotas",
            AlterClientQuotasRequest { entries: vec![entry], validate_only: false },
            |response| {
                response
                    .entries
                    .into_iter()
                    .try_for_each(|entry| Error::check(entry.error_code, entry.error_message))
            },
        )
        .await
    }
}
