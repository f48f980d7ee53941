//! Stores files in HDFS through Hadoop's RPC protocol.

use connect::{Error, Result, path_policy};
use hdfs_native::{Client, ClientBuilder, HdfsError, WriteOptions};
use http_server::Url;

use super::{TIMEOUT, hidden_name};
use crate::common::boxed_future::BoxFuture;
use crate::common::object_storage::WriteOnlyStore;

const DEFAULT_PORT: u16 = 8020;

pub(super) struct Hdfs {
    client: Client,
    root: String,
}

/// Splits an `hdfs://` URL into the NameNode or name service, and the directory. As in Hadoop, the directory is not percent-encoded.
pub(super) fn split(address: &str) -> Option<(Url, &str)> {
    let rest = address.strip_prefix("hdfs://")?;
    let (authority, directory) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let url = Url::parse(&format!("hdfs://{authority}")).ok().filter(Url::has_host)?;
    Some((url, directory.trim_end_matches('/')))
}

impl Hdfs {
    /// `configs` is the directory of `core-site.xml` and `hdfs-site.xml`, or empty.
    pub(super) fn new(mut url: Url, root: &str, user: Option<String>, configs: &str) -> Result<Self> {
        let (mut builder, mut site) = (ClientBuilder::new(), String::new());
        let configs = Some(configs.to_owned())
            .filter(|path| !path.is_empty())
            .or_else(|| std::env::var("HADOOP_CONF_DIR").ok());
        if let Some(configs) = configs {
            for name in ["core-site.xml", "hdfs-site.xml"] {
                let path = std::path::Path::new(&configs).join(name);
                path_policy::check(&path)?;
                match std::fs::read_to_string(&path) {
                    Ok(text) => site.push_str(&text),
                    Err(error) => tracing::warn!(%error, "cannot read {}", path.display()),
                }
            }
            builder = builder.with_config_dir(configs);
        }

        // The client takes every host without a port for a name service, so any other host gets the default port.
        if url.port().is_none()
            && !site.contains(&format!("dfs.ha.namenodes.{}", url.host_str().unwrap_or_default()))
        {
            url.set_port(Some(DEFAULT_PORT)).map_err(|()| Error::config("hdfs.url has no host"))?;
        }

        if let Some(user) = user {
            builder = builder.with_user(user);
        }
        Ok(Self { client: builder.with_url(url).build().map_err(classify)?, root: root.to_owned() })
    }

    fn path(&self, name: &str) -> String {
        let segments = self.root.split('/').chain(name.split('/'));
        format!("/{}", segments.filter(|segment| !segment.is_empty()).collect::<Vec<_>>().join("/"))
    }
}

fn classify(error: HdfsError) -> Error {
    // Only the first line is kept, because the other lines are the server's stack trace.
    let message = format!("HDFS: {}", error.to_string().lines().next().unwrap_or_default());
    match error {
        HdfsError::PermissionDenied(_)
        | HdfsError::InvalidPath(_)
        | HdfsError::InvalidArgument(_)
        | HdfsError::UnsupportedFeature(_)
        | HdfsError::NoSASLMechanism => Error::fatal(message),
        _ => Error::retriable(message),
    }
}

async fn call<T>(operation: impl Future<Output = hdfs_native::Result<T>>) -> Result<T> {
    tokio::time::timeout(TIMEOUT, operation)
        .await
        .map_err(|_| Error::retriable("HDFS does not respond"))?
        .map_err(classify)
}

impl WriteOnlyStore for Hdfs {
    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let files = call(async {
                match self.client.list_status(&self.path(directory), false).await {
                    Err(HdfsError::FileNotFound(_)) => Ok(Vec::new()),
                    listed => listed,
                }
            })
            .await?;
            Ok(files.iter().filter_map(|file| file.path.rsplit('/').next().map(str::to_owned)).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { call(self.client.delete(&self.path(name), false)).await.map(drop) })
    }

    fn put<'a>(&'a self, name: &'a str, bytes: Vec<u8>) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let path = self.path(name);
            let hidden = hidden_name(&path);
            call(Box::pin(async {
                let mut file = self
                    .client
                    .create(&hidden, WriteOptions::default().overwrite(true).create_parent(true))
                    .await?;
                file.write_bytes(bytes.into()).await?;
                file.hsync().await?;
                file.close().await?;
                self.client.rename(&hidden, &path, true).await
            }))
            .await
        })
    }
}
