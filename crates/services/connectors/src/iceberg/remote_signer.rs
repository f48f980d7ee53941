//! Has the catalog sign each request to S3, so that the worker needs no keys.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use connect::{Error, Result, async_trait};
use http_body_util::BodyExt;
use http_server::header::HeaderName;
use http_server::{Client, describe};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use serde_json::{Value as Json, json};

use super::catalog::Catalog;
use super::failed;
use super::metadata::elements;
use crate::common::boxed_future::BoxFuture;

const TRANSFER_TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Clone)]
pub(super) struct RemoteSigner {
    catalog: Arc<tokio::sync::Mutex<Catalog>>,
    client: Client,
    url: String,
    region: String,
}

impl RemoteSigner {
    pub(super) fn new(catalog: Catalog, client: Client, url: String, region: String) -> Self {
        Self { catalog: Arc::new(catalog.into()), client, url, region }
    }

    /// Has the catalog sign a request, and then sends the request to S3. The body is not sent to the catalog.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn send(&self, request: HttpRequest) -> BoxFuture<'_, Result<HttpResponse>> {
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            let uri = parts.uri.to_string();
            let headers: Json = parts
                .headers
                .iter()
                .filter_map(|(name, value)| Some((name.as_str(), vec![value.to_str().ok()?])))
                .collect();
            let unsigned = json!({
                "region": self.region,
                "uri": uri,
                "method": parts.method.as_str(),
                "headers": headers,
            });
            let signed = self.catalog.lock().await.post(&self.url, &unsigned).await;
            let signed = signed.map_err(|error| error.within("remote signing"))?;

            for (name, values) in signed["headers"].as_object().into_iter().flatten() {
                let values: Vec<_> = elements(values).filter_map(Json::as_str).collect();
                let name: HeaderName = name.parse().map_err(failed)?;
                parts.headers.insert(name, values.join(",").parse().map_err(failed)?);
            }

            let body = body.collect().await.map_err(failed)?.to_bytes();
            let request = self.client.request(parts.method, signed["uri"].as_str().unwrap_or(&uri));
            let request = request.headers(parts.headers).body(body).timeout(TRANSFER_TIMEOUT);
            let received = request.send().await.map_err(|error| Error::retriable(describe(error)))?;

            let status = received.status();
            let headers = received.headers().clone();
            let body = received.bytes().await.map_err(|error| Error::retriable(describe(error)))?;
            let mut response = HttpResponse::new(body.into());
            *response.status_mut() = status;
            *response.headers_mut() = headers;
            Ok(response)
        })
    }
}

impl fmt::Debug for RemoteSigner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("RemoteSigner").finish_non_exhaustive()
    }
}

impl HttpConnector for RemoteSigner {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for RemoteSigner {
    async fn call(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        self.send(request).await.map_err(|error| {
            let kind = if error.is_retriable() { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
            HttpError::new(kind, io::Error::other(error.to_string()))
        })
    }
}
