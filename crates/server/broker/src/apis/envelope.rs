//! Envelope: a client request that a broker forwards to the active controller (KIP-590).
//!
//! The broker needs ClusterAction, and the enclosed principal needs the permission of the enclosed request.
//!
//! The enclosed response has the version of the client's request. Forwarding errors, such as NOT_CONTROLLER,
//! are reported in the envelope's own error code.

use base::error_code::ErrorCode;
use bytes::Bytes;
use metadata::controller::ControllerRequestBody;
use net::session::Close;
use protocol::Message;
use protocol::messages::default_principal_data::DefaultPrincipalData;
use protocol::messages::envelope_request::EnvelopeRequest;
use protocol::messages::envelope_response::EnvelopeResponse;
use protocol::request::{Request, RequestHeader, Response, encode_response_header};
use security::Principal;
use security::acl::address_from_octets;
use wire::output::Output;
use wire::reader::Reader;

use super::{delegation_tokens, error_response};
use crate::access::Rights;
use crate::dispatch::{self, Permission};
use crate::handler_context::{self, Call};

/// Decodes and authorizes the enclosed request, and submits it to the controller as the original client.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: EnvelopeRequest = call.decode()?;

    // The enclosed request runs as the principal of the original client.
    let Some(data) = read_principal(request.request_principal) else {
        return refuse(&call, ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE);
    };
    let Some(address) = address_from_octets(&request.client_host_address) else {
        return refuse(&call, ErrorCode::INVALID_REQUEST);
    };
    let listener = &call.context.connection.listener.name;

    // The last argument allows the caller to manage delegation tokens, unless it has logged in with one.
    let caller = call.broker.access().caller(
        Principal { kind: data.r#type, name: data.name },
        address,
        listener,
        !data.token_authenticated,
    );

    // ACLs apply to a restricted caller, and cannot be checked before this node's metadata has caught up.
    // NOT_CONTROLLER makes the forwarding broker try again.
    if caller.is_restricted && !call.broker.access().is_loaded() {
        return refuse(&call, ErrorCode::NOT_CONTROLLER);
    }

    let mut inner = Reader::new(request.request_data);
    let Ok(header) = RequestHeader::decode(&mut inner) else {
        return refuse(&call, ErrorCode::INVALID_REQUEST);
    };
    let Ok(request) = Request::decode(header.api_key, header.api_version, &mut inner) else {
        return refuse(&call, ErrorCode::INVALID_REQUEST);
    };
    let Ok(body) = ControllerRequestBody::from_request(request.clone()) else {
        return refuse(&call, ErrorCode::INVALID_REQUEST);
    };

    let rights = Rights::new(call.broker, &caller, || header.api_key.name().unwrap_or_default());

    // `true` selects the permissions of a controller listener.
    let allowed = match dispatch::permission(true, header.api_key) {
        Some(Permission::OnCluster(operations)) => rights.cluster_any(operations),
        Some(Permission::TokenOwner) => delegation_tokens::authorize(&caller, &rights, &request),
        // The controller checks each resource.
        Some(Permission::Each(_)) => Ok(()),

        // An API with any other kind of permission cannot be forwarded.
        _ => return refuse(&call, ErrorCode::INVALID_REQUEST),
    };
    if let Err(code) = allowed {
        return call.send_response(&enclose(&header, Ok(error_response::to(request, code)?)));
    }

    call.submit_to_controller_as(&caller, &header.clone(), body, move |context, result| {
        handler_context::reply(context, &enclose(&header, result.map(Response::from)))
    });
    Ok(())
}

fn enclose(header: &RequestHeader, response: Result<Response, ErrorCode>) -> EnvelopeResponse {
    match response.and_then(|response| write(header, &response)) {
        Ok(bytes) => EnvelopeResponse { response_data: Some(bytes), error_code: ErrorCode::NONE },
        Err(error_code) => EnvelopeResponse { response_data: None, error_code },
    }
}

fn refuse(call: &Call<'_>, error_code: ErrorCode) -> Result<(), Close> {
    call.send_response(&EnvelopeResponse { response_data: None, error_code })
}

/// Decodes a version number followed by a `DefaultPrincipalData` of that version.
fn read_principal(bytes: Option<Bytes>) -> Option<DefaultPrincipalData> {
    let mut principal = Reader::new(bytes.unwrap_or_default());
    principal.i16().and_then(|version| DefaultPrincipalData::decode(&mut principal, version)).ok()
}

fn write(header: &RequestHeader, response: &Response) -> Result<Bytes, ErrorCode> {
    let (key, version) = (header.api_key, header.api_version);
    let mut output = Output::new();
    encode_response_header(key, version, header.correlation_id, &mut output);
    response.encode(version, &mut output).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    output.to_bytes().map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)
}
