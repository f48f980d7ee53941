//! Turns the facts of a cluster into blockers, differences and gaps.

use std::collections::BTreeSet;

use base::config::{BROKER, Properties, TOPIC};
use metadata::features::{METADATA_VERSIONS, check_level, metadata_version_by_name, metadata_version_name};
use metadata::image::METADATA_VERSION;

use super::report::{BrokerRow, Code, Findings, Method, Report, Subject};
use super::survey::{BrokerConfigs, BrokerFacts, ClusterFacts, TopicConfigs, TopicFacts};
use super::{Origin, Review, new_broker};

#[cfg(test)]
mod tests;

/// The oldest release whose nodes can be replaced one at a time.
const OLDEST_RELEASE: &str = "3.9";

const ROLL: &str = "No blocker was found. Method: rolling replacement, one node at a time.";
const ROLL_WITH_OUTAGE: &str = "No blocker was found. Method: rolling replacement, one node at a time. Clients will see \
    outages, unless you first add the replicas or voters that are missing.";
const ROLL_UNCHECKED: &str = "No blocker was found, but some brokers' settings were not checked. If they pass too, the \
    method is rolling replacement, one node at a time.";
const WAIT: &str =
    "No node can be replaced now. Check again when all brokers run and all replicas are in sync.";
const CHANGE_OR_MIRROR: &str = "The nodes cannot be replaced as they are. Change those settings and check again. \
    Otherwise the method is mirroring: see ottla mirror --help.";
const MIRROR: &str = "The nodes cannot be replaced as they are. Method: mirroring, which keeps the offsets: see ottla \
    mirror --help.";

/// A node's own `server.properties`.
pub(super) struct NodeFile {
    pub(super) name: String,
    pub(super) properties: Properties,
}

impl NodeFile {
    fn id(&self) -> Option<i32> {
        let id = self.properties.get("node.id").or_else(|| self.properties.get("broker.id"))?;
        id.trim().parse().ok()
    }
}

struct Assessment {
    review: Review,
    blockers: Findings,
    differences: Findings,
    unseen: Findings,
}

/// Builds the report from the cluster's facts and the nodes' properties files. `review` checks a node's settings as
/// its start would. `unseen` lists what could not be checked.
pub(super) fn assess(cluster: &ClusterFacts, files: &[NodeFile], review: Review) -> Report {
    let mut assessment = Assessment {
        review,
        blockers: Findings::default(),
        differences: Findings::default(),
        unseen: Findings::default(),
    };
    if cluster.features.contains_key(METADATA_VERSION) {
        assessment.check_kraft_cluster(cluster, files);
    } else {
        let message = "The cluster runs in ZooKeeper mode, or in KRaft mode before Kafka 3.3. Ottla reads only \
            KRaft's metadata: finish Kafka's own migration to KRaft on 3.9 first, or mirror the cluster.";
        assessment.blockers.add(Code::Zookeeper, None, message);
    }

    let (method, advice) = assessment.method();
    let row = |broker: &BrokerFacts| BrokerRow {
        id: broker.id,
        address: broker.address.clone(),
        version: version_of(broker),
    };
    Report {
        cluster_id: cluster.id.clone(),
        brokers: cluster.brokers.iter().map(row).collect(),
        features: cluster.features.clone(),
        blockers: assessment.blockers,
        differences: assessment.differences,
        unseen: assessment.unseen,
        method,
        advice,
    }
}

/// Infers a broker's release. No request returns the version, but each release has its own highest `metadata.version`.
fn version_of(broker: &BrokerFacts) -> Option<String> {
    if broker.configs.as_ref().is_ok_and(|configs| configs.is_ottla) {
        return Some("Ottla".to_owned());
    }
    let level = (*broker.highest_level.as_ref().ok()?)?;
    match metadata_version_name(level) {
        Some(name) => Some(format!("Kafka {}", release_of(name))),
        None => (level > latest().0).then(|| format!("Kafka after {}", release_of(latest().1))),
    }
}

fn latest() -> (i16, &'static str) {
    *METADATA_VERSIONS.last().expect("there are levels")
}

/// Returns `4.3` for `4.3-IV0`.
fn release_of(level_name: &str) -> &str {
    level_name.split_once('-').map_or(level_name, |(release, _)| release)
}

