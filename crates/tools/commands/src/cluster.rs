//! `ottla cluster`: a cluster on this machine, a process for each node.
//!
//! ```text
//!  ottla cluster 3 ─► formats ─► starts nodes 1, 2, 3 ─► shows the leaders until Ctrl-C
//!                                      ▲
//!  ottla cluster kill 2, start 2 ──────┘  by a socket in the cluster's directory
//! ```
//! Invariant: the nodes exit with the process that started them, and their data is kept.

pub(crate) mod balance;
mod control;
mod nodes;
pub mod ports;
mod tiers;

use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use base::ids::NodeId;
use client::{Admin, ClientOptions, Secured};
use terminal::configuration::{block_on, read_properties, shutdown_signal};
use terminal::console::Console;
use terminal::failure::{Result, end, failed, usage};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{sleep, timeout};

use crate::status::{self, Node};
use control::Request;
#[doc(hidden)]
pub use nodes::{Nodes, controller_count, secure};

/// The distance from a node's broker port to its controller port.
pub const TO_CONTROLLER: u16 = 100;
/// The distance from the broker port of a secured node to its inter-broker port.
const TO_INTERNAL: u16 = 200;
/// The subcommand in `ottla demo node FILE`, which runs a node that ends when its standard input does. The first line
/// of that input is a value for [`base::config::SERVICE_URLS`].
pub const NODE: &str = "node";

const USAGE: &str = "\
ottla cluster [NUMBER]     start NUMBER nodes (default: 3); Ctrl-C stops them and keeps their data
ottla cluster status       show leaders, in-sync replicas and lag
ottla cluster kill ID      kill a node of the running cluster (kill -9)
ottla cluster stop ID      stop a node with a controlled shutdown
ottla cluster start ID     restart a node
  --dir DIR                the cluster directory (default: ./ottla-cluster)
  --secure                 create it with TLS, SASL and ACLs; the client files are in DIR/security
  --port PORT              the first node's port (default: 9092); other nodes use the next ports, and controllers add 100

For any cluster; see --help of each:
ottla cluster balance      even out bytes, traffic and leaders
ottla cluster decommission drain and unregister brokers
ottla cluster replicate    raise replication factors
ottla cluster tiers        show what is in tiered storage and what is local";

/// The default cluster directory.
const DIR: &str = "./ottla-cluster";
/// The timeout for the cluster to form.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(60);

/// What the command line asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Invocation {
    dir: PathBuf,
    port: u16,
    action: Action,
    is_secure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Run a cluster of this many nodes. Without a number, run as many as the directory has.
    Run(Option<u16>),
    /// Send a command to a running cluster.
    Send(Request),
}

/// Runs a `kafka-*` tool by name and returns its exit code. The caller provides this function, because the tools are
/// in a higher layer.
pub type RunTool = fn(&str, &[String], &mut Console) -> u8;

/// Starts the services beside a cluster, given its bootstrap servers and directory.
pub type Companion = dyn Fn(&str, &std::path::Path) -> std::result::Result<Box<dyn Services>, String>;

/// The running services of a cluster. The value is dropped before the nodes stop.
pub trait Services {
    /// Returns the value of [`base::config::SERVICE_URLS`].
    fn urls(&self) -> String;

    /// Returns the line that gives a node the services' addresses on its standard input. The line may contain a
    /// password.
    fn line_for_nodes(&self) -> String {
        self.urls()
    }
}

impl Services for () {
    fn urls(&self) -> String {
        String::new()
    }
}

/// Runs `ottla cluster …`, and starts `companion` once the nodes are ready. Returns the exit code.
pub fn run(arguments: &[String], run_tool: RunTool, companion: &Companion) -> u8 {
    let console = &mut Console::standard();
    let outcome = match arguments {
        [flag] if ["-h", "--help", "help"].contains(&flag.as_str()) => {
            console.line(format_args!("{USAGE}"));
            Ok(())
        }
        arguments => {
            parse(arguments).and_then(|invocation| execute(&invocation, run_tool, companion, console))
        }
    };
    end(outcome, USAGE, console)
}

