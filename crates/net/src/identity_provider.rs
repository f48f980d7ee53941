//! Requests to OAuth identity providers.

use std::time::Duration;

use security::sasl::jwt::{JWKS_URL, Validator};
use security::sasl::oauth::{CLIENT_ID, CLIENT_SECRET, SCOPE, TOKEN_URL};
use security::{Environment, Error, Result, Settings, tls};

use crate::http;
use crate::system::SYSTEM;

const RESPONSE_MAX: usize = 1 << 20;

/// Loads the signing keys of a validator that has a JWKS URL.
pub async fn refresh_keys(validator: &Validator) -> Result<()> {
    let Some(url) = validator.settings().get(JWKS_URL) else { return Ok(()) };
    let document = match url.strip_prefix("file:") {
        Some(path) => SYSTEM.load(JWKS_URL, path)?,
        None => send(validator.settings(), |client| client.get(url))
            .await
            .map_err(|error| error.context(JWKS_URL))?,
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
    send(settings, request).await.map_err(|error| error.context(TOKEN_URL))
}

async fn send(
    settings: &Settings,
    request: impl FnOnce(reqwest::Client) -> reqwest::RequestBuilder,
) -> Result<Vec<u8>> {
    let timeout_ms = settings
        .parse("sasl.login.connect.timeout.ms", 5000_u32)?
        .saturating_add(settings.parse("sasl.login.read.timeout.ms", 5000)?);
    let request = request(http::client_with(tls::client_config(settings, SYSTEM)?))
        .header("Accept", "application/json");
    let response = request
        .timeout(Duration::from_millis(timeout_ms.into()))
        .send()
        .await
        .map_err(|error| Error::Unavailable(http::describe(error)))?;
    match response.status().as_u16() {
        200..300 => http::read_body(response, RESPONSE_MAX).await.map_err(Error::Unavailable),
        status @ (408 | 429 | 500..) => Err(Error::Unavailable(format!("HTTP status {status}"))),
        status => Err(Error::Authentication(format!(
            "HTTP status {status}; check the URL and any client id, secret and scope"
        ))),
    }
}
