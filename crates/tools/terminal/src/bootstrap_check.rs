//! Checks that the bootstrap servers accept connections before a tool uses them.
//!
//! The client retries for a minute, which suits a service that starts before its broker. A command-line user
//! needs a prompt error instead.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use client::{Admin, ClientOptions, Secured};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};

use crate::configuration::EPHEMERAL_SERVERS;
use crate::console::Console;
use crate::failure::{Result, failed};
use crate::flags::Arguments;

/// The default bootstrap server.
const DEFAULT: &str = "127.0.0.1:9092";

/// How long refused connections are retried, which is enough for a broker that has just been started.
const RETRY_TIME: Duration = Duration::from_secs(5);

/// The delay between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Connects an admin client to the cluster in `options`.
///
/// # Errors
/// Those of [`reach`], and the client's errors.
pub async fn connect(mut options: Secured, console: &mut Console) -> Result<Admin> {
    reach(&mut options, console).await?;
    Ok(options.admin().await?)
}

/// Like [`connect`], but connects to the controllers if `--bootstrap-controller` is given.
///
/// # Errors
/// Those of [`connect`], or both brokers and controllers are given.
pub async fn connect_to_brokers_or_controllers(
    arguments: &Arguments,
    mut options: Secured,
    console: &mut Console,
) -> Result<Admin> {
    let Some(controllers) = arguments.get("bootstrap-controller") else {
        return connect(options, console).await;
    };
    if arguments.has("bootstrap-server") {
        return failed("Only one of --bootstrap-server or --bootstrap-controller can be specified");
    }
    options.set("bootstrap.servers", controllers)?;
    reach(&mut options, console).await?;
    Ok(Admin::of(options.connect_to_controllers().await?))
}

/// Makes sure that the options name a server, and that one of those does not refuse connections.
///
/// # Errors
/// All servers refuse connections for five seconds, or no name resolves.
pub async fn reach(options: &mut ClientOptions, console: &mut Console) -> Result<()> {
    default_servers(options);
    let patience = RETRY_TIME.min(options.api_timeout);
    wait_for(&options.bootstrap_servers, patience, console).await
}

/// Uses the default server if none is given.
fn default_servers(options: &mut ClientOptions) {
    if options.bootstrap_servers.is_empty() {
        let servers = std::env::var(EPHEMERAL_SERVERS).unwrap_or_else(|_| DEFAULT.to_owned());
        options.bootstrap_servers.extend(servers.split(',').map(str::to_owned));
    }
}

/// Waits until one of the servers no longer refuses connections, for at most `patience`.
async fn wait_for(servers: &[String], patience: Duration, console: &mut Console) -> Result<()> {
    // An address without a port is left to the client, which reports it.
    if servers.iter().any(|server| !server.contains(':')) {
        return Ok(());
    }

    let list = servers.join(",");
    let mut addresses: Vec<SocketAddr> = Vec::new();
    for server in servers {
        // A name that does not resolve is skipped.
        addresses.extend(lookup_host(server).await.into_iter().flatten());
    }
    if addresses.is_empty() {
        return failed(format!("No resolvable bootstrap urls given in bootstrap.servers: {list}"));
    }

    let deadline = Instant::now() + patience;
    let mut has_warned = false;
    while all_refuse(&addresses).await {
        if Instant::now() >= deadline {
            return failed(format!(
                "Cannot connect to {list}: connection refused. Is a broker running there?"
            ));
        }
        if !has_warned {
            console.error(format_args!(
                "{list} refuses connections. Trying again for {} s.",
                patience.as_secs()
            ));
            has_warned = true;
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Whether every address refuses connections. An address that times out is left to the client's longer timeout.
async fn all_refuse(addresses: &[SocketAddr]) -> bool {
    for address in addresses {
        let connected = timeout(Duration::from_secs(1), TcpStream::connect(address)).await;
        if !matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::sync::Arc;

    use base::sync::Mutex;
    use tokio::net::TcpListener;

    use super::*;

    /// Captures a tool's messages. The first write binds a listener at the address.
    #[derive(Clone, Default)]
    struct Said(Arc<Mutex<(String, Option<std::net::TcpListener>)>>, Option<SocketAddr>);

    impl Write for Said {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let mut said = self.0.lock();
            said.0.push_str(std::str::from_utf8(bytes).unwrap());
            if let Some(address) = self.1.take() {
                said.1 = Some(std::net::TcpListener::bind(address)?);
            }
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Said {
        fn console(&self) -> Console {
            Console::new(io::empty(), io::sink(), self.clone())
        }

        fn text(&self) -> String {
            self.0.lock().0.clone()
        }
    }

    #[tokio::test]
    async fn a_refusal_is_said_at_once_and_borne_for_five_seconds() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let said = Said(Arc::default(), Some(address));
        let servers = [address.to_string()];
        assert_eq!(
            wait_for(&servers, RETRY_TIME, &mut said.console()).await,
            Ok(()),
            "it came back meanwhile"
        );
        assert_eq!(said.text(), format!("{address} refuses connections. Trying again for 5 s.\n"));
    }

    #[tokio::test]
    async fn refusals_are_borne_for_a_while_only() {
        let mut quiet = Said::default().console();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let servers = std::slice::from_ref(&address);
        assert_eq!(wait_for(servers, Duration::ZERO, &mut quiet).await, Ok(()));
        drop(listener);
        let text = format!("Cannot connect to {address}: connection refused. Is a broker running there?");
        assert_eq!(wait_for(servers, Duration::ZERO, &mut quiet).await, failed(text));
    }

    #[test]
    fn a_server_that_nobody_names_is_this_machine() {
        let check = |given: &[&str], expect: &str| {
            let mut options = ClientOptions::new("");
            options.bootstrap_servers = given.iter().map(|&server| server.to_owned()).collect();
            default_servers(&mut options);
            assert_eq!(options.bootstrap_servers.join(","), expect);
        };
        check(&[], "127.0.0.1:9092");
        check(&["h:1"], "h:1");
    }
}
