//! The HTTP server.

mod connection;
mod connection_limit;

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use axum::Router;
use axum::body::HttpBody;
use axum::extract::{Extension, Request, State};
use axum::http::{StatusCode, Version, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use net::panics;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::identity::{Identity, Sender};
use super::listener::Peer;
use super::{Access, revocation};
use connection::Port;
use connection_limit::Limits;
pub use connection_limit::sessions_max;

const SMALL_BODY_MAX: usize = 16 << 10;
const SMALL_BODY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// A response with this extension is not audited as a change, whatever the method of its request.
#[derive(Clone, Copy, Debug)]
pub struct ChangedNothing;

/// Binds `http://HOST:PORT` or `HOST:PORT` in non-blocking mode. An empty host means all interfaces.
///
/// # Errors
/// If the address is invalid or taken.
pub fn bind(url: &str) -> io::Result<std::net::TcpListener> {
    let url = url.trim().trim_end_matches('/').to_ascii_lowercase();
    let address = url.strip_prefix("http://").unwrap_or(&url);
    let parts = address
        .rsplit_once(':')
        .filter(|_| !address.contains(['/', ',']))
        .and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse::<u16>().ok()?)));
    let (host, port) =
        parts.ok_or_else(|| io::Error::other("expected one address of the form http://HOST:PORT"))?;

    let addresses: Vec<SocketAddr> =
        if host.parse::<IpAddr>().map_or(host.is_empty(), |ip| ip.is_unspecified()) {
            // The IPv6 wildcard is tried first, because it includes IPv4 where the system has both.
            vec![([0_u16; 8], port).into(), ([0_u8; 4], port).into()]
        } else {
            (host, port).to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6).into_iter().collect()
        };

    addresses.iter().copied().try_for_each(base::platform::check_port_is_free)?;
    let listener = std::net::TcpListener::bind(&*addresses)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Serves HTTP/1 and HTTP/2 on all listeners of `access` until the future is dropped. A handler that panics responds with status 500.
///
/// Each listener has a connection limit, and closes connections that send no request or stay idle.
///
/// Handlers can extract the request's [`Caller`](super::Caller), its [`Identity`] as an `Extension`, and the [`Access`] as an `Extension<Arc<Access>>`.
///
/// # Errors
/// If an operation on a socket fails.
pub async fn serve(listener: TcpListener, router: Router, access: Access) -> io::Result<()> {
    let access = Arc::new(access);
    let reopen = |socket: &std::net::TcpListener| TcpListener::from_std(socket.try_clone()?);
    let mut sockets = vec![(listener, access.tls.clone(), None)];
    for (socket, tls) in &access.more {
        sockets.push((reopen(socket)?, tls.clone(), None));
    }
    if let Some((socket, password)) = &access.private {
        sockets.push((reopen(socket)?, None, Some(password.as_str().into())));
    }

    let limits = if access.has_small_limits { Limits::small() } else { Limits::of_service(sockets.len()) };
    let mut servers = JoinSet::new();
    for (socket, tls, password) in sockets {
        let guarded = Router::new()
            .fallback_service(router.clone())
            .layer(from_fn_with_state((access.clone(), password), guard));
        servers.spawn(Port::new(guarded, tls, limits).accept_all(access.acceptor(socket)?));
    }
    Ok(servers.join_next().await.expect("there is a listener")?)
}

/// The middleware around every handler: checks TLS, the origin and the login, contains panics, and audits changes. The
/// state has the password of a private listener.
async fn guard(
    State((access, password)): State<(Arc<Access>, Option<Arc<str>>)>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    if peer.lacks_tls {
        return (
            [(header::CONNECTION, "close")],
            error(StatusCode::BAD_REQUEST, "This port needs TLS: use https://."),
        )
            .into_response();
    }

    let cors = match access.origins.check(&request) {
        Ok(cors) => cors,
        Err(reason) => return error(StatusCode::FORBIDDEN, reason),
    };

    // An allowed CORS preflight request is answered here, without a login.
    if !cors.is_empty() && request.method() == "OPTIONS" {
        return (StatusCode::NO_CONTENT, cors).into_response();
    }

    // A small HTTP/2 body is read in advance. A stream whose body was never read is reset, and some versions of curl
    // then drop the response, such as that of a refused login.
    let Some(mut request) = buffer_small_body(request).await else {
        return error(StatusCode::REQUEST_TIMEOUT, "The body of the request did not arrive.");
    };

    let (method, uri) = (request.method().clone(), request.uri().clone());
    let authorization = request.headers().get(header::AUTHORIZATION).cloned();

    // A private listener checks its own password instead of a user's login, so it has no login that could be revoked.
    let has_login = password.is_none() && access.login.is_some();

    // An open route may be served without a login.
    let is_open = access.is_open.is_some_and(|is_open| is_open(&method, uri.path()));
    let identity = Identity(Arc::new(Sender {
        access: access.clone(),
        password,
        peer,
        authorization,
        path: uri.path().to_owned(),
        is_open,
    }));

    let caller = match identity.0.authenticate().await {
        Ok(caller) => caller,
        Err(response) => return (cors, response).into_response(),
    };

    request.extensions_mut().insert(caller.clone());
    request.extensions_mut().insert(access);
    request.extensions_mut().insert(identity.clone());

    // A panic in the handler becomes the status 500. `failpoint` lets a test plant such a panic.
    let response = panics::catch(async {
        panics::failpoint("handler");
        next.run(request).await
    })
    .await;
    let response = response
        .unwrap_or_else(|| error(StatusCode::INTERNAL_SERVER_ERROR, "Internal error: see the server's log."));

    let may_have_changed = !method.is_safe() && response.extensions().get::<ChangedNothing>().is_none();
    // A denial has its own audit event.
    if may_have_changed && response.status() != StatusCode::FORBIDDEN {
        caller.record_change(&format!("{method} {}", uri.path()), response.status());
    }

    // `watch` aborts a streamed response when the caller's login or permissions are revoked.
    let response = if has_login { revocation::watch(response, caller, identity) } else { response };
    (cors, response).into_response()
}

/// Reads a small HTTP/2 body in advance, or returns `None` if it does not arrive. HTTP/2 resets a stream whose body
/// was not read, and some versions of curl then drop the response.
async fn buffer_small_body(request: Request) -> Option<Request> {
    let size = request.body().size_hint().exact().filter(|size| (1..=SMALL_BODY_MAX as u64).contains(size));
    if request.version() != Version::HTTP_2 || size.is_none() {
        return Some(request);
    }
    let (parts, body) = request.into_parts();
    let bytes = tokio::time::timeout(SMALL_BODY_TIMEOUT, axum::body::to_bytes(body, SMALL_BODY_MAX))
        .await
        .ok()?
        .ok()?;
    Some(Request::from_parts(parts, bytes.into()))
}

/// The error body that the clients of all services understand.
pub fn error(status: StatusCode, message: &str) -> Response {
    let body = serde_json::json!({"error_code": status.as_u16(), "message": message});
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}
