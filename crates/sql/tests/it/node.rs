//! A real node, with SQL and the registry beside it in the test's process.

use std::path::PathBuf;

use sql::Beside;
use testkit::Cluster;

pub(crate) struct Node {
    pub(crate) program: PathBuf,
    pub(crate) beside: Beside,
    pub(crate) address: String,
    _cluster: Cluster,
}

impl Node {
    /// Starts a node. Returns `None` and prints a notice if the binary is missing.
    pub(crate) async fn start() -> Option<Self> {
        Self::start_with("").await
    }

    /// Like `start`, with more properties for the broker.
    pub(crate) async fn start_with(properties: &str) -> Option<Self> {
        let program = testkit::ottla_binary()?;
        let cluster = Cluster::combined(1).with(properties).started();
        let address = cluster.address(1);
        let any = "127.0.0.1:0".parse().unwrap();
        let beside = sql::beside_node(&address, cluster.folder.path(), any, any).await.unwrap();
        Some(Self { program, beside, address, _cluster: cluster })
    }

    /// Like `start`, but closes the embedded SQL server. Otherwise it would join the service of a server that the test starts, and run
    /// some of its tasks without that server's settings.
    pub(crate) async fn start_without_sql() -> Option<Self> {
        let node = Self::start().await?;
        node.beside.close().await;
        Some(node)
    }

    /// Creates a topic and writes keys and values to it.
    pub(crate) async fn write(
        &self,
        topic: &str,
        partitions: i32,
        records: impl IntoIterator<Item = (String, String)>,
    ) {
        let admin = client::Admin::connect(client::ClientOptions::new(&self.address)).await.unwrap();
        let new = client::admin::NewTopic::new(topic).partitions(partitions);
        admin.create_topics(&[new], false).await.unwrap().remove(0).unwrap();
        let producer = client::Producer::builder(&self.address).build().await.unwrap();
        let mut deliveries = Vec::new();
        for (key, value) in records {
            deliveries.push(producer.send(client::Record::new(topic).key(key).value(value)).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }
}
