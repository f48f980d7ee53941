//! A minimal HTTP client, for the prompt and for the server's requests to Kafka Connect.

use std::fmt;

use http_server::{Client, Method, Response, describe};
use serde_json::Value as Json;
use url::{Position, Url};

/// The port of ksqlDB's REST API.
const DEFAULT_PORT: u16 = 8088;
/// How long to wait for the header of a response. ASSERT and DROP can take minutes. The body has no time limit.
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3600);

#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    #[error("'{0}' is not a server URL such as http://127.0.0.1:8088")]
    InvalidUrl(String),
    #[error("{server} does not answer: {cause}")]
    Unreachable { server: String, cause: String },
    /// The message of an error response.
    #[error("{0}")]
    Refused(String),
    /// Why the body of the response ended early.
    #[error("{0}")]
    Interrupted(String),
    /// The body is not JSON. Holds the body, which is often a proxy's error page.
    #[error("{0}")]
    NotJson(String),
}

impl From<HttpError> for crate::Error {
    fn from(error: HttpError) -> Self {
        Self::server(error.to_string())
    }
}

/// A server's base URL, and the client for it.
pub(crate) struct Address {
    url: Url,
    client: Client,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The origin omits the user and the password that the URL may have.
        f.write_str(&self.url.origin().ascii_serialization())
    }
}

impl Address {
    /// Parses a URL without a path. The scheme is `http` by default, and the port for that scheme is 8088 by default.
    pub(crate) fn parse(text: &str) -> Result<Self, HttpError> {
        let invalid = || HttpError::InvalidUrl(text.to_owned());
        let trimmed = text.trim_end_matches('/');
        let default_scheme = if trimmed.contains("://") { "" } else { "http://" };

        let mut url = Url::parse(&format!("{default_scheme}{trimmed}")).map_err(|_| invalid())?;
        if !matches!(url.scheme(), "http" | "https") || &url[Position::BeforePath..] != "/" {
            return Err(invalid());
        }

        // `Url` drops the port 80 of `http`, so only the text shows whether that port was given.
        let has_port = url.port().is_some() || trimmed.ends_with(":80");
        if url.scheme() == "http" && !has_port {
            url.set_port(Some(DEFAULT_PORT)).map_err(|()| invalid())?;
        }
        Ok(Self { url, client: http_server::client() })
    }

    async fn send(&self, method: Method, path: &str, body: String) -> Result<Response, HttpError> {
        let unreachable = |cause| HttpError::Unreachable { server: self.to_string(), cause };
        let request = self
            .client
            .request(method, format!("{}{path}", &self.url[..Position::BeforePath]))
            .header("content-type", "application/json")
            .body(body);
        tokio::time::timeout(TIMEOUT, request.send())
            .await
            .map_err(|error| unreachable(error.to_string()))?
            .map_err(|error| unreachable(describe(error)))
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Json, HttpError> {
        read_json(self.send(Method::GET, path, String::new()).await?).await
    }

    /// Sends a POST request, and returns the status and body.
    pub(crate) async fn post(&self, path: &str, body: &Json) -> Result<(u16, Json), HttpError> {
        self.call(Method::POST, path, body.to_string()).await
    }

    /// Sends a request, and returns the status and body. The body of a response with status 204 is null.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<(u16, Json), HttpError> {
        let response = self.send(method, path, body).await?;
        let status = response.status().as_u16();
        Ok((status, if status == 204 { Json::Null } else { read_json(response).await? }))
    }

    /// Sends a request and streams the response's lines.
    pub(crate) async fn stream(&self, path: &str, body: &Json) -> Result<Lines, HttpError> {
        self.text(path, body.to_string()).await
    }

    /// Like `stream`, with a request body that is not a single JSON value.
    pub(crate) async fn text(&self, path: &str, body: String) -> Result<Lines, HttpError> {
        let response = self.send(Method::POST, path, body).await?;
        if !response.status().is_success() {
            let answer = read_json(response).await?;
            let message = answer["message"].as_str().map_or_else(|| answer.to_string(), str::to_owned);
            return Err(HttpError::Refused(message));
        }
        Ok(Lines { body: response, rest: bytes::BytesMut::new() })
    }
}

async fn read_json(response: Response) -> Result<Json, HttpError> {
    let bytes = response.bytes().await.map_err(|error| HttpError::Interrupted(describe(error)))?;
    serde_json::from_slice(&bytes)
        .map_err(|_| HttpError::NotJson(String::from_utf8_lossy(&bytes).into_owned()))
}

/// The body of a streamed response, which is read line by line.
pub(crate) struct Lines {
    body: Response,
    /// The bytes that were received, but not yet returned as a line.
    rest: bytes::BytesMut,
}

impl Lines {
    /// Returns the next line, or `None` at the end of the body. This method is cancel safe.
    pub(crate) async fn line(&mut self) -> Result<Option<String>, HttpError> {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line = self.rest.split_to(end + 1);
                return Ok(Some(String::from_utf8_lossy(&line[..end]).into_owned()));
            }
            match self.body.chunk().await.map_err(|error| HttpError::Interrupted(describe(error)))? {
                Some(chunk) => self.rest.extend_from_slice(&chunk),
                None => return Ok(None),
            }
        }
    }
}
