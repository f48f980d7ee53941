//! The HTTP server.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::serve::ListenerExt;
use tokio::net::TcpListener;

use super::Access;
use crate::panics;

/// Binds `http://HOST:PORT` or `HOST:PORT` in non-blocking mode. An empty host means all interfaces.
///
/// # Errors
/// An invalid or taken address.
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
            // The first includes IPv4 where the system has both.
            vec![([0_u16; 8], port).into(), ([0_u8; 4], port).into()]
        } else {
            (host, port).to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6).into_iter().collect()
        };
    let listener = std::net::TcpListener::bind(&*addresses)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Serves HTTP/1 and HTTP/2 until the future is dropped. A handler that panics responds with status 500.
///
/// # Errors
/// An error of the socket.
pub async fn serve(listener: TcpListener, router: Router, access: Access) -> io::Result<()> {
    let router = Router::new().fallback_service(router).layer(from_fn_with_state(Arc::new(access), guard));
    // Streamed rows must not wait for the acknowledgement of their header.
    axum::serve(listener.tap_io(|stream| drop(stream.set_nodelay(true))), router).await
}

async fn guard(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    let cors = match access.check(&request) {
        Ok(cors) => cors,
        Err(reason) => return error(StatusCode::FORBIDDEN, reason),
    };
    if !cors.is_empty() && request.method() == "OPTIONS" {
        return (StatusCode::NO_CONTENT, cors).into_response();
    }
    let response = panics::catch(async {
        panics::failpoint("handler");
        next.run(request).await
    })
    .await;
    (
        cors,
        response.unwrap_or_else(|| {
            error(StatusCode::INTERNAL_SERVER_ERROR, "Internal error: see the server's log.")
        }),
    )
        .into_response()
}

/// The error body that the clients of all services understand.
pub(crate) fn error(status: StatusCode, message: &str) -> Response {
    let body = serde_json::json!({"error_code": status.as_u16(), "message": message});
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}
