//! This broker, and requests to its own cluster.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use base::ids::NodeId;
use base::time::MonoTime;
use broker::broker::Broker;
use futures_util::future::{Either, join_all, select};
use metadata::image::ResourceType;
use protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use replication::throttle::Throttle;
use reports::mirrors::{MirrorCommand, PartitionReport, Report, TopicCommand, command_configs};

use crate::connections::{Channel, Connections, address};
use crate::error::{Error, Result};
use crate::host::Host;
use crate::source::Source;

/// The most partitions that the topics of one request to the controller may have, because it writes one batch per
/// request.
pub(crate) const PARTITIONS_PER_REQUEST: usize = 2000;

/// A topic's name and a partition's index.
pub(crate) type PartitionKey = (String, i32);
/// Config changes: each name with the value to set, or with `None` to delete the config.
pub(crate) type Changes = Vec<(String, Option<String>)>;

/// This broker and its cluster, as all mirrors on the broker use them.
pub(crate) struct Local {
    pub(crate) broker: Arc<Broker>,
    pub(crate) host: Rc<dyn Host>,
    pub(crate) throttle: RefCell<Throttle>,
    listener: String,
    connections: Connections,
}

/// Encodes commands for a topic as the config changes that carry them to the controller.
pub(crate) fn changes_of(commands: &[TopicCommand]) -> Changes {
    command_configs(commands).map(|(name, value)| (name, Some(value))).collect()
}

impl Local {
    pub(crate) fn new(broker: Arc<Broker>, listener: String, host: Rc<dyn Host>) -> Self {
        Self {
            broker,
            connections: Connections::new(host.clone(), None),
            host,
            listener,
            throttle: RefCell::default(),
        }
    }

    pub(crate) fn now(&self) -> MonoTime {
        self.host.now().mono
    }

    pub(crate) fn ms_since(&self, time: MonoTime) -> i64 {
        self.now().since(time).as_millis() as i64
    }

    /// Awaits `future` for at most `ms`. Returns `None` on a timeout.
    pub(crate) async fn within<T>(&self, ms: i64, future: impl Future<Output = T>) -> Option<T> {
        match select(pin!(future), self.host.sleep(ms)).await {
            Either::Left((value, _)) => Some(value),
            Either::Right(_) => None,
        }
    }

    fn address(&self, node: NodeId) -> Result<String> {
        let image = self.broker.image();
        let endpoint =
            image.broker(node).and_then(|broker| broker.endpoint(&self.listener)).ok_or(Error::MISSING)?;
        Ok(address(&endpoint.host, endpoint.port))
    }

    pub(crate) fn channel(&self, node: NodeId) -> Result<Channel> {
        Ok(self.connections.to(&self.address(node)?))
    }

    /// Returns a client that reads this cluster as a mirror reads its source.
    pub(crate) fn as_source(&self) -> Result<Source> {
        let bootstrap = vec![self.address(self.broker.node())?];
        Ok(Source::new(Connections::new(self.host.clone(), None), bootstrap, None))
    }

    pub(crate) fn own_channel(&self) -> Result<Channel> {
        self.channel(self.broker.node())
    }

    /// Returns a connection to each unfenced broker.
    pub(crate) fn channels(&self) -> Vec<Channel> {
        self.broker
            .image()
            .brokers()
            .filter(|broker| !broker.fenced)
            .filter_map(|broker| self.channel(broker.id).ok())
            .collect()
    }

    /// Sends commands for a whole mirror to the controller.
    pub(crate) async fn command_mirror(&self, mirror: &str, commands: &[MirrorCommand]) -> Result<()> {
        let named: Vec<_> = commands.iter().map(|command| (mirror, command)).collect();
        let changes = command_configs(&named).map(|(name, value)| (name, Some(value))).collect();
        self.alter(ResourceType::Broker, vec![(String::new(), changes)])
            .await
            .pop()
            .map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Changes the configs of topics, and returns the topics that failed.
    pub(crate) async fn alter_topics(
        &self,
        topics: impl IntoIterator<Item = (String, Changes)>,
    ) -> Vec<(String, Error)> {
        let image = self.broker.image();
        let mut failed = Vec::new();
        let size = |(name, _): &(String, Changes)| {
            image.topic_by_name(name).map_or(1, |topic| topic.partitions.len())
        };
        for request in requests(topics, size) {
            failed.extend(self.alter(ResourceType::Topic, request).await);
        }
        failed
    }

    /// Sends one IncrementalAlterConfigs, and returns the resources that failed.
    pub(crate) async fn alter(
        &self,
        kind: ResourceType,
        resources: Vec<(String, Changes)>,
    ) -> Vec<(String, Error)> {
        let names: Vec<String> = resources.iter().map(|(name, _)| name.clone()).collect();
        let config = |(name, value): (String, Option<String>)| AlterableConfig {
            name,
            config_operation: value.is_none().into(),
            value,
        };
        let resources = resources.into_iter().map(|(resource_name, changes)| AlterConfigsResource {
            resource_type: kind.number(),
            resource_name,
            configs: changes.into_iter().map(config).collect(),
        });
        let request = IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only: false };

        match async { self.own_channel()?.call(request).await }.await {
            Ok(response) => {
                let rows = response.responses.into_iter();
                rows.filter_map(|row| {
                    Some((row.resource_name, Error::check(row.error_code, row.error_message).err()?))
                })
                .collect()
            }
            Err(error) => names.into_iter().map(|name| (name, error.clone())).collect(),
        }
    }

    /// Returns the reports of a mirror's partitions whose current leader responds.
    pub(crate) async fn partition_reports(&self, mirror: &str) -> BTreeMap<PartitionKey, PartitionReport> {
        let ask = async |channel: Channel| {
            let resource = DescribeConfigsResource {
                resource_type: ResourceType::Broker.number(),
                configuration_keys: Some(vec![reports::mirrors::STATUS.to_owned()]),
                ..Default::default()
            };
            let mut response = channel
                .call(DescribeConfigsRequest { resources: vec![resource], ..Default::default() })
                .await
                .ok()?;
            let text: String =
                response.results.pop()?.configs.into_iter().filter_map(|row| row.value).collect();
            reports::mirrors::decode::<Vec<Report>>(&text)?.into_iter().find(|report| report.name == mirror)
        };
        let reports = join_all(self.channels().into_iter().map(ask)).await;

        let image = self.broker.image();
        let is_current = |report: &PartitionReport| {
            let partition = image
                .topic_by_name(&report.topic)
                .and_then(|topic| topic.partition(base::ids::PartitionIndex(report.partition)));
            partition.is_some_and(|partition| partition.leader_epoch.0 == report.leader_epoch)
        };
        let partitions =
            reports.into_iter().flatten().flat_map(|report| report.partitions).filter(is_current);
        partitions.map(|report| ((report.topic.clone(), report.partition), report)).collect()
    }
}

/// Splits topics into requests of about [`PARTITIONS_PER_REQUEST`] partitions each.
pub(crate) fn requests<T>(topics: impl IntoIterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut requests = Vec::<Vec<T>>::new();
    let mut used = 0;
    for topic in topics {
        used += size(&topic);
        match requests.last_mut().filter(|_| used <= PARTITIONS_PER_REQUEST) {
            Some(request) => request.push(topic),
            None => {
                used = size(&topic);
                requests.push(vec![topic]);
            }
        }
    }
    requests
}
