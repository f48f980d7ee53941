//! IncrementalAlterConfigs: sets, deletes, appends to and subtracts from single configs of a resource.

use base::refusal::code_and_message;
use metadata::controller::{ControllerReply, ControllerRequestBody};
use metadata::image::ResourceType;
use net::session::Close;
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, IncrementalAlterConfigsRequest,
};
use protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};
use security::acl::Operation;

use super::preprocess::{self, ConfigChange, ResourceChanges, invalid};
use super::{Outcome, merge_results, retain_forwarded};
use crate::handler_context::Call;
use crate::loggers::BROKER_LOGGER;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let mut request: IncrementalAlterConfigsRequest = call.decode()?;
    let local_results = preprocess_all(&call, &request);
    let rows: Vec<_> = request.resources.iter().zip(&local_results).map(row).collect();
    retain_forwarded(&mut request.resources, &local_results);

    if request.resources.is_empty() {
        return call
            .send_response(&IncrementalAlterConfigsResponse { responses: rows, ..Default::default() });
    }

    call.forward_to_controller(ControllerRequestBody::IncrementalAlterConfigs(request), move |result| {
        let controller_results = match result {
            Ok(ControllerReply::IncrementalAlterConfigs(response)) => Ok(response.responses),
            Ok(other) => return Err(other),
            Err(code) => Err(code),
        };
        let with_error = |row, error_code| AlterConfigsResourceResponse { error_code, ..row };
        let responses = merge_results(rows, &local_results, controller_results, with_error);
        Ok(IncrementalAlterConfigsResponse { responses, ..Default::default() })
    });
    Ok(())
}

/// Returns each resource's local result, or `None` for a resource that goes to the controller.
fn preprocess_all(call: &Call<'_>, request: &IncrementalAlterConfigsRequest) -> Vec<Option<Outcome>> {
    let key = |resource: &AlterConfigsResource| (resource.resource_type, resource.resource_name.clone());
    let rights = call.rights();
    let mut occurrences = std::collections::BTreeMap::<_, usize>::new();
    for resource in &request.resources {
        *occurrences.entry(key(resource)).or_default() += 1;
    }

    let check = |resource: &AlterConfigsResource| {
        if let Err(denial) =
            rights.configs(Operation::AlterConfigs, resource.resource_type, &resource.resource_name)
        {
            return Some(Err(denial));
        }
        if occurrences[&key(resource)] > 1 {
            return Some(Err(invalid("Each resource must appear at most once.")));
        }
        preprocess_resource(call, resource, request.validate_only)
            .unwrap_or_else(|refusal| Some(Err(refusal)))
    };
    request.resources.iter().map(check).collect()
}

fn preprocess_resource(
    call: &Call<'_>,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<Option<Outcome>, base::refusal::Refusal> {
    let changes = resource.configs.iter().map(|config| ConfigChange {
        name: &config.name,
        operation: config.config_operation,
        value: config.value.as_deref(),
    });
    let resource_changes = ResourceChanges {
        kind: resource.resource_type,
        name: &resource.resource_name,
        changes: changes.collect(),
    };

    preprocess::check_keys(&resource_changes.changes)?;
    match ResourceType::from_number(resource_changes.kind) {
        Some(ResourceType::Broker) => preprocess::check_broker(call, &resource_changes)?,
        Some(ResourceType::Topic) => preprocess::check_topic(call, &resource_changes)?,
        Some(_) => {}
        None if resource_changes.kind == BROKER_LOGGER => {
            return preprocess::alter_loggers(call.broker, &resource_changes, validate_only)
                .map(|()| Some(Ok(())));
        }
        None => return Err(invalid(format!("Unknown resource type {}", resource_changes.kind))),
    }
    Ok(None)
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
