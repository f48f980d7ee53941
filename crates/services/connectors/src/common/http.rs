//! HTTP requests of connectors.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use connect::{Config, Error, Result};
use http_server::header::{HeaderMap, LOCATION, RETRY_AFTER};
use http_server::{Client, Method, RequestBuilder, StatusCode, Url, client_with, describe, read_body};
use rustls::ClientConfig;

type Fetch = Pin<Box<dyn Future<Output = Result<(StatusCode, Vec<u8>)>> + Send>>;

/// Returns a client that goes through `proxy`, unless that is empty.
pub(crate) fn client(tls: ClientConfig, proxy: &str, login: (&str, &str)) -> Result<Client> {
    if proxy.is_empty() {
        Ok(client_with(tls))
    } else {
        net::http::client_through(tls, proxy, login).map_err(Error::config)
    }
}

/// Joins the settings `host` and `port` that have this prefix. The result is empty without a host.
pub(crate) fn proxy_address(config: &Config, prefix: &str) -> String {
    match config.string(&format!("{prefix}host")) {
        "" => String::new(),
        host => format!("{host}:{}", config.int(&format!("{prefix}port"))),
    }
}

/// Sends a request and reads a response of at most `limit` bytes. Every error is retriable.
pub(crate) fn fetch(request: RequestBuilder, limit: usize) -> Fetch {
    Box::pin(async move {
        let response = request.send().await.map_err(|error| Error::retriable(describe(error)))?;
        Ok((response.status(), read_body(response, limit).await.map_err(Error::retriable)?))
    })
}

/// Like [`fetch`], for a request without a body, but follows redirects. Only redirects within the same server are
/// followed, so the credentials reach no other.
pub(crate) fn fetch_redirected(request: RequestBuilder, limit: usize) -> Fetch {
    const REDIRECTS_MAX: usize = 5;
    let failed = |error| Error::retriable(describe(error));
    Box::pin(async move {
        let (client, request) = request.build_split();
        let mut request = request.map_err(failed)?;
        for _ in 0..=REDIRECTS_MAX {
            let response =
                client.execute(request.try_clone().expect("it has no body")).await.map_err(failed)?;
            let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
            let target = location.and_then(|location| request.url().join(location.to_str().ok()?).ok());
            match target.filter(|target| target.origin() == request.url().origin()) {
                Some(target) => *request.url_mut() = target,
                None => {
                    return Ok((
                        response.status(),
                        read_body(response, limit).await.map_err(Error::retriable)?,
                    ));
                }
            }
        }
        Err(Error::retriable(format!("the endpoint redirects more than {REDIRECTS_MAX} times")))
    })
}

/// A client for the single server that an HTTP sink sends to.
pub(crate) struct Http {
    target: Url,
    client: Client,
    timeout: Duration,
}

/// A response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    /// The delay that the header `Retry-After` asks for.
    pub(crate) wait: Option<Duration>,
    pub(crate) text: String,
}

/// The limit for a response's body, which is only used in messages and reports.
const BODY_MAX: usize = 512 * 1024;

impl Http {
    pub(crate) fn new(address: &str, client: Client, timeout: Duration) -> Result<Self> {
        let target = Url::parse(address).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        let target = target.ok_or_else(|| {
            Error::config(format!("{address}: an address begins with http:// or https:// and a host"))
        })?;
        Ok(Self { target, client, timeout })
    }

    /// Returns the address for use in messages. The result lacks the login, the query, and each path segment that is
    /// long enough to be a token.
    pub(crate) fn public_address(&self) -> String {
        const WORD_BYTES_MAX: usize = 15;
        let shown = |segment| if str::len(segment) > WORD_BYTES_MAX { "…" } else { segment };
        let path = Vec::from_iter(self.target.path().split('/').map(shown)).join("/");
        self.target.origin().ascii_serialization() + &path
    }

    /// Changes the path and query of later requests. The server must stay the same.
    pub(crate) fn retarget(&mut self, address: &str) -> Result<()> {
        // A record key of `.` or `..` would be resolved to another path.
        let path = address.split('?').next().unwrap_or_default().to_lowercase().replace("%2e", ".");
        let has_dots = path.split('/').any(|segment| [".", ".."].contains(&segment));

        let target =
            Url::parse(address).ok().filter(|target| !has_dots && target.origin() == self.target.origin());
        self.target = target.ok_or_else(|| {
            Error::data("${key} and ${topic} must give a valid path or query on the same server")
        })?;
        Ok(())
    }

    pub(crate) async fn send(&self, method: &Method, headers: &HeaderMap, body: Bytes) -> Result<Response> {
        let request = self
            .client
            .request(method.clone(), self.target.clone())
            .headers(headers.clone())
            .body(body)
            .timeout(self.timeout);
        let response = request.send().await.map_err(|error| {
            let action = if error.is_connect() { "cannot connect to" } else { "no response from" };
            Error::retriable(format!(
                "{action} {}: {}",
                self.target.origin().ascii_serialization(),
                describe(error)
            ))
        })?;

        let seconds =
            response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse().ok());
        Ok(Response {
            status: response.status(),
            wait: seconds.map(Duration::from_secs),
            text: read_body(response, BODY_MAX)
                .await
                .map_or_else(|why| format!("({why})"), |body| String::from_utf8_lossy(&body).into_owned()),
        })
    }
}
