//! The little HTTP that the prompt needs, and the server for Kafka Connect.

use std::fmt;

use axum::body::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value as Json;
use tokio::net::TcpStream;

/// Where the server is: `host:port`.
pub(crate) struct Address(String);

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.0)
    }
}

impl Address {
    pub(crate) fn parse(url: &str) -> Result<Self, String> {
        let host = url.strip_prefix("http://").unwrap_or(url).trim_end_matches('/');
        if host.is_empty() || host.contains('/') {
            return Err(format!("'{url}' is no address of a server: http://127.0.0.1:8088 is one"));
        }
        Ok(Self(if host.contains(':') { host.to_owned() } else { format!("{host}:8088") }))
    }

    async fn ask(&self, method: Method, path: &str, body: String) -> Result<Response<Incoming>, String> {
        let unreachable = |error: &dyn fmt::Display| format!("{self} does not answer: {error}");
        let stream = TcpStream::connect(&self.0).await.map_err(|error| unreachable(&error))?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| unreachable(&error))?;
        tokio::spawn(connection);
        let request = Request::builder().method(method).uri(path).header("host", &self.0);
        let request = request.header("content-type", "application/json").body(Full::new(Bytes::from(body)));
        let request = request.map_err(|error| error.to_string())?;
        sender.send_request(request).await.map_err(|error| unreachable(&error))
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Json, String> {
        whole(self.ask(Method::GET, path, String::new()).await?).await
    }

    /// The status and the answer.
    pub(crate) async fn post(&self, path: &str, body: &Json) -> Result<(u16, Json), String> {
        self.call(Method::POST, path, body.to_string()).await
    }

    /// The status and the answer, which is null when there is none.
    pub(crate) async fn call(&self, method: Method, path: &str, body: String) -> Result<(u16, Json), String> {
        let response = self.ask(method, path, body).await?;
        let status = response.status().as_u16();
        Ok((status, if status == 204 { Json::Null } else { whole(response).await? }))
    }

    /// An answer that comes line by line.
    pub(crate) async fn stream(&self, path: &str, body: &Json) -> Result<Lines, String> {
        self.text(path, body.to_string()).await
    }

    /// The same for a body that is no JSON as a whole.
    pub(crate) async fn text(&self, path: &str, body: String) -> Result<Lines, String> {
        let response = self.ask(Method::POST, path, body).await?;
        if !response.status().is_success() {
            let answer = whole(response).await?;
            return Err(answer["message"].as_str().map_or_else(|| answer.to_string(), str::to_owned));
        }
        Ok(Lines { body: response.into_body(), rest: Vec::new() })
    }
}

async fn whole(response: Response<Incoming>) -> Result<Json, String> {
    let bytes = response.into_body().collect().await.map_err(|error| error.to_string())?.to_bytes();
    serde_json::from_slice(&bytes).map_err(|_| String::from_utf8_lossy(&bytes).into_owned())
}

pub(crate) struct Lines {
    body: Incoming,
    rest: Vec<u8>,
}

impl Lines {
    /// The next line; what came of it stays when the wait is given up.
    pub(crate) async fn line(&mut self) -> Result<Option<String>, String> {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                return Ok(Some(String::from_utf8_lossy(&line[..end]).into_owned()));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => self.rest.extend(frame.into_data().unwrap_or_default()),
                Some(Err(error)) => return Err(error.to_string()),
                None => return Ok(None),
            }
        }
    }
}
