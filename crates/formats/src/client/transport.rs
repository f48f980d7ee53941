//! Blocking requests to a schema registry, with failover and retries.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use base64::Engine as _;
use net::http::{self, Client, Method, Url};
use serde_json::Value as Json;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

use crate::{Error, Result};

const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_MAX: usize = 64 << 20;

/// The runtime and the HTTP client of all requests. Serdes are synchronous and may block their caller's only runtime
/// thread, so requests cannot run on the caller's runtime.
static BACKGROUND: LazyLock<std::io::Result<(Runtime, Client)>> = LazyLock::new(|| {
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("registry-client")
        .on_thread_start(net::panics::unwind_on_this_thread)
        .enable_all()
        .build()?;
    Ok((runtime, http::client()))
});

#[derive(Clone)]
pub(super) struct Transport {
    urls: Vec<Url>,
    authorization: Option<String>,
    /// Present if the registry has TLS or proxy settings of its own.
    client: Option<Client>,
    pub(super) retry_for: Duration,
    /// Whether `retry_for` also applies to a status such as 401, which a restart of the registry does not explain.
    pub(super) retries_refusals: bool,
}

struct Response {
    code: u16,
    /// The code with its reason, such as `401 Unauthorized`.
    status: String,
    body: Vec<u8>,
}

impl Transport {
    pub(super) fn new<'a>(setting: &dyn Fn(&str) -> &'a str, client: Option<Client>) -> Result<Self> {
        let urls: Option<_> = setting("url")
            .split(',')
            .map(|url| Url::parse(url).ok().filter(|url| ["http", "https"].contains(&url.scheme())))
            .collect();
        let urls = urls
            .ok_or_else(|| "schema.registry.url must list URLs such as http://localhost:8081".to_owned())?;

        for name in ["basic.auth.credentials.source", "bearer.auth.credentials.source"] {
            if !["", "URL", "USER_INFO", "STATIC_TOKEN"].contains(&setting(name)) {
                return Err(format!("{name}={} is not supported", setting(name)).into());
            }
        }

        let authorization = match (setting("basic.auth.user.info"), setting("bearer.auth.token")) {
            ("", "") => None,
            ("", token) => Some(format!("Bearer {token}")),
            (user, _) => Some(format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(user))),
        };
        Ok(Self { urls, authorization, client, retry_for: Duration::from_secs(5), retries_refusals: true })
    }

    /// Sends a request and blocks for the response. While the registry is unavailable, every URL is tried, and the
    /// request is retried for `retry_for`.
    pub(super) fn request(&self, method: Method, path: &str, body: Option<Json>) -> Result<Json> {
        let retry = || {
            let (started, mut attempts) = (Instant::now(), 0_usize);
            loop {
                let url = &self.urls[attempts % self.urls.len()];
                let response = self.attempt(url, method.clone(), path, body.as_ref());
                let is_refusal = response.as_ref().is_ok_and(|response| response.code < 500);
                let may_wait = (self.retries_refusals || !is_refusal) && started.elapsed() < self.retry_for;
                attempts += 1;
                match response.and_then(|response| interpret(url, path, response)) {
                    Err(error @ Error::Unavailable(_)) if attempts < self.urls.len() || may_wait => {
                        if attempts.is_power_of_two() {
                            tracing::warn!(%error, attempts, "retrying");
                        }
                        std::thread::sleep(Duration::from_millis(50 << attempts.min(5)));
                    }
                    result => return result,
                }
            }
        };

        match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(retry),
            _ => retry(),
        }
    }

    /// Sends a request to one URL, on the background runtime.
    fn attempt(&self, url: &Url, method: Method, path: &str, body: Option<&Json>) -> Result<Response> {
        let (runtime, client) = BACKGROUND.as_ref().map_err(|error| unavailable(url, error))?;
        let client = self.client.as_ref().unwrap_or(client);
        let mut request =
            client.request(method, format!("{}{path}", url.as_str().trim_end_matches('/'))).timeout(TIMEOUT);
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        if let Some(body) = body {
            request = request
                .header("content-type", "application/vnd.schemaregistry.v1+json")
                .body(body.to_string());
        }

        let exchange = async {
            let response = request.send().await.map_err(http::describe)?;
            let status = response.status();
            let body = http::read_body(response, RESPONSE_MAX).await?;
            Ok::<_, String>(Response { code: status.as_u16(), status: status.to_string(), body })
        };
        let (sender, receiver) = std::sync::mpsc::channel();
        runtime.spawn(async move { sender.send(exchange.await) });
        receiver.recv().map_err(|error| unavailable(url, error))?.map_err(|error| unavailable(url, error))
    }
}

fn unavailable(url: &Url, why: impl std::fmt::Display) -> Error {
    Error::Unavailable(format!("{}: {why}", url.origin().ascii_serialization()))
}

/// Converts a response to its JSON body, or to the error that its status stands for.
fn interpret(url: &Url, path: &str, Response { code, status, body }: Response) -> Result<Json> {
    let body: Json = serde_json::from_slice(&body)
        .map_err(|_| unavailable(url, format_args!("{status}, and the response is not JSON")))?;
    let message = body["message"].as_str().unwrap_or_default().to_owned();
    match (code, body["error_code"].as_u64()) {
        (200..300, _) => Ok(body),
        // A plain 404 means that the URL is not a registry's.
        (404, Some(40400..)) => Err(Error::NotFound(format!("{message} ({path})"))),
        (400 | 409 | 413 | 422, _) => Err(Error::Invalid(message)),
        _ => Err(unavailable(url, format_args!("{status} {message}"))),
    }
}
