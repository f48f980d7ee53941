//! Which cluster a command talks to: flags, then the environment, then a saved profile.
//!
//! A profile is a properties file in `$XDG_CONFIG_HOME/ottla/profiles`, readable by its owner only. The file `current` names the default.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::config::{Properties, properties};
use clap::{Args, Parser, Subcommand};
#[cfg(feature = "services")]
use operations::Need;
use operations::{Error, ErrorKind, Result, Service, Target};
use serde_json::json;
use terminal::console::Console;
use terminal::failure::Failure;
use terminal::flags::{Arguments, Flag, letter, value};

#[cfg(feature = "services")]
use crate::discovery;
use crate::io_error;
use crate::output::Output;

const SERVERS: &str = "bootstrap.servers";
const LOCAL_SERVERS: &str = "127.0.0.1:9092";

/// With `--bootstrap-server` and `--command-config`, the connection flags of the commands that use [`client_options`].
pub(crate) const PROFILE: Flag = value("profile", "String: name", "A saved connection.");
pub(crate) const SETTING: Flag = letter('X', value("set", "String: name=value", "One client config."));

#[derive(Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// Brokers of the cluster [default: 127.0.0.1:9092]
    #[arg(
        short,
        long,
        alias = "brokers",
        value_name = "HOST:PORT",
        global = true,
        env = "OTTLA_BOOTSTRAP_SERVER"
    )]
    bootstrap_server: Option<String>,
    /// A saved connection
    #[arg(long, value_name = "NAME", global = true, env = "OTTLA_PROFILE")]
    profile: Option<String>,
    /// A properties file with the settings of a Kafka client
    #[arg(long, value_name = "FILE", global = true, env = "OTTLA_COMMAND_CONFIG")]
    command_config: Option<PathBuf>,
    /// The schema registry
    #[arg(long, value_name = "URL", global = true, hide = !crate::HAS_SERVICES)]
    registry_url: Option<String>,
    /// Kafka Connect
    #[arg(long, value_name = "URL", global = true, hide = !crate::HAS_SERVICES)]
    connect_url: Option<String>,
    /// The SQL server
    #[arg(long, value_name = "URL", global = true, hide = !crate::HAS_SERVICES)]
    sql_url: Option<String>,
    /// One setting, such as security.protocol=SASL_SSL
    #[arg(short = 'X', long = "set", value_name = "NAME=VALUE", global = true, value_parser = crate::pair)]
    settings: Vec<(String, String)>,
}

/// The settings of the chosen cluster.
struct Chosen {
    properties: Properties,
    /// The name of the default profile, if the settings come from it without the user having named it.
    default_profile: Option<String>,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the profiles
    List,
    /// Save the connection flags as a profile, or add them to one
    Set { name: String },
    /// Make a profile the default; without a name, go back to the local cluster
    Use { name: Option<String> },
    /// Delete a profile
    Delete { name: String },
}

fn directory() -> Result<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    Ok(config.ok_or_else(|| Error::invalid("Profiles need HOME or XDG_CONFIG_HOME."))?.join("ottla/profiles"))
}

fn path(name: &str) -> Result<PathBuf> {
    if name.is_empty() || !name.chars().all(|letter| letter.is_alphanumeric() || "._-".contains(letter)) {
        return Err(Error::invalid(format!(
            "'{name}' is not a profile name; use letters, digits, '.', '_' and '-'."
        )));
    }
    Ok(directory()?.join(format!("{name}.properties")))
}

fn existing(name: &str) -> Result<PathBuf> {
    Some(path(name)?).filter(|path| path.exists()).ok_or_else(|| {
        Error::new(ErrorKind::NotFound, format!("There is no profile '{name}'. See ottla profile list."))
    })
}

fn current() -> Option<String> {
    Some(std::fs::read_to_string(directory().ok()?.join("current")).ok()?.trim().to_owned())
        .filter(|name| !name.is_empty())
}

