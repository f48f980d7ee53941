//! AlterConfigs: replaces all dynamic configs of a resource.

use std::collections::BTreeSet;

use base::refusal::code_and_message;
use metadata::controller::{ControllerReply, ControllerRequestBody};
use metadata::image::ResourceType;
use net::session::Close;
use protocol::messages::alter_configs_request::{AlterConfigsRequest, AlterConfigsResource};
use protocol::messages::alter_configs_response::{AlterConfigsResourceResponse, AlterConfigsResponse};
use security::acl::Operation;

use super::preprocess::{self, ConfigChange, ResourceChanges, invalid};
use super::{Outcome, merge_results, retain_forwarded};
use crate::handler_context::Call;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let mut request: AlterConfigsRequest = call.decode()?;
    let local_results = preprocess_all(&call, &request)?;
    let rows: Vec<_> = request.resources.iter().zip(&local_results).map(row).collect();
    retain_forwarded(&mut request.resources, &local_results);

    if request.resources.is_empty() {
        return call.send_response(&AlterConfigsResponse { responses: rows, ..Default::default() });
    }

    call.forward_to_controller(ControllerRequestBody::AlterConfigs(request), move |result| {
        let controller_results = match result {
            Ok(ControllerReply::AlterConfigs(response)) => Ok(response.responses),
            Ok(other) => return Err(other),
            Err(code) => Err(code),
        };
        let with_error = |row, error_code| AlterConfigsResourceResponse { error_code, ..row };
        let responses = merge_results(rows, &local_results, controller_results, with_error);
        Ok(AlterConfigsResponse { responses, ..Default::default() })
    });
    Ok(())
}

/// Returns each resource's local result, or `None` for a resource that goes to the controller.
///
/// # Errors
/// A resource appears twice. Kafka closes the connection in that case.
fn preprocess_all(call: &Call<'_>, request: &AlterConfigsRequest) -> Result<Vec<Option<Outcome>>, Close> {
    let mut seen = BTreeSet::new();
    for resource in &request.resources {
        if !seen.insert((resource.resource_type, &resource.resource_name)) {
            return Err(Close(format!("AlterConfigs names {} twice", resource.resource_name)));
        }
    }

    let rights = call.rights();
    let check = |resource: &AlterConfigsResource| {
        rights
            .configs(Operation::AlterConfigs, resource.resource_type, &resource.resource_name)
            .and_then(|()| preprocess_resource(call, resource))
            .err()
            .map(Err)
    };
    Ok(request.resources.iter().map(check).collect())
}

fn preprocess_resource(call: &Call<'_>, resource: &AlterConfigsResource) -> Outcome {
    let changes =
        resource.configs.iter().map(|config| ConfigChange::set(&config.name, config.value.as_deref()));
    let resource_changes = ResourceChanges {
        kind: resource.resource_type,
        name: &resource.resource_name,
        changes: changes.collect(),
    };

    preprocess::check_keys(&resource_changes.changes)?;
    match ResourceType::from_number(resource_changes.kind) {
        Some(ResourceType::Broker) => preprocess::check_broker_replacement(call, &resource_changes),
        Some(ResourceType::Topic) => preprocess::check_topic(call, &resource_changes),
        Some(_) => Ok(()),
        None => Err(invalid(format!("Unknown resource type {}", resource_changes.kind))),
    }
}

fn row((resource, local_result): (&AlterConfigsResource, &Option<Outcome>)) -> AlterConfigsResourceResponse {
    let (error_code, error_message) = code_and_message(local_result.clone().unwrap_or(Ok(())));
    AlterConfigsResourceResponse {
        error_code,
        error_message,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
    }
}