/// Parses the command line. A flag's value follows an equals sign, or is the next argument.
fn parse(arguments: &[String]) -> Result<Invocation> {
    let mut invocation =
        Invocation { dir: DIR.into(), port: 9092, action: Action::Run(None), is_secure: false };
    let (mut words, mut rest) = (Vec::new(), arguments.iter());
    while let Some(argument) = rest.next() {
        let (flag, value) = match argument.split_once('=') {
            Some((flag, value)) => (flag, Some(value.to_owned())),
            None => (argument.as_str(), None),
        };
        let mut value = || value.clone().or_else(|| rest.next().cloned());
        match flag {
            "--secure" if argument == flag => invocation.is_secure = true,
            "--dir" => match value() {
                Some(dir) => invocation.dir = dir.into(),
                None => return usage("--dir needs a directory."),
            },
            "--port" => match value().and_then(|port| port.parse().ok()) {
                Some(port) => invocation.port = port,
                None => return usage("--port needs a port."),
            },
            flag if flag.starts_with('-') => {
                return usage(format!("{flag} is not an option of ottla cluster."));
            }
            _ => words.push(argument.as_str()),
        }
    }

    let id = |text: &str| match text.parse() {
        Ok(id) => Ok(id),
        Err(_) => usage(format!("{text} is not a node id; the ids are 1, 2, 3 …")),
    };
    invocation.action = match words[..] {
        [] => Action::Run(None),
        ["status"] => Action::Send(Request::Status),
        ["kill", node] => Action::Send(Request::Kill(id(node)?)),
        ["stop", node] => Action::Send(Request::Stop(id(node)?)),
        ["start", node] => Action::Send(Request::Start(id(node)?)),
        [count] => match count.parse() {
            Ok(count @ 1..=100) => Action::Run(Some(count)),
            Ok(_) => return usage("A cluster has 1 to 100 nodes."),
            Err(_) => return usage(format!("{count} is not a command of ottla cluster.")),
        },
        _ => return usage(format!("{} is not a command of ottla cluster.", words.join(" "))),
    };
    Ok(invocation)
}

fn execute(
    invocation: &Invocation,
    run_tool: RunTool,
    companion: &Companion,
    console: &mut Console,
) -> Result<()> {
    match invocation.action {
        Action::Send(request) => {
            console.line(format_args!("{}", control::send_request(&invocation.dir, request)?.trim_end()));
            Ok(())
        }
        Action::Run(count) => {
            if control::is_served(&invocation.dir) {
                return failed(format!("A cluster is already running in {}.", invocation.dir.display()));
            }
            if invocation.is_secure {
                secure(&invocation.dir, invocation.port, count)?;
            }
            let mut nodes = Nodes::prepare(run_tool, &invocation.dir, count, invocation.port, &[])?;
            block_on(serve(&mut nodes, invocation, companion, console))
        }
    }
}

/// Starts the nodes and the services, answers requests on the control socket until a signal arrives, and then stops
/// everything.
async fn serve(
    nodes: &mut Nodes,
    invocation: &Invocation,
    companion: &Companion,
    console: &mut Console,
) -> Result<()> {
    let (request_sender, mut requests) = unbounded_channel();
    let begin = Instant::now();
    nodes.start_all()?;

    let servers = nodes.servers();
    let mut options = Secured::from(ClientOptions::new(""));
    let admin_file = admin_file(&invocation.dir);
    for (name, value) in admin_file.as_deref().map(read_properties).transpose()?.unwrap_or_default() {
        options.set(&name, &value)?;
    }
    options.set("bootstrap.servers", &servers)?;

    // One signal listener serves the whole run, because a signal that arrived between two listeners would be lost.
    let mut end = std::pin::pin!(shutdown_signal());
    let admin = tokio::select! { admin = ready_with(options, nodes.len()) => admin?,
        () = &mut end => return Ok(()),
        () = nodes.ended() => return failed(nodes.why_ended()),
    };

    let _control = control::serve(&invocation.dir, request_sender)?;
    console.line(format_args!(
        "{} nodes on {servers}, ready after {:.1} s; data in {}",
        nodes.len(),
        begin.elapsed().as_secs_f64(),
        invocation.dir.display()
    ));
    if let Some(file) = &admin_file {
        console.line(format_args!("TLS, SASL and ACLs are on; tools need --command-config {file}"));
    }
    console.line(format_args!("ottla cluster kill 2, start 2, status; Ctrl-C stops all nodes\n"));
    console.flush();

    // The companion is the services that run beside the cluster. The nodes tell their clients where those are.
    let companion = companion(&servers, &invocation.dir).or_else(failed)?;
    nodes.publish(companion.line_for_nodes());

    let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stdout());
    let mut drawn_lines = 0;
    loop {
        if is_terminal {
            drawn_lines = redraw(&screen(&admin, nodes).await, drawn_lines);
        }
        tokio::select! {
            () = &mut end => break,
            Some((request, responder)) = requests.recv() => {
                let response = match request {
                    Request::Status => Ok(screen(&admin, nodes).await),
                    Request::Servers => Ok(servers.clone()),
                    request => nodes.handle_request(request),
                };
                // The requester may have disconnected.
                let _ = responder.send(response);
            }
            () = sleep(Duration::from_secs(1)) => {}
        }
    }

    // The services stop first, while they can still reach the brokers.
    drop(companion);
    nodes.stop_all().await;
    Ok(())
}