impl Assessment {
    /// Checks the features, brokers, node files, quorum and topics of a cluster in KRaft mode.
    fn check_kraft_cluster(&mut self, cluster: &ClusterFacts, files: &[NodeFile]) {
        for (name, level) in &cluster.features {
            if let Err(error) = check_level(name, *level) {
                self.blockers.add(Code::FeatureLevel, None, error.to_string());
            }
        }

        let with_file: BTreeSet<i32> = files.iter().filter_map(NodeFile::id).collect();
        for broker in &cluster.brokers {
            self.check_version(broker);
            self.check_broker(broker, with_file.contains(&broker.id));
        }
        for file in files {
            self.check_settings(file.properties.clone(), Origin::File, &Subject::File(file.name.clone()));
            self.check_new_broker(file, &cluster.brokers);
        }
        self.check_quorum(cluster, &with_file);

        let running: BTreeSet<i32> = cluster.brokers.iter().map(|broker| broker.id).collect();
        let replicas = cluster
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .flat_map(|partition| &partition.replicas);
        for id in BTreeSet::from_iter(replicas.copied()).difference(&running) {
            self.blockers.add(
                Code::BrokerDown,
                Some(Subject::Node(*id)),
                "A broker that has replicas is down.",
            );
        }

        cluster.topics.iter().for_each(|topic| self.check_topic(topic));

        // Unless every broker is known to have no authorizer, ACLs may hide topics from this user.
        let has_no_acls = |configs: &BrokerConfigs| {
            configs.in_file.get("authorizer.class.name").is_none_or(String::is_empty)
        };
        if !cluster.brokers.iter().all(|broker| broker.configs.as_ref().is_ok_and(has_no_acls)) {
            self.unseen.add(Code::Topic, None, "Any topic that this user may not describe.");
        }

        self.differences.add(Code::Metrics, None, "There is no JMX. The metrics are served to Prometheus.");
        self.unseen.add(
            Code::Clients,
            None,
            "The clients' versions. Those older than Kafka 2.1 do not work.",
        );
    }

    fn check_version(&mut self, broker: &BrokerFacts) {
        let subject = Some(Subject::Node(broker.id));
        let oldest = metadata_version_by_name(OLDEST_RELEASE).expect("it is a release");
        match &broker.highest_level {
            Err(error) => self.unseen.add(Code::Broker, subject, format!("The version: {error}")),
            Ok(level) if level.is_none_or(|level| level < oldest) => {
                let message =
                    format!("Kafka is older than {OLDEST_RELEASE}: upgrade it first, or mirror the cluster.");
                self.blockers.add(Code::Version, subject, message);
            }
            Ok(level) if level.is_some_and(|level| level > latest().0) => {
                let message = format!(
                    "What Kafka has added after {}. No takeover from this version was tested, so rehearse it, and raise \
                     no feature level.",
                    release_of(latest().1)
                );
                self.unseen.add(Code::Version, subject, message);
            }
            Ok(_) => {}
        }
    }

    fn check_broker(&mut self, broker: &BrokerFacts, has_file: bool) {
        let subject = Subject::Node(broker.id);
        let configs = match &broker.configs {
            Ok(configs) if configs.is_ottla => return,
            Ok(configs) => configs,
            Err(error) => {
                return self.unseen.add(Code::Broker, Some(subject), format!("The settings: {error}"));
            }
        };

        if !configs.in_file.contains_key("process.roles") {
            return if configs.in_file.contains_key("zookeeper.connect") {
                let message =
                    "The broker still runs in ZooKeeper mode: finish Kafka's migration to KRaft first.";
                self.blockers.add(Code::Zookeeper, Some(subject), message);
            } else {
                let message = "The settings: the broker does not describe its file. A managed service can only be mirrored.";
                self.unseen.add(Code::Broker, Some(subject), message);
            };
        }

        if !has_file {
            self.check_settings(configs.in_file.clone(), Origin::Described, &subject);
            let message = "Key stores, JAAS entries and the settings of plugins: run this on the node, with --config FILE.";
            self.unseen.add(Code::Setting, Some(subject.clone()), message);
        }
        self.check_dynamic_settings(configs, &subject);
    }

    fn check_settings(&mut self, properties: Properties, origin: Origin, subject: &Subject) {
        let review = (self.review)(properties, origin);
        for refusal in review.refusals {
            self.blockers.add(Code::Setting, Some(subject.clone()), refusal);
        }
        for difference in review.differences {
            self.differences.add(Code::Setting, Some(subject.clone()), difference);
        }
    }

    /// Reports where a broker that has not joined yet differs from the first running broker that describes its static
    /// settings.
    fn check_new_broker(&mut self, file: &NodeFile, brokers: &[BrokerFacts]) {
        let is_broker = file.properties.get("process.roles").is_some_and(|roles| roles.contains("broker"));
        if !is_broker || brokers.iter().any(|broker| Some(broker.id) == file.id()) {
            return;
        }
        let mut described = brokers.iter().filter_map(|broker| broker.configs.as_ref().ok());
        let Some(running) = described.find(|configs| configs.in_file.contains_key("process.roles")) else {
            return;
        };
        for difference in new_broker::differences(&file.properties, &running.in_file) {
            self.differences.add(Code::Setting, Some(Subject::File(file.name.clone())), difference);
        }
    }

