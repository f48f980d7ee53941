//! Requests to OAuth identity providers.

use std::time::Duration;

use security::sasl::jwt::{JWKS_URL, Validator};
use security::sasl::oauth::{CLIENT_ID, CLIENT_SECRET, SCOPE, TOKEN_URL};
use security::{Environment, Error, Result, Settings};
use tokio::time::Instant;

use crate::http;
use crate::system::SYSTEM;

const RESPONSE_MAX: usize = 1 << 20;
const REDIRECTS_MAX: usize = 5;

/// Like [`refresh_keys`], but retries with backoff while the provider is unavailable.
pub async fn load_keys(validator: &Validator) -> Result<()> {
    let mut backoff =
        validator.settings().parse("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", 100_u64)?.max(1);
    let mut remaining =
        validator.settings().parse("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", 10_000_u64)?;

    loop {
        let started = Instant::now();
        match refresh_keys(validator).await {
            Err(Error::Unavailable(reason)) if remaining > 0 => {
                tracing::warn!("retrying the request for signing keys: {reason}");
                tokio::time::sleep(Duration::from_millis(backoff.min(remaining))).await;
                remaining = remaining.saturating_sub(started.elapsed().as_millis() as u64);
                backoff = backoff.saturating_mul(2);
            }
            result => return result,
        }
    }
}

/// Loads the signing keys of a validator that has a JWKS URL.
pub async fn refresh_keys(validator: &Validator) -> Result<()> {
    let Some(url) = validator.settings().get(JWKS_URL) else { return Ok(()) };
    let document = match url.strip_prefix("file:") {
        Some(path) => SYSTEM.load(JWKS_URL, path)?,
        None => fetch(validator.settings(), url).await.map_err(|error| error.context(JWKS_URL))?,
    };
    validator.set_keys(&document).map_err(|error| error.context(JWKS_URL))
}

/// Runs the client credentials grant and returns the response body.
pub(crate) async fn request_token(settings: &Settings, url: &str) -> Result<Vec<u8>> {
    let is_encoded = settings.parse("sasl.oauthbearer.header.urlencode", false)?;
    let [id, secret] = [CLIENT_ID, CLIENT_SECRET]
        .map(|name| settings.get(name).unwrap_or_default())
        .map(|text| if is_encoded { http::encode_segment(text) } else { text.to_owned() });
    let scope = settings
        .get(SCOPE)
        .map(|scope| format!("&scope={}", http::encode_segment(scope)))
        .unwrap_or_default();
    let body = format!("grant_type=client_credentials{scope}");

    let request = |client: reqwest::Client| {
        client
            .post(url)
            .basic_auth(id, Some(secret))
            .header("Content-Type", "application/x-www-form-urlencoded")
            .body(body)
    };
    let body = async { body_of(send(settings, request).await?).await };
    body.await.map_err(|error| error.context(TOKEN_URL))
}

/// Downloads a document. Only redirects within the same server are followed, because the operator has not vouched for
/// the keys of another server.
async fn fetch(settings: &Settings, url: &str) -> Result<Vec<u8>> {
    let mut url = url.to_owned();
    for _ in 0..=REDIRECTS_MAX {
        let response = send(settings, |client| client.get(&url)).await?;
        let location = response.headers().get("location").filter(|_| response.status().is_redirection());
        match location.and_then(|location| response.url().join(location.to_str().ok()?).ok()) {
            None => return body_of(response).await,
            Some(next) if next.origin() == response.url().origin() => url = next.into(),
            Some(next) => {
                let server = next.origin().ascii_serialization();
                return Err(Error::Config(format!("it redirects to another server, {server}; set that URL")));
            }
        }
    }
    Err(Error::Config(format!("it redirects more than {REDIRECTS_MAX} times")))
}

async fn send(
    settings: &Settings,
    request: impl FnOnce(reqwest::Client) -> reqwest::RequestBuilder,
) -> Result<reqwest::Response> {
    let timeout_ms = settings
        .parse("sasl.login.connect.timeout.ms", 5000_u32)?
        .saturating_add(settings.parse("sasl.login.read.timeout.ms", 5000)?);
    let request = request(http::client_for(settings)?).header("Accept", "application/json");
    request
        .timeout(Duration::from_millis(timeout_ms.into()))
        .send()
        .await
        .map_err(|error| Error::Unavailable(http::describe(error)))
}

/// Reads the body of a successful response. Only a status that may go away by itself is a retriable error.
async fn body_of(response: reqwest::Response) -> Result<Vec<u8>> {
    match response.status().as_u16() {
        200..300 => http::read_body(response, RESPONSE_MAX).await.map_err(Error::Unavailable),
        status @ (408 | 429 | 500..) => Err(Error::Unavailable(format!("HTTP status {status}"))),
        status => Err(Error::Authentication(format!(
            "HTTP status {status}; check the URL and any client id, secret and scope"
        ))),
    }
}
