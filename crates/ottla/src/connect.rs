//! `ottla connect`: a node with an embedded Kafka Connect worker, for development. Also dispatches to the
//! workers and subcommands of `kafka_tools::connect`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use base::config::{Properties, properties};
use base::sync::Mutex;
use connect::rest::Levels;
use http_server::Method;
use serde_json::{Value as Json, json};

use crate::arguments::ServerArguments;
use crate::error::{CommandError, SettingsError, UsageError};
use crate::node::{Settings, logging, start_with_services};

/// Runs the subcommand that the first argument names.
pub fn run(name: &str, arguments: &[String]) -> ExitCode {
    if let ("connect", [word, rest @ ..]) = (name, arguments)
        && word == "new"
    {
        return crate::exit_code(new_plugin(rest));
    }

    // Subcommands that only inspect files do not log.
    let only_inspects = name == "connect"
        && arguments.first().is_some_and(|word| ["validate", "preview", "--help"].contains(&&**word));
    if !only_inspects {
        logging::start();
    }
    if name != "connect" || only_inspects {
        let levels = Arc::new(LogLevels::default());
        return ExitCode::from(kafka_tools::connect::run(name, arguments, connectors::PLUGINS, levels));
    }
    crate::exit_code(with_node(arguments))
}

/// Runs `ottla connect new`, which generates a connector project.
fn new_plugin(arguments: &[String]) -> Result<(), CommandError> {
    let (is_rust, arguments): (Vec<_>, Vec<_>) =
        arguments.iter().map(String::as_str).partition(|word| *word == "--rust");
    let [kind @ ("source" | "sink"), directory] = arguments[..] else {
        return Err(UsageError::ConnectNew.into());
    };

    let (path, is_source) = (Path::new(directory), kind == "source");
    let (class, file, next) = match is_rust.is_empty() {
        true => (
            connect::external::generate(path, is_source),
            "connector.py",
            "Test it there with: python3 -m unittest",
        ),
        false => (
            connect::external::generate_rust(path, is_source),
            "src/main.rs",
            "Test and build it there with: cargo test && cargo build --release",
        ),
    };
    println!("Created the connector {} in {directory}/{file}. {next}", class?);
    Ok(())
}

/// The arguments of `ottla connect`.
#[derive(Debug, Default)]
struct Arguments {
    /// `--override name=value`, for the node.
    node: ServerArguments,
    /// `--worker name=value`, for the worker.
    worker: Properties,
    files: Vec<String>,
}

impl Arguments {
    fn parse(arguments: &[String]) -> Result<Self, CommandError> {
        let (mut parsed, mut rest) = (Self::default(), arguments.iter());
        while let Some(argument) = rest.next() {
            let mut value = || rest.next().ok_or_else(|| UsageError::MissingValue(argument.clone()));
            match argument.as_str() {
                "--override" => parsed.node.overrides.push(value()?.clone()),
                "--worker" => {
                    let (name, value) =
                        properties::parse_override(value()?).map_err(SettingsError::Config)?;
                    parsed.worker.insert(name, value);
                }
                flag if flag.starts_with('-') => {
                    return Err(UsageError::UnknownConnectOption(flag.to_owned()).into());
                }
                file => parsed.files.push(file.to_owned()),
            }
        }
        Ok(parsed)
    }
}

/// Submits the connectors to the `ottla` that runs on this machine, or else to a node that is started for them.
fn with_node(arguments: &[String]) -> Result<(), CommandError> {
    // `node` has the arguments for the node, and `worker` the settings for Connect. A running `ottla` is reused only
    // without overrides and worker settings, because it could not apply them. It must listen on the default address,
    // 127.0.0.1:9092, and have a Connect service, whose URL `local_service` returns.
    let Arguments { node, worker, files } = Arguments::parse(arguments)?;
    if node.overrides.is_empty()
        && worker.is_empty()
        && crate::sql::listens(crate::sql::KAFKA)
        && let Some(url) = commands::local_service(operations::Service::Connect)
    {
        submit(&url, &files)?;
        println!("Kafka Connect is already running on {url}; connectors submitted: {}", files.len());
        return Ok(());
    }

    let mut settings = Settings::of(&node)?;
    settings.services.add_connect(worker);

    // Connect forgets these connectors when it stops, unless it already has stored ones.
    settings.services.transient_connectors = true;
    let (node, services) = start_with_services(settings)?;
    let url = services.context.url("connect").expect("it was added");

    if let Err(error) = submit(&url, &files) {
        // The services stop before the node that they use.
        drop(services);
        node.stop();
        return Err(error);
    }

    println!(
        "Ottla {}, Apache Kafka on {} with Kafka Connect on {}; data in {}",
        env!("CARGO_PKG_VERSION"),
        node.address(),
        services.context.public_url("connect").expect("it was added"),
        node.data()
    );
    services.print_addresses();
    node.run_until_stopped(services);
    Ok(())
}

