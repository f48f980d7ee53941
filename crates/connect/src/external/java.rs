//! Starts the host, which is the Java program that runs a connector's JARs as a plugin. The host is compiled on first
//! use.

use std::path::{Path, PathBuf};
use std::process::Command;

use base::sync::Mutex;

use super::Settings;
use super::discovery::jars;
use crate::error::{Error, Result};

macro_rules! sources {
    ($($name:literal),*) => { [$(($name, include_str!(concat!("../../sdk/java/", $name)))),*] };
}

const SOURCES: [(&str, &str); 10] = sources![
    "Catalog.java",
    "Conversion.java",
    "Data.java",
    "Host.java",
    "Json.java",
    "Records.java",
    "Sink.java",
    "Source.java",
    "Transform.java",
    "WorkerSinkTaskContext.java"
];
/// The names of the API's JARs. They come first on the class path, so that a plugin cannot replace them, as in Kafka.
const API: [&str; 3] = ["connect-api", "kafka-clients", "slf4j-api"];
/// The environment variables from which the JVM takes further options.
const OPTION_VARIABLES: [&str; 3] = ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"];
/// Options that make a JVM lighter. Each is paired with a marker, and is left out if one of the user's options
/// contains that marker.
const DEFAULT_OPTIONS: [(&str, &str); 3] = [
    // A JVM with two collectors does not start.
    ("GC", "-XX:+UseSerialGC"),
    // A simple logger is used, because configuring log4j-core takes half of the startup time.
    ("log4j", "-Dlog4j2.loggerContextFactory=org.apache.logging.log4j.simple.SimpleLoggerContextFactory"),
    ("log4j", "-Dorg.apache.logging.log4j.simplelog.level=WARN"),
];

#[derive(Clone)]
pub(super) struct Launch {
    plugin: Vec<PathBuf>,
    api: Vec<PathBuf>,
    libraries: Vec<PathBuf>,
    options: Vec<String>,
}

impl Launch {
    pub(super) fn new(plugin: Vec<PathBuf>, settings: &Settings) -> Result<Self> {
        let has_name = |jar: &Path, name: &str| {
            jar.file_name().is_some_and(|file| file.to_string_lossy().starts_with(name))
        };
        let all =
            settings.java_classpath.iter().flat_map(|entry| jars(entry.trim_end_matches('*').as_ref(), 1));
        let (api, libraries): (Vec<_>, _) = all.partition(|jar| API.iter().any(|name| has_name(jar, name)));
        match API.iter().find(|name| !api.iter().any(|jar| has_name(jar, name))) {
            Some(name) => Err(Error::config(format!(
                "a Java plugin needs {name} on plugin.java.classpath; set it to the libs directory of Apache Kafka"
            ))),
            None => Ok(Self { plugin, api, libraries, options: settings.java_options.clone() }),
        }
    }

    pub(super) async fn command(&self) -> Result<Command> {
        let api = self.api.clone();
        let host = tokio::task::spawn_blocking(move || compiled(&api)).await;
        let host = host.map_err(|error| Error::fatal(error.to_string()))?.map_err(|why| {
            Error::fatal(format!("cannot compile the Java host, which needs a JDK 17 or later: {why}"))
        })?;

        let classpath = [&[host][..], &self.api, &self.plugin, &self.libraries].concat();
        let mut command = Command::new(tool("java"));
        // The JVM's own warnings go to standard output by default, where they would break the protocol.
        command.args([
            "-Xlog:disable",
            "-Xlog:all=warning:stderr",
            "-XX:+DisplayVMOutputToStderr",
            "-XX:+ExitOnOutOfMemoryError",
            "-Dlog4j2.level=WARN",
        ]);

        let inherited = OPTION_VARIABLES.iter().filter_map(|name| std::env::var(name).ok());
        let chosen = self.options.iter().cloned().chain(inherited).collect::<Vec<_>>().join(" ");
        command
            .args(default_options(&chosen))
            .args(&self.options)
            .arg("-cp")
            .arg(std::env::join_paths(classpath).map_err(|error| Error::config(error.to_string()))?);
        command.arg("ottla.host.Host").args(&self.plugin);
        Ok(command)
    }
}

/// Returns the default options that the user's options do not override. An `@file` option may override any of them.
fn default_options(chosen: &str) -> impl Iterator<Item = &'static str> {
    let is_left_open = |marker: &str| {
        !chosen.split_whitespace().any(|option| option.starts_with('@') || option.contains(marker))
    };
    DEFAULT_OPTIONS.into_iter().filter(move |(marker, _)| is_left_open(marker)).map(|(_, option)| option)
}

fn tool(name: &str) -> PathBuf {
    std::env::var_os("JAVA_HOME")
        .filter(|home| !home.is_empty())
        .map_or_else(|| name.into(), |home| Path::new(&home).join("bin").join(name))
}

/// Returns the directory of the host's classes, which are compiled against the Kafka JARs in `api`. The classes are
/// compiled again if temporary files have been cleaned up, which shows in a changed number of files.
fn compiled(api: &[PathBuf]) -> std::result::Result<PathBuf, Box<dyn std::error::Error + Send + Sync>> {
    static DIRECTORY: Mutex<Option<(PathBuf, usize)>> = Mutex::new(None);
    let count = |directory: &Path| std::fs::read_dir(directory.join("ottla/host")).map_or(0, Iterator::count);
    let mut known = DIRECTORY.lock();
    if let Some((directory, _)) = known.as_ref().filter(|(directory, classes)| count(directory) == *classes) {
        return Ok(directory.clone());
    }

    let directory = tempfile::Builder::new().prefix("ottla-java-host-").tempdir()?;
    let mut javac = Command::new(tool("javac"));

    // The first option makes the compiler's own JVM start faster. `-proc:none` keeps annotation processors in the JARs
    // from running, and `-XDstringConcat=inline` spares the host the start-up cost of `invokedynamic`.
    javac
        .args(["-J-XX:TieredStopAtLevel=1", "-nowarn", "-proc:none", "-XDstringConcat=inline", "-cp"])
        .arg(std::env::join_paths(api)?)
        .arg("-d")
        .arg(directory.path());

    // `PluginMetrics` marks the API of Kafka 4.1 or later. For an older API, the source lines that need 4.1 are left
    // out. The search needs no unzipping, because the names of a JAR's entries are not compressed.
    let has_metrics = |jar| {
        std::fs::read(jar)
            .is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("metrics/PluginMetrics.class"))
    };
    let is_recent = api.iter().any(has_metrics);
    for (name, text) in SOURCES {
        let text: String = text
            .split_inclusive('\n')
            .filter(|line| is_recent || !line.ends_with("// Since Kafka 4.1\n"))
            .collect();
        std::fs::write(directory.path().join(name), text)?;
        javac.arg(directory.path().join(name));
    }

    let output = javac.output().map_err(|error| format!("javac: {error}"))?;
    if !output.status.success() {
        return Err(format!("{:.1000}", String::from_utf8_lossy(&output.stderr)).into());
    }
    let classes = count(directory.path());
    Ok(known.insert((directory.keep(), classes)).0.clone())
}
