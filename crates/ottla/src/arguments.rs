//! Parses the command line. This module only selects the command; Kafka's tools parse their own flags.

mod ephemeral;

use std::net::Ipv6Addr;
use std::path::Path;

use base::text::nearest;

use crate::error::UsageError;
pub use ephemeral::{EPHEMERAL_USAGE, EphemeralArguments};

/// Expands to the first text with the feature `services`, and otherwise to the second, if there is one.
#[cfg(feature = "services")]
macro_rules! by_feature {
    ($with:literal $(, $without:literal)?) => {
        $with
    };
}
#[cfg(not(feature = "services"))]
macro_rules! by_feature {
    ($with:literal $(, $without:literal)?) => { concat!($($without)?) };
}

/// Printed by `ottla --help`.
#[rustfmt::skip]
pub const USAGE: &str = concat!(
               "Ottla: Apache Kafka in one binary.\n",
               "\n",
               "Servers:\n",
    by_feature!("  ottla                                  start a broker, schema registry, Connect, SQL and the console, with data in ./ottla-data\n",
                "  ottla                                  start a broker, with data in ./ottla-data\n"),
               "      --listen [HOST:]PORT               the broker's address; 0.0.0.0:9092 admits containers and other machines\n",
               "      --data-dir DIR                     the data directory\n",
    by_feature!("      --services-host HOST               open the services on another address than loopback, such as 0.0.0.0\n"),
    by_feature!("      --override ottla.services=none     start only the broker, which leaves ports such as 8081 free\n"),
               "  ottla --ephemeral [-- COMMAND ...]     run a test suite on a temporary cluster; see ottla --ephemeral --help\n",
               "  ottla server [FILE] [OPTIONS]          start a node from server.properties or, without FILE, from KAFKA_* variables\n",
               "      --override NAME=VALUE              set a config; may be repeated\n",
               "      --print-config                     print the configuration, passwords included, and exit\n",
               "  ottla cluster [NUMBER]                 start a local cluster; see ottla cluster --help\n",
    by_feature!("  ottla connect [FILE ...]               start a node with Kafka Connect and run the connectors in these files\n"),
    by_feature!("  ottla connect-standalone ...           start a Connect worker, like connect-standalone.sh; also connect-distributed\n"),
    by_feature!("  ottla registry [FILE | HOST:PORT]      start only a schema registry; --listen HOST:PORT, --set NAME=VALUE\n"),
    by_feature!("  ottla console | proxy [FILE]           start only the web console or the REST proxy; see --help of each\n"),
               "  ottla kafka-server-start [-daemon] FILE [--override NAME=VALUE]...\n",
               "  ottla kafka-server-stop [--node-id=ID] [--process-role=ROLES]\n",
               "\n",
               "Tools:\n",
    by_feature!("  ottla topic | group | broker | queue | produce | consume | schema | connector | user | acl | profile | completion ...\n",
                "  ottla topic | group | broker | queue | produce | consume | user | acl | profile | completion ...\n"),
               "                                         work with a cluster; see --help of each\n",
               "  ottla cluster balance | decommission | replicate\n",
               "                                         move replicas between brokers; see --help of each\n",
               "  ottla cluster tiers [TOPIC ...]        show what is in tiered storage and what is local\n",
               "  ottla restore FILE                     rebuild an empty cluster from the tiered storage that server.properties names\n",
               "  ottla mirror create | status | promote | failover | reverse ...\n",
               "                                         copy another cluster with its offsets; see --help\n",
               "  ottla migrate check                    list what blocks replacing the nodes of an Apache Kafka cluster\n",
               "  ottla status                           show a cluster's health; --bootstrap-server HOST:PORT\n",
               "  ottla top                              show the busiest clients or topics; see --help\n",
    by_feature!("  ottla sql                              open the SQL prompt; see ottla sql --help\n"),
    by_feature!("  ottla connect validate FILE ...        validate connector configurations\n"),
    by_feature!("  ottla connect preview FILE             show the first records that a connector would produce\n"),
    by_feature!("  ottla connect new source|sink DIR      generate a connector in Python, or with --rust in Rust\n"),
               "  ottla security init | explain          create certificates and an admin user; show which ACL decides\n",
               "  ottla kafka-topics ...                 run a Kafka command-line tool; `ottla tools` lists them\n",
               "  ottla install-aliases DIR              create links in DIR named like Kafka's scripts, with and without .sh\n",
    by_feature!("  ottla demo meters | invoices | rides | orders | spam | pipeline | shop | jobs | logs | metrics\n"),
    by_feature!("                                         run an example that verifies its results, also across kill -9\n"),
               "  ottla help COMMAND | --version",
);