/// Creates or updates the connector of each file.
fn submit(url: &str, files: &[String]) -> Result<(), CommandError> {
    let client = http_server::client();
    let failed = |error| CommandError::ConnectRequest(http_server::describe(error));
    let request = async |method, path: &str, body: String| {
        let response = client
            .request(method, format!("{url}/connectors{path}"))
            .header("content-type", "application/json")
            .body(body)
            .send()
            .await
            .map_err(failed)?;
        let status = response.status();

        // A body that is not JSON becomes null, and an error is then described by its status.
        let body: Json = serde_json::from_slice(&response.bytes().await.map_err(failed)?).unwrap_or_default();
        if status.is_success() {
            Ok(body)
        } else {
            let message = body["message"].as_str().map_or_else(|| status.to_string(), str::to_owned);
            Err(CommandError::ConnectRequest(message))
        }
    };

    crate::sql::runtime()?.block_on(async {
        let existing = request(Method::GET, "", String::new()).await?;
        for file in files {
            let connector = connect::files::read_connector(Path::new(file))?;
            let exists = existing.as_array().is_some_and(|names| names.contains(&json!(connector.name)));

            // The initial state applies only to a new connector. An existing one gets the new config and keeps its
            // state.
            let result = if exists {
                let path = format!("/{}/config", http_server::encode_segment(&connector.name));
                request(Method::PUT, &path, json!(connector.config).to_string()).await
            } else {
                let state = connector.initial_state.as_deref().unwrap_or("RUNNING").to_uppercase();
                let body =
                    json!({"name": connector.name, "config": connector.config, "initial_state": state});
                request(Method::POST, "", body.to_string()).await
            };
            result.map_err(|source| CommandError::SubmitConnector {
                file: file.clone(),
                source: Box::new(source),
            })?;
        }
        Ok(())
    })
}

/// The log level of each logger, as Connect's `/admin/loggers` reads and sets it.
pub struct LogLevels(Mutex<BTreeMap<&'static str, &'static str>>);

const LOGGERS: [&str; 5] = ["root", "client", "connect", "connectors", "ottla"];
const LEVELS: [&str; 6] = ["DEBUG", "ERROR", "FATAL", "INFO", "TRACE", "WARN"];

impl Default for LogLevels {
    fn default() -> Self {
        Self(Mutex::new(BTreeMap::from([("root", "INFO")])))
    }
}

impl Levels for LogLevels {
    fn all(&self) -> BTreeMap<String, String> {
        let levels = self.0.lock();
        levels.iter().map(|(logger, level)| ((*logger).to_owned(), (*level).to_owned())).collect()
    }

    fn set(&self, logger: &str, level: &str) -> Vec<String> {
        // ALL and OFF map to the most and least verbose supported levels.
        let level = match level {
            "ALL" => "TRACE",
            "OFF" => "FATAL",
            level => level,
        };

        let known = |names: &[&'static str], name: &str| names.iter().copied().find(|known| *known == name);
        let (Some(logger), Some(level)) = (known(&LOGGERS, logger), known(&LEVELS, level)) else {
            return Vec::new();
        };

        let mut levels = self.0.lock();
        if levels.insert(logger, level) == Some(level) {
            return Vec::new();
        }
        logging::follow(&levels);
        vec![logger.to_owned()]
    }
}
