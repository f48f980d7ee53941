//! CreateDelegationToken, RenewDelegationToken, ExpireDelegationToken and DescribeDelegationToken (KIP-48).
//!
//! The first three are authorized here and forwarded to the controller
//! (`metadata::controller::delegation_tokens`).

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use metadata::controller::delegation_tokens::{is_held_by, owner, secret_key};
use net::session::Close;
use protocol::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;
use protocol::messages::describe_delegation_token_response::{
    DescribeDelegationTokenResponse, DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use protocol::records::delegation_token_record::DelegationTokenRecord;
use protocol::request::Request;
use security::Principal;
use security::acl::{Operation, ResourceType};
use security::sasl::token_hmac;

pub(crate) use super::forward::handle as change;
use crate::access::{Caller, Rights};
use crate::handler_context::Call;

/// The first version that names the requester.
const REQUESTER_FROM: i16 = 3;

pub(crate) fn authorize(caller: &Caller, rights: &Rights, request: &Request) -> Result<(), ErrorCode> {
    if !caller.may_hold_tokens {
        return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    }
    let Request::CreateDelegationToken(request) = request else { return Ok(()) };
    match owner(request, &caller.principal) {
        owner if owner == caller.principal => Ok(()),
        owner => rights.check(Operation::CreateTokens, ResourceType::User, &owner.to_string()),
    }
}

/// Responds to DescribeDelegationToken with the requested tokens that the caller holds or is allowed to describe.
pub(crate) fn describe(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeDelegationTokenRequest = call.decode()?;
    let config = call.broker.config();
    let image = call.broker.image();
    let caller = call.caller();
    let rights = call.rights();

    let refuse = |error_code| {
        call.send_response(&DescribeDelegationTokenResponse { error_code, ..Default::default() })
    };

    // Only a caller that is authenticated, and not by a delegation token, is allowed to hold tokens.
    if !caller.may_hold_tokens {
        return refuse(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    }
    let Some(key) = secret_key(&config) else { return refuse(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED) };

    let owners: Option<BTreeSet<_>> = request.owners.map(|owners| {
        owners.iter().map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name)).collect()
    });
    let is_requested = |token: &&DelegationTokenRecord| {
        owners.as_ref().is_none_or(|owners| {
            token
                .renewers
                .iter()
                .chain([&token.owner, &token.requester])
                .any(|holder| owners.contains(holder))
        })
    };

    // A token is held by its owner, its requester and its renewers.
    let is_visible = |token: &&DelegationTokenRecord| {
        is_held_by(token, &caller.subject.principal)
            || rights.may_describe(ResourceType::DelegationToken, &token.token_id)
            || rights.allows(Operation::DescribeTokens, ResourceType::User, &token.owner)
    };

    let tokens = image
        .delegation_tokens()
        .filter(is_requested)
        .filter(is_visible)
        .map(|token| described(token, key, call.context.header.api_version));
    call.send_response(&DescribeDelegationTokenResponse { tokens: tokens.collect(), ..Default::default() })
}

fn described(token: &DelegationTokenRecord, key: &str, version: i16) -> DescribedDelegationToken {
    let split = |text: &str| {
        Principal::parse(text).map(|principal| (principal.kind, principal.name)).unwrap_or_default()
    };
    let (principal_type, principal_name) = split(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) =
        split(if version >= REQUESTER_FROM { &token.requester } else { "" });
    let renewers = token.renewers.iter().map(|text| split(text)).map(|(principal_type, principal_name)| {
        DescribedDelegationTokenRenewer { principal_type, principal_name }
    });

    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: token.token_id.clone(),
        hmac: token_hmac(key, &token.token_id).into(),
        renewers: renewers.collect(),
    }
}
