//! The server: ksqlDB's REST API over an engine that all servers of a service share.
//!
//! ```text
//! rest ──► session (a request's statements) ──► statements (the log: what changes something) ──► state (the engine, replayed)
//!              │                                                                                     │
//!              ├──► replicas (tables in memory, for pull queries)                                     └──► runner (its queries, on `streams`)
//!              └──► push (queries for one client)
//! ```
//! Invariant: a server starts whatever stands in the log. A statement that cannot be carried out is set aside and shown.

mod clients;
mod entities;
mod facts;
mod permissions;
mod push;
mod replicas;
mod rest;
mod runner;
mod scan;
mod schemas;
mod session;
mod state;
mod statements;
mod topics;

use std::path::PathBuf;
use std::sync::{Arc, PoisonError};

use client::{Admin, ClientOptions, Producer, Secured, Security};
use registry::{SchemaRegistry, Shared};

use crate::error::{Error, Result};
use crate::settings::Properties;
use clients::Clients;
use replicas::Replicas;
use runner::Queries;
use state::State;
use statements::Statements;

/// How a server is set up.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where the cluster is.
    pub client: ClientOptions,
    /// Servers of the same id share their streams, tables and queries (`ksql.service.id`).
    pub service_id: String,
    /// Where running queries keep their state.
    pub state_dir: PathBuf,
    /// Properties by ksqlDB's names, such as `ksql.streams.auto.offset.reset`, which a request can override; and the
    /// `security.protocol`, `ssl.*` and `sasl.*` settings for the cluster, which it cannot.
    pub properties: Vec<(String, String)>,
}

impl Options {
    /// The topic that stores this service's statements.
    pub fn command_topic(&self) -> String {
        format!("_ottla_sql_{}statements", self.service_id)
    }

    /// Returns a warning for each property that has no effect.
    ///
    /// # Errors
    /// An invalid or unsupported property.
    pub fn check(&self) -> Result<Vec<String>> {
        let mut options = self.clone();
        options.take_registry_client()?;
        options.take_security()?;
        options
            .properties
            .iter()
            .filter_map(|(name, value)| crate::settings::check::server(name, value).transpose())
            .collect()
    }

    /// Removes the TLS and SASL settings of Kafka clients, so that they are not shown.
    fn take_security(&mut self) -> Result<Security> {
        let mut security = Security::default();
        for (name, value) in self
            .properties
            .extract_if(.., |(name, _)| Security::is_setting(crate::settings::check::bare(name)))
        {
            security
                .set(crate::settings::check::bare(&name), &value)
                .map_err(|error| Error::statement(error.to_string()))?;
        }
        Ok(security)
    }

    /// Removes the registry's settings, so that its credentials are neither shown nor stored with statements.
    fn take_registry_client(&mut self) -> Result<Option<formats::RegistryClient>> {
        const PREFIX: &str = "ksql.schema.registry.";
        let taken = self.properties.extract_if(.., |(name, _)| {
            name.strip_prefix(PREFIX).is_some_and(|name| {
                formats::RegistryClient::SETTINGS.contains(&name) || name.starts_with("ssl.")
            })
        });
        let settings: std::collections::BTreeMap<_, _> = taken
            .filter(|(name, value)| !value.is_empty() || name.ends_with(".algorithm"))
            .map(|(name, value)| (name["ksql.".len()..].to_owned(), value))
            .collect();
        (!settings.is_empty())
            .then(|| formats::RegistryClient::from_properties(&settings))
            .transpose()
            .map_err(schemas::failed)
    }

    /// ksqlDB's defaults.
    pub fn new(client: ClientOptions) -> Self {
        Self {
            client,
            service_id: "default_".to_owned(),
            state_dir: std::env::temp_dir().join("ottla-sql"),
            properties: Vec::new(),
        }
    }
}

struct Inner {
    options: Secured<Options>,
    client: Secured,
    properties: Properties,
    cluster_id: String,
    admin: Admin,
    producer: Producer,
    registry: schemas::Registry,
    state: Shared<State>,
    statements: Statements,
    replicas: Replicas,
    queries: Queries,
    clients: Clients,
}

/// A running server; clones are the same one.
#[derive(Clone)]
pub struct Server(Arc<Inner>);

impl Server {
    /// Replays the log and starts the queries. Lives on the current runtime.
    ///
    /// # Errors
    /// When the cluster does not answer.
    pub async fn open(options: Options, registry: SchemaRegistry) -> Result<Self> {
        Self::start(options, schemas::Registry::Embedded(registry)).await
    }

    /// Like [`Self::open`], with the schema registry of the property `ksql.schema.registry.url`, if any.
    ///
    /// # Errors
    /// An invalid property, or an unavailable cluster.
    pub async fn connect(options: Options) -> Result<Self> {
        Self::start(options, schemas::Registry::Absent).await
    }

    async fn start(mut options: Options, mut registry: schemas::Registry) -> Result<Self> {
        if let Some(client) = options.take_registry_client()? {
            registry = schemas::Registry::Remote(client);
        }
        options.check()?.iter().for_each(|warning| tracing::warn!("{warning}"));
        let options = options.take_security()?.attach(options);
        let client = client_of(&options);
        let admin = client.clone().admin().await.map_err(unreachable)?;
        let cluster_id = admin.describe_cluster().await.map_err(unreachable)?.cluster_id;
        let producer = client.producer().build().await.map_err(unreachable)?;
        let mut properties = Properties::default();
        properties.overlay(options.properties.clone());
        let state = Shared::new(std::sync::RwLock::new(State::new(registry.schemas(), properties.clone())));
        let statements = Statements::open(&options, state.clone()).await?;
        let replicas = Replicas::start(&client).await.map_err(unreachable)?;
        let queries = Queries::start(&options, state.clone(), replicas.clone());
        let inner = Inner {
            options,
            client,
            properties,
            cluster_id,
            admin,
            producer,
            registry,
            state,
            statements,
            replicas,
            queries,
            clients: Clients::default(),
        };
        let server = Self(Arc::new(inner));
        server.clear_abandoned_queries();
        Ok(server)
    }

    #[cfg(test)]
    pub(crate) fn snapshot(&self) -> crate::engine::Engine {
        self.read(|state| state.engine.clone())
    }

    /// Its REST API.
    pub fn router(&self) -> axum::Router {
        rest::router(self.clone())
    }

    /// Ends the queries that run here; other servers take their parts over.
    pub async fn close(&self) {
        self.0.queries.close().await;
    }

    fn read<T>(&self, ask: impl FnOnce(&State) -> T) -> T {
        ask(&self.0.state.read().unwrap_or_else(PoisonError::into_inner))
    }
}

fn client_of(options: &Secured<Options>) -> Secured {
    options.security.attach(options.client.clone())
}

fn unreachable(error: client::Error) -> Error {
    Error::server(error.to_string())
}
