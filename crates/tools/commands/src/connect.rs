//! The Kafka Connect workers, and the commands that check connector configurations.
//!
//! ```text
//! connect-standalone WORKER.properties [CONNECTOR.json …]      a standalone worker
//! connect-distributed WORKER.properties                        a worker of a distributed cluster
//! connect-mirror-maker MM2.properties                          a worker for each flow between clusters
//! ottla connect validate FILE …                                reports errors in configurations
//! ottla connect preview FILE                                   shows the first records that a connector would move
//! ```
//! A worker ends on SIGTERM or SIGINT, and its connectors with it.

mod mirror_maker;
mod preview;
mod validate;

use std::path::Path;
use std::sync::Arc;

use connect::files::{read_connector, read_properties};
use connect::rest::Levels;
use connect::standalone::{self, Surroundings, Worker};
use connect::{Plugin, Properties, distributed};
use terminal::configuration::block_on;
pub use terminal::configuration::shutdown_signal;
use terminal::console::Console;
use terminal::failure::{Failure, Result, end, usage};

/// The worker commands and their descriptions.
#[doc(hidden)]
pub const WORKERS: &[(&str, &str)] = &[
    ("connect-distributed", "Runs a Connect worker in distributed mode."),
    ("connect-internal-topics", "Creates the storage topics of a distributed Connect worker."),
    ("connect-mirror-maker", "Runs MirrorMaker 2 from an mm2.properties file."),
    ("connect-standalone", "Runs a Connect worker in standalone mode."),
];

const USAGE: &str = "\
connect-standalone WORKER.properties [CONNECTOR.json ...]
                                   run a standalone worker; connectors are defined in JSON, YAML or properties files
connect-distributed WORKER.properties
                                   run a worker of a distributed Connect cluster
connect-internal-topics create --worker-config WORKER.properties
                                   create the storage topics of a distributed cluster
connect-mirror-maker MM2.properties [--clusters ALIAS ...]
                                   mirror between clusters; with --clusters, only into these
ottla connect validate FILE ...    check connector configurations and report errors
ottla connect preview FILE [--records N] [--bootstrap-server HOST:PORT]
                                   show the first records that a connector would copy, without writing any";

/// Runs a worker command, or `connect` with a subcommand. Returns the exit code.
pub fn run(name: &str, arguments: &[String], plugins: &'static [Plugin], levels: Arc<dyn Levels>) -> u8 {
    let surroundings = Surroundings { plugins, providers: None, levels };
    let console = &mut Console::standard();
    let outcome = match (name.strip_suffix(".sh").unwrap_or(name), arguments) {
        (_, [flag, ..]) if ["-h", "--help", "help"].contains(&flag.as_str()) => {
            console.line(format_args!("{USAGE}"));
            Ok(())
        }
        ("connect-standalone", arguments) => run_standalone(arguments, surroundings, console),
        ("connect-distributed", arguments) => run_distributed(arguments, surroundings, console),
        ("connect-internal-topics", [word, flag, file]) if word == "create" && flag == "--worker-config" => {
            create_topics(file)
        }
        ("connect-internal-topics", _) => usage("Expected: create --worker-config FILE"),
        ("connect-mirror-maker", arguments) => mirror_maker::run(arguments, surroundings, console),
        (_, [word, files @ ..]) if word == "validate" => validate::run(files, plugins, console),
        (_, [word, rest @ ..]) if word == "preview" => preview::run(rest, plugins, console),
        _ => usage("Unknown command of ottla connect."),
    };
    end(outcome, USAGE, console)
}

fn run_standalone(arguments: &[String], surroundings: Surroundings, console: &mut Console) -> Result<()> {
    // Kafka's script takes `-daemon`, so the flag is accepted and ignored.
    let arguments: Vec<_> = arguments.iter().filter(|argument| *argument != "-daemon").collect();
    let Some((worker, files)) = arguments.split_first() else {
        return usage("A worker needs its configuration.");
    };
    let properties = read_properties(Path::new(worker))?;
    block_on(async {
        let worker = standalone::start(&properties, surroundings).await?;
        for file in files {
            add(&worker, file, console).await?;
        }
        announce(&worker, console);
        run_until_signal(worker).await;
        Ok(())
    })
}

fn run_distributed(arguments: &[String], surroundings: Surroundings, console: &mut Console) -> Result<()> {
    let [worker] = &arguments.iter().filter(|argument| *argument != "-daemon").collect::<Vec<_>>()[..] else {
        return usage("A worker needs its configuration, and gets its connectors over REST.");
    };
    let properties = read_properties(Path::new(worker))?;
    block_on(async {
        let worker = distributed::start(&properties, surroundings).await?;
        announce(&worker, console);
        run_until_signal(worker).await;
        Ok(())
    })
}

fn create_topics(file: &str) -> Result<()> {
    let properties = read_properties(Path::new(file))?;
    block_on(async { Ok(distributed::create_storage_topics(&properties).await?) })
}

fn announce(worker: &Worker, console: &mut Console) {
    // Scripts parse this line, so the log must not interleave with it.
    let _lock = std::io::stderr().lock();
    console.error(format_args!("Kafka Connect's REST API is on {}", worker.url()));
}

