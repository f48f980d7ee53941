//! DescribeCluster: the brokers or controllers of the cluster (KIP-700, KIP-919, KIP-1073).

use base::error_code::ErrorCode;
use metadata::image::METADATA_VERSION;
use metadata::record_versions::level::CONTROLLER_REGISTRATION;
use net::session::Close;
use protocol::messages::describe_cluster_request::DescribeClusterRequest;
use protocol::messages::describe_cluster_response::{DescribeClusterBroker, DescribeClusterResponse};

use security::acl::{Operation, ResourceType};

use crate::broker::Broker;
use crate::handler_context::Call;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeClusterRequest = call.decode()?;
    let is_controller = call.context.connection.listener.is_controller;
    let response = match request.endpoint_type {
        BROKERS if !is_controller && request.include_activity => activity(call.broker, &call),
        BROKERS if !is_controller => brokers(call.broker, &call, &request),
        CONTROLLERS if is_controller => controllers(call.broker, &call),
        BROKERS => error_response(
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            "The request was sent to an endpoint of type CONTROLLER, but we wanted an endpoint of type BROKER",
        ),
        CONTROLLERS => error_response(
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER",
        ),
        other => error_response(
            ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
            &format!("Unsupported endpoint type {other}"),
        ),
    };
    call.send_response(&response)
}

fn activity(broker: &Broker, call: &Call<'_>) -> DescribeClusterResponse {
    let rights = call.rights();
    if let Err(code) = rights.cluster(Operation::Describe) {
        return error_response(code, "The activity of clients needs Describe on the cluster.");
    }

    let image = broker.image();
    let visible_name = |id| {
        let name = &image.topic_by_id(id)?.name;
        rights.allows(Operation::Describe, ResourceType::Topic, name).then(|| name.to_string())
    };
    DescribeClusterResponse {
        active_clients: Some(broker.activity().clients(call.now.mono)),
        active_topics: broker.activity().topics(broker.metrics(), visible_name, call.now.mono),
        ..DescribeClusterResponse::default()
    }
}

fn brokers(broker: &Broker, call: &Call<'_>, request: &DescribeClusterRequest) -> DescribeClusterResponse {
    let image = broker.image();
    let endpoints = broker.endpoints(&call.context.connection);
    let endpoints = endpoints.filter(|endpoint| request.include_fenced_brokers || !endpoint.is_fenced);
    let brokers = endpoints.map(|endpoint| DescribeClusterBroker {
        broker_id: endpoint.id.0,
        host: endpoint.host,
        port: endpoint.port,
        rack: endpoint.rack,
        is_fenced: endpoint.is_fenced,
    });

    let mut response = DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: image.cluster_id().to_owned(),
        controller_id: broker.any_broker().0,
        brokers: brokers.collect(),
        ..DescribeClusterResponse::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = call.rights().cluster_operations();
    }
    response
}

/// Lists the registered controllers with their endpoints for the listener that received the request.
fn controllers(broker: &Broker, call: &Call<'_>) -> DescribeClusterResponse {
    let image = broker.image();
    if image.feature(METADATA_VERSION) < CONTROLLER_REGISTRATION {
        return error_response(
            ErrorCode::UNSUPPORTED_VERSION,
            "Direct-to-controller communication is not supported with the current MetadataVersion.",
        );
    }

    let listener = &call.context.connection.listener.name;
    let brokers = image.controllers().filter_map(|controller| {
        let endpoint = controller.endpoints.iter().find(|endpoint| *endpoint.name == **listener)?;
        Some(DescribeClusterBroker {
            broker_id: controller.id.0,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            ..DescribeClusterBroker::default()
        })
    });
    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: image.cluster_id().to_owned(),
        controller_id: broker.controller().active().0,
        brokers: brokers.collect(),
        ..DescribeClusterResponse::default()
    }
}

fn error_response(error_code: ErrorCode, message: &str) -> DescribeClusterResponse {
    DescribeClusterResponse {
        error_code,
        error_message: Some(message.to_owned()),
        ..DescribeClusterResponse::default()
    }
}