fn read(path: &Path) -> Result<Properties> {
    properties::read(&std::fs::read(path).map_err(io_error(path))?)
        .map_err(|error| Error::invalid(error.to_string()).at(path.display()))
}

/// Replaces a file atomically, readable by its owner only.
fn save(path: &Path, text: &str) -> Result<()> {
    let temporary = path.with_extension("tmp");
    let write = || {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path.parent().expect("it is in a directory"))?;
        std::fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?
            .write_all(text.as_bytes())?;
        std::fs::rename(&temporary, path)
    };
    write().map_err(io_error(path))
}

/// Chooses the cluster of a command that parses its flags like Kafka's tools.
pub(crate) fn client_options(
    arguments: &Arguments,
    console: &mut Console,
) -> Result<client::Secured, Failure> {
    Ok(target(arguments, console)?.kafka().clone())
}

/// Like [`client_options`], with the addresses of the services.
pub(crate) fn target(arguments: &Arguments, console: &mut Console) -> Result<Target, Failure> {
    let names = ["bootstrap-server", "command-config", "profile", "set", "connect-url", "sql-url"];
    let flags =
        names.into_iter().flat_map(|name| arguments.each(name).map(move |value| format!("--{name}={value}")));
    let failure = |error: Error| Failure::Error(error.message);
    let Chosen { mut properties, default_profile } =
        Connection::parse(flags).and_then(|connection| connection.choose()).map_err(failure)?;
    let target = Target::take(&mut properties).map_err(failure)?;

    if let Some(name) = default_profile {
        let servers = target.kafka().bootstrap_servers.join(",");
        console.error(format_args!(
            "Using the default profile {name}: {servers}. --bootstrap-server names another cluster."
        ));
    }
    // Most of a node's own file is not meant for a client.
    let is_node_file = properties.contains_key("process.roles");
    terminal::configuration::apply(&Vec::from_iter(properties), console, |_, _| Ok(is_node_file))?;
    Ok(target)
}

/// The connection flags of `ottla sql`.
#[cfg(feature = "services")]
pub struct SqlConnection(Vec<String>);

#[cfg(feature = "services")]
impl SqlConnection {
    /// Removes the connection flags from `arguments`, in which every flag must have a value.
    pub fn take(arguments: &mut Vec<String>) -> Self {
        const NAMES: [&str; 7] =
            ["-b", "--bootstrap-server", "--profile", "--command-config", "--sql-url", "-X", "--set"];
        let (mut rest, mut flags) = (std::mem::take(arguments).into_iter(), Vec::new());
        while let Some(word) = rest.next() {
            let value = (word.starts_with('-') && !word.contains('=')).then(|| rest.next()).flatten();
            let is_own = word.split('=').next().is_some_and(|name| NAMES.contains(&name));
            let destination = if is_own { &mut flags } else { &mut *arguments };
            destination.push(word);
            destination.extend(value);
        }
        Self(flags)
    }

    /// Returns the URL of the chosen SQL server with its login, or `None` if a local one is to be started.
    ///
    /// # Errors
    /// An invalid flag or profile, or another cluster whose SQL server is not named.
    pub fn server(self, given: Option<String>) -> Result<Option<String>> {
        // `given` is a URL from the command line, and `self.0` has the connection flags. Without such flags, the URL
        // is used as it is.
        if given.is_some() && self.0.is_empty() {
            return Ok(given);
        }

        let Chosen { properties, default_profile } = Connection::parse(self.0)?.choose()?;
        let mut properties = operations::resolve_providers(&properties)?;
        properties.extend(given.map(|url| (Service::Sql.setting().to_owned(), url)));
        let target = discovery::add_urls(&mut properties, &[Service::Sql], Need::Required)?;
        let Some(mut url) = properties.remove(Service::Sql.setting()) else {
            // No SQL server was named or found. A local one is started only for the cluster on the default address.
            if target.is_default_address() {
                return Ok(None);
            }
            if let Some(problem) = target.problem(Service::Sql) {
                return Err(Error::new(ErrorKind::Unavailable, problem));
            }
            if let Some(name) = default_profile {
                eprintln!(
                    "warning: The default profile {name} has no SQL server, so this uses the local node."
                );
                return Ok(discovery::local_service(Service::Sql));
            }
            return Err(Error::invalid(format!(
                "The chosen cluster is {}. Name its SQL server with --sql-url, here or in the profile.",
                target.kafka().bootstrap_servers.join(",")
            )));
        };

        // The configured login is put into the URL, unless that has one already.
        if let Some(login) = properties
            .get("basic.auth.user.info")
            .and_then(|info| info.split_once(':'))
            .filter(|_| !url.contains('@'))
        {
            let [user, password] = <[_; 2]>::from(login).map(http_server::encode_segment);
            url.insert_str(url.find("://").map_or(0, |at| at + 3), &format!("{user}:{password}@"));
        }
        Ok(Some(url))
    }
}

