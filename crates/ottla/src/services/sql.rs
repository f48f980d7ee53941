//! The SQL server as a service, configured like `ksql-server.properties`.

use std::path::PathBuf;

use base::config::Properties;
use http_server::Access;
use service_runtime::supervisor::{Service, Step};
use sql::{Options, Server};

use super::{Context, Kind};
use crate::error::ServiceError;

pub const KIND: Kind = Kind {
    name: "sql",
    title: "SQL",
    port: 8088,
    client_prefix: "",
    access: super::confluent_access,
    acts_as_user: false,
    memory_weight: 4,
    writable,
    build,
};

/// Returns the directory that SQL may change. The server keeps its tables among the temporary files if it cannot use
/// its state directory.
fn writable(context: &Context, properties: &Properties) -> Option<Vec<PathBuf>> {
    let configured = properties.get("state.dir").or_else(|| properties.get("ksql.streams.state.dir"));
    let state = configured.map_or_else(|| context.sql_state(), PathBuf::from);
    let is_usable = std::fs::create_dir_all(&state).is_ok()
        && rustix::fs::access(&state, rustix::fs::Access::WRITE_OK).is_ok();
    Some(vec![if is_usable { state } else { std::env::temp_dir() }])
}

/// Binds the port for standard SQL, so that its first client can start the service. The default leaves 5432 to PostgreSQL.
#[cfg(feature = "analytics")]
pub(super) fn bind_postgres(
    context: &mut Context,
    properties: &Properties,
    access: Access,
) -> std::io::Result<Access> {
    use http_server::bind;
    let socket = match properties.get("postgres.listener") {
        Some(address) if !address.is_empty() => bind(address).map_err(|error| {
            std::io::Error::other(format!("cannot bind postgres.listener={address}: {error}"))
        })?,
        None if context.opens_postgres => bind(&context.addresses.with_port(8432)).or_else(|error| {
            tracing::warn!("Standard SQL uses another port: {error}");
            bind(&context.addresses.with_port(0))
        })?,
        _ => return Ok(access),
    };

    let [name, title, scheme] = ["postgres", "PostgreSQL port", "postgresql"].map(str::to_owned);
    context.bound.push(super::Bound {
        name,
        title,
        scheme,
        address: socket.local_addr()?,
        host: None,
        private: None,
    });
    Ok(access.with_protocol_socket(socket))
}

struct Sql {
    options: Options,
    client: client::Secured,
    access: Access,
    is_only: bool,
}

/// Builds the SQL service from its `properties`, with defaults from the node's `context`. `access` has the TLS and
/// login rules of its listener.
fn build(
    context: &Context,
    mut properties: Properties,
    access: Access,
) -> Result<Box<dyn Service>, ServiceError> {
    let client = super::take_client(context, &mut properties, KIND.client_prefix)?;
    let mut options = Options::new(client.options.clone());
    options.properties.extend(client.security.properties().clone());
    options.state_dir = context.sql_state();

    // Only an HTTPS listener has a host of its own. It must be advertised, because the certificate may lack the
    // address.
    let has_host = context.bound(KIND.name).is_some_and(|bound| bound.host.is_some());
    let memory = crate::memory_limit::total().map(|total| total.min(crate::allocator::limit()));

    // A default of `None` is not set. `is_only` means that these are the only services of the cluster. Pull queries
    // get an eighth of the memory.
    let defaults = [
        ("ksql.query.pull.shared.memory.bytes", memory.map(|bytes| (bytes / 8).to_string())),
        ("ksql.advertised.listener", context.public_url(KIND.name).filter(|_| has_host)),
        ("ksql.streams.auto.offset.reset", Some("earliest".to_owned())),
        ("ksql.streams.processing.guarantee", context.is_only.then(|| "exactly_once_v2".to_owned())),
        // After a crash, queries wait this long for their previous group members to expire.
        ("ksql.streams.session.timeout.ms", context.is_only.then(|| "10000".to_owned())),
        ("ksql.schema.registry.url", context.url("registry")),
        ("ksql.connect.url", context.url("connect")),
    ];

    for (name, value) in defaults {
        // A Streams setting may also be given without `ksql.streams.`, and the default must not compete with that
        // form.
        let is_set_without_prefix = properties.contains_key(name.trim_start_matches("ksql.streams."));
        if let Some(value) = value
            && !is_set_without_prefix
        {
            properties.entry(name.to_owned()).or_insert(value);
        }
    }

    if let Some(id) = properties.get("ksql.service.id") {
        options.service_id.clone_from(id);
    }
    options.properties.extend(properties);
    options.check().map_err(|error| ServiceError::Failed(error.to_string()))?;
    Ok(Box::new(Sql { options, client, access, is_only: context.is_only }))
}

impl Service for Sql {
    fn access(&self) -> &Access {
        &self.access
    }

    fn has_work(&self) -> Step<'_, bool> {
        Box::pin(async {
            let needs_start = |(name, _): &(String, String)| {
                ["ksql.postgres.listener", "ksql.queries.file"].contains(&name.as_str())
            };
            !self.is_only
                || self.options.properties.iter().any(needs_start)
                || super::topic_exists(&self.client, &self.options.command_topic()).await
        })
    }

    fn work_topics(&self) -> Option<(&client::Secured, Vec<String>)> {
        Some((&self.client, vec![self.options.command_topic()]))
    }

    fn start(&self, listener: tokio::net::TcpListener) -> Step<'_, Result<Step<'static, ()>, String>> {
        Box::pin(async {
            let server = Server::connect(self.options.clone()).await.map_err(|error| error.to_string())?;
            if let Err(error) = server.listen(listener, self.access.clone()).await {
                server.close().await;
                return Err(error.to_string());
            }

            let watched = server.clone();
            super::process::report_findings(move || watched.findings());
            Ok(Box::pin(async move { server.close().await }) as Step<'static, ()>)
        })
    }
}
