//! TLS, logins and permissions of the REST API.
//!
//! A connector can use the worker's network and many of its files, so changing one needs Alter on the cluster.

use axum::extract::Request;
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http_server::{Access, Caller, Operation, Settings};

use crate::config::Properties;
use crate::error::{Error, Result};

const EXTENSIONS: &str = "rest.extension.classes";
const BASIC_AUTH: &str = "org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension";
const HTTPS: &str = "listeners.https.";

pub(crate) fn is_access_setting(name: &str) -> bool {
    name == EXTENSIONS || Access::is_setting(name.strip_prefix(HTTPS).unwrap_or(name))
}

/// Translates a worker's settings to those of [`Access::load`].
///
/// # Errors
/// A REST extension other than Kafka's Basic authentication, or a secret that cannot be resolved.
pub fn access_settings(worker: &Properties) -> Result<Settings> {
    let mut own: Properties =
        worker.clone().into_iter().filter(|(name, _)| is_access_setting(name)).collect();
    // As in Kafka, a single key with the prefix `listeners.https.` hides all `ssl.` keys without it.
    if own.keys().any(|name| name.starts_with(HTTPS)) {
        own.retain(|name, _| !name.starts_with("ssl."));
    }

    let mut settings =
        Settings::new(crate::Providers::parse(worker)?.resolve_trusted(&own)?).overridden_by(HTTPS);
    match settings.list(EXTENSIONS)[..] {
        [] => {}
        [BASIC_AUTH] => {
            settings.set("authentication.method", "BASIC");
            settings.set("authentication.realm", "KafkaConnect");
        }
        _ => {
            return Err(Error::config(format!(
                "{EXTENSIONS} cannot be ignored safely, and only {BASIC_AUTH} is supported"
            )));
        }
    }
    Ok(settings)
}

/// Whether a request is one of those that workers sign instead of logging in.
pub(crate) fn is_signed(method: &Method, path: &str) -> bool {
    matches!(
        (method.as_str(), &path.trim_matches('/').split('/').collect::<Vec<_>>()[..]),
        ("POST", ["connectors", _, "tasks"]) | ("PUT", ["connectors", _, "fence"])
    )
}

/// The middleware that checks the caller's permission on the cluster for each route.
pub(super) async fn authorize(caller: Caller, request: Request, next: Next) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let segments: Vec<_> = path.trim_matches('/').split('/').collect();
    let is_harmless = |parameter| ["expand=status", "expand=owner"].contains(&parameter);
    let needed = match segments[..] {
        _ if is_signed(method, path) => None,
        _ if !method.is_safe() => Some(Operation::Alter),
        [""] | ["health"] => None,
        ["connectors"] if request.uri().query().is_none_or(|query| query.split('&').all(is_harmless)) => {
            Some(Operation::Describe)
        }
        ["connectors", _, "status" | "topics" | "owner"]
        | ["connectors", _, "tasks", _, "status"]
        | ["metrics" | "findings"]
        | ["connector-plugins", ..] => Some(Operation::Describe),
        // All other reads need DescribeConfigs, because configurations contain passwords.
        _ => Some(Operation::DescribeConfigs),
    };

    match needed.map_or(Ok(()), |operation| caller.cluster(operation)) {
        Ok(()) => next.run(request).await,
        Err(denied) => denied.into_response(),
    }
}
