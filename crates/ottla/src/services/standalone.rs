//! `ottla registry`, `ottla sql server`, `ottla proxy` and `ottla console`: services without a node, for any Kafka cluster. A failed start ends the process.

use std::path::Path;

use base::config::Properties;
use base::config::node::DATA;

use super::{Context, Kind, registry, sql, web};
use crate::error::{CommandError, ServiceError, SettingsError, UsageError};

/// Runs `ottla registry [FILE | HOST:PORT] [--listen HOST:PORT] [--set NAME=VALUE]…`.
///
/// # Errors
/// Why it cannot start.
pub fn registry(arguments: &[String]) -> Result<(), CommandError> {
    let (properties, _) = parse(arguments, "kafkastore.bootstrap.servers", registry::KIND.port)?;
    run(vec![(&registry::KIND, properties)])
}

/// Runs `ottla sql server`, with a registry of its own unless `ksql.schema.registry.url` names another.
///
/// # Errors
/// Why it cannot start.
pub fn sql(arguments: &[String]) -> Result<(), CommandError> {
    let (properties, registry_address) = parse(arguments, "bootstrap.servers", sql::KIND.port)?;

    let mut services = Vec::new();
    if registry_address.is_some() || !properties.contains_key("ksql.schema.registry.url") {
        let client =
            super::take_client(&Context::new("", DATA, false), &mut properties.clone(), "")?.security;
        let options = properties
            .iter()
            .filter(|(name, value)| client::ClientOptions::new("").set(name, value) == Ok(true));
        let client = options
            .chain(client.properties())
            .map(|(name, value)| (format!("kafkastore.{name}"), value.clone()));
        // The registry needs the same login as SQL.
        let login = properties.clone().into_iter().filter(|(name, _)| http_server::Access::is_setting(name));
        services.push((
            &registry::KIND,
            client
                .chain(login)
                .chain(registry_address.map(|address| ("listeners".to_owned(), address)))
                .collect(),
        ));
    }
    services.push((&sql::KIND, properties));
    run(services)
}

/// Runs `ottla console` or `ottla proxy`.
///
/// # Errors
/// Why it cannot start.
pub fn web(name: &str, properties: Properties) -> Result<(), CommandError> {
    run(vec![(if name == web::PROXY.name { &web::PROXY } else { &web::CONSOLE }, properties)])
}

/// Parses the command line of a service. Returns the properties and the value of `--registry`. `servers_key` is the
/// service's setting for bootstrap servers, which a bare argument sets unless it names a file.
fn parse(
    arguments: &[String],
    servers_key: &str,
    default_port: u16,
) -> Result<(Properties, Option<String>), CommandError> {
    let mut properties = Properties::new();
    let mut overrides = Vec::new();
    let mut registry = None;

    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let mut address = || rest.next().cloned().ok_or_else(|| UsageError::MissingAddress(argument.clone()));
        match argument.as_str() {
            "--listen" => overrides.push(("listeners".to_owned(), address()?)),

            // The default port tells which service this is. Only the SQL server takes `--registry`.
            "--registry" if default_port == sql::KIND.port => registry = Some(address()?),
            "--set" => {
                let (name, value) =
                    rest.next().and_then(|pair| pair.split_once('=')).ok_or(UsageError::MissingSetting)?;
                overrides.push((name.to_owned(), value.to_owned()));
            }
            flag if flag.starts_with('-') => {
                return Err(UsageError::UnknownServiceOption(flag.to_owned()).into());
            }
            file if file.ends_with(".properties") || Path::new(file).is_file() => {
                properties.extend(crate::node::read(Path::new(file))?)
            }
            servers => overrides.push((servers_key.to_owned(), servers.to_owned())),
        }
    }
    properties.extend(overrides);

    // References such as `${file:…}` are replaced by their values, and the providers' own settings are then dropped.
    if properties.contains_key(security::config_providers::SETTING) {
        properties = security::config_providers::resolve_file(&properties, net::system::SYSTEM)
            .map_err(SettingsError::Provider)?;
        properties.retain(|name, _| !name.starts_with(security::config_providers::SETTING));
    }

    // Beside a node, a default port that is taken is replaced by a free one. Here it is an error.
    if !properties.contains_key("listeners") {
        http_server::bind(&format!("127.0.0.1:{default_port}"))
            .map_err(|source| ServiceError::Bind { port: default_port, source })?;
    }
    Ok((properties, registry))
}

/// Runs services in this process until a signal ends it, and then stops them in reverse order.
fn run(services: Vec<(&'static Kind, Properties)>) -> Result<(), CommandError> {
    crate::node::logging::start();
    crate::node::open_file_limit::raise();

    // `false`: the cluster may have other services than these. With several services here, each may have to send
    // requests to another, which is what `has_companions` says.
    let mut context = Context::new("127.0.0.1:9092", DATA, false);
    context.has_companions = services.len() > 1;
    let cluster = services
        .iter()
        .flat_map(|(_, properties)| properties)
        .find(|(name, _)| name.ends_with("bootstrap.servers"))
        .map_or("127.0.0.1:9092", |(_, servers)| servers)
        .to_owned();

    let prepared = services
        .into_iter()
        .map(|(kind, properties)| context.prepare(kind, properties))
        .collect::<Result<Vec<_>, _>>()?;
    // SQL's workers can all be blocked while a statement waits for the registry, so they share no runtime.
    let runtimes = prepared.iter().map(|_| crate::sql::runtime()).collect::<Result<Vec<_>, _>>()?;

    let serve = || -> Result<(), ServiceError> {
        let mut running = Vec::new();

        // Starting a service returns a future that stops it when awaited.
        for ((listener, service), runtime) in prepared.into_iter().zip(&runtimes) {
            let stop = runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).map_err(ServiceError::Io)?;
                service.start(listener).await.map_err(ServiceError::Failed)
            })?;
            running.push((stop, runtime));
        }

        let addresses: String = context
            .bound
            .iter()
            .rev()
            .map(|super::Bound { title, scheme, address, .. }| {
                format!("{} on {scheme}://{address}, ", title.replace("Schema", "schema"))
            })
            .collect();
        println!("{addresses}cluster {cluster}");

        runtimes[0].block_on(kafka_tools::connect::shutdown_signal());
        for (stop, runtime) in running.into_iter().rev() {
            let stopped = async { tokio::time::timeout(std::time::Duration::from_secs(30), stop).await };
            runtime.block_on(stopped).map_err(|_| ServiceError::StopTimeout)?;
        }
        Ok(())
    };

    let result = serve();

    // The process is about to exit, so tasks that are still running are not waited for.
    runtimes.into_iter().for_each(tokio::runtime::Runtime::shutdown_background);
    Ok(result?)
}
