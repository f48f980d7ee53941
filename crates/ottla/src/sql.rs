//! `ottla sql`: the prompt. Starts a SQL server, a schema registry and a node if they are not running.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::process::ExitCode;
use std::time::Duration;

use base::config::node::DATA;
use sql::prompt::{self, Arguments};

use crate::arguments::ServerArguments;
use crate::error::{CommandError, StartError, UsageError};
use crate::node::{Settings, start_with_services};
use crate::services::{Context, Plan, Services};

/// Where ksqlDB, Confluent's registry and Kafka listen.
const SQL: &str = "127.0.0.1:8088";
const REGISTRY: &str = "127.0.0.1:8081";
pub const KAFKA: &str = "127.0.0.1:9092";

/// Runs the prompt, or with `server` the servers alone.
pub fn run(arguments: &[String]) -> ExitCode {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(sql::STACK_BYTES);
        match thread.spawn_scoped(scope, || command(arguments)) {
            Ok(running) => running.join().unwrap_or(ExitCode::FAILURE),
            Err(_) => command(arguments),
        }
    })
}

fn command(arguments: &[String]) -> ExitCode {
    let outcome = match arguments {
        [flag, ..] if ["-h", "--help", "help"].contains(&flag.as_str()) => {
            // The reader of a pipe may leave early.
            let _ = writeln!(
                std::io::stdout(),
                "{}\n\
                 ottla sql server [FILE|HOST:PORT]  run only the servers, for that cluster; --listen HOST:PORT ({SQL}) and\n\
                 \u{20}                                  --registry HOST:PORT ({REGISTRY}) set their addresses; --set NAME=VALUE sets a property,\n\
                 \u{20}                                  such as ksql.service.id or ksql.connect.url",
                prompt::USAGE
            );
            Ok(true)
        }
        [word, rest @ ..] if word == "server" => crate::services::standalone::sql(rest).map(|()| true),
        arguments => run_prompt(arguments),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether something accepts connections at an `IP:PORT`.
pub fn listens(address: &str) -> bool {
    address
        .parse::<SocketAddr>()
        .is_ok_and(|address| TcpStream::connect_timeout(&address, Duration::from_millis(300)).is_ok())
}

/// Builds a runtime whose stacks are large enough for SQL.
pub fn runtime() -> Result<tokio::runtime::Runtime, StartError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_stack_size(sql::STACK_BYTES)
        .enable_all()
        .build();
    runtime.map_err(StartError::spawning("threads"))
}

/// Runs `ottla demo shop [SERVER]`.
pub fn shop(arguments: &[String]) -> ExitCode {
    let keeps_running = arguments.iter().any(|argument| argument == "--keep");
    let arguments: Vec<_> = arguments.iter().filter(|argument| *argument != "--keep").cloned().collect();
    if arguments.len() > 1 || arguments.iter().any(|argument| argument.starts_with('-')) {
        println!(
            "{}\nottla demo shop [http://HOST:PORT]    use this SQL server; by default one is started\n\
             ottla demo shop --keep                keep it running for the web console until Ctrl-C",
            kafka_tools::demo::SHOP.1
        );
        return ExitCode::from(u8::from(arguments != ["--help"]));
    }

    let hold = async {
        if keeps_running {
            println!("The demo keeps running for the console. Ctrl-C ends it.");
            kafka_tools::connect::shutdown_signal().await;
        }
    };

    let server = arguments.first().cloned().or_else(|| commands::local_service(operations::Service::Sql));
    match with_server(server, keeps_running, async |server: &str| prompt::shop_until(server, hold).await) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run_prompt(arguments: &[String]) -> Result<bool, CommandError> {
    let mut arguments = arguments.to_vec();
    let connection = commands::SqlConnection::take(&mut arguments);
    let arguments = Arguments::parse(&arguments).map_err(|error| UsageError::Sql(error.into()))?;
    let server =
        connection.server(arguments.server.clone()).map_err(|error| UsageError::Sql(error.message))?;
    with_server(server, false, async |server: &str| prompt::run(arguments, server).await)
}

/// Runs an action against a SQL server: the given one, or one started for the purpose. The action gets the server's
/// URL, and returns whether it succeeded. With `prints_addresses`, the addresses of the started services are printed,
/// and they include the console.
fn with_server(
    server: Option<String>,
    prints_addresses: bool,
    action: impl AsyncFnOnce(&str) -> bool,
) -> Result<bool, CommandError> {
    let runtime = runtime()?;
    if let Some(server) = server {
        return Ok(runtime.block_on(action(&server)));
    }

    // If a broker already listens on the default address, only the services are started, and otherwise a node too. The
    // `false` arguments mean that no service runs by default, and that the cluster may have other services.
    let (node, services) = if listens(KAFKA) {
        let names = if prints_addresses { "registry,sql,console" } else { "registry,sql" };
        let mut properties = [("ottla.services".to_owned(), names.to_owned())].into();
        let plan = Plan::take(&mut properties, false)?;
        (None, Services::start(plan, Context::new(KAFKA, DATA, false))?)
    } else {
        // The node runs inside this command and is stopped below, so it does not handle signals itself.
        start_with_services(Settings { handles_signals: false, ..Settings::of(&ServerArguments::default())? })
            .map(|(node, services)| (Some(node), services))?
    };
    if prints_addresses {
        services.print_addresses();
    }

    let outcome = Ok(runtime.block_on(action(&services.context.url("sql").expect("it is in the plan"))));

    // The services stop before the node that they use.
    drop(services);
    runtime.shutdown_timeout(Duration::from_secs(5));
    if let Some(node) = node {
        node.stop();
    }
    outcome
}