/// Adds a connector from a file, as the worker would take it over REST.
async fn add(worker: &Worker, file: &str, console: &mut Console) -> Result<()> {
    let connector = read_connector(Path::new(file))?;
    let name = connector.name.clone();
    let added = standalone::add(&worker.herder, connector).await;
    added.map_err(|refusal| Failure::Error(format!("{file}: {refusal}")))?;
    console.error(format_args!("Connector {name} from {file}"));
    Ok(())
}

/// Runs the worker until SIGINT or SIGTERM.
pub async fn run_until_signal(worker: Worker) {
    shutdown_signal().await;
    worker.stop().await;
}

/// Starts an embedded worker for the node at `address`, with the connectors of `files`. Unless `settings`
/// override them, its REST API is on 127.0.0.1:8083 and its offsets are stored in `folder`.
///
/// # Errors
/// The worker or a connector cannot be started.
pub async fn beside_node(
    address: &str,
    folder: &Path,
    settings: &Properties,
    files: &[String],
    surroundings: Surroundings,
) -> std::result::Result<Worker, String> {
    let mut properties = presets(address, folder)?;
    override_presets(&mut properties, settings);
    let worker = standalone::start(&properties, surroundings).await.map_err(|error| error.to_string())?;
    for file in files {
        let connector = read_connector(Path::new(file)).map_err(|error| error.to_string())?;
        standalone::add(&worker.herder, connector).await.map_err(|refusal| format!("{file}: {refusal}"))?;
    }
    Ok(worker)
}

/// The default settings of a worker beside the node at `address`, whose files are in `folder`.
///
/// # Errors
/// If the folder is not writable.
pub fn presets(address: &str, folder: &Path) -> std::result::Result<Properties, String> {
    let json = "org.apache.kafka.connect.json.JsonConverter";
    let offsets = folder.join("connect.offsets").display().to_string();
    let mut properties: Properties = [
        ("bootstrap.servers", address),
        ("key.converter", json),
        ("value.converter", json),
        ("key.converter.schemas.enable", "false"),
        ("value.converter.schemas.enable", "false"),
        ("schema.headers.enable", "true"),
        ("offset.storage.file.filename", &offsets),
        ("offset.flush.interval.ms", "5000"),
        ("listeners", "http://127.0.0.1:8083"),
        ("config.providers", "file,dir,env"),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into();

    // Keys never get this format. Their bytes decide partitions and compaction, so all workers must encode them alike,
    // whatever the age of their directories.
    if writes_logical_text(folder).map_err(|error| format!("{}: {error}", folder.display()))? {
        properties.insert("value.converter.logical.format".to_owned(), "text".to_owned());
    }
    Ok(properties)
}

/// Applies a user's settings to the [`presets`]. If the settings name another converter, the preset of `JsonConverter`
/// is removed. If they configure the value converter, it encodes dates and decimals as in Kafka.
pub fn override_presets(presets: &mut Properties, settings: &Properties) {
    for converter in ["key.converter", "value.converter"] {
        let is_json = |class: &String| {
            ["Json", "JsonConverter"].contains(&class.trim().rsplit('.').next().unwrap_or_default())
        };
        if !settings.get(converter).is_none_or(is_json) {
            presets.remove(&format!("{converter}.schemas.enable"));
        }
    }
    if ["value.converter", "value.converter.schemas.enable"].iter().any(|name| settings.contains_key(*name)) {
        presets.remove("value.converter.logical.format");
    }
    presets.extend(settings.clone());
}

/// Whether values use `logical.format=text`. A directory whose sources have already written without it keeps that encoding,
/// because their sinks' tables were created for it.
fn writes_logical_text(folder: &Path) -> std::io::Result<bool> {
    let marker = folder.join("connect.logical-text");
    let has_offsets =
        folder.join("connect.offsets").exists() || folder.join("connect.offsets.imported").exists();
    if !has_offsets && !marker.exists() {
        std::fs::create_dir_all(folder)?;
        std::fs::File::create(&marker)?;
    }
    Ok(marker.exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_one_encoding_in_directories_of_any_age() {
        for (file, expected) in [
            ("meta.properties", [false, true]),
            ("connect.logical-text", [false, true]),
            ("connect.offsets", [false, false]),
            ("connect.offsets.imported", [false, false]),
        ] {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join(file), "").unwrap();
            for _ in 0..2 {
                let presets = presets("127.0.0.1:9092", folder.path()).unwrap();
                let is_text = |part| presets.contains_key(&format!("{part}.converter.logical.format"));
                assert_eq!(["key", "value"].map(is_text), expected, "{file}");
            }
        }
    }

    #[test]
    fn only_the_preset_converter_writes_dates_as_text() {
        let folder = tempfile::tempdir().unwrap();
        for (name, is_text) in
            [("key.converter", true), ("value.converter", false), ("value.converter.schemas.enable", false)]
        {
            let mut settings = presets("127.0.0.1:9092", folder.path()).unwrap();
            override_presets(&mut settings, &[(name.to_owned(), "x".to_owned())].into());
            assert_eq!(settings.contains_key("value.converter.logical.format"), is_text, "{name}");
        }
    }
}
