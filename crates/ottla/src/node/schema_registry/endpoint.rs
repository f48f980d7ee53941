//! Requests to one instance of a schema registry, over connections that are kept alive.

use std::sync::LazyLock;

use http_server::{Client, Method, RequestBuilder, StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Registries limit a schema to about 1 MiB.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The client for registries without TLS or proxy settings. Building it reads the system's CAs, so that waits for the
/// first request.
static DEFAULT_CLIENT: LazyLock<Client> = LazyLock::new(http_server::client);

/// Why a registry gave no verdict. Each text but that of `InvalidSetting` continues the words "the schema registry at
/// URL".
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    InvalidSetting(String),
    #[error("is unreachable: {0}")]
    Unreachable(String),
    #[error("did not respond in time")]
    TimedOut,
    #[error("responded with {status}{}{message}", if message.is_empty() { "" } else { ": " })]
    Refused { status: StatusCode, error_code: u32, message: String },
    #[error("sent an unexpected response: {0}")]
    Unexpected(String),
    #[error("cannot check data: the level body needs Ottla's registry")]
    CannotCheckBodies,
}

impl Failure {
    pub(super) fn unexpected(cause: impl ToString) -> Self {
        Self::Unexpected(cause.to_string())
    }
}

#[derive(Clone)]
pub(super) enum Login {
    Basic { user: String, password: String },
    Bearer(String),
}

pub(super) struct Endpoint {
    /// The registry's URL. A password in the URL takes the place of `login`.
    url: Url,
    login: Option<Login>,
    /// Present if the registry has TLS or proxy settings.
    client: Option<Client>,
}

impl Endpoint {
    pub(super) fn new(url: &str, login: Option<Login>, client: Option<Client>) -> Result<Self, Failure> {
        let Some(url) = Url::parse(url).ok().filter(|url| ["http", "https"].contains(&url.scheme())) else {
            let rule = "confluent.schema.registry.url must list URLs such as http://localhost:8081";
            return Err(Failure::InvalidSetting(rule.to_owned()));
        };
        Ok(Self { login: login.filter(|_| url.password().is_none()), url, client })
    }

    /// Returns the scheme, host and port.
    pub(super) fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    pub(super) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let client = self.client.as_ref().unwrap_or_else(|| LazyLock::force(&DEFAULT_CLIENT));
        let request = client.request(method, format!("{}{path}", self.url.as_str().trim_end_matches('/')));
        match &self.login {
            Some(Login::Basic { user, password }) => request.basic_auth(user, Some(password)),
            Some(Login::Bearer(token)) => request.bearer_auth(token),
            None => request,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ErrorResponse {
    error_code: u32,
    message: String,
}

/// Sends a request, and parses the JSON of its response.
pub(super) async fn send<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, Failure> {
    let response =
        request.send().await.map_err(|error| Failure::Unreachable(http_server::describe(error)))?;
    let status = response.status();
    let body = http_server::read_body(response, RESPONSE_BYTES_MAX).await.map_err(Failure::Unexpected)?;
    if status != StatusCode::OK {
        let ErrorResponse { error_code, message } = serde_json::from_slice(&body).unwrap_or_default();
        return Err(Failure::Refused { status, error_code, message });
    }
    serde_json::from_slice(&body).map_err(Failure::unexpected)
}
