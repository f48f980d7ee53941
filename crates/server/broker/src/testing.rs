//! Test fixtures: a broker without a runtime, and a metadata image.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;

use base::config::NodeConfig;
use base::ids::{LeaderEpoch, NodeId};
use base::uuid::Uuid;
use machine::Stamp;
use metadata::image::Image;
use protocol::metadata_record::MetadataRecord;
use protocol::records::partition_record::PartitionRecord;
use protocol::records::register_broker_record::RegisterBrokerRecord;
use protocol::records::topic_record::TopicRecord;

use crate::broker::{Broker, CoordinatorQueues};
use crate::controller_channel::ControllerHandle;
use crate::log_dirs::LogDirState;
use crate::mpsc_queue::Queue;
use crate::request_context::{Advertised, ConnectionContext, ListenerContext};

/// Returns broker 1 with these log directories, an empty metadata image and no-op wakers.
pub(crate) fn broker(dirs: &[Arc<LogDirState>]) -> Arc<Broker> {
    configured_broker(dirs, &[])
}

/// Like [`broker`], with further static configs.
pub(crate) fn configured_broker(dirs: &[Arc<LogDirState>], configs: &[(&str, &str)]) -> Arc<Broker> {
    let paths: Vec<_> = dirs.iter().map(|dir| dir.path().display().to_string()).collect();
    let set = [
        ("node.id", "1"),
        ("process.roles", "broker,controller"),
        ("log.dirs", &paths.join(",")),
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.bootstrap.servers", "localhost:9093"),
    ];
    let set = set.into_iter().chain(configs.iter().copied()).filter(|(_, value)| !value.is_empty());
    let set = set.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let config = NodeConfig::parse(set.collect()).expect("the config is valid");
    let handle = Arc::new(ControllerHandle::new(Waker::noop().clone()));
    let image = Arc::new(Image::empty("cluster"));
    let groups = Arc::new(Queue::new(Waker::noop().clone()));
    let transactions = Arc::new(Queue::new(Waker::noop().clone()));
    let coordinators = CoordinatorQueues { groups, transactions };
    let broker = Broker::new(
        NodeId(1),
        Arc::new(config.broker),
        config.layers,
        image,
        handle,
        coordinators,
        Arc::new(|| 7),
    );
    broker.set_log_dirs(dirs.to_vec());
    Arc::new(broker)
}

/// Returns the context of a client's connection.
pub(crate) fn connection() -> ConnectionContext {
    let listener = ListenerContext {
        name: "PLAINTEXT".to_owned(),
        advertised: Advertised::default(),
        is_controller: false,
    };
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 9092));
    ConnectionContext::new(Arc::new(listener), address, address.ip())
}

/// Returns an image with broker 1 and these topics, given as name and partition count.
pub(crate) fn image(topics: &[(&str, i32)]) -> Image {
    let mut image = Image::empty("cluster");
    let mut replay = |record: MetadataRecord| {
        let stamp = Stamp::new(image.offset().next(), LeaderEpoch(0));
        image.replay(stamp, &record).expect("the record is valid");
    };
    replay(MetadataRecord::RegisterBroker(RegisterBrokerRecord { broker_id: 1, ..Default::default() }));
    for (position, (name, count)) in topics.iter().enumerate() {
        let topic_id = Uuid::from_u128(100 + position as u128);
        replay(MetadataRecord::Topic(TopicRecord {
            name: (*name).to_owned(),
            topic_id,
            ..Default::default()
        }));
        for partition_id in 0..*count {
            let (replicas, isr) = (vec![1], vec![1]);
            let record =
                PartitionRecord { partition_id, topic_id, replicas, isr, leader: 1, ..Default::default() };
            replay(MetadataRecord::Partition(record));
        }
    }
    image
}
