//! Logs who has asked for a change that destroys records, or may destroy them. The brokers log the offsets.

use base::ids::TopicId;
use protocol::metadata_record::MetadataRecord;

use super::Client;
use crate::image::{Image, LeaderRecoveryState, ResourceType};

/// Logs the deletions, unclean elections and changes of topic configs among the records of one request. Nothing is
/// logged for a request without a `client`.
pub(super) fn log_request(image: &Image, records: &[MetadataRecord], client: Option<&Client>) {
    let Some(Client { principal, id, address }) = client else { return };
    let name_of = |id| image.topic_by_id(TopicId(id)).map(|topic| topic.name.to_string());

    let mut deleted = Vec::new();
    let mut elected = Vec::new();
    let mut configs = Vec::new();
    for record in records {
        match record {
            MetadataRecord::RemoveTopic(removal) => deleted.extend(name_of(removal.topic_id)),

            // An unclean election shows as a change that marks the new leader as recovering.
            MetadataRecord::PartitionChange(change)
                if change.leader_recovery_state == LeaderRecoveryState::Recovering as i8 =>
            {
                elected
                    .extend(name_of(change.topic_id).map(|topic| format!("{topic}-{}", change.partition_id)));
            }
            // No topic config is a secret, so the values may be logged.
            MetadataRecord::Config(config) if config.resource_type == ResourceType::Topic as i8 => {
                let value = config.value.as_deref().unwrap_or("the default");
                configs.push(format!("{}: {}={value}", config.resource_name, config.name));
            }
            _ => {}
        }
    }

    if !deleted.is_empty() {
        tracing::info!(topics = deleted.join(", "), %principal, %address, client_id = id, "deleting topics");
    }
    if !configs.is_empty() {
        tracing::info!(configs = configs.join(", "), %principal, %address, client_id = id, "changing the configs of topics");
    }
    if !elected.is_empty() {
        tracing::warn!(partitions = elected.join(", "), %principal, %address, client_id = id, "holding an unclean election on request");
    }
}