pub const SERVER_USAGE: &str = "\
Usage: ottla server [FILE] [OPTIONS]

Starts a node. FILE is a server.properties; without it, the KAFKA_* variables configure the node.
The setting ottla.services adds the registry, connect, sql, proxy and console, or all.

Options:
  --listen [HOST:]PORT   the address of a broker without a configuration; 0.0.0.0:9092 admits other machines
  --data-dir DIR         the data directory
  --services-host HOST   open the services on another address than loopback, such as 0.0.0.0
  --override NAME=VALUE  set a config; may be repeated
  --print-config         print the configuration, passwords included, and exit";

const INSTALL_ALIASES_USAGE: &str = "\
Usage: ottla install-aliases DIR

Creates links in DIR that are named like Kafka's scripts, with and without .sh.";

const REGISTRY_USAGE: &str = "\
Usage: ottla registry [FILE | HOST:PORT] [OPTIONS]

Starts only a schema registry. FILE has its properties, and HOST:PORT is a broker of its cluster.

Options:
  --listen HOST:PORT    the address of the REST API
  --set NAME=VALUE      set a property; may be repeated";

const SQL_SERVER_USAGE: &str = "\
Usage: ottla sql server [FILE | HOST:PORT] [OPTIONS]

Starts only a SQL server, with a schema registry unless ksql.schema.registry.url names one. FILE has its
properties, and HOST:PORT is a broker of its cluster.

Options:
  --listen HOST:PORT    the address of the REST API
  --registry HOST:PORT  the address of its schema registry
  --set NAME=VALUE      set a property, such as ksql.service.id; may be repeated";

/// The flag with which a node starts the process of a service.
pub const CHILD_SERVICE: &str = "--service";
/// The flags with which `ottla --ephemeral` starts its processes.
pub const EPHEMERAL_SUPERVISOR: &str = "--ephemeral-supervisor";
pub const EPHEMERAL_NODE: &str = "--ephemeral-node";
const EPHEMERAL: &str = "--ephemeral";
/// The flags of `ottla server` that plain `ottla` takes too.
const NODE_FLAGS: [&str; 4] = ["--override", "--listen", "--data-dir", "--services-host"];
const PRINT_CONFIG: &str = "--print-config";

/// The top-level commands, other than the names of tools.
const COMMANDS: [&str; 12] = [
    "security",
    "server",
    "registry",
    "cluster",
    "status",
    "demo",
    "sql",
    "storage",
    "install-aliases",
    "tools",
    "help",
    "version",
];

/// The selected command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Print the usage.
    Help,
    /// Print the usage of one command.
    Usage(&'static str),
    /// Print the version.
    Version,
    /// Run a node.
    Server(ServerArguments),
    /// Run a node in the background.
    Daemon(ServerArguments),
    /// Run a node of a local cluster or a demo from this file, until standard input ends.
    ChildNode(String),
    /// Run a temporary cluster until its command or standard input ends.
    Ephemeral(EphemeralArguments),
    /// Run the process that owns the nodes and the directory of a temporary cluster.
    EphemeralSupervisor(EphemeralArguments),
    /// Run one node of a temporary cluster. `task` is the supervisor's instruction, as JSON.
    EphemeralNode { task: String, server: ServerArguments },
    /// Run this service for the parent process, which passes its settings on standard input.
    ChildService(String),
    /// Print a node's configuration.
    PrintConfig(ServerArguments),
    /// Stop running nodes.
    Stop(StopArguments),
    /// Run or control a local cluster.
    Cluster(Vec<String>),
    /// Run a demo with these arguments.
    Demo(Vec<String>),
    /// Open the SQL prompt, or run the SQL server.
    Sql(Vec<String>),
    /// Run one of the commands of the crate `commands`, whose name comes first.
    Commands(Vec<String>),
    /// Run a schema registry alone.
    Registry(Vec<String>),
    /// Run a Kafka Connect worker or a `connect` subcommand.
    Connect {
        /// `connect`, or a worker's own name: `connect-standalone`.
        name: String,
        /// The arguments after the name.
        arguments: Vec<String>,
    },
    /// Run one of Kafka's tools.
    Tool {
        /// The tool's name without `.sh`, such as `kafka-topics`.
        name: String,
        /// The arguments after the tool's name.
        arguments: Vec<String>,
    },
}

