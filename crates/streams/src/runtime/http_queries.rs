//! Interactive queries over HTTP. Any instance serves queries for the whole application.
//!
//! ```text
//! GET /stores/NAME/KEY            {"key":"be","value":2}, or 404
//! GET /stores/NAME/KEY?from&to    [{"key":"be","start":0,"value":2}, …] from a window store
//! GET /stores/NAME?from&to        all entries
//! ```
//! The receiving instance forwards the query to the others with `instance=1`, which restricts it to local
//! state.
//!
//! Invariant: a key is reported as absent only if every instance responded and none was rebalancing.

use std::collections::BTreeSet;
use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use axum::{Json, Router};
use http_server::{Access, describe, encode_segment as escape};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::config::StreamsOptions;
use super::interactive_queries::Instance;
use super::key_owner::owners;
use crate::error::{Error, Result};
use crate::serdes::DefaultSerde;
use crate::store::Layout;

/// The timeout of a request to another instance.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Queries a store and renders the result as JSON. Takes a key (`None` for all) and a range of window starts.
pub(crate) type Show = Arc<dyn Fn(Instance, Option<String>, RangeInclusive<i64>) -> Shown + Send + Sync>;

type Shown = Pin<Box<dyn Future<Output = Result<Vec<Value>>> + Send>>;

/// Creates the query function for a store with these key and value types. The function takes a key as text, or `None`
/// for all entries, and the range of window starts, which a key-value store ignores.
pub(crate) fn show<K, V>(store: &str) -> Show
where
    K: DefaultSerde + DeserializeOwned + Serialize + Send + Sync,
    V: DefaultSerde + Serialize + Send + Sync,
{
    let store = store.to_owned();
    Arc::new(move |instance, key, starts| {
        let store = store.clone();
        Box::pin(async move {
            let key = key.map(|text| read_key::<K>(&text)).transpose()?;
            let layout = instance.shared.topology.store(&store).map(|spec| spec.layout.clone());
            if !matches!(layout, Some(Layout::Window { .. })) {
                let store = instance.key_value_store::<K, V>(&store)?;
                let entries = match key {
                    Some(key) => store.get(&key).await?.map(|value| (key, value)).into_iter().collect(),
                    None => store.all().await?,
                };
                return Ok(entries.iter().map(|(key, value)| json!({"key": key, "value": value})).collect());
            }

            let store = instance.window_store::<K, V>(&store)?;
            let entry = |key: &K, start: i64, value: &V| json!({"key": key, "start": start, "value": value});
            Ok(match key {
                Some(key) => {
                    let found = store.fetch(&key, starts).await?;
                    found.iter().map(|(start, value)| entry(&key, *start, value)).collect()
                }
                None => {
                    let all = store.all().await?;
                    let within = all.iter().filter(|(_, start, _)| starts.contains(start));
                    within.map(|(key, start, value)| entry(key, *start, value)).collect()
                }
            })
        })
    })
}

/// Parses a key as JSON or as plain text: `7`, `be`, `{"house":1}`.
fn read_key<K: DeserializeOwned>(text: &str) -> Result<K> {
    let as_text = || serde_json::from_value(Value::String(text.to_owned()));
    serde_json::from_str(text)
        .or_else(|_| as_text())
        .map_err(|error| Error::Config(format!("{text}: {error}")))
}

/// Binds the listener. If the configured port is 0, writes the actual port into the options.
pub(crate) async fn listen(options: &mut StreamsOptions) -> Result<Option<TcpListener>> {
    let Some(address) = &options.server else { return Ok(None) };
    let failed = |error: std::io::Error| Error::Config(format!("application.server {address}: {error}"));
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    if let (Some(host), port) = (address.strip_suffix(":0"), listener.local_addr().map_err(failed)?.port()) {
        options.server = Some(format!("{host}:{port}"));
    }
    Ok(Some(listener))
}

/// Serves requests until the application stops.
pub(crate) async fn serve(listener: TcpListener, instance: Instance) {
    let mut stop = instance.shared.stop.subscribe();
    let router = Router::new()
        .route("/stores/{store}", get(get_all))
        .route("/stores/{store}/{key}", get(get_key))
        .with_state(instance);

    tokio::select! {
        served = http_server::serve(listener, router, Access::default()) => if let Err(error) = served {
            tracing::error!(%error, "the interactive query server failed");
        },
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
struct QueryParameters {
    #[serde(default)]
    from: i64,
    #[serde(default = "forever")]
    to: i64,
    /// Set on requests forwarded by another instance.
    instance: Option<u8>,
}

fn forever() -> i64 {
    i64::MAX
}

/// An HTTP error response.
struct ErrorResponse(StatusCode, String);

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        (self.0, Json(json!({"error": self.1}))).into_response()
    }
}