/// Waits until the cluster lists `count` brokers.
#[doc(hidden)]
pub async fn ready(servers: &str, count: usize) -> Result<Admin> {
    ready_with(ClientOptions::new(servers).into(), count).await
}

/// Returns all addresses of the cluster that runs in the default directory, if its node at `address` is down.
pub(crate) fn servers_in_place_of(address: &str) -> Option<String> {
    let dir = std::path::Path::new(DIR);
    if !control::is_served(dir) || std::net::TcpStream::connect(address).is_ok() {
        return None;
    }
    let response = control::send_request(dir, Request::Servers).ok()?;
    let servers = response.trim_end();
    if servers.split(',').any(|server| server == address) { Some(servers.to_owned()) } else { None }
}

/// The client file of the admin user, if the cluster in `dir` is secured.
pub fn admin_file(dir: &std::path::Path) -> Option<String> {
    Some(dir.join(nodes::SECURITY).join(crate::security::bundle::ADMIN_FILE))
        .filter(|file| file.exists())
        .map(|file| file.display().to_string())
}

async fn ready_with(mut options: Secured, count: usize) -> Result<Admin> {
    options.reconnect_backoff = Duration::from_millis(20);
    options.reconnect_backoff_max = Duration::from_millis(100);
    options.retry_backoff = Duration::from_millis(20);
    let all_known = async {
        let admin = options.admin().await?;
        while admin.describe_cluster().await?.brokers.len() < count {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(admin)
    };
    match timeout(FORMATION_TIMEOUT, all_known).await {
        Ok(admin) => admin,
        Err(_) => failed(format!("The cluster did not form within {} s.", FORMATION_TIMEOUT.as_secs())),
    }
}

async fn screen(admin: &Admin, nodes: &Nodes) -> String {
    let node = |node: &nodes::Node| Node {
        id: NodeId(node.id.into()),
        address: format!("127.0.0.1:{}", node.port),
        process: Some(node.pid().map_or_else(|| "-".to_owned(), |process| process.to_string())),
    };
    status::draw(admin, nodes.iter().map(node).collect()).await
}

/// Draws the screen over the previous one, and returns its number of lines.
fn redraw(screen: &str, drawn_lines: usize) -> usize {
    let mut output = std::io::stdout().lock();
    let up = if drawn_lines == 0 { String::new() } else { format!("\x1b[{drawn_lines}A") };
    // The terminal may have been closed.
    let _ = write!(output, "{up}\x1b[J{screen}").and_then(|()| output.flush());
    screen.lines().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines() {
        let check = |line: &str, expect: Option<(&str, u16, Action)>| {
            let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let expect = expect.map(|(dir, port, action)| Invocation {
                dir: dir.into(),
                port,
                action,
                is_secure: false,
            });
            assert_eq!(parse(&arguments).ok(), expect, "{line}");
        };
        check("", Some((DIR, 9092, Action::Run(None))));
        check("5 --dir /d --port=7000", Some(("/d", 7000, Action::Run(Some(5)))));
        check("--dir=/d kill 2", Some(("/d", 9092, Action::Send(Request::Kill(2)))));
        for wrong in ["0", "101", "kill", "kill all", "frobnicate", "--port x", "--x"] {
            check(wrong, None);
        }
    }
}
