//! Requests to one of the cluster's nodes.

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use connect::{Config, Error, Result};
use http_server::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue};
use http_server::{Client, Method, StatusCode, Url};
use serde_json::Value as Json;

use super::authentication::Login;

const RESPONSE_MAX: usize = 256 << 20;

pub(super) struct Server {
    client: Client,
    /// The URLs of the nodes. The first one is in use.
    urls: Vec<Url>,
    login: Login,
    compresses: bool,
    timeout: Duration,
}

pub(super) struct Response {
    pub(super) status: StatusCode,
    /// The body as JSON, or as a JSON string if it does not parse.
    pub(super) body: Json,
}

pub(super) fn urls(config: &Config) -> Result<Vec<Url>> {
    let schemes: &[&str] = if config.string("elastic.security.protocol").eq_ignore_ascii_case("ssl") {
        &["https"]
    } else {
        &["http", "https"]
    };
    let urls = config
        .list("connection.url")
        .iter()
        .map(|url| Url::parse(url).ok().filter(|url| schemes.contains(&url.scheme())));
    let urls = urls.collect::<Option<Vec<_>>>().filter(|urls| !urls.is_empty());
    urls.ok_or_else(|| {
        Error::config(format!("connection.url must list URLs that begin with {}://", schemes.join(":// or ")))
    })
}

/// The type and reasons of an error object.
pub(super) fn describe(error: &Json) -> String {
    let causes = std::iter::successors(Some(error), |error| error.get("caused_by"));
    let parts: Vec<_> = error["type"]
        .as_str()
        .into_iter()
        .chain(causes.filter_map(|cause| cause["reason"].as_str()))
        .collect();
    format!("{:.1000}", if parts.is_empty() { error.to_string() } else { parts.join(": ") })
}

impl Response {
    pub(super) fn success(self) -> Result<Json> {
        let message = || {
            format!(
                "the server responds {}: {}",
                self.status,
                describe(self.body.get("error").unwrap_or(&self.body))
            )
        };
        match self.status.as_u16() {
            200..300 => Ok(self.body),
            408 | 429 | 500.. => Err(Error::retriable(message())),
            413 => Err(Error::fatal(message() + "; lower bulk.size.bytes")),
            _ => Err(Error::fatal(message())),
        }
    }
}

impl Server {
    pub(super) fn of(config: &Config) -> Result<Self> {
        let tls = crate::common::tls::with_stores(config.with_prefix("elastic.https."))?;
        let login = (config.string("proxy.username"), config.string("proxy.password"));
        Ok(Self {
            client: crate::common::http::client(
                tls,
                &crate::common::http::proxy_address(config, "proxy."),
                login,
            )?,
            urls: urls(config)?,
            login: Login::of(config)?,
            compresses: config.boolean("connection.compression"),
            timeout: config.millis("flush.timeout.ms"),
        })
    }

    fn encode(&self, body: String) -> Result<(HeaderMap, Bytes)> {
        let media_type = if body.ends_with('\n') { "application/x-ndjson" } else { "application/json" };
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(media_type))]);
        if !self.compresses {
            return Ok((headers, body.into()));
        }
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let compressed = encoder.write_all(body.as_bytes()).and_then(|()| encoder.finish());
        Ok((headers, compressed.map_err(|error| Error::fatal(error.to_string()))?.into()))
    }

    pub(super) async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<Response> {
        let origin = self.urls[0].origin().ascii_serialization();
        let url = format!("{}{path}", self.urls[0].as_str().trim_end_matches('/'));
        let (headers, bytes) = body.map(|body| self.encode(body)).transpose()?.unwrap_or_default();
        let mut request = self.client.request(method, url).timeout(self.timeout).headers(headers);
        if !bytes.is_empty() {
            request = request.body(bytes);
        }

        let received = crate::common::http::fetch(self.login.authorize(request)?, RESPONSE_MAX).await;

        // After a failure, the next request goes to another node.
        if !received.as_ref().is_ok_and(|(status, _)| !status.is_server_error()) {
            self.urls.rotate_left(1);
        }
        let (status, body) = received.map_err(|error| error.within(origin))?;
        Ok(Response {
            status,
            body: serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into()),
        })
    }
}
