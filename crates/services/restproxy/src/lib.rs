//! Produce and consume over HTTP: version 2 of Confluent REST Proxy's API, and the record endpoints of version 3.
//!
//! Invariant: a record is reported as written only after the cluster has acknowledged it with `acks=all`.
//!
//! Start with [`router`], which lists every endpoint. `authentication` finds the Kafka clients of a request's user.
//! `produce_v2` (with `record_list`) and `produce_v3` write records, `consumer_instances` reads them, and `metadata`
//! describes topics. `embedded_formats` converts keys and values, and `error` has the API's error codes.

mod authentication;
mod consumer_instances;
mod embedded_formats;
mod error;
mod metadata;
mod produce_v2;
mod produce_v3;
mod record_list;

use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequest, FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use base::config::Properties;
use http_server::{RequestBody, ignore_trailing_slash};
use operations::Target;
use serde::Deserialize;

use crate::authentication::{User, Users};
use crate::error::{Error, Result};

const V2_JSON: &str = "application/vnd.kafka.v2+json";
/// The largest body of a produce request, in bytes.
const REQUEST_MAX: usize = 64 << 20;
/// The largest body of any other request, in bytes.
const PARAMETERS_MAX: usize = 16 << 20;

/// The configuration of a proxy.
#[derive(Clone)]
pub struct Options {
    target: Target,
    login: bool,
}

impl Options {
    /// Takes the proxy's settings out of `properties`.
    ///
    /// # Errors
    /// An invalid value.
    pub fn take(properties: &mut Properties) -> operations::Result<Self> {
        let target = Target::take(properties)?;
        Ok(Self { login: target.take_login(properties)?, target })
    }
}

/// Creates the routes, and spawns background tasks on the current runtime.
pub fn router(options: Options) -> Router {
    let users = Users::start(options);
    let instance = Router::new()
        .route("/", delete(consumer_instances::delete))
        .route(
            "/subscription",
            post(consumer_instances::subscribe)
                .get(consumer_instances::subscription)
                .delete(consumer_instances::unsubscribe),
        )
        .route("/assignments", post(consumer_instances::assign).get(consumer_instances::assignments))
        .route("/records", get(consumer_instances::records))
        .route("/offsets", post(consumer_instances::commit).get(consumer_instances::committed))
        .route("/positions", post(consumer_instances::seek))
        .route("/positions/beginning", post(consumer_instances::seek_to_beginning))
        .route("/positions/end", post(consumer_instances::seek_to_end));

    let routes = Router::new()
        .route("/", get(async |_: Caller| reply("{}")))
        .route("/brokers", get(metadata::brokers))
        .route("/topics", get(metadata::topics))
        .route("/topics/{topic}", get(metadata::topic).post(produce_v2::to_topic))
        .route("/topics/{topic}/partitions", get(metadata::partitions))
        .route(
            "/topics/{topic}/partitions/{partition}",
            get(metadata::partition).post(produce_v2::to_partition),
        )
        .route("/topics/{topic}/partitions/{partition}/offsets", get(metadata::offsets))
        .route("/consumers/{group}", post(consumer_instances::create))
        .nest("/consumers/{group}/instances/{instance}", instance)
        .route("/v3/clusters", get(produce_v3::clusters))
        .route("/v3/clusters/{cluster}", get(produce_v3::cluster))
        .route("/v3/clusters/{cluster}/topics/{topic}/records", post(produce_v3::records))
        .route("/v3/clusters/{cluster}/topics/{topic}/records:batch", post(produce_v3::batch))
        .fallback(not_found)
        .layer(from_fn_with_state(users.clone(), end_with_login))
        .with_state(users);

    ignore_trailing_slash(routes)
}

async fn not_found(request: Request) -> Error {
    let message = match request.uri().path().starts_with("/v3/") {
        true => {
            "The administrative endpoints of version 3 are not implemented. Use the command line or an admin client."
        }
        false => "HTTP 404 Not Found",
    };
    Error::new(404, message)
}

/// Middleware that aborts a running request once Kafka refuses its credentials. One check at the start is not enough,
/// because a body can take long to arrive, and a poll can wait for minutes.
async fn end_with_login(State(users): State<Arc<Users>>, request: Request, next: Next) -> Response {
    let headers = request.headers().clone();
    tokio::select! {
        response = next.run(request) => response,
        error = users.revoked(&headers) => error.into_response(),
    }
}

/// The authenticated user of a request.
struct Caller(Arc<User>);

impl FromRequestParts<Arc<Users>> for Caller {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, users: &Arc<Users>) -> Result<Self> {
        users.authenticate(&parts.headers).await.map(Self)
    }
}

/// The body of a request without records.
struct Parameters(RequestBody);

impl FromRequest<Arc<Users>> for Parameters {
    type Rejection = Error;

    async fn from_request(request: Request, _: &Arc<Users>) -> Result<Self> {
        Ok(Self(RequestBody::read_json(request.into_body(), PARAMETERS_MAX).await?))
    }
}

/// The URL at which the client reached this server.
struct BaseUrl(String);

impl FromRequestParts<Arc<Users>> for BaseUrl {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<Users>) -> Result<Self> {
        let text = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
        let host =
            text("host").or(parts.uri.authority().map(|authority| authority.as_str())).unwrap_or("localhost");
        Ok(Self(format!(
            "{}://{host}",
            text("x-forwarded-proto").or(parts.uri.scheme_str()).unwrap_or("http")
        )))
    }
}

fn reply(body: impl ToString) -> Response {
    ([(header::CONTENT_TYPE, V2_JSON)], body.to_string()).into_response()
}

fn no_content() -> Result<Response> {
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Parses a JSON body, which may begin with a byte order mark. An empty body counts as `{}`.
fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body).trim_ascii();
    serde_json::from_slice(if body.is_empty() { b"{}" } else { body }).map_err(Into::into)
}
