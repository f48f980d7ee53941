//! The HTTP client. The client follows no redirects and ignores proxy variables, so a request goes only to the
//! configured server or proxy.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
pub use reqwest::{Client, Method, Url};
use reqwest::{NoProxy, Proxy, Response};
use rustls::{ClientConfig, RootCertStore};
pub use security::Settings;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a client that trusts [`system_roots`]. Its pooled connections belong to the runtime that opened
/// them.
pub fn client() -> Client {
    client_with(system_tls())
}

/// Like [`client`], through the HTTP proxy at this URL or `host:port`. `exceptions` has the syntax of `NO_PROXY`.
///
/// # Errors
/// If the address is invalid.
pub fn proxied_client(proxy: &str, exceptions: &str) -> Result<Client, String> {
    Ok(build(system_tls(), Some(parse_proxy(proxy)?.no_proxy(NoProxy::from_string(exceptions)))))
}

fn parse_proxy(address: &str) -> Result<Proxy, String> {
    Proxy::all(address).map_err(|error| format!("the proxy's address is invalid: {}", describe(error)))
}

fn system_tls() -> ClientConfig {
    static TLS: LazyLock<ClientConfig> = LazyLock::new(|| {
        #[expect(deprecated, reason = "the other provider costs five times its build")]
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        builder
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .with_root_certificates(system_roots())
            .with_no_client_auth()
    });
    TLS.clone()
}

/// Returns a client with these TLS settings.
pub fn client_with(tls: ClientConfig) -> Client {
    build(tls, None)
}

/// Returns a client that sends all requests through the HTTP proxy at this URL or `host:port`. An empty user
/// means no login.
///
/// # Errors
/// If the address is invalid.
pub fn client_through(
    tls: ClientConfig,
    proxy: &str,
    (user, password): (&str, &str),
) -> Result<Client, String> {
    let proxy = parse_proxy(proxy)?;
    Ok(build(tls, Some(if user.is_empty() { proxy } else { proxy.basic_auth(user, password) })))
}

fn build(tls: ClientConfig, proxy: Option<Proxy>) -> Client {
    let mut builder = Client::builder()
        .tls_backend_preconfigured(tls)
        .connect_timeout(CONNECT_TIMEOUT)
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy();
    if let Some(proxy) = proxy {
        builder = builder.proxy(proxy);
    }
    builder.build().expect("reqwest uses the same rustls")
}

/// Returns the public CAs and those that the system trusts. Honors `SSL_CERT_FILE` and `SSL_CERT_DIR`.
pub fn system_roots() -> RootCertStore {
    let mut store: RootCertStore = webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    store
}

/// Returns the root cause of a failed request, without the URL, which may hold a secret.
pub fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Reads a whole response body.
///
/// # Errors
/// If the connection breaks, or the body has more than `limit` bytes.
pub async fn read_body(mut response: Response, limit: usize) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(describe)? {
        if body.len() + chunk.len() > limit {
            return Err(format!("the response is larger than {limit} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Percent-encodes one segment of a path.
pub fn encode_segment(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Returns a client with the stores of Kafka's `ssl.*` settings. New connections follow their renewals.
///
/// # Errors
/// If a store cannot be read.
pub fn client_for(settings: &Settings) -> security::Result<Client> {
    crate::key_stores::client_config(settings).map(client_with)
}

/// Like [`client_for`], with all requests going through the HTTP proxy at this URL or `host:port`. An empty
/// user means no login.
///
/// # Errors
/// If a store cannot be read, or the address is invalid.
pub fn proxied_client_for(settings: &Settings, proxy: &str, login: (&str, &str)) -> Result<Client, String> {
    let tls = crate::key_stores::client_config(settings).map_err(|error| error.to_string())?;
    client_through(tls, proxy, login)
}
