//! A Connect worker as a service.

mod variables;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::config::Properties;
use client::Secured;
use connect::path_policy;
use connect::standalone::Surroundings;
use http_server::Access;
use service_runtime::supervisor::{Service, Step};

use super::{Context, Kind};
use crate::connect::LogLevels;
use crate::error::ServiceError;

pub const KIND: Kind = Kind {
    name: "connect",
    title: "Kafka Connect",
    port: 8083,
    client_prefix: "",
    access,
    acts_as_user: false,
    memory_weight: 3,
    writable,
    build,
};

fn access(properties: &Properties) -> Result<http_server::Settings, ServiceError> {
    connect::rest::access_settings(properties).map_err(|error| ServiceError::Failed(error.to_string()))
}

/// Returns the paths that Connect may change. Without `connector.allowed.paths` that is all of them: connectors may
/// then create files beside the denied ones, and the kernel cannot tell the two apart.
fn writable(context: &Context, properties: &Properties) -> Option<Vec<PathBuf>> {
    let allowed = properties.get("connector.allowed.paths")?.split(',').map(str::trim);
    let mut paths: Vec<_> = allowed.filter(|path| !path.is_empty()).map(PathBuf::from).collect();
    if paths.is_empty() {
        return None;
    }

    // The first call of `presets` writes to the data directory. If that fails, so does the start of the service.
    let presets = kafka_tools::connect::presets("", &context.data).unwrap_or_default();
    let offsets =
        [properties, &presets].into_iter().find_map(|settings| settings.get("offset.storage.file.filename"));
    paths.extend(offsets.map(PathBuf::from).filter(|file| context.transient_connectors || file.exists()));
    paths.push(std::env::temp_dir());
    Some(paths)
}

const CONFIG_TOPIC: &str = "_ottla_connect_configs";

/// The defaults of a worker that stores its state in topics.
const STORAGE: [(&str, &str); 9] = [
    ("config.storage.topic", CONFIG_TOPIC),
    ("config.storage.replication.factor", "-1"),
    ("offset.storage.topic", "_ottla_connect_offsets"),
    ("offset.storage.partitions", "1"),
    ("offset.storage.replication.factor", "-1"),
    ("status.storage.topic", "_ottla_connect_status"),
    ("status.storage.partitions", "1"),
    ("status.storage.replication.factor", "-1"),
    ("consumer.isolation.level", "read_committed"),
];

struct Connect {
    client: Secured,
    data: PathBuf,
    properties: Properties,
    access: Access,
    is_transient: bool,
}

/// Builds the Connect service from its `properties`, with defaults from the node's `context`. `access` has the TLS and
/// login rules of its listener.
fn build(
    context: &Context,
    mut properties: Properties,
    access: Access,
) -> Result<Box<dyn Service>, ServiceError> {
    if let Some(url) = context.url("registry") {
        properties.entry("schema.registry.url".to_owned()).or_insert(url);
    }

    // `host` is set only for an HTTPS listener. Other workers must use that name, because the certificate may lack the
    // address.
    if let Some(host) = context.bound(KIND.name).and_then(|bound| bound.host.clone()) {
        properties.entry("rest.advertised.host.name".to_owned()).or_insert(host);
    }

    // `is_only` means that these are the only services of the cluster. Otherwise the workers of several nodes share a
    // group.
    if !context.is_only {
        properties.entry("group.id".to_owned()).or_insert_with(|| "ottla-connect".to_owned());
        // In a configured cluster, connectors read files and the environment only if the operator says so.
        properties.entry("config.providers".to_owned()).or_default();
    }

    // If the node has users or TLS, connectors are denied access to the node's own files.
    if context.users.is_some() || !context.https.is_empty() {
        path_policy::deny(files_of_node(context));
    }

    // The worker's own settings override those of the node's client. `take_client` gets a copy, because it removes
    // what it reads and the worker needs these settings too.
    let properties: Properties = context.client.clone().into_iter().chain(properties).collect();
    Ok(Box::new(Connect {
        client: super::take_client(context, &mut properties.clone(), "")?,
        data: context.data.clone(),
        properties,
        access,
        is_transient: context.transient_connectors,
    }))
}

/// Returns the paths of a secured node's keys, configuration and data, which connectors must not touch.
fn files_of_node(context: &Context) -> Vec<PathBuf> {
    let mut files: Vec<_> =
        context.arguments.iter().map(PathBuf::from).filter(|path| path.is_file()).collect();
    let configs: Vec<_> =
        files.iter().filter_map(|file| connect::files::read_properties(file).ok()).collect();

    for settings in configs.iter().chain([&context.client, &context.https]) {
        files.extend(
            path_policy::key_files(settings).iter().filter_map(|key| key.parent().map(Path::to_owned)),
        );
        let is_file =
            |name: &str| name.ends_with("ssl.truststore.location") || name == "ottla.audit.log.file";
        files.extend(
            settings
                .iter()
                .filter(|(name, file)| is_file(name) && !file.is_empty())
                .map(|(_, file)| file.into()),
        );
    }

    let cluster =
        context.data.parent().filter(|directory| kafka_tools::cluster::admin_file(directory).is_some());
    files.extend(cluster.filter(|_| context.data.ends_with("services")).map(Path::to_owned));
    files.extend([context.data.clone(), context.sql_state()]);
    files.extend(crate::procfs::own_program());
    files
}

impl Service for Connect {
    fn access(&self) -> &Access {
        &self.access
    }

    fn has_work(&self) -> Step<'_, bool> {
        let topic = self.properties.get("config.storage.topic").map_or(CONFIG_TOPIC, String::as_str);
        Box::pin(async {
            self.properties.contains_key("group.id") || super::topic_exists(&self.client, topic).await
        })
    }

    fn work_topics(&self) -> Option<(&Secured, Vec<String>)> {
        let settings = STORAGE.iter().filter(|(name, _)| name.ends_with(".topic"));
        let topics =
            settings.map(|&(name, default)| self.properties.get(name).map_or(default, String::as_str));
        Some((&self.client, topics.map(str::to_owned).collect()))
    }

    fn start(&self, listener: tokio::net::TcpListener) -> Step<'_, Result<Step<'static, ()>, String>> {
        Box::pin(async {
            let mut properties =
                kafka_tools::connect::presets(&self.client.bootstrap_servers.join(","), &self.data)?;
            if !self.is_transient || self.has_work().await {
                properties.extend(STORAGE.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }
            let properties = variables::apply(properties, &variables::read(), &self.properties);

            let surroundings = Surroundings {
                plugins: connectors::PLUGINS,
                providers: None,
                levels: Arc::new(LogLevels::default()),
            };
            let worker = connect::embedded::start(&properties, surroundings, listener, self.access.clone())
                .await
                .map_err(|error| error.to_string())?;

            let herder = worker.herder.clone();
            super::process::report_findings(move || herder.findings());
            Ok(Box::pin(worker.stop()) as Step<'static, ()>)
        })
    }
}
