//! The requests of a session to the schema registry, Connect and SQL.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::config::Properties;
use formats::RegistryClient;
use http_server::{Method, Response};
use serde_json::Value as Json;

use super::{Credential, Service, Session, Target, USER_INFO};
use crate::{Error, ErrorKind, Result};

const HTTP_TIMEOUT: Duration = Duration::from_secs(90);
const RESPONSE_MAX: usize = 64 << 20;

/// The HTTP clients of a session. Each is created on first use.
#[derive(Default)]
pub(super) struct Clients {
    http: [OnceLock<Result<http_server::Client>>; 3],
    registry: OnceLock<Result<RegistryClient>>,
    waits_for_registry: AtomicBool,
}

impl Service {
    pub(super) fn title(self) -> &'static str {
        ["The schema registry", "Kafka Connect", "The SQL server"][self as usize]
    }

    /// The service's name in `ottla.services` and in flags.
    pub fn name(self) -> &'static str {
        ["registry", "connect", "sql"][self as usize]
    }
}

impl Target {
    /// Returns the Kafka client's TLS trust settings if the service uses HTTPS, and otherwise none.
    fn trust(&self, service: Service) -> impl Iterator<Item = (String, String)> {
        let is_https = self.url(service).is_some_and(|url| url.starts_with("https:"));
        let is_trust = move |name: &str| {
            is_https
                && ["ssl.truststore.", "ssl.ca.", "ssl.endpoint."]
                    .iter()
                    .any(|prefix| name.starts_with(prefix))
        };
        self.kafka.security.properties().clone().into_iter().filter(move |(name, _)| is_trust(name))
    }
}

impl Session {
    /// Returns the client that caches schemas.
    ///
    /// # Errors
    /// No registry is configured.
    pub fn registry(&self) -> Result<RegistryClient> {
        let create = || {
            let url = ("url".to_owned(), self.url(Service::Registry)?.to_owned());
            let user = self.target.credential.clone().map(|credential| match credential {
                Credential::Basic(user) => (USER_INFO.to_owned(), user),
                Credential::Bearer(token) => ("bearer.auth.token".to_owned(), token),
            });
            let trust = self
                .target
                .trust(Service::Registry)
                .map(|(name, value)| (format!("schema.registry.{name}"), value));
            Ok(RegistryClient::from_properties(&trust.chain([url]).chain(user).collect())?)
        };
        let waits = self.clients.waits_for_registry.load(Ordering::Relaxed);
        let retry_time = if waits { self.target.kafka.api_timeout } else { Duration::ZERO };
        Ok(self.clients.registry.get_or_init(create).clone()?.retry_outages_for(retry_time))
    }

    /// Makes later clients from [`Self::registry`] wait for a registry that is restarting, as long as for a broker.
    pub fn wait_for_registry(&self) {
        self.clients.waits_for_registry.store(true, Ordering::Relaxed);
    }

    fn url(&self, service: Service) -> Result<&str> {
        if let Some(problem) = self.target.problem(service) {
            return Err(Error::new(ErrorKind::Unavailable, problem));
        }
        self.target.url(service).ok_or_else(|| {
            Error::new(
                ErrorKind::Unavailable,
                format!("{} is not configured. Name it with --{name}-url or {}, or add {name} to ottla.services of a node.", service.title(), service.setting(), name = service.name()),
            )
        })
    }

    /// Sends a request to a service and returns the response, whatever its status.
    pub(super) async fn request(
        &self,
        service: Service,
        method: Method,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Response> {
        let unavailable = |why: String| {
            Error::new(ErrorKind::Unavailable, format!("{} does not respond: {why}", service.title()))
        };

        // The setting may list several URLs. Only the first is used.
        let url = self.url(service)?.split(',').next().unwrap_or_default();
        let client = self.clients.http[service as usize].get_or_init(|| {
            match self.target.trust(service).collect::<Properties>() {
                trust if trust.is_empty() => Ok(http_server::client()),
                trust => http_server::client_for(&http_server::Settings::new(trust))
                    .map_err(|error| Error::invalid(error.to_string())),
            }
        });

        let mut request = client.clone()?.request(method, format!("{url}{path}"));
        match &self.target.credential {
            Some(Credential::Basic(info)) if let Some((user, password)) = info.split_once(':') => {
                request = request.basic_auth(user, Some(password));
            }
            Some(Credential::Bearer(token)) => request = request.bearer_auth(token),

            // Without a credential, or with basic user info that has no colon, no login is added here.
            _ => {}
        }
        if let Some(body) = body {
            request = request.header("content-type", "application/json").body(body.to_string());
        }

        let response = tokio::time::timeout(HTTP_TIMEOUT, request.send())
            .await
            .map_err(|error| unavailable(error.to_string()))?;
        response.map_err(|error| unavailable(http_server::describe(error)))
    }

    /// Sends a request to a service and returns a successful response, whose body may be a stream.
    ///
    /// # Errors
    /// The service is not configured, does not respond, or refuses the request.
    pub async fn send(
        &self,
        service: Service,
        method: Method,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Response> {
        let response = self.request(service, method, path, body).await?;
        let status = response.status();
        let kind = match status.as_u16() {
            200..300 => return Ok(response),
            // A service's 401 is not `Unauthenticated`, because callers end the login on that, and the Kafka login is
            // still valid.
            401 | 403 => ErrorKind::Denied,
            404 => ErrorKind::NotFound,
            409 => ErrorKind::Conflict,
            400..500 => ErrorKind::Invalid,
            _ => ErrorKind::Unavailable,
        };

        // A body that cannot be read or is not JSON counts as empty, so the message then names only the status.
        let body: Json =
            serde_json::from_slice(&http_server::read_body(response, RESPONSE_MAX).await.unwrap_or_default())
                .unwrap_or_default();
        Err(Error::new(
            kind,
            body["message"]
                .as_str()
                .map_or_else(|| format!("{} responds with {status}", service.title()), str::to_owned),
        ))
    }

    /// Sends a request to a service and returns the response's JSON, or null if it has no body.
    ///
    /// # Errors
    /// Those of [`Self::send`], or a response that is not JSON.
    pub async fn call(
        &self,
        service: Service,
        method: Method,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Json> {
        let invalid = |why: String| {
            Error::new(ErrorKind::Unavailable, format!("{} sent an invalid response: {why}", service.title()))
        };
        let body = http_server::read_body(self.send(service, method, path, body).await?, RESPONSE_MAX)
            .await
            .map_err(invalid)?;
        if body.is_empty() {
            Ok(Json::Null)
        } else {
            serde_json::from_slice(&body).map_err(|error| invalid(error.to_string()))
        }
    }

    /// Like [`Self::call`], for a GET request.
    ///
    /// # Errors
    /// Those of [`Self::call`].
    pub async fn get(&self, service: Service, path: &str) -> Result<Json> {
        self.call(service, Method::GET, path, None).await
    }
}