/// How a node is configured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerArguments {
    /// The properties file; without one the node configures itself.
    pub file: Option<String>,
    /// `--override` arguments, in order.
    pub overrides: Vec<String>,
    /// The command that starts the node.
    pub launcher: Launcher,
    /// `--listen`, as `HOST:PORT`. An empty host means all interfaces.
    pub listen: Option<String>,
    /// `--data-dir`.
    pub data_dir: Option<String>,
    /// `--services-host`.
    pub services_host: Option<String>,
}

/// The commands that start a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Launcher {
    /// Plain `ottla`, and commands that start a node for their own use.
    #[default]
    Plain,
    /// `ottla server`.
    Server,
    /// `kafka-server-start.sh`.
    KafkaScript,
}

impl ServerArguments {
    /// Whether this is plain `ottla`, at most with other addresses or another directory.
    pub fn is_unconfigured(&self) -> bool {
        self.launcher == Launcher::Plain && self.file.is_none() && self.overrides.is_empty()
    }

    /// Whether `KAFKA_*` variables configure the node.
    pub fn reads_environment(&self) -> bool {
        self.launcher == Launcher::Server && self.file.is_none()
    }

    /// Whether scripts written for Kafka may be waiting for Kafka's startup message in the log.
    pub fn logs_like_kafka(&self) -> bool {
        self.reads_environment() || self.launcher == Launcher::KafkaScript
    }
}

/// Which nodes `kafka-server-stop.sh` stops; all by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopArguments {
    /// `--node-id`.
    pub node_id: Option<String>,
    /// `--process-role`.
    pub process_role: Option<String>,
}

impl Command {
    /// Parses the arguments; the first is the program name.
    ///
    /// # Errors
    /// A usage error to print.
    pub fn parse(arguments: &[String]) -> Result<Self, UsageError> {
        let (program, rest) = match arguments {
            [] => ("ottla", &[][..]),
            [program, rest @ ..] => (program.as_str(), rest),
        };

        // Through a symlink, the program's own name selects the command.
        if let Some(name) = worker_name(program) {
            return Ok(Self::Connect { name, arguments: rest.to_vec() });
        }
        if let Some(name) = tool_name(program) {
            return tool(name, rest);
        }

        let Some((first, rest)) = rest.split_first() else {
            return Ok(Self::Server(ServerArguments::default()));
        };
        match first.as_str() {
            // `ottla help COMMAND` means `ottla COMMAND --help`.
            "help" if rest.first().is_some_and(|word| !word.starts_with('-') && word != "help") => {
                Self::parse(&[&arguments[..1], rest, &["--help".to_owned()]].concat())
            }
            "-h" | "--help" | "help" => Ok(Self::Help),
            "-V" | "--version" | "version" => Ok(Self::Version),
            "server" if asks_for_help(rest) => Ok(Self::Usage(SERVER_USAGE)),
            "server" if rest.iter().any(|flag| flag == PRINT_CONFIG) => {
                let rest: Vec<_> = rest.iter().filter(|flag| *flag != PRINT_CONFIG).cloned().collect();
                server(&rest, Launcher::Server).map(Self::PrintConfig)
            }
            "server" => server(rest, Launcher::Server).map(Self::Server),
            CHILD_SERVICE if rest.len() == 1 => Ok(Self::ChildService(rest[0].clone())),
            EPHEMERAL_SUPERVISOR => EphemeralArguments::parse_options(rest).map(Self::EphemeralSupervisor),
            EPHEMERAL_NODE if let Some((task, rest)) = rest.split_first() => {
                Ok(Self::EphemeralNode { task: task.clone(), server: server(rest, Launcher::Plain)? })
            }

            // Only the words before `--` are Ottla's. A `--help` after it belongs to the command to run.
            flag if flag.starts_with('-') && arguments.iter().any(|word| word == EPHEMERAL) => {
                if asks_for_help(ephemeral::split_command(rest).0) {
                    return Ok(Self::Usage(EPHEMERAL_USAGE));
                }
                EphemeralArguments::parse(&arguments[1..]).map(Self::Ephemeral)
            }
            flag if NODE_FLAGS.contains(&split_flag(flag).0) => {
                if asks_for_help(rest) {
                    return Ok(Self::Help);
                }
                server(&arguments[1..], Launcher::Plain).map(Self::Server)
            }

            // Some subcommands of `cluster` belong to the crate `commands`. The others, and any with `--dir`, run or
            // control a local cluster.
            "cluster"
                if rest.iter().any(|word| commands::CLUSTER_COMMANDS.contains(&word.as_str()))
                    && !rest.contains(&"--dir".to_owned()) =>
            {
                Ok(Self::Commands(arguments[1..].to_vec()))
            }
            "cluster" => Ok(Self::Cluster(rest.to_vec())),
            "demo" => match rest {
                // `ottla demo` with this word and a properties file is how a local cluster or a demo starts a node as
                // a child process.
                [word, file] if word == commands::cluster::NODE => Ok(Self::ChildNode(file.clone())),
                _ => Ok(Self::Demo(rest.to_vec())),
            },

            // A build without services prints no usage for these two commands, and refuses them when they are run.
            "registry" if cfg!(feature = "services") && asks_for_help(rest) => {
                Ok(Self::Usage(REGISTRY_USAGE))
            }
            "sql"
                if cfg!(feature = "services")
                    && rest.first().is_some_and(|word| word == "server")
                    && asks_for_help(rest) =>
            {
                Ok(Self::Usage(SQL_SERVER_USAGE))
            }
            "registry" => Ok(Self::Registry(rest.to_vec())),
            name if commands::NAMES.contains(&name) => Ok(Self::Commands(arguments[1..].to_vec())),
            "sql" => Ok(Self::Sql(rest.to_vec())),
            "connect" => Ok(Self::Connect { name: first.clone(), arguments: rest.to_vec() }),
            "storage" => Ok(Self::Tool { name: "kafka-storage".to_owned(), arguments: rest.to_vec() }),
            "install-aliases" if asks_for_help(rest) => Ok(Self::Usage(INSTALL_ALIASES_USAGE)),
            "install-aliases" | "status" | "security" | "tools" => {
                Ok(Self::Tool { name: first.clone(), arguments: rest.to_vec() })
            }
            name if worker_name(name).is_some() => {
                Ok(Self::Connect { name: name.to_owned(), arguments: rest.to_vec() })
            }
            name => match tool_name(name) {
                Some(name) => tool(name, rest),
                None => {
                    let near = nearest(name, COMMANDS.into_iter().chain(commands::NAMES))
                        .map(|near| format!("; did you mean {near}?"));
                    Err(UsageError::UnknownCommand { name: name.to_owned(), hint: near.unwrap_or_default() })
                }
            },
        }
    }
}

