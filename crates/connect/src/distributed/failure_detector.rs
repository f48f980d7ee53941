//! Detects dead workers before their session times out: a connection to a worker's REST port breaks as soon
//! as its process dies, and a new one is refused.
//!
//! A partitioned host refuses no connections. Its workers are detected by the session timeout, as in Kafka
//! Connect.

use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Monitors other workers until it is dropped. This continues during a rebalance, which would otherwise wait
/// for a dead member.
#[derive(Default)]
pub(super) struct Peers {
    _watching: JoinSet<()>,
}

/// The delay between the two refused connections that mark a worker as dead.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(100);

/// The delay between probes of a worker that closes its connections.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

impl Peers {
    /// Monitors these member ids and REST addresses, and calls `remove` with the id of each dead member.
    pub(super) fn watch<R>(
        peers: impl IntoIterator<Item = (String, String)>,
        remove: impl Fn(String) -> R + Clone + Send + 'static,
    ) -> Self
    where
        R: Future<Output = ()> + Send,
    {
        let mut watching = JoinSet::new();
        for (member, url) in peers {
            let remove = remove.clone();
            watching.spawn(async move {
                let address = crate::rest::address_of(&url);
                wait_until_refused(address).await;
                tracing::warn!(
                    worker = address,
                    "a worker is dead; its connectors and tasks will be reassigned"
                );
                remove(member).await;
            });
        }
        Self { _watching: watching }
    }
}

/// Waits until connections to the address are refused.
async fn wait_until_refused(address: &str) {
    let refused = async || {
        let connected = TcpStream::connect(address).await;
        connected.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
    };
    loop {
        if let Ok(mut stream) = TcpStream::connect(address).await {
            // The peer sends nothing, so the read returns when the connection closes.
            let _ = stream.read(&mut [0; 1]).await;
        }
        if refused().await {
            tokio::time::sleep(CONFIRMATION_DELAY).await;
            if refused().await {
                return;
            }
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_worker_that_dies_is_missed() {
        let alive = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dies = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = |listener: &tokio::net::TcpListener| format!("http://{}/", listener.local_addr().unwrap());
        let peers = [("a".to_owned(), url(&alive)), ("d".to_owned(), url(&dies))];
        let (tell, mut removed) = tokio::sync::mpsc::unbounded_channel();
        let _peers = Peers::watch(peers, move |member| {
            let told = tell.send(member);
            async move { told.unwrap() }
        });
        let connection = dies.accept().await.unwrap();
        drop((connection, dies));
        assert_eq!(removed.recv().await.as_deref(), Some("d"));
    }
}
