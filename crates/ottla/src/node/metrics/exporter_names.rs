//! The names that existing dashboards expect: those of kafka_exporter, and of the JMX exporter with Strimzi's or Confluent's rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker::broker::Broker;
use broker::partition::Health;
use metadata::image::{Image, Partition};

use super::page::{Family, Page};
use super::topics::{Gauge, add_partitions};
use crate::error::SettingsError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Naming {
    KafkaExporter,
    /// Counters end in `_total`.
    Strimzi,
    /// Counters end in `persec`.
    Confluent,
}

const KAFKA_EXPORTER: [(&str, &str); 5] = [
    ("ottla_partition_high_watermark", "kafka_topic_partition_current_offset"),
    ("ottla_partition_start_offset", "kafka_topic_partition_oldest_offset"),
    ("ottla_group_committed_offset", "kafka_consumergroup_current_offset"),
    ("ottla_group_lag_records", "kafka_consumergroup_lag"),
    ("ottla_group_members", "kafka_consumergroup_members"),
];

const JMX: [(&str, &str); 25] = [
    ("ottla_partition_start_offset", "kafka_log_log_logstartoffset"),
    ("ottla_at_min_isr_partition_count", "kafka_server_replicamanager_atminisrpartitioncount"),
    ("ottla_topic_bytes_in", "kafka_server_brokertopicmetrics_bytesin"),
    ("ottla_topic_bytes_out", "kafka_server_brokertopicmetrics_bytesout"),
    ("ottla_topic_records_in", "kafka_server_brokertopicmetrics_messagesin"),
    ("ottla_topic_batches_in", "kafka_server_brokertopicmetrics_totalproducerequests"),
    ("ottla_topic_batches_refused", "kafka_server_brokertopicmetrics_failedproducerequests"),
    ("ottla_topic_fetches", "kafka_server_brokertopicmetrics_totalfetchrequests"),
    ("ottla_topic_replication_bytes_out", "kafka_server_brokertopicmetrics_replicationbytesout"),
    ("ottla_leader_count", "kafka_server_replicamanager_leadercount"),
    ("ottla_partitions", "kafka_server_replicamanager_partitioncount"),
    ("ottla_under_replicated_partitions", "kafka_server_replicamanager_underreplicatedpartitions"),
    ("ottla_under_min_isr_partition_count", "kafka_server_replicamanager_underminisrpartitioncount"),
    ("ottla_producer_ids", "kafka_server_replicamanager_produceridcount"),
    ("ottla_isr_shrinks", "kafka_server_replicamanager_isrshrinks"),
    ("ottla_isr_expands", "kafka_server_replicamanager_isrexpands"),
    ("ottla_replica_max_lag", "kafka_server_replicafetchermanager_maxlag"),
    ("ottla_active_controller", "kafka_controller_kafkacontroller_activecontrollercount"),
    ("ottla_log_size_bytes", "kafka_log_log_size"),
    ("ottla_requests", "kafka_network_requestmetrics_requests"),
    ("ottla_request_errors", "kafka_network_requestmetrics_errors"),
    ("ottla_quorum_leader", "kafka_server_raftmetrics_current_leader"),
    ("ottla_quorum_epoch", "kafka_server_raftmetrics_current_epoch"),
    ("ottla_metadata_offset", "kafka_server_raftmetrics_high_watermark"),
    ("ottla_offline_log_directory_count", "kafka_log_logmanager_offlinelogdirectorycount"),
];

/// Metrics of the whole cluster. Every node knows them, but only the active controller reports them, because
/// dashboards sum them.
const JMX_OF_CONTROLLER: [(&str, &str); 5] = [
    ("ottla_topics", "kafka_controller_kafkacontroller_globaltopiccount"),
    ("ottla_offline_partitions_count", "kafka_controller_kafkacontroller_offlinepartitionscount"),
    ("ottla_preferred_replica_imbalance", "kafka_controller_kafkacontroller_preferredreplicaimbalancecount"),
    ("ottla_brokers", "kafka_controller_kafkacontroller_activebrokercount"),
    ("ottla_fenced_brokers", "kafka_controller_kafkacontroller_fencedbrokercount"),
];

const JMX_OF_PARTITIONS: [Gauge; 3] = [
    (
        "kafka_cluster_partition_underminisr",
        "1 if a led partition is below min.insync.replicas",
        |partition| partition.leads().then(|| (partition.health() == Health::UnderMinIsr).into()),
    ),
    (
        "kafka_cluster_partition_atminisr",
        "1 if a led partition has lost a replica and is at min.insync.replicas",
        |partition| partition.leads().then(|| (partition.health() == Health::AtMinIsr).into()),
    ),
    ("kafka_log_log_logendoffset", "Log end offset of a replica", |partition| {
        Some(partition.reader().ends().log_end.0)
    }),
];

/// Kafka's `BrokerState.RUNNING`. Dashboards list the brokers by this metric.
const RUNNING: f64 = 3.0;