impl Connection {
    /// Parses only these flags, and the environment.
    fn parse(flags: impl IntoIterator<Item = String>) -> Result<Self> {
        #[derive(Parser)]
        #[command(no_binary_name = true)]
        struct Only {
            #[command(flatten)]
            connection: Connection,
        }
        Only::try_parse_from(flags)
            .map(|only| only.connection)
            .map_err(|error| Error::invalid(error.to_string()))
    }

    /// The settings that the command line gives.
    fn given(&self) -> Result<Properties> {
        let mut properties = self.command_config.as_deref().map(read).transpose()?.unwrap_or_default();
        let urls = Service::ALL.map(Service::setting).into_iter().zip([
            &self.registry_url,
            &self.connect_url,
            &self.sql_url,
        ]);
        properties.extend(
            urls.chain([(SERVERS, &self.bootstrap_server)])
                .filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))),
        );
        properties.extend(self.settings.clone());

        if let Some(servers) = properties.get_mut(SERVERS) {
            let lacks_port = |host: &str| !host.is_empty() && !host.contains(':') || host.ends_with(']');
            let with_port =
                |host: &str| if lacks_port(host) { format!("{host}:9092") } else { host.to_owned() };
            *servers = servers.split(',').map(str::trim).map(with_port).collect::<Vec<_>>().join(",");
        }
        Ok(properties)
    }

    fn choose(&self) -> Result<Chosen> {
        let given = self.given()?;
        // The default profile's credentials must not go to another cluster.
        let default_profile = current().filter(|_| self.profile.is_none() && !given.contains_key(SERVERS));
        let profile = self.profile.as_ref().or(default_profile.as_ref());
        let mut properties = profile.map(|name| read(&existing(name)?)).transpose()?.unwrap_or_default();
        properties.extend(given);

        if !properties.contains_key(SERVERS)
            && let Some(servers) = crate::cluster::servers_in_place_of(LOCAL_SERVERS)
        {
            properties.insert(SERVERS.to_owned(), servers);
        }
        Ok(Chosen { properties, default_profile })
    }

    pub(crate) fn target(&self) -> Result<Target> {
        let mut properties = self.choose()?.properties;
        let target = Target::take(&mut properties)?;
        properties.keys().for_each(|name| eprintln!("ottla: the setting {name} has no effect here"));
        Ok(target)
    }

    /// Returns the settings of the console or the proxy: those of `file`, overridden by the connection's. A server's
    /// `ssl.*` settings are for its HTTPS listener, so those of the connection get the prefix `client.`.
    #[cfg(feature = "services")]
    pub(crate) fn for_server(&self, file: Option<&Path>, services: &[Service]) -> Result<Properties> {
        let connection = if file.is_some() && self.profile.is_none() {
            self.given()?
        } else {
            let mut properties = self.choose()?.properties;
            discovery::add_urls(&mut properties, services, Need::ForUsers)?;
            properties
        };

        let is_explicit = |name: &String| self.settings.iter().any(|(given, _)| given == name);
        let connection = connection.into_iter().map(|(name, value)| {
            let needs_prefix = name.starts_with("ssl.") && !is_explicit(&name);
            (if needs_prefix { format!("client.{name}") } else { name }, value)
        });
        Ok(file.map(read).transpose()?.unwrap_or_default().into_iter().chain(connection).collect())
    }
}

