//! Builds client options from a tool's flags: bootstrap servers and properties with Kafka's names.

use std::hash::{BuildHasher, Hasher, RandomState};

pub use crate::runtime::block_on;
pub use crate::runtime::shutdown_signal;
use base::text::decode;
use client::{ClientOptions, Secured};
use security::config_providers::{self, resolve_file};

use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::{Arguments, Flag, value};
use crate::hints::{client_config, hinted};

/// `--bootstrap-controller`.
pub const BOOTSTRAP_CONTROLLER: Flag =
    value("bootstrap-controller", "String: host:port,…", "Controllers to connect to instead of brokers.");

/// `--bootstrap-server`.
pub const BOOTSTRAP: Flag =
    value("bootstrap-server", "String: host:port,…", "Bootstrap brokers; one reachable broker is enough.");

/// `--command-config`.
pub const COMMAND_CONFIG: Flag =
    value("command-config", "String: file", "A properties file with client configs.");

/// The environment variable in which `ottla --ephemeral` passes its brokers to its command. Kafka's tools use no
/// profile, so without the variable they would connect to another cluster.
pub const EPHEMERAL_SERVERS: &str = "OTTLA_EPHEMERAL_SERVERS";

/// Returns the client file of a secured ephemeral cluster, if the command line names no other cluster and no file.
fn ephemeral_file(arguments: &Arguments, files: &[&str]) -> Option<String> {
    let servers = std::env::var(EPHEMERAL_SERVERS).ok()?;
    let is_own = arguments.get("bootstrap-server").is_none_or(|given| given == servers);
    let lacks_file = files.contains(&"command-config") && !files.iter().any(|name| arguments.has(name));
    std::env::var("OTTLA_COMMAND_CONFIG").ok().filter(|_| is_own && lacks_file)
}

/// Returns the client configs of a command line. `files` names the flags that take a properties file, and `flags`
/// those that take one `key=value`, which come later and so win. References to config providers are resolved.
pub fn properties(arguments: &Arguments, files: &[&str], flags: &[&str]) -> Result<Vec<(String, String)>> {
    let mut all = Vec::new();
    if let Some(file) = ephemeral_file(arguments, files) {
        all.extend(read_properties(&file)?);
    }
    for name in files {
        for file in arguments.each(name) {
            all.extend(read_properties(file)?);
        }
    }
    for name in flags {
        for property in arguments.each(name) {
            all.push(split_property(property)?);
        }
    }

    let resolved = resolve_file(&all.iter().cloned().collect(), net::system::SYSTEM)?;
    all.retain(|(name, _)| !name.starts_with(config_providers::SETTING));
    for (name, value) in &mut all {
        if value.contains("${") {
            value.clone_from(&resolved[name]);
        }
    }
    Ok(all)
}

/// Splits `key=value`. Without `=` the value is empty, as in Kafka's tools.
pub fn split_property(text: &str) -> Result<(String, String)> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        None if !text.is_empty() => Ok((text.to_owned(), String::new())),
        _ => failed(format!("Invalid property: {text}")),
    }
}

/// Reads a Java properties file.
pub fn read_properties(file: &str) -> Result<Vec<(String, String)>> {
    let bytes =
        std::fs::read(file).map_err(|error| Failure::Error(format!("{file} cannot be read: {error}")))?;
    let properties =
        base::config::properties::read(&bytes).map_err(|error| Failure::Error(format!("{file}: {error}")))?;
    Ok(properties.into_iter().collect())
}

/// Reads a text file, which must be Unicode.
pub fn read_text(file: impl AsRef<std::path::Path>) -> std::io::Result<String> {
    Ok(decode(&std::fs::read(file)?)?)
}

/// Passes each property to `set`, and warns of unknown ones.
pub fn apply(
    properties: &[(String, String)],
    console: &mut Console,
    mut set: impl FnMut(&str, &str) -> client::error::Result<bool>,
) -> Result<()> {
    for (name, value) in properties {
        if !set(name, value)? {
            let hint = client_config(name).map(|near| format!("did you mean {near}?"));
            let text = hinted(format!("The configuration {name} has no effect here."), hint);
            console.error(format_args!("{text}"));
        }
    }
    Ok(())
}

/// Returns the options of an admin client, from `--command-config` and `--bootstrap-server`.
pub fn client_options(arguments: &Arguments, console: &mut Console) -> Result<Secured> {
    let mut options = Secured::from(ClientOptions::new(""));
    let properties = properties(arguments, &["command-config"], &[])?;
    // `add-controller` takes a node's own file, most of which is not meant for a client.
    let is_node_file = properties.iter().any(|(name, _)| name == "process.roles");
    apply(&properties, console, |name, value| Ok(options.set(name, value)? || is_node_file))?;
    if let Some(servers) = arguments.get("bootstrap-server").or(arguments.get("broker-list")) {
        options.set("bootstrap.servers", servers)?;
    }
    Ok(options)
}

/// Prints on standard output that `flag` is deprecated in favour of `--command-config`.
pub fn print_deprecation(flag: &str, arguments: &Arguments, console: &mut Console) {
    if arguments.has(flag) {
        console.line(format_args!(
            "Option --{flag} has been deprecated and will be removed in a future version. Use --command-config instead."
        ));
    }
}

/// Returns a random group id such as `prefix-12345`.
pub fn random_group(prefix: &str) -> String {
    format!("{prefix}-{}", RandomState::new().build_hasher().finish() % 100_000)
}
