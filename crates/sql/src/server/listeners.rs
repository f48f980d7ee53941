//! Serves the REST API and the PostgreSQL protocol, and tells the other servers where this one is.

use std::sync::Arc;

use http_server::Access;
use tokio::net::TcpListener;

use super::Server;
use crate::error::{Error, Result};
use crate::postgres;
use crate::script::Dialect;
use crate::settings::property_validation::STANDARD_LISTENER;
use crate::storage::table_shards::membership::{PAGE_PATH, STATUS_PATH};

impl Server {
    /// Serves the REST API on `listener`, and the PostgreSQL protocol on `postgres.listener` and `ksql.postgres.listener`, until
    /// [`Self::close`]. The servers of a service that do this share the rows of tables; one that only serves its
    /// [`Self::router`] stores all rows, creates queries without an owner, and leaves those that have one to the others.
    ///
    /// # Errors
    /// An address that cannot be bound, or an unavailable cluster.
    pub async fn listen(&self, listener: TcpListener, access: Access) -> Result<()> {
        let failed = |error: &dyn std::fmt::Display| Error::server(error.to_string());

        // The owners of queries can be checked only with the listener's access rules. `reconcile` starts the queries
        // that have waited for that at once, instead of in the next round.
        self.0.owners.set_access(&access);
        self.0.queries.reconcile();

        let sessions = Arc::<postgres::Cancellations>::default();
        for (property, dialect) in
            [(STANDARD_LISTENER, Dialect::Standard), (postgres::PROPERTY, Dialect::Ksql)]
        {
            let address = self.0.properties.get(property).unwrap_or_default();

            // The socket for standard SQL may have been bound for this server already. Otherwise a port without an
            // address is not served.
            let socket = match access.protocol_socket() {
                Some(bound) if dialect == Dialect::Standard => bound.try_clone(),
                _ if address.is_empty() => continue,
                _ => http_server::bind(address),
            };
            let socket = socket
                .and_then(TcpListener::from_std)
                .map_err(|error| failed(&format!("cannot bind {property}={address}: {error}")))?;
            let address = socket.local_addr().map_err(|error| failed(&error))?;
            tracing::info!(%address, property, "serving the PostgreSQL protocol");
            if access.has_cluster_users() && access.scheme() == "http" && !address.ip().is_loopback() {
                tracing::warn!(%address, property, "PostgreSQL clients send their passwords in clear text: serve SQL over HTTPS, which requires TLS on this port too");
            }

            let socket = access.acceptor(socket).map_err(|error| failed(&error))?;
            self.spawn(postgres::serve(
                self.clone(),
                socket,
                Arc::new(access.clone()),
                dialect,
                sessions.clone(),
            ));
        }

        let address = listener.local_addr().map_err(|error| failed(&error))?;
        let url = match self.0.properties.get("ksql.advertised.listener") {
            Some(url) => url.trim().trim_end_matches('/').to_owned(),
            None if address.ip().is_unspecified() => format!(
                "{}://{}:{}",
                access.scheme(),
                whoami::hostname().map_err(|error| failed(&error))?,
                address.port()
            ),
            None => format!("{}://{address}", access.scheme()),
        };
        let cluster_id = self.0.admin.cluster().metadata().cluster_id.clone();
        let announcement = self.0.tables.peers.advertise(
            url,
            cluster_id,
            access.peer_client().map_err(|error| failed(&error))?,
        );

        // The routes between servers need no login, because they check a secret of their own.
        let router = self.router();
        let access =
            access.open_to_all(|method, path| method == "GET" && [STATUS_PATH, PAGE_PATH].contains(&path));
        self.spawn(async move {
            if let Err(error) = http_server::serve(listener, router, access).await {
                tracing::error!(%error, "the SQL server's listener failed");
            }
        });

        // `watch` probes the other servers for as long as this one runs. The announcement in the command topic tells
        // them this server's URL, so it is written only once the listener is served.
        let (tables, state) = (self.0.tables.clone(), self.0.state.clone());
        self.spawn(async move { tables.peers.watch(&state).await });
        self.0.statements.announce(announcement).await
    }
}