/// Returns the tool that a program name or command stands for: `kafka-topics.sh` is `kafka-topics`.
fn tool_name(program: &str) -> Option<String> {
    let name = Path::new(program).file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    name.starts_with("kafka-").then(|| name.to_owned())
}

/// The worker of Kafka Connect that a program name or command stands for.
fn worker_name(program: &str) -> Option<String> {
    let name = Path::new(program).file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    name.starts_with("connect-").then(|| name.to_owned())
}

/// Returns the command for one of Kafka's tools. The server scripts are parsed here, and the other tools parse their
/// own arguments.
fn tool(name: String, arguments: &[String]) -> Result<Command, UsageError> {
    match name.as_str() {
        "kafka-server-start" => server_start(arguments),
        "kafka-server-stop" => server_stop(arguments).map(Command::Stop),
        _ => Ok(Command::Tool { name, arguments: arguments.to_vec() }),
    }
}

fn server_start(arguments: &[String]) -> Result<Command, UsageError> {
    let is_daemon = arguments.first().is_some_and(|flag| flag == "-daemon");
    match server(&arguments[usize::from(is_daemon)..], Launcher::KafkaScript)? {
        ServerArguments { file: None, .. } => Err(UsageError::ServerStart),
        server if is_daemon => Ok(Command::Daemon(server)),
        server => Ok(Command::Server(server)),
    }
}

fn server_stop(arguments: &[String]) -> Result<StopArguments, UsageError> {
    let mut stop = StopArguments::default();
    for argument in arguments {
        match argument.split_once('=') {
            Some(("--node-id", id)) => stop.node_id = Some(id.to_owned()),
            Some(("--process-role", roles)) => stop.process_role = Some(roles.to_owned()),
            // Kafka's script ignores the file that many systemd units pass.
            _ if argument.ends_with(".properties") => {}
            _ => {
                return Err(UsageError::ServerStop(argument.clone()));
            }
        }
    }
    Ok(stop)
}

fn asks_for_help(arguments: &[String]) -> bool {
    arguments.iter().any(|flag| flag == "--help" || flag == "-h")
}

/// Splits `--flag=value`. Any other argument has no value.
fn split_flag(argument: &str) -> (&str, Option<&str>) {
    match argument.split_once('=') {
        Some((flag, value)) if flag.starts_with("--") => (flag, Some(value)),
        _ => (argument, None),
    }
}