/// Fails soon if every broker refuses connections. The client would retry until its timeout.
pub(crate) async fn check_reachable(target: &Target) -> Result<()> {
    let servers = &target.kafka().bootstrap_servers;
    let address = |server: &String| server.replace("localhost", "127.0.0.1").parse::<SocketAddr>();
    let is_local =
        servers.iter().all(|server| address(server).is_ok_and(|address| address.ip().is_loopback()));
    let refuses = |server: &String| {
        address(server).is_ok_and(|address| {
            TcpStream::connect_timeout(&address, Duration::from_millis(200))
                .is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
        })
    };

    // A script may have started a local node just before this command, so such a node gets 2 s to begin listening.
    for _ in (0..40).take_while(|_| is_local && servers.iter().all(refuses)) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    if servers.iter().all(refuses) {
        let message = format!(
            "{} refuses connections. Start a node with `ottla`, or choose a cluster with --bootstrap-server or --profile.",
            servers.join(",")
        );
        return Err(Error::new(ErrorKind::Unavailable, message));
    }
    Ok(())
}

/// Lists, saves, chooses or deletes profiles.
pub(crate) fn run(command: Command, connection: &Connection, output: &Output) -> Result<()> {
    let current_file = directory()?.join("current");
    match command {
        Command::List => {
            let files = std::fs::read_dir(directory()?).into_iter().flatten().flatten();
            let mut names: Vec<_> = files
                .filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".properties")?.to_owned()))
                .collect();
            names.sort();
            let row = |name: String| {
                Ok(
                    json!({"current": current().as_ref() == Some(&name), "bootstrap_servers": read(&path(&name)?)?.get(SERVERS), "name": name}),
                )
            };
            output.rows(names.into_iter().map(row).collect::<Result<_>>()?, "name current bootstrap_servers")
        }
        Command::Set { name } => {
            let path = path(&name)?;
            let mut all = if path.exists() { read(&path)? } else { Properties::new() };
            for (setting, value) in connection.given()? {
                // Paths are made absolute, because the profile is used from other directories too.
                let file =
                    if setting.ends_with(".location") { std::fs::canonicalize(&value).ok() } else { None };
                all.insert(setting, file.map_or(value, |file| file.display().to_string()));
            }

            let mut unknown = all.clone();

            // `take` checks the settings and removes those that it knows.
            Target::take(&mut unknown)?;
            unknown.keys().for_each(|name| eprintln!("ottla: the setting {name} has no effect here"));
            save(&path, &properties::write(all.iter().map(|(name, value)| (name.as_str(), value.as_str()))))?;
            output.done(json!({"name": name}), &format!("Saved profile {name}."))
        }
        Command::Use { name } => {
            name.as_deref().map(existing).transpose()?;
            save(&current_file, name.as_deref().unwrap_or_default())?;
            output.done(
                json!({"name": name}),
                &format!("Commands now use {}.", name.as_deref().unwrap_or(LOCAL_SERVERS)),
            )
        }
        Command::Delete { name } => {
            let path = existing(&name)?;
            std::fs::remove_file(&path).map_err(io_error(&path))?;
            if current().as_ref() == Some(&name) {
                save(&current_file, "")?;
            }
            output.done(json!({"name": name}), &format!("Deleted profile {name}."))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_local_node_that_is_still_starting_is_awaited() {
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut properties = Properties::from([(SERVERS.to_owned(), address.to_string())]);
        let target = Target::take(&mut properties).unwrap();
        let start = async { std::net::TcpListener::bind(address).unwrap() };
        let (checked, _listener) = tokio::join!(biased; check_reachable(&target), start);
        checked.unwrap();
    }
}
