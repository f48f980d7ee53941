//! The user for whom a request acts.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use http_server::{Caller, Identity, encode_segment};
use security::Principal;
use serde_json::Value as Json;

use super::Service;
use super::responses::ApiResult;
use crate::herder::{Herder, Refusal};
use crate::owners::Owner;

/// The principal and address that will own the configuration in a request. They come from the query parameters `owner`
/// and `owner_address`, or else from the request's login. The parameters need no further check, because any request
/// with a configuration needs Alter on the cluster, as assigning an owner does.
pub(super) struct Author(pub(super) Option<(Principal, IpAddr)>);

async fn logged_in(request: &Parts) -> ApiResult<Option<(Principal, IpAddr)>> {
    let Some(identity) = request.extensions.get::<Identity>() else { return Ok(None) };
    identity.principal().await.map_err(|error| {
        Refusal::new(
            if matches!(error, security::Error::Unavailable(_)) { 503 } else { 401 },
            error.to_string(),
        )
    })
}

/// Parses `User:alice`.
pub(super) fn principal(text: &str) -> ApiResult<Principal> {
    let is_valid = |principal: &Principal| {
        principal.kind == Principal::USER
            && !["", "*"].contains(&principal.name.as_str())
            && !text.contains(char::is_control)
    };
    let principal = Principal::parse(text).filter(is_valid);
    principal.ok_or_else(|| {
        Refusal::new(400, format!("The owner {text:?} is not a principal such as User:alice."))
    })
}

pub(super) fn address(text: &str) -> ApiResult<IpAddr> {
    text.parse().map_err(|_| Refusal::new(400, format!("The owner's address {text:?} is not an IP address.")))
}

impl Author {
    pub(super) async fn of(request: &Parts) -> ApiResult<Self> {
        let query = Query::<BTreeMap<String, String>>::try_from_uri(&request.uri);
        let Query(query) = query.map_err(|error| Refusal::new(400, error.to_string()))?;
        let own = logged_in(request).await?;
        let Some(owner) = query.get("owner") else { return Ok(Self(own)) };
        let given = query.get("owner_address").map(|text| address(text)).transpose()?;
        let address = given.or(own.map(|(_, address)| address)).unwrap_or([127, 0, 0, 1].into());
        Ok(Self(Some((principal(owner)?, address))))
    }

    /// Adds the author to the path of a request that is forwarded. The leader would otherwise see only this worker's
    /// address and client certificate.
    pub(super) fn add_to(&self, path: &str) -> String {
        let Some((principal, address)) = &self.0 else { return path.to_owned() };
        let [principal, address] =
            [principal.to_string(), address.to_string()].map(|text| encode_segment(&text));
        format!(
            "{path}{}owner={principal}&owner_address={address}",
            if path.contains('?') { '&' } else { '?' }
        )
    }

    pub(super) async fn owner(self, herder: &Herder) -> ApiResult<Option<Owner>> {
        let Some((principal, address)) = self.0 else { return Ok(None) };
        Ok(Some(herder.owners().identify(&principal, address).await?))
    }
}

impl FromRequestParts<Service> for Author {
    type Rejection = Refusal;

    async fn from_request_parts(request: &mut Parts, _: &Service) -> ApiResult<Self> {
        Self::of(request).await
    }
}

/// The user who will see a status. `None` if another service asks on behalf of one of its users, whose ACLs are
/// unknown here.
pub(super) struct Viewer(Option<Caller>);

impl Viewer {
    pub(super) fn report(&self, herder: &Herder) -> reports::findings::Report {
        herder.report(self.0.as_ref())
    }

    pub(super) fn view(&self, herder: &Herder, connector: &str, status: Json) -> Json {
        herder.hide_errors(self.0.as_ref(), connector, status)
    }
}

impl FromRequestParts<Service> for Viewer {
    type Rejection = Refusal;

    async fn from_request_parts(request: &mut Parts, service: &Service) -> ApiResult<Self> {
        let is_service = service.herder.owners().are_checked() && logged_in(request).await?.is_none();
        Ok(Self((!is_service).then(|| request.extensions.get().cloned().unwrap_or_default())))
    }
}
