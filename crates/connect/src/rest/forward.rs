//! Requests between workers: forwarded REST requests, and internal ones that write task configs or fence
//! zombies.
//!
//! Internal requests are signed with the session key from the config topic (KIP-507):
//! `X-Connect-Authorization` is the HMAC of the body in base64.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub(super) use http_server::encode_segment as escape;
use http_server::{Access, Caller, Operation, describe, read_body};
use ring::hmac;

use super::Service;
use super::requester::Author;
use super::responses::ApiResult;
use crate::error::Error;
use crate::herder::{Forward, Herder, LeaderRequest, Refusal};

const SIGNATURE: &str = "X-Connect-Authorization";
const ALGORITHM: &str = "X-Connect-Request-Signature-Algorithm";

/// Marks a forwarded request, so that it is not forwarded again.
const FORWARDED: &str = "X-Ottla-Passed-On";

/// Kafka Connect's REST request timeout.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The maximum body size.
const BODY_MAX: usize = 64 * 1024 * 1024;

/// Returns the `host:port` of a URL: `a:8083` for `http://a:8083/`.
pub(crate) fn address_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address).trim_end_matches('/')
}

/// Forwards a request if another worker is the leader.
pub(super) async fn to_leader(State(service): State<Service>, request: Request, next: Next) -> Response {
    let Some(leader) = service.herder.assignment().leader else { return next.run(request).await };
    if request.headers().contains_key(FORWARDED) {
        let text = "Cannot complete request momentarily due to stale configuration (typically caused by a concurrent config change)";
        return Refusal::new(409, text).into_response();
    }

    let (parts, body) = request.into_parts();
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let path = match Author::of(&parts).await {
        Ok(author) => author.add_to(path),
        Err(refusal) => return refusal.into_response(),
    };
    let passed_on = match axum::body::to_bytes(body, BODY_MAX).await {
        Ok(bytes) => send_to_worker(&leader, parts.method.as_str(), &path, bytes, Sender::of(&parts)).await,
        Err(error) => Err(Refusal::new(413, error.to_string())),
    };
    passed_on.into_response()
}

/// The transport and the caller's identity for a request to another worker.
#[derive(Default)]
pub(super) struct Sender {
    access: Arc<Access>,
    signature: Option<HeaderValue>,
    authorization: Option<HeaderValue>,
}

impl Sender {
    pub(super) fn of(request: &Parts) -> Self {
        Self {
            access: request.extensions.get().cloned().unwrap_or_default(),
            signature: request.headers.get(SIGNATURE).cloned(),
            authorization: request.headers.get(header::AUTHORIZATION).cloned(),
        }
    }
}

/// Sends a request to another worker and returns its response. `signature` authenticates an internal request, and
/// `authorization` is the login of a user whose request is forwarded.
pub(super) async fn send_to_worker(
    worker: &str,
    method: &str,
    path: &str,
    body: Bytes,
    Sender { access, signature, authorization }: Sender,
) -> ApiResult<Response> {
    let unreachable = |error: &dyn std::fmt::Display| {
        Refusal::new(
            500,
            format!("IO Error trying to forward REST request: the worker {worker} does not respond: {error}"),
        )
    };

    let exchange = async {
        let method = method.parse().map_err(|error| unreachable(&error))?;
        let mut request = access
            .peer_client()
            .map_err(|error| unreachable(&error))?
            .request(method, format!("{}://{}{path}", access.scheme(), address_of(worker)))
            .header(header::CONTENT_TYPE, "application/json")
            .header(FORWARDED, "1");
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        if let Some(signature) = signature {
            request = request.header(SIGNATURE, signature).header(ALGORITHM, "HmacSHA256");
        }

        let answer = request.body(body).send().await.map_err(|error| unreachable(&describe(error)))?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        let mut response = Response::new(Body::from(
            read_body(answer, BODY_MAX).await.map_err(|error| unreachable(&error))?,
        ));
        *response.status_mut() = status;
        for name in [header::CONTENT_TYPE, header::LOCATION] {
            if let Some(value) = headers.get(&name) {
                response.headers_mut().insert(name, value.clone());
            }
        }
        Ok(response)
    };

    tokio::time::timeout(TIMEOUT, exchange)
        .await
        .unwrap_or_else(|_| Err(Refusal::new(500, "Request timed out")))
}

/// Returns a function that sends signed internal requests to the leader, with the protocol and stores of this worker's
/// listener. `key` returns the current session key. While there is none, a request is sent unsigned.
pub(crate) fn forwarder(
    access: Access,
    key: impl Fn() -> Option<Vec<u8>> + Send + Sync + 'static,
) -> Forward {
    let (key, access) = (Arc::new(key), Arc::new(access));
    Arc::new(move |leader, connector, leader_request| {
        let (key, access) = (key.clone(), access.clone());
        Box::pin(async move {
            let (method, path, body) = match leader_request {
                LeaderRequest::Tasks(tasks) => {
                    ("POST", "tasks", serde_json::to_vec(&tasks).unwrap_or_default())
                }
                LeaderRequest::Fence => ("PUT", "fence", Vec::new()),
            };
            let body = Bytes::from(body);
            let signature =
                key().and_then(|key| HeaderValue::from_str(&STANDARD.encode(sign(&key, &body))).ok());
            let path = format!("/connectors/{}/{path}", escape(&connector));

            let answer = send_to_worker(
                &leader,
                method,
                &path,
                body,
                Sender { access, signature, authorization: None },
            )
            .await;

            // Every failure is retriable, whatever the status of the response.
            let answer = answer.map_err(|refusal| Error::retriable(refusal.message))?;

            let status = answer.status();
            if status.is_success() {
                return Ok(());
            }
            let body = axum::body::to_bytes(answer.into_body(), BODY_MAX).await.unwrap_or_default();
            let body: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            let message = body["message"].as_str().unwrap_or_default();
            Err(Error::retriable(format!("the leader responds {status}: {message}")))
        })
    })
}

/// Verifies that a worker of this cluster signed the request.
pub(super) fn check_signature(
    herder: &Herder,
    caller: &Caller,
    headers: &HeaderMap,
    body: &Bytes,
) -> ApiResult<()> {
    let Some(key) = herder.session_key() else {
        return caller.cluster(Operation::Alter).map_err(|denied| Refusal::new(403, denied.to_string()));
    };
    let given = headers.get(SIGNATURE).and_then(|value| STANDARD.decode(value.as_bytes()).ok());
    let is_valid = given
        .is_some_and(|given| hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &key), body, &given).is_ok());
    is_valid.then_some(()).ok_or_else(|| {
        Refusal::new(StatusCode::FORBIDDEN.as_u16(), "Internal request contained invalid signature.")
    })
}

/// HMAC with SHA-256 (RFC 2104).
fn sign(key: &[u8], body: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), body).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_those_of_rfc_4231() {
        let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let second = sign(b"Jefe", b"what do ya want for nothing?");
        assert_eq!(hex(second), "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843");
        let sixth = sign(&[0xAA; 131], b"Test Using Larger Than Block-Size Key - Hash Key First");
        assert_eq!(hex(sixth), "60e431591ee0b67f0d8a26aacbf5b77f8e0bc6213728c5140546040f0ee37f54");
    }

    #[test]
    fn names_are_parts_of_a_path() {
        assert_eq!(escape("a b/ü-1"), "a%20b%2F%C3%BC-1");
    }
}
