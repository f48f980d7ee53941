//! The control socket of a running local cluster: a Unix socket in its directory, with one request and one
//! response per connection.

use std::fmt;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use terminal::failure::{Failure, Result, failed};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

/// A command for the cluster, with the id of the node that it applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Status,
    /// Asks for the addresses of all nodes.
    Servers,
    Kill(u16),
    Stop(u16),
    Start(u16),
}

/// The response to a command.
pub(super) type Response = Result<String>;

/// The socket file, which is removed on drop.
pub(super) struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // If this fails, the next cluster in this directory removes the file.
        let _ = std::fs::remove_file(&self.0);
    }
}

fn socket(dir: &Path) -> PathBuf {
    dir.join("control")
}

/// Whether a cluster in this directory runs.
pub(super) fn is_served(dir: &Path) -> bool {
    UnixStream::connect(socket(dir)).is_ok()
}

/// Sends a command to the cluster in `dir`, and returns its response.
pub(super) fn send_request(dir: &Path, request: Request) -> Result<String> {
    let cannot = |error: std::io::Error| {
        Failure::Error(format!(
            "No cluster is running in {}: {error}. Start one with ottla cluster.",
            dir.display()
        ))
    };
    let mut stream = UnixStream::connect(socket(dir)).map_err(cannot)?;
    stream.write_all(format!("{request}\n").as_bytes()).map_err(cannot)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).map_err(cannot)?;
    match answer.strip_prefix("! ") {
        Some(refused) => failed(refused.trim_end()),
        None => Ok(answer),
    }
}

/// Binds the socket and forwards commands to `requests`.
pub(super) fn serve(
    dir: &Path,
    requests: UnboundedSender<(Request, oneshot::Sender<Response>)>,
) -> Result<SocketFile> {
    let path = socket(dir);
    // Remove a stale socket left by a killed cluster.
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(&path)
        .map_err(|error| Failure::Error(format!("{} cannot be created: {error}", path.display())))?;

    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let requests = requests.clone();
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                let mut line = String::new();
                let answer = match stream.read_line(&mut line).await.ok().and_then(|_| Request::parse(&line))
                {
                    Some(request) => ask(&requests, request).await,
                    None => failed(format!("not understood: {}", line.trim_end())),
                };

                // A response that begins with `!` is an error. `Failure::Said` has no message, because that was
                // printed already.
                let text = match answer {
                    Ok(text) => format!("{text}\n"),
                    Err(Failure::Error(text) | Failure::Usage(text)) => format!("! {text}\n"),
                    Err(Failure::Said) => "! it failed\n".to_owned(),
                };
                // The client may have disconnected.
                let _ = stream.get_mut().write_all(text.as_bytes()).await;
            });
        }
    });
    Ok(SocketFile(path))
}

async fn ask(requests: &UnboundedSender<(Request, oneshot::Sender<Response>)>, request: Request) -> Response {
    let (sender, receiver) = oneshot::channel();
    let ending = || Failure::Error("the cluster is shutting down".to_owned());
    requests.send((request, sender)).map_err(|_| ending())?;
    receiver.await.map_err(|_| ending())?
}

impl Request {
    fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["status"] => Some(Self::Status),
            ["servers"] => Some(Self::Servers),
            ["kill", id] => id.parse().ok().map(Self::Kill),
            ["stop", id] => id.parse().ok().map(Self::Stop),
            ["start", id] => id.parse().ok().map(Self::Start),
            _ => None,
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status => f.write_str("status"),
            Self::Servers => f.write_str("servers"),
            Self::Kill(id) => write!(f, "kill {id}"),
            Self::Stop(id) => write!(f, "stop {id}"),
            Self::Start(id) => write!(f, "start {id}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_understood_as_they_are_said() {
        for order in
            [Request::Status, Request::Servers, Request::Kill(2), Request::Stop(1), Request::Start(3)]
        {
            assert_eq!(Request::parse(&format!("{order}\n")), Some(order));
        }
        assert_eq!(Request::parse("kill everybody"), None);
    }
}