type OfPartition = (&'static str, fn(&Partition) -> f64);

const OF_PARTITIONS: [OfPartition; 5] = [
    ("kafka_topic_partition_leader", |partition| partition.leader.0.into()),
    ("kafka_topic_partition_leader_is_preferred", |partition| {
        (partition.replicas.first() == Some(&partition.leader)).into()
    }),
    ("kafka_topic_partition_replicas", |partition| partition.replicas.len() as f64),
    ("kafka_topic_partition_in_sync_replica", |partition| partition.isr.len() as f64),
    ("kafka_topic_partition_under_replicated_partition", |partition| {
        (partition.isr.len() < partition.replicas.len()).into()
    }),
];

impl Naming {
    pub(super) fn parse_list(text: &str) -> Result<Vec<Self>, SettingsError> {
        let all = [
            ("kafka_exporter", Self::KafkaExporter),
            ("strimzi", Self::Strimzi),
            ("confluent", Self::Confluent),
        ];
        let text = text.to_lowercase();
        let named: Vec<_> = text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
        let namings: Vec<_> =
            all.into_iter().filter(|(name, _)| named.contains(name)).map(|(_, naming)| naming).collect();
        if namings.len() < named.len()
            || (namings.contains(&Self::Strimzi) && namings.contains(&Self::Confluent))
        {
            return Err(SettingsError::MetricNames(text.to_owned()));
        }
        Ok(namings)
    }

    /// Adds the metrics of this naming to `page`, which must already have Ottla's own. `alias` copies one of Ottla's
    /// families under the other exporter's name.
    pub(super) fn add(self, page: &mut Page, broker: &Broker) {
        let image = broker.image();
        if self == Self::KafkaExporter {
            KAFKA_EXPORTER.iter().for_each(|(own, name)| _ = alias(page, own, name));
            add_topic_sums(page, "kafka_consumergroup_lag");
            add_topic_sums(page, "kafka_consumergroup_current_offset");

            // The unfenced broker with the lowest id reports the metrics of the whole cluster.
            if image
                .brokers()
                .find(|registration| !registration.fenced)
                .is_some_and(|first| first.id == broker.node())
            {
                add_cluster(page, &image);
            }
            return;
        }

        // Only the active controller reports the controller's metrics, because dashboards sum them over the nodes.
        let of_controller =
            JMX_OF_CONTROLLER.iter().filter(|_| broker.controller().active() == broker.node());
        for (own, name) in JMX.iter().chain(of_controller) {
            let family = alias(page, own, name);

            // Under Confluent's rules, a counter becomes a gauge whose name ends in `persec`.
            if self == Self::Confluent && std::mem::take(&mut family.is_counter) {
                family.name += "persec";
            }
            if self == Self::Confluent && name.contains("raftmetrics") {
                family.name = name.replace("raftmetrics", "raft_metrics").into();
            }
        }

        add_partitions(page, broker, &JMX_OF_PARTITIONS);
        if image.brokers().any(|registration| registration.id == broker.node() && !registration.fenced) {
            page.gauge("kafka_server_kafkaserver_brokerstate", "3 while this broker is unfenced", &[])
                .add([], RUNNING);
        }

        let connections = if self == Self::Confluent {
            "kafka_server_socketservermetrics_connection_count"
        } else {
            "kafka_server_socket_server_metrics_connection_count"
        };
        alias(page, "ottla_connections", connections);
    }
}

fn family<'a>(page: &'a Page, name: &str) -> &'a Family {
    page.families.iter().find(|family| family.name == name).expect("every page has it")
}

/// Adds a copy of our family `own` under another exporter's name, with that exporter's label names.
fn alias<'a>(page: &'a mut Page, own: &str, name: &'static str) -> &'a mut Family {
    let mut copy = Family { name: name.into(), ..family(page, own).clone() };
    for label in &mut copy.labels {
        match &**label {
            "group" => *label = "consumergroup".into(),
            "api" => *label = "request".into(),
            _ => {}
        }
    }
    page.families.push(copy);
    page.families.last_mut().expect("it was just added")
}

fn add_topic_sums(page: &mut Page, name: &str) {
    let (by_partition, mut sums) = (family(page, name), BTreeMap::<_, f64>::new());
    for (labels, value) in by_partition.label_values.chunks(3).zip(&by_partition.values) {
        *sums.entry(labels[..2].to_vec()).or_default() += value;
    }
    let family = page.gauge(
        format!("{name}_sum"),
        "The sum over the partitions of a topic",
        &["consumergroup", "topic"],
    );
    sums.into_iter().for_each(|(labels, sum)| family.add(labels, sum));
}

fn add_cluster(page: &mut Page, image: &Image) {
    alias(page, "ottla_brokers", "kafka_brokers");
    let family = page.gauge("kafka_broker_info", "An unfenced broker", &["id", "address"]);
    for (broker, endpoint) in image
        .brokers()
        .filter(|broker| !broker.fenced)
        .filter_map(|broker| Some((broker, broker.endpoints.first()?)))
    {
        family.add(
            [broker.id.0.to_string().into(), format!("{}:{}", endpoint.host, endpoint.port).into()],
            1.0,
        );
    }

    let family = page.gauge("kafka_topic_partitions", "Partitions of a topic", &["topic"]);
    image.topics().for_each(|topic| family.add([topic.name.clone()], topic.partitions.len() as f64));

    let partitions = image.topics().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|(index, partition)| ([topic.name.clone(), Arc::from(index.0.to_string())], partition))
    });
    let partitions: Vec<_> = partitions.collect();
    for (name, read) in OF_PARTITIONS {
        let family = page.gauge(name, "From the cluster's metadata", &["topic", "partition"]);
        partitions.iter().for_each(|(labels, partition)| family.add(labels.clone(), read(partition)));
    }
}
