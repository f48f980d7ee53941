//! S3 over the HTTP client of all services.

use std::io;

use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};

/// A builder with the settings of the `AWS_*` variables.
pub fn s3() -> AmazonS3Builder {
    AmazonS3Builder::from_env().with_http_connector(Connector(None))
}

/// Like [`s3`], with a given HTTP client.
pub fn s3_with(client: crate::http::Client) -> AmazonS3Builder {
    s3().with_http_connector(Connector(Some(client)))
}

#[derive(Debug)]
struct Connector(Option<crate::http::Client>);

impl HttpConnector for Connector {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service(self.0.clone().unwrap_or_else(crate::http::client))))
    }
}

#[derive(Debug)]
struct Service(crate::http::Client);

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let broken =
            |error| HttpError::new(HttpErrorKind::Request, io::Error::other(crate::http::describe(error)));
        let request = self
            .0
            .request(parts.method, parts.uri.to_string())
            .headers(parts.headers)
            .body(body.collect().await?.to_bytes());
        let received = request.send().await.map_err(broken)?;
        let head = (received.status(), received.headers().clone());
        let mut response = HttpResponse::new(HttpResponseBody::from(received.bytes().await.map_err(broken)?));
        (*response.status_mut(), *response.headers_mut()) = head;
        Ok(response)
    }
}