    /// Reports what the dynamic configs add to the findings of the file.
    fn check_dynamic_settings(&mut self, configs: &BrokerConfigs, subject: &Subject) {
        let mut effective = configs.in_file.clone();
        effective.extend(configs.dynamic.clone());
        let before = (self.review)(configs.in_file.clone(), Origin::Described);
        let after = (self.review)(effective, Origin::Described);
        for refusal in after.refusals.into_iter().filter(|refusal| !before.refusals.contains(refusal)) {
            self.blockers.add(
                Code::Setting,
                Some(subject.clone()),
                format!("In the dynamic configs: {refusal}"),
            );
        }
        // Throttles and the like can only be dynamic, so the rules of the file do not know them.
        let is_known =
            |difference: &String| difference.split(' ').next().is_some_and(|name| BROKER.get(name).is_some());
        for difference in after.differences.into_iter().filter(is_known) {
            if !before.differences.contains(&difference) {
                self.differences.add(Code::Setting, Some(subject.clone()), difference);
            }
        }
    }

    fn check_quorum(&mut self, cluster: &ClusterFacts, with_file: &BTreeSet<i32>) {
        let voters = match &cluster.voters {
            Ok(voters) => voters,
            Err(error) => return self.unseen.add(Code::Quorum, None, format!("The controllers: {error}")),
        };
        for id in voters {
            let subject = Some(Subject::Node(*id));
            if voters.len() < 3 {
                let message =
                    "With fewer than three voters, no leader can be elected while a controller is replaced.";
                self.differences.add(Code::Quorum, subject.clone(), message);
            }
            if !with_file.contains(id) && cluster.brokers.iter().all(|broker| broker.id != *id) {
                let message =
                    "The version and settings of a controller: run this on the node, with --config FILE.";
                self.unseen.add(Code::Quorum, subject, message);
            }
        }
    }

    /// Checks whether a topic stays available while its brokers are replaced one by one, and checks its configs.
    fn check_topic(&mut self, topic: &TopicFacts) {
        let subject = || Some(Subject::Topic(topic.name.to_string()));
        let min_in_sync = topic.configs.as_ref().map_or(1, |configs| configs.min_in_sync);
        for partition in &topic.partitions {
            let replica_count = partition.replicas.len();
            if partition.in_sync < replica_count {
                self.blockers.add(Code::OutOfSync, subject(), "A replica is out of sync.");
            }
            let (code, message) = if replica_count == 1 {
                (Code::Unreplicated, "A partition with one replica is offline while its broker is replaced.")
            } else if replica_count <= min_in_sync {
                (
                    Code::MinInSync,
                    "min.insync.replicas needs every replica, so acks=all fails while one is replaced.",
                )
            } else {
                continue;
            };
            self.differences.add(code, subject(), message);
        }

        match &topic.configs {
            Some(configs) => self.check_topic_configs(configs, &Subject::Topic(topic.name.to_string())),
            None => self.unseen.add(
                Code::Topic,
                subject(),
                "The configs, which need DescribeConfigs on the topic.",
            ),
        }
    }

    fn check_topic_configs(&mut self, configs: &TopicConfigs, subject: &Subject) {
        for (name, value) in &configs.overrides {
            if name == "remote.storage.enable" && value.trim().eq_ignore_ascii_case("true") {
                let message =
                    "The topic is tiered, and taking over a store that Kafka has written is not supported.";
                self.blockers.add(Code::TieredStorage, Some(subject.clone()), message);
            }
            let message = match TOPIC.get(name) {
                None => format!("The topic config {name} is ignored."),
                Some(definition) => match definition.parse(value) {
                    Err(error) => format!("{error}. The default applies instead."),
                    Ok(_) if !definition.built => format!("The topic config {name} has no effect."),
                    Ok(_) => continue,
                },
            };
            self.differences.add(Code::Setting, Some(subject.clone()), message);
        }
    }

    fn method(&self) -> (Method, &'static str) {
        let has = |findings: &Findings, codes: &[Code]| {
            findings.0.iter().any(|finding| codes.contains(&finding.code))
        };
        if has(&self.blockers, &[Code::Zookeeper, Code::Version, Code::FeatureLevel, Code::TieredStorage]) {
            (Method::Mirroring, MIRROR)
        } else if has(&self.blockers, &[Code::Setting]) {
            (Method::Mirroring, CHANGE_OR_MIRROR)
        } else if !self.blockers.is_empty() {
            (Method::RollingReplacement, WAIT)
        } else if has(&self.unseen, &[Code::Broker]) {
            (Method::RollingReplacement, ROLL_UNCHECKED)
        } else if has(&self.differences, &[Code::Unreplicated, Code::MinInSync, Code::Quorum]) {
            (Method::RollingReplacement, ROLL_WITH_OUTAGE)
        } else {
            (Method::RollingReplacement, ROLL)
        }
    }
}
