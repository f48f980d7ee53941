//! OAuth 2.0 client credentials. A token is used until the server rejects it.

use std::time::Duration;

use base64::Engine;
use bytes::Bytes;
use connect::config::{Config, ConfigKey, Type, Validator};
use connect::{Error, Result};
use http_server::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use http_server::{Client, Method, StatusCode, encode_segment};

use crate::common::config_keys::key;
use crate::common::http::{Http, Response};

pub(super) const KEYS: &[ConfigKey] = &[
    key("oauth2.token.url", Type::String, "The token endpoint.").default(""),
    key("oauth2.client.id", Type::String, "The client id.").default(""),
    key("oauth2.client.secret", Type::Password, "The client secret.").default(""),
    key("oauth2.client.scope", Type::String, "The scope to request.").default(""),
    key(
        "oauth2.client.auth.mode",
        Type::String,
        "Whether the id and secret go into the Authorization header or into the form.",
    )
    .default("header")
    .validator(Validator::OneOfAnyCase(&["header", "url"])),
    key("oauth2.token.property", Type::String, "The member of the response that holds the token.")
        .default("access_token"),
];

pub(super) struct OAuth {
    endpoint: Http,
    headers: HeaderMap,
    form: Bytes,
    property: String,
    authorization: Option<HeaderValue>,
}

impl OAuth {
    /// Prepares the request for a token, without sending it. Returns `None` unless `auth.type` is `oauth2`.
    pub(super) fn of(config: &Config, client: &Client, timeout: Duration) -> Result<Option<Self>> {
        if !config.string("auth.type").eq_ignore_ascii_case("oauth2") {
            return Ok(None);
        }

        let endpoint = Http::new(config.string("oauth2.token.url"), client.clone(), timeout)
            .map_err(|error| error.within("oauth2.token.url"))?;
        let [id, secret, scope] =
            ["id", "secret", "scope"].map(|name| config.string(&format!("oauth2.client.{name}")));

        let mut headers = HeaderMap::from_iter([(
            CONTENT_TYPE,
            HeaderValue::from_static("application/x-www-form-urlencoded"),
        )]);
        let mut form = "grant_type=client_credentials".to_owned();
        if !scope.is_empty() {
            form += &format!("&scope={}", encode_segment(scope));
        }
        if config.string("oauth2.client.auth.mode").eq_ignore_ascii_case("url") {
            form += &format!("&client_id={}&client_secret={}", encode_segment(id), encode_segment(secret));
        } else {
            let login = base64::engine::general_purpose::STANDARD.encode(format!("{id}:{secret}"));
            headers.insert(
                AUTHORIZATION,
                format!("Basic {login}").parse().expect("Base64 is valid in a header"),
            );
        }

        let property = config.string("oauth2.token.property").to_owned();
        Ok(Some(Self { endpoint, headers, form: form.into(), property, authorization: None }))
    }

    /// Sends a request with the token. If an earlier token is rejected, the request is repeated once with a new one.
    pub(super) async fn send(
        &mut self,
        http: &Http,
        method: &Method,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response> {
        if let Some(known) = &self.authorization {
            headers.insert(AUTHORIZATION, known.clone());
            let response = http.send(method, &headers, body.clone()).await?;
            if response.status != StatusCode::UNAUTHORIZED {
                return Ok(response);
            }
        }

        let fresh = self.fetch().await.map_err(|error| error.within("cannot get a token"))?;
        headers.insert(AUTHORIZATION, self.authorization.insert(fresh).clone());
        http.send(method, &headers, body).await
    }

    async fn fetch(&self) -> Result<HeaderValue> {
        let response = self.endpoint.send(&Method::POST, &self.headers, self.form.clone()).await?;
        match response.status.as_u16() {
            200..300 => {}
            429 | 500.. => return Err(Error::retriable(super::sink::describe(&response))),
            _ => return Err(Error::fatal(super::sink::describe(&response))),
        }

        let json: serde_json::Value = serde_json::from_str(&response.text).unwrap_or_default();
        let header = json[&self.property].as_str().and_then(|token| format!("Bearer {token}").parse().ok());
        header.ok_or_else(|| {
            Error::fatal(format!("the response has no valid {} (oauth2.token.property)", self.property))
        })
    }
}
