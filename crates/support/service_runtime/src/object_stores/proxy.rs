//! The one proxy setting of all stores. `HTTP_PROXY` and similar variables are ignored, because they are often set for
//! a whole machine whose store is reached directly.

use base::config::tiered_storage::PROXY_VARIABLE;

use super::{ConfigError, variables};
use http_server::Client;

/// The clouds' credential services, which bypass the proxy. Through a proxy, they would return the credentials of the
/// proxy's machine.
const METADATA_HOSTS: &str = "169.254.0.0/16,fd00:ec2::/32,metadata.google.internal";

/// Returns the HTTP client for a store that has no proxy setting of its own.
///
/// # Errors
/// If `OTTLA_STORE_PROXY` is invalid.
pub fn http_client() -> Result<Client, ConfigError> {
    let variables = variables();
    let Some(proxy) = variables.get(PROXY_VARIABLE) else { return Ok(http_server::client()) };
    if proxy.split_once("://").is_some_and(|(scheme, _)| !matches!(scheme, "http" | "https")) {
        return Err(ConfigError(format!("{PROXY_VARIABLE} must be an http:// or https:// URL")));
    }

    let exceptions = match variables.get("NO_PROXY").or(variables.get("no_proxy")) {
        Some(hosts) => format!("{METADATA_HOSTS},{hosts}"),
        None => METADATA_HOSTS.to_owned(),
    };
    net::http::proxied_client(proxy, &exceptions)
        .map_err(|why| ConfigError(format!("{PROXY_VARIABLE}: {why}")))
}

/// Describes a failed request, and names a proxy variable that the user may have expected to apply.
pub(super) fn describe(error: reqwest::Error) -> String {
    let is_unreachable = error.is_connect();
    let cause = http_server::describe(error);
    let variables = variables();
    let ignored = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"]
        .into_iter()
        .find(|name| variables.contains_key(*name));
    match ignored {
        Some(name) if is_unreachable && !variables.contains_key(PROXY_VARIABLE) => {
            format!("{cause} ({name} is ignored; if the store needs a proxy, set {PROXY_VARIABLE})")
        }
        _ => cause,
    }
}
