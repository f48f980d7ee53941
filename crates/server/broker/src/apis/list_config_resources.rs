//! ListConfigResources: the resources whose configs can be described (KIP-1142).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use metadata::image::{Image, ResourceType};
use net::session::Close;
use protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use protocol::messages::list_config_resources_response::{ConfigResource, ListConfigResourcesResponse};

use crate::handler_context::Call;
use crate::loggers::BROKER_LOGGER;

const TOPICS: i8 = ResourceType::Topic as i8;
const BROKERS: i8 = ResourceType::Broker as i8;
const CLIENT_METRICS: i8 = ResourceType::ClientMetrics as i8;
const GROUPS: i8 = ResourceType::Group as i8;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ListConfigResourcesRequest = call.decode()?;
    // Version 0 lists only client metrics resources.
    let kinds = match call.context.header.api_version {
        0 => vec![CLIENT_METRICS],
        _ if request.resource_types.is_empty() => {
            vec![TOPICS, BROKERS, BROKER_LOGGER, CLIENT_METRICS, GROUPS]
        }
        _ => request.resource_types,
    };

    let response = match list(&call.broker.image(), kinds) {
        Some(config_resources) => {
            ListConfigResourcesResponse { config_resources, ..ListConfigResourcesResponse::default() }
        }
        None => ListConfigResourcesResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            ..ListConfigResourcesResponse::default()
        },
    };
    call.send_response(&response)
}

/// Returns the resources of these types, by descending type id as in Kafka; `None` if a type is unknown.
fn list(image: &Image, kinds: Vec<i8>) -> Option<Vec<ConfigResource>> {
    let mut all = Vec::new();
    for Reverse(resource_type) in kinds.into_iter().map(Reverse).collect::<BTreeSet<_>>() {
        let names: BTreeSet<String> = match resource_type {
            TOPICS => image.topics().map(|topic| topic.name.to_string()).collect(),
            BROKERS | BROKER_LOGGER => image.brokers().map(|broker| broker.id.to_string()).collect(),
            CLIENT_METRICS | GROUPS => {
                let configured = image.configs().map(|(resource, _)| resource);
                let of_kind = configured.filter(|resource| resource.kind.number() == resource_type);
                of_kind.map(|resource| resource.name.to_string()).collect()
            }
            _ => return None,
        };
        all.extend(names.into_iter().map(|resource_name| ConfigResource { resource_name, resource_type }));
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::image;

    /// The expected values are Apache Kafka 4.3.0's responses.
    #[test]
    fn resource_types_are_deduplicated_and_in_kafkas_order() {
        let image = image(&[("b", 1), ("a", 1)]);
        let check = |kinds: &[i8], expect: Option<&str>| {
            let listed = list(&image, kinds.to_vec()).map(|resources| {
                let lines = resources
                    .iter()
                    .map(|resource| format!("{} {}", resource.resource_type, resource.resource_name));
                lines.collect::<Vec<_>>().join("; ")
            });
            assert_eq!(listed.as_deref(), expect, "{kinds:?}");
        };
        check(&[2], Some("2 a; 2 b"));
        check(&[2, 4], Some("4 1; 2 a; 2 b"));
        check(&[4, 2, 8, 2], Some("8 1; 4 1; 2 a; 2 b"));
        check(&[16, 32], Some(""));
        check(&[2, 99], None);
        check(&[1], None);
    }
}