/// Parses the arguments of a command that starts a node. `launcher` records which command that is.
fn server(arguments: &[String], launcher: Launcher) -> Result<ServerArguments, UsageError> {
    let mut server = ServerArguments { launcher, ..ServerArguments::default() };
    let mut rest = arguments.iter().map(String::as_str);
    while let Some(argument) = rest.next() {
        let (flag, attached) = split_flag(argument);

        // `attached` is the value in `--flag=value`. Otherwise the value is the next argument, unless that is another
        // flag.
        let mut value = || attached.or_else(|| rest.next().filter(|word| !word.starts_with("--")));
        let needs = |expected| UsageError::InvalidValue { flag: flag.to_owned(), expected };
        match flag {
            "--override" => {
                let setting = value().ok_or_else(|| UsageError::MissingValue(flag.to_owned()))?;
                server.overrides.push(setting.to_owned());
            }
            "--listen" => {
                let address = value().and_then(listen_address);
                server.listen =
                    Some(address.ok_or_else(|| needs("[HOST:]PORT, such as 19092 or 0.0.0.0:9092"))?);
            }
            "--data-dir" => {
                // A comma would split the path, because `log.dirs` is a list.
                let directory = value().filter(|path| !path.is_empty() && !path.contains(','));
                server.data_dir = Some(directory.ok_or_else(|| needs("a path without a comma"))?.to_owned());
            }
            "--services-host" => {
                let host = value().and_then(host_in_address);
                server.services_host =
                    Some(host.ok_or_else(|| needs("a host without a port, such as 0.0.0.0"))?);
            }
            flag if flag.starts_with('-') => {
                return Err(UsageError::UnknownServerOption(argument.to_owned()));
            }
            file if server.file.is_none() => server.file = Some(file.to_owned()),
            extra => {
                return Err(UsageError::SecondFile(extra.to_owned()));
            }
        }
    }
    Ok(server)
}

/// Turns `PORT`, `HOST`, `:PORT` or `HOST:PORT` into the form of `listeners`.
fn listen_address(text: &str) -> Option<String> {
    let (host, port) = if text.bytes().all(|byte| byte.is_ascii_digit()) {
        ("127.0.0.1", text)
    } else if host_in_address(text).is_some() {
        (text, "9092")
    } else {
        text.rsplit_once(':')?
    };

    let port: u16 = port.parse().ok()?;
    if ["", "0.0.0.0", "::", "[::]"].contains(&host) {
        return Some(format!(":{port}"));
    }
    Some(format!("{}:{port}", host_in_address(host)?))
}

/// Returns a valid host as it is written before a port.
fn host_in_address(host: &str) -> Option<String> {
    if let Ok(address) = host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Some(format!("[{address}]"));
    }
    let is_name = !host.is_empty()
        && host.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
    is_name.then(|| host.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expect: Command) {
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        assert_eq!(Command::parse(&arguments), Ok(expect), "{line}");
    }

    fn tool(name: &str, arguments: &[&str]) -> Command {
        Command::Tool {
            name: name.to_owned(),
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
        }
    }

    #[test]
    fn commands() {
        check("ottla", Command::Server(ServerArguments::default()));
        check("/usr/bin/ottla --version", Command::Version);
        check("ottla kafka-topics --list", tool("kafka-topics", &["--list"]));
        check("ottla kafka-topics.sh --list", tool("kafka-topics", &["--list"]));
        check("/opt/bin/kafka-topics.sh --list", tool("kafka-topics", &["--list"]));
        check("ottla storage random-uuid", tool("kafka-storage", &["random-uuid"]));
        let server = ServerArguments {
            file: Some("server.properties".to_owned()),
            overrides: vec!["a=b".to_owned(), "c=d".to_owned()],
            launcher: Launcher::Server,
            ..ServerArguments::default()
        };
        check("ottla server server.properties --override a=b --override=c=d", Command::Server(server));
    }

    #[test]
    fn listen_addresses() {
        let valid = [
            ("19092", "127.0.0.1:19092"),
            (":19092", ":19092"),
            ("0.0.0.0", ":9092"),
            ("[::]:1", ":1"),
            ("::1", "[::1]:9092"),
            ("[::1]:1", "[::1]:1"),
            ("kafka.test:1", "kafka.test:1"),
        ];
        for (text, address) in valid {
            assert_eq!(listen_address(text).as_deref(), Some(address), "{text}");
        }
        for text in ["", "99999", "host:", "a:1,b:2", "SSL://:9092"] {
            assert_eq!(listen_address(text), None, "{text}");
        }
    }

    #[test]
    fn other_words_are_refused() {
        for line in ["ottla frobnicate", "ottla server --foo", "ottla server a b", "ottla server --override"]
        {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert!(Command::parse(&arguments).is_err(), "{line}");
        }
    }
}
