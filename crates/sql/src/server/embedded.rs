//! A schema registry and a SQL server embedded in a node's process.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use axum::handler::Handler;
use axum::response::IntoResponse;
use client::ClientOptions;
use http_server::Access;
use registry::SchemaRegistry;
use tokio::net::TcpListener;

use crate::error::{Error, Result};
use crate::server::{Options, Server};

/// The running services and their addresses.
#[derive(Clone)]
pub struct Beside {
    /// The SQL server's address.
    pub sql: SocketAddr,
    /// The schema registry's address.
    pub registry: SocketAddr,
    pub(crate) server: Server,
}

impl Beside {
    /// Stops the queries. Call it before the cluster shuts down.
    pub async fn close(&self) {
        self.server.close().await;
    }
}

async fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr, Access)> {
    let bind_error = |error: std::io::Error| Error::server(format!("cannot bind {address}: {error}"));
    base::platform::check_port_is_free(address).map_err(bind_error)?;
    let listener = TcpListener::bind(address).await.map_err(bind_error)?;
    let address = listener.local_addr().map_err(bind_error)?;
    Ok((listener, address, Access::default().local_names_only(address.ip().is_loopback())))
}

/// Starts both services on these addresses, for the cluster at `cluster`. Queries keep their state in
/// `folder`. The services stop with the Tokio runtime.
///
/// # Errors
/// The cluster is unreachable, or an address is in use.
pub async fn beside_node(
    cluster: &str,
    folder: &Path,
    sql: SocketAddr,
    registry: SocketAddr,
) -> Result<Beside> {
    beside_node_with(cluster, folder, sql, registry, &[]).await
}

/// Like [`beside_node`], with server properties under ksqlDB's names. `cluster` is the bootstrap address, `folder` is
/// the state directory, and `sql` and `registry` are the addresses to listen on.
///
/// # Errors
/// Those of [`beside_node`].
pub async fn beside_node_with(
    cluster: &str,
    folder: &Path,
    sql: SocketAddr,
    registry: SocketAddr,
    properties: &[(String, String)],
) -> Result<Beside> {
    let client = ClientOptions::new(cluster);
    let opened = SchemaRegistry::open(registry::Options::new(client.clone())).await;
    let schemas = opened.map_err(|error| Error::server(error.message))?;
    let (listener, registry, access) = bind(registry).await?;
    tokio::spawn(http_server::serve(listener, registry::router(schemas.clone()), access));

    let mut options = Options::new(client);
    options.state_dir = folder.to_owned();
    // In local development, queries should include existing records.
    options.properties = vec![("ksql.streams.auto.offset.reset".to_owned(), "earliest".to_owned())];

    // The embedded registry is used directly, so a property that names its URL is left out.
    let own = [format!("http://{registry}"), format!("http://localhost:{}", registry.port())];
    let is_own_registry = |name: &str, url: &str| {
        name == "ksql.schema.registry.url" && own.iter().any(|own| own == url.trim_end_matches('/'))
    };
    options
        .properties
        .extend(properties.iter().filter(|(name, value)| !is_own_registry(name, value)).cloned());
    if let Some((_, id)) = properties.iter().rfind(|(name, _)| name == "ksql.service.id") {
        options.service_id.clone_from(id);
    }

    let server = Server::open(options, schemas).await?;
    let (listener, sql, access) = bind(sql).await?;
    server.listen(listener, access).await?;
    Ok(Beside { sql, registry, server })
}

/// Starts a schema registry when its first client connects. Its topic is not created before then.
///
/// # Errors
/// The listener fails.
pub async fn registry_on_demand(cluster: &str, listener: std::net::TcpListener) -> std::io::Result<()> {
    listener.set_nonblocking(true)?;
    let client = ClientOptions::new(cluster);
    let routes = Arc::new(tokio::sync::OnceCell::new());
    let answer = move |request: axum::extract::Request| async move {
        let open =
            || async { SchemaRegistry::open(registry::Options::new(client)).await.map(registry::router) };
        match routes.get_or_try_init(open).await {
            Ok(routes) => axum::routing::any_service(routes.clone()).call(request, ()).await,
            Err(error) => (axum::http::StatusCode::SERVICE_UNAVAILABLE, error.message).into_response(),
        }
    };
    http_server::serve(
        TcpListener::from_std(listener)?,
        axum::Router::new().fallback(answer),
        Access::default(),
    )
    .await
}
