//! Sends object_store's requests with deadlines, and streams their responses.

use std::collections::HashSet;
use std::io;
use std::time::Duration;

use base::sync::Mutex;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::Frame;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};

use super::listing;
use super::proxy::{describe, http_client};
use http_server::Client;

/// The slowest upload that meets its deadline, in bytes per second.
const UPLOAD_RATE_MIN: u32 = 256 << 10;
/// A page has at most 1,000 keys of 1 KiB.
const LISTING_MAX: usize = 64 << 20;
/// The most skipped keys that are remembered, so that each is logged once.
const SKIPPED_MAX: usize = 10_000;

/// Gives object_store this HTTP client, or the default one for stores.
#[derive(Debug)]
pub(super) struct Connector(pub(super) Option<Client>);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let timeout = options.get_config_value(&ClientConfigKey::Timeout);
        let timeout = timeout.map(|text| humantime::parse_duration(&text)).transpose().map_err(|error| {
            object_store::Error::Generic { store: "S3", source: format!("AWS_TIMEOUT: {error}").into() }
        })?;

        let client = self.0.clone().map_or_else(http_client, Ok);
        let client =
            client.map_err(|error| object_store::Error::Generic { store: "HTTP", source: error.into() })?;
        Ok(HttpClient::new(Service {
            client,
            timeout: timeout.unwrap_or(Duration::MAX),
            skipped: Mutex::default(),
        }))
    }
}

#[derive(Debug)]
struct Service {
    client: Client,
    /// The longest wait for a response, and for each chunk of its body.
    timeout: Duration,
    /// The keys that were removed from listings and have been logged.
    skipped: Mutex<HashSet<String>>,
}

/// Runs one step of a request with a timeout. A failure of the step itself becomes an error of this `kind`.
async fn within<T>(
    timeout: Duration,
    kind: HttpErrorKind,
    step: impl Future<Output = reqwest::Result<T>>,
) -> Result<T, HttpError> {
    match tokio::time::timeout(timeout, step).await {
        Ok(result) => result.map_err(|error| HttpError::new(kind, io::Error::other(describe(error)))),
        Err(_) => Err(HttpError::new(
            HttpErrorKind::Timeout,
            io::Error::other(format!("no response within {} ms", timeout.as_millis())),
        )),
    }
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let listing = parts.uri.query().and_then(listing::Format::of);
        let (body, timeout) = (body.collect().await?.to_bytes(), self.timeout);

        let upload = Duration::from_secs(body.len() as u64) / UPLOAD_RATE_MIN;
        let request =
            self.client.request(parts.method, parts.uri.to_string()).headers(parts.headers).body(body);
        let received = within(timeout.saturating_add(upload), HttpErrorKind::Request, request.send()).await?;

        let head = (received.status(), received.headers().clone());
        let chunks = stream::try_unfold(received, move |mut received| async move {
            let chunk = within(timeout, HttpErrorKind::Interrupted, received.chunk()).await?;
            Ok(chunk.map(|chunk| (Frame::data(chunk), received)))
        });
        let mut body = HttpResponseBody::new(StreamBody::new(chunks));
        if let Some(format) = listing.filter(|_| head.0.is_success()) {
            body = self.filter_listing(&format, body).await?.into();
        }

        let mut response = HttpResponse::new(body);
        (*response.status_mut(), *response.headers_mut()) = head;
        Ok(response)
    }
}

impl Service {
    async fn filter_listing(
        &self,
        format: &listing::Format,
        body: HttpResponseBody,
    ) -> Result<Bytes, HttpError> {
        let collected = Limited::new(body, LISTING_MAX).collect().await;
        let xml =
            collected.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, io::Error::other(error)))?;
        let (xml, keys) = format.addressable(&String::from_utf8_lossy(&xml.to_bytes()));

        let mut skipped = self.skipped.lock();
        for key in keys {
            if skipped.len() < SKIPPED_MAX && skipped.insert(key.clone()) {
                tracing::warn!(
                    "the object {key:?} is skipped: its key has an empty segment, a segment of dots or a control character"
                );
            }
        }
        Ok(xml.into())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use object_store::path::Path;
    use object_store::{GetOptions, ObjectStore, PutOptions};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(60);

    /// A store whose server sends these responses, one on each connection, and closes none.
    async fn store(responses: &'static [&str], timeout: &str) -> impl ObjectStore {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let mut open = Vec::new();
            for response in responses.iter().cycle() {
                let (mut socket, _) = listener.accept().await.unwrap();
                let _ = socket.read(&mut [0; 4096]).await;
                let _ = socket.write_all(response.as_bytes()).await;
                open.push(socket);
            }
        });
        object_store::aws::AmazonS3Builder::new()
            .with_http_connector(Connector(None))
            .with_endpoint(endpoint)
            .with_bucket_name("lake")
            .with_access_key_id("id")
            .with_secret_access_key("secret")
            .with_config("aws_timeout".parse().unwrap(), timeout)
            .build()
            .unwrap()
    }

    #[tokio::test]
    async fn an_upload_without_a_response_is_retried() {
        let store = store(&["", "HTTP/1.1 200 OK\r\netag: \"1\"\r\ncontent-length: 0\r\n\r\n"], "1s").await;
        let key = Path::from("a");
        let stored = store.put_opts(&key, "text".into(), PutOptions::default());
        tokio::time::timeout(DEADLINE, stored).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_download_is_passed_on_before_it_is_complete() {
        let start = &["HTTP/1.1 200 OK\r\netag: \"1\"\r\nlast-modified: Tue, 15 Nov 1994 12:45:26 GMT\r\n\
                       content-length: 500000000\r\n\r\nfirst"];
        let store = store(start, "10min").await;
        let first = async {
            store.get_opts(&"a".into(), GetOptions::default()).await.unwrap().into_stream().next().await
        };
        assert_eq!(tokio::time::timeout(DEADLINE, first).await.unwrap().unwrap().unwrap(), "first");
    }
}