type Answer = Result<Json<Value>, ErrorResponse>;

async fn get_all(
    State(instance): State<Instance>,
    Path(store): Path<String>,
    Query(parameters): Query<QueryParameters>,
) -> Answer {
    find(&instance, &store, None, parameters).await.map(|found| Json(found.into()))
}

async fn get_key(
    State(instance): State<Instance>,
    Path((store, key)): Path<(String, String)>,
    Query(parameters): Query<QueryParameters>,
) -> Answer {
    let mut found = find(&instance, &store, Some(&key), parameters).await?;
    let of_windows =
        instance.shared.topology.store(&store).map(|spec| matches!(spec.layout, Layout::Window { .. }));
    if parameters.instance.is_some() || of_windows == Some(true) {
        return Ok(Json(found.into()));
    }
    let not_found = || ErrorResponse(StatusCode::NOT_FOUND, format!("{store} has no {key}"));
    found.pop().map(Json).ok_or_else(not_found)
}

/// Queries the local stores, and then all other instances.
async fn find(
    instance: &Instance,
    store: &str,
    key: Option<&str>,
    parameters: QueryParameters,
) -> Result<Vec<Value>, ErrorResponse> {
    let shared = &instance.shared;
    let unknown = || ErrorResponse(StatusCode::NOT_FOUND, format!("there is no queryable store {store}"));
    let show = shared.options.shown.get(store).ok_or_else(unknown)?;
    let failed = |error: Error| match error {
        Error::Config(text) => ErrorResponse(StatusCode::BAD_REQUEST, text),
        error => ErrorResponse(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };

    let has_windows =
        shared.topology.store(store).is_some_and(|spec| matches!(spec.layout, Layout::Window { .. }));
    if !has_windows && (parameters.from, parameters.to) != (0, forever()) {
        return Err(ErrorResponse(
            StatusCode::BAD_REQUEST,
            format!("{store} has no windows, so `from` and `to` do not apply"),
        ));
    }

    let mut found = show(instance.clone(), key.map(str::to_owned), parameters.from..=parameters.to)
        .await
        .map_err(failed)?;

    // The local result is complete if it has the wanted key, or if the store is global.
    if key.is_some() && !found.is_empty() || shared.globals.contains_key(store) {
        return Ok(found);
    }

    // During a rebalance, a key that was not found may be in a store that is not open yet.
    if shared.metrics.running_threads() < instance.threads.len() {
        let text = "a rebalance is in progress; retry shortly".to_owned();
        return Err(ErrorResponse(StatusCode::SERVICE_UNAVAILABLE, text));
    }

    // `instance` marks a query that another instance has forwarded, which must not be forwarded again.
    if parameters.instance.is_some() {
        return Ok(found);
    }

    // Every other instance that hosts a partition of the store must answer, or the result would be incomplete.
    let unavailable = |text: String| ErrorResponse(StatusCode::SERVICE_UNAVAILABLE, text);
    let mut others = BTreeSet::new();
    for owner in owners(shared, store).map_err(|error| unavailable(error.to_string()))? {
        let unreachable = || {
            unavailable(format!(
                "the instance with partition {} of {store} has no application.server",
                owner.partition
            ))
        };
        if !owner.is_local {
            others.insert(owner.server.clone().ok_or_else(unreachable)?);
        }
    }

    let key = key.map(|key| format!("/{}", escape(key))).unwrap_or_default();
    let path =
        format!("/stores/{}{key}?instance=1&from={}&to={}", escape(store), parameters.from, parameters.to);
    for other in &others {
        let answer = tokio::time::timeout(FORWARD_TIMEOUT, query_instance(other, &path)).await;
        let not_responding = |why: String| {
            ErrorResponse(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("the instance at {other} is not responding: {why}"),
            )
        };
        let answer =
            answer.map_err(|_| not_responding(format!("not within {} s", FORWARD_TIMEOUT.as_secs())))?;
        found.extend(answer.map_err(|error| not_responding(error.to_string()))?);
    }
    Ok(found)
}

/// Sends a query to another instance, and returns the entries that it found.
async fn query_instance(server: &str, path: &str) -> Result<Vec<Value>, crate::error::BoxError> {
    let answer =
        http_server::client().get(format!("http://{server}{path}")).send().await.map_err(describe)?;
    let status = answer.status();
    let body = answer.bytes().await.map_err(describe)?;
    if !status.is_success() {
        return Err(format!("{status} {}", String::from_utf8_lossy(&body)).into());
    }
    Ok(serde_json::from_slice(&body)?)
}
