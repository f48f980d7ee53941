//! Keeps web pages from using a REST API through a visitor's browser.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, header};

/// Which browser requests a listener accepts. The default refuses all cross-origin requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Origins {
    origins: Vec<String>,
    methods: Vec<String>,
    headers: Vec<String>,
    pub(super) local_names_only: bool,
}

impl Origins {
    pub(super) fn from_properties(properties: &BTreeMap<String, String>) -> Self {
        let list = |name: &str, default: &str| {
            let text = properties
                .get(&format!("{}{name}", super::Access::PREFIX))
                .filter(|text| !text.trim().is_empty())
                .map_or(default, String::as_str);
            text.split(',').map(|item| item.trim().trim_end_matches('/').to_owned()).collect()
        };
        Self {
            origins: list("origin", ""),
            methods: list("methods", "GET,POST,HEAD"),
            headers: list("headers", "X-Requested-With,Content-Type,Accept,Origin"),
            local_names_only: false,
        }
    }

    /// Returns the CORS headers of the response, or the reason to refuse the request.
    pub(super) fn check(&self, request: &Request) -> Result<HeaderMap, &'static str> {
        let text = |name| request.headers().get(name).map(|value| value.to_str().unwrap_or("?"));
        let host = text(header::HOST).or(request.uri().authority().map(Authority::as_str));

        // A loopback listener refuses other host names, which would reach it by DNS rebinding.
        if self.local_names_only && host.is_some_and(|host| !is_local(host)) {
            return Err(
                "The Host header names another machine. Use localhost, or configure this service's listeners.",
            );
        }

        let is_foreign =
            |origin: &&str| origin.split_once("://").is_none_or(|(_, authority)| Some(authority) != host);

        // A request without an origin, or from the server's own, is not cross-origin and needs no CORS headers.
        let Some(origin) = text(header::ORIGIN).filter(is_foreign) else { return Ok(HeaderMap::new()) };

        let allows = |list: &[String], item: &str| {
            list.iter().any(|allowed| allowed == "*" || allowed.eq_ignore_ascii_case(item))
        };

        // A preflight request (OPTIONS) is judged by the method that it announces.
        let method = text(header::ACCESS_CONTROL_REQUEST_METHOD)
            .filter(|_| request.method() == "OPTIONS")
            .unwrap_or(request.method().as_str());
        if origin.is_empty() || !allows(&self.origins, origin) {
            return Err("Cross-origin requests are refused. Set access.control.allow.origin to allow them.");
        }
        if !allows(&self.methods, method) {
            return Err("This method is not in access.control.allow.methods.");
        }

        let headers = [
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin),
            (header::ACCESS_CONTROL_ALLOW_METHODS, method),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, &self.headers.join(",")),
            (header::VARY, "Origin"),
        ];
        Ok(headers
            .into_iter()
            .filter_map(|(name, value)| Some((name, HeaderValue::from_str(value).ok()?)))
            .collect())
    }
}

/// Returns whether a `Host` header is an IP address or a name that no public DNS server can answer for.
fn is_local(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
        name.parse::<IpAddr>().is_ok()
            || name.ends_with(".localhost")
            || ["localhost", "host.docker.internal"].contains(&&*name)
    })
}
