//! Stores files in HDFS through WebHDFS.

use connect::{Error, Result};
use http_server::{Client, Method, RequestBuilder, StatusCode, Url};
use serde_json::Value as Json;

use super::{TIMEOUT, hidden_name};
use crate::common::boxed_future::BoxFuture;
use crate::common::object_storage::WriteOnlyStore;

const API: &str = "/webhdfs/v1";
/// Enough for a listing of 200,000 files.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

pub(super) struct WebHdfs {
    client: Client,
    /// The NameNode, with the directory as its path.
    root: Url,
    user: Option<String>,
}

pub(super) fn root(address: &str) -> Result<Url> {
    let scheme = match address.split_once("://") {
        Some(("webhdfs" | "http", rest)) => Some(format!("http://{rest}")),
        Some(("swebhdfs" | "https", rest)) => Some(format!("https://{rest}")),
        _ => None,
    };
    scheme.and_then(|url| Url::parse(&url).ok()).ok_or_else(|| {
        Error::config(
            "hdfs.url must be an address such as hdfs://host:8020 or webhdfs://host:9870, or a file: URL",
        )
    })
}

async fn fetch(request: RequestBuilder) -> Result<(StatusCode, Vec<u8>)> {
    crate::common::http::fetch(request.timeout(TIMEOUT), RESPONSE_BYTES_MAX).await
}

async fn send(request: RequestBuilder) -> Result<Json> {
    let (status, body) = fetch(request).await?;
    parse(status, &body)
}

fn parse(status: StatusCode, body: &[u8]) -> Result<Json> {
    let is_empty = body.trim_ascii().is_empty();
    let body: Json = serde_json::from_slice(body).unwrap_or_default();
    let [class, message] =
        ["exception", "message"].map(|name| body["RemoteException"][name].as_str().unwrap_or_default());
    let message = format!("HDFS responds {status}: {class}: {}", message.lines().next().unwrap_or_default());

    match (status.as_u16(), class) {
        (200..300, _) if is_empty || body.is_object() => Ok(body),
        // The response may be the login page of a gateway.
        (200..300, _) => Err(Error::retriable(format!("HDFS responds {status}, but not with JSON"))),
        (401, _)
        | (
            _,
            "AccessControlException"
            | "SecurityException"
            | "IllegalArgumentException"
            | "ParentNotDirectoryException"
            | "InvalidPathException",
        ) => Err(Error::fatal(message)),
        _ => Err(Error::retriable(message)),
    }
}

impl WebHdfs {
    pub(super) fn new(url: &str, user: Option<String>) -> Result<Self> {
        Ok(Self { client: http_server::client(), root: root(url)?, user })
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{}", self.root.path().trim_end_matches('/'), name.trim_start_matches('/'))
    }

    fn request(&self, method: Method, path: &str, parameters: &[(&str, &str)]) -> RequestBuilder {
        let mut url = self.root.clone();
        url.set_path(&format!(
            "{API}{}",
            path.split('/').map(http_server::encode_segment).collect::<Vec<_>>().join("/")
        ));
        url.query_pairs_mut()
            .extend_pairs(parameters)
            .extend_pairs(self.user.as_ref().map(|user| ("user.name", user)));
        self.client.request(method, url)
    }

    /// Returns whether the file was renamed. A NameNode responds without a body. An HttpFS gateway ignores
    /// `renameoptions`, and responds with `false` if the destination exists.
    async fn rename(&self, from: &str, to: &str) -> Result<bool> {
        let parameters = [("op", "RENAME"), ("destination", to), ("renameoptions", "OVERWRITE")];
        let response = send(self.request(Method::PUT, from, &parameters)).await?;
        Ok(response.is_null() || response["boolean"] == true)
    }
}

impl WriteOnlyStore for WebHdfs {
    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let (status, body) =
                fetch(self.request(Method::GET, &self.path(directory), &[("op", "LISTSTATUS")])).await?;
            if status == StatusCode::NOT_FOUND {
                return Ok(Vec::new());
            }
            let listing = parse(status, &body)?;
            let files = listing["FileStatuses"]["FileStatus"]
                .as_array()
                .ok_or_else(|| Error::retriable(format!("HDFS does not list {directory}")))?;
            Ok(files.iter().filter_map(|file| file["pathSuffix"].as_str().map(str::to_owned)).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            send(self.request(Method::DELETE, &self.path(name), &[("op", "DELETE"), ("recursive", "false")]))
                .await
                .map(drop)
        })
    }

    /// Writes a hidden file and then renames it, so that readers never see a part of the file.
    fn put<'a>(&'a self, name: &'a str, bytes: Vec<u8>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let path = self.path(name);
            let hidden = hidden_name(&path);

            // The NameNode names the DataNode that takes the bytes.
            let created = send(self.request(
                Method::PUT,
                &hidden,
                &[("op", "CREATE"), ("overwrite", "true"), ("noredirect", "true")],
            ))
            .await?;

            // The location must keep the configured scheme, so that the bytes of an HTTPS connection are not sent
            // unencrypted.
            let location = created["Location"]
                .as_str()
                .and_then(|url| Url::parse(url).ok())
                .filter(|url| url.scheme() == self.root.scheme() && url.path().starts_with(API));
            let location = location.ok_or_else(|| {
                Error::fatal("the response names no DataNode; Hadoop 2.9 or later is needed")
            })?;
            send(self.client.put(location).header("content-type", "application/octet-stream").body(bytes))
                .await?;

            // `rename` returns false if an HttpFS gateway finds that the destination exists.
            if self.rename(&hidden, &path).await? {
                return Ok(());
            }

            // HttpFS does not overwrite, so the old file must be deleted. That happens only after checking that its
            // replacement exists.
            send(self.request(Method::GET, &hidden, &[("op", "GETFILESTATUS")])).await?;
            self.delete(name).await?;
            if self.rename(&hidden, &path).await? {
                Ok(())
            } else {
                Err(Error::retriable(format!("HDFS refuses to rename {hidden} to {path}")))
            }
        })
    }
}
