//! CreateTopics (19).
//!
//! Each topic succeeds or fails independently, unless the whole request is too large, and all records go into
//! one batch. The order of the checks decides which error a topic with several faults gets: duplicates and
//! authorization, name, existence, configs, then partitions and replicas.

use std::collections::{BTreeMap, BTreeSet};

use base::config::tiered_storage::{RESTORE, Restore};
use base::config::{Layers, Properties, replication_mode, schema_validation, topic as topic_config};
use base::error_code::ErrorCode;
use base::ids::{NodeId, TopicId};
use base::refusal::Refusal;
use base::time::WallTime;
use base::uuid::Uuid;
use protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use protocol::metadata_record::MetadataRecord;
use protocol::records::config_record::ConfigRecord;
use protocol::records::producer_ids_record::ProducerIdsRecord;
use protocol::records::remove_topic_record::RemoveTopicRecord;
use protocol::records::topic_record::TopicRecord;

use super::{
    PARTITIONS_PER_REQUEST_MAX, RECORDS_PER_REQUEST_MAX, check_assignment, new_partition, too_many_records,
};
use crate::controller::mirrors::{self, TopicDraft};
use crate::controller::replica_placement::place;
use crate::controller::request::{Access, ControllerSettings, Random};
use crate::controller::{configs, topic_names};
use crate::image::{Image, METADATA_VERSION, Partition, ResourceType};

/// The context for handling CreateTopics.
pub(crate) struct CreateTopics<'a> {
    pub(crate) image: &'a Image,
    pub(crate) settings: &'a ControllerSettings,
    pub(crate) local: NodeId,
    pub(crate) access: &'a dyn Access,
    pub(crate) random: &'a mut dyn Random,
    pub(crate) now: WallTime,
}

/// The records and result of a topic that passed validation.
struct CreatedTopic {
    records: Vec<MetadataRecord>,
    result: CreatableTopicResult,
}

impl CreateTopics<'_> {
    /// Returns the records and the response.
    pub(crate) fn decide(
        mut self,
        request: &CreateTopicsRequest,
    ) -> (Vec<MetadataRecord>, CreateTopicsResponse) {
        let duplicates = duplicates(request);
        let considered = |topic: &&CreatableTopic| {
            !duplicates.contains(topic.name.as_str())
                && topic.name != topic_names::CLUSTER_METADATA
                && self.access.may_create(&topic.name)
        };
        let topics: Vec<_> = request.topics.iter().filter(considered).collect();

        let mut response = CreateTopicsResponse::default();
        match self.check_size(&topics).and_then(|()| self.create_all(&topics, &mut response)) {
            Ok(records) => {
                self.add_rejected_topics(request, &duplicates, &mut response);
                response.throttle_time_ms = self.access.throttle_time_ms();
                (if request.validate_only { Vec::new() } else { records }, response)
            }
            Err(refusal) => {
                let all = request.topics.iter().map(|topic| failure(&topic.name, refusal.clone()));
                (Vec::new(), CreateTopicsResponse { topics: all.collect(), ..Default::default() })
            }
        }
    }

    /// Checks the total number of partitions in the request.
    fn check_size(&self, topics: &[&CreatableTopic]) -> Result<(), Refusal> {
        let partitions = |topic: &&CreatableTopic| match (topic.assignments.len(), topic.num_partitions) {
            (0, -1) => i64::from(self.settings.num_partitions),
            (0, count) => i64::from(count.max(0)),
            (assigned, _) => assigned as i64,
        };
        if topics.iter().map(partitions).sum::<i64>() > PARTITIONS_PER_REQUEST_MAX {
            let message = "Excessively large number of partitions per request.";
            return Err(Refusal::new(ErrorCode::POLICY_VIOLATION, message));
        }
        Ok(())
    }

    /// Returns the records of all valid topics, and adds each topic's result to `response`.
    fn create_all(
        &mut self,
        topics: &[&CreatableTopic],
        response: &mut CreateTopicsResponse,
    ) -> Result<Vec<MetadataRecord>, Refusal> {
        let mut records = Vec::new();
        for topic in topics {
            response.topics.push(match self.create(topic, &records) {
                Ok(created) => {
                    records.extend(created.records);
                    created.result
                }
                Err(refusal) => failure(&topic.name, refusal),
            });
            if records.len() > RECORDS_PER_REQUEST_MAX {
                return Err(too_many_records());
            }
        }
        Ok(records)
    }

    /// Validates one topic, and returns its records and result. `earlier` has the records of the topics before it in
    /// the request.
    fn create(
        &mut self,
        topic: &CreatableTopic,
        earlier: &[MetadataRecord],
    ) -> Result<CreatedTopic, Refusal> {
        let configs = topic.configs.iter().map(|config| (&config.name, &config.value));
        let commands = mirrors::commands(self.access, configs, reports::mirrors::decode)?;

        // A mirror may replace a topic that it has reserved. The name then exists already, so it is not checked.
        // `check_letter_case` matters on a file system that ignores case, where the topics `A` and `a` would need the
        // same directories.
        let replaced = mirrors::replaced_topic(self.image, &topic.name, &commands);
        if replaced.is_none() {
            self.check_name(&topic.name)?;
            self.check_letter_case(&topic.name, earlier)?;
        }

        let overrides = self.check_configs(topic)?;
        let mut partitions = self.partitions(topic)?;

        // A topic that is restored from tiered storage, or created by a mirror, may bring its own id and leader
        // epochs.
        let restore = overrides.get(RESTORE).and_then(|value| value.parse::<Restore>().ok());
        if let Some(restore) = restore {
            self.check_given_id(restore.topic_id, earlier)?;
            for partition in partitions.values_mut() {
                partition.leader_epoch = restore.leader_epoch;
            }
        }
        let mut id = restore.map(|restore| restore.topic_id);
        let mut mirror_records = Vec::new();
        if !commands.is_empty() {
            let mut draft = TopicDraft::new(self.image, &topic.name, partitions, self.now);
            for command in commands {
                draft.apply(command)?;
            }
            if let Some(id) = draft.id {
                self.check_given_id(id, earlier)?;
            }
            mirror_records = draft.config_records();
            id = draft.id;
            partitions = draft.partitions;
        }

        // The partitions count against the client's mutation quota, which may refuse them.
        self.access.admit_mutations(partitions.len())?;
        if id.is_some() {
            // A deleted topic may have had this id, and a node that finds a lower partition epoch in a snapshot halts.
            // Each rise of an epoch takes a record, so the current metadata offset is at least as high as any earlier
            // epoch.
            let epoch = self.image.offset().0.clamp(0, i64::from(i32::MAX / 2)) as i32;
            for partition in partitions.values_mut() {
                partition.partition_epoch = epoch;
            }
        }
        let id = id.unwrap_or_else(|| self.generate_topic_id());

        let result = self.success(topic, id, &partitions, &overrides);
        let metadata_version = self.image.feature(METADATA_VERSION);
        let mut records = Vec::new();
        if let Some(TopicId(topic_id)) = replaced {
            records.push(MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id, ..Default::default() }));
        }
        records.push(MetadataRecord::Topic(TopicRecord {
            name: topic.name.clone(),
            topic_id: id.0,
            ..Default::default()
        }));
        records.extend(overrides.iter().map(|(name, value)| config_record(&topic.name, name, value)));
        records.extend(mirror_records);
        records.extend(partitions.iter().map(|(index, partition)| {
            MetadataRecord::Partition(partition.to_record(id.0, *index, metadata_version))
        }));

        // The producer ids that a restored topic has used must not be allocated again. The record that skips them
        // gives them to no broker, so its broker id and epoch are -1.
        let reserved = |record: &MetadataRecord| match record {
            MetadataRecord::ProducerIds(record) => Some(record.next_producer_id),
            _ => None,
        };
        let next = || earlier.iter().rev().find_map(reserved).unwrap_or(self.image.next_producer_id().0);
        if let Some(next_producer_id) = restore.map(|restore| restore.producer_id.0).filter(|id| *id > next())
        {
            records.push(MetadataRecord::ProducerIds(ProducerIdsRecord {
                broker_id: -1,
                broker_epoch: -1,
                next_producer_id,
                ..Default::default()
            }));
        }
        Ok(CreatedTopic { records, result })
    }

    /// Checks a topic id that the request chose. Such an id exposes whatever the object store holds under the topic's
    /// name and id, so choosing one needs ALTER_CONFIGS on the cluster.
    fn check_given_id(&self, id: TopicId, earlier: &[MetadataRecord]) -> Result<(), Refusal> {
        self.access.check_alter_configs(ResourceType::Broker.number(), "")?;

        if self.image.topic_by_id(id).is_some()
            || earlier
                .iter()
                .any(|record| matches!(record, MetadataRecord::Topic(topic) if topic.topic_id == id.0))
        {
            return Err(Refusal::new(ErrorCode::INVALID_CONFIG, format!("Another topic has the id {id}.")));
        }
        Ok(())
    }

    fn check_name(&self, name: &str) -> Result<(), Refusal> {
        topic_names::validate(name)
            .map_err(|reason| Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, reason))?;
        if self.image.topic_by_name(name).is_some() {
            let message = format!("Topic '{name}' already exists.");
            return Err(Refusal::new(ErrorCode::TOPIC_ALREADY_EXISTS, message));
        }
        match self.image.colliding_topic(name) {
            Some(other) => {
                let message = format!("Topic '{name}' collides with existing topic: {other}");
                Err(Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message))
            }
            None => Ok(()),
        }
    }

    /// Refuses a name that differs from another topic's only in letter case, if the file system ignores case. The
    /// partitions of `A` and `a` would need the same directories.
    fn check_letter_case(&self, name: &str, earlier: &[MetadataRecord]) -> Result<(), Refusal> {
        if !self.settings.ignores_case {
            return Ok(());
        }
        let requested = earlier.iter().filter_map(|record| match record {
            MetadataRecord::Topic(topic) => Some(topic.name.as_str()),
            _ => None,
        });
        let Some(other) =
            self.image.all_topic_names().chain(requested).find(|other| other.eq_ignore_ascii_case(name))
        else {
            return Ok(());
        };
        let message = format!(
            "Topic '{name}' collides with topic '{other}': the file system of log.dirs ignores letter case."
        );
        Err(Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message))
    }

    /// Validates the topic's configs, and returns them without the mirror commands.
    fn check_configs(&self, topic: &CreatableTopic) -> Result<Properties, Refusal> {
        let invalid = |message: String| Refusal::new(ErrorCode::INVALID_CONFIG, message);
        let without_value = topic.configs.iter().filter(|config| config.value.is_none());
        let without_value: Vec<_> = without_value.map(|config| config.name.as_str()).collect();
        if !without_value.is_empty() {
            let names = without_value.join(",");
            return Err(invalid(format!("Null value not supported for topic configs: {names}")));
        }

        let pair = |name: &String, value: &String| (name.clone(), value.clone());
        let overrides: Properties = topic
            .configs
            .iter()
            .filter(|config| !config.name.starts_with(reports::mirrors::PREFIX))
            .filter_map(|config| config.value.as_ref().map(|value| pair(&config.name, value)))
            .collect();

        overrides.values().try_for_each(|value| configs::validation::length(value))?;
        topic_config::check(&overrides, &self.layers())
            .and_then(|()| schema_validation::check_topic(&topic.name, &overrides))
            .and_then(|()| replication_mode::check_topic(&topic.name, &overrides))
            .map_err(|error| invalid(error.to_string()))?;
        Ok(overrides)
    }

    fn layers(&self) -> Layers {
        self.settings.layers(self.image, self.local)
    }

    /// Returns the topic's partitions, from its manual assignment or from the replica placer.
    fn partitions(&mut self, topic: &CreatableTopic) -> Result<BTreeMap<i32, Partition>, Refusal> {
        if !topic.assignments.is_empty() {
            return self.assigned_partitions(topic);
        }

        if topic.replication_factor < -1 || topic.replication_factor == 0 {
            return Err(Refusal::new(
                ErrorCode::INVALID_REPLICATION_FACTOR,
                "Replication factor must be larger than 0, or -1 to use the default value.",
            ));
        }
        if topic.num_partitions < -1 || topic.num_partitions == 0 {
            return Err(Refusal::new(
                ErrorCode::INVALID_PARTITIONS,
                "Number of partitions was set to an invalid non-positive value.",
            ));
        }

        let or_default = |requested: i32, default: i32| if requested == -1 { default } else { requested };
        let count = or_default(topic.num_partitions, self.settings.num_partitions);
        let factor = match topic.replication_factor {
            -1 => self.settings.default_replication_factor,
            requested => requested,
        };

        let cannot = |reason: String| {
            let message = format!("Unable to replicate the partition {factor} time(s): {reason}");
            Refusal::new(ErrorCode::INVALID_REPLICATION_FACTOR, message)
        };
        let placed = place(self.image, count.max(0) as usize, factor, self.random).map_err(cannot)?;
        let partitions = placed.into_iter().zip(0..).map(|(replicas, index)| {
            let partition = new_partition(self.image, replicas);
            let partition = partition.ok_or_else(|| {
                cannot("All brokers are currently fenced or in controlled shutdown.".to_owned())
            });
            partition.map(|partition| (index, partition))
        });
        partitions.collect()
    }

    /// Validates a manual replica assignment, and returns its partitions by index.
    fn assigned_partitions(&self, topic: &CreatableTopic) -> Result<BTreeMap<i32, Partition>, Refusal> {
        let given = |what: &str| {
            let message =
                format!("A manual partition assignment was specified, but {what} was not set to -1.");
            Refusal::new(ErrorCode::INVALID_REQUEST, message)
        };
        if topic.replication_factor != -1 {
            return Err(given("replication factor"));
        }
        if topic.num_partitions != -1 {
            return Err(given("numPartitions"));
        }

        let invalid = |message: String| Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message);
        let mut partitions = BTreeMap::new();
        let mut factor = None;
        for assignment in &topic.assignments {
            let index = assignment.partition_index;
            if partitions.contains_key(&index) {
                return Err(invalid(format!(
                    "Found multiple manual partition assignments for partition {index}"
                )));
            }
            let replicas: Vec<_> = assignment.broker_ids.iter().map(|id| NodeId(*id)).collect();
            check_assignment(self.image, &replicas, factor).map_err(invalid)?;
            factor = Some(replicas.len());
            let partition = new_partition(self.image, replicas).ok_or_else(|| {
                invalid(format!(
                    "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
                     controlled shutdown."
                ))
            })?;
            partitions.insert(index, partition);
        }

        if !partitions.keys().copied().eq(0..partitions.len() as i32) {
            return Err(invalid("partitions should be a consecutive 0-based integer sequence".to_owned()));
        }
        Ok(partitions)
    }

    fn generate_topic_id(&mut self) -> TopicId {
        loop {
            let id = Uuid::from_random(self.random.bits()).map(TopicId);
            if let Some(id) = id.filter(|id| self.image.topic_by_id(*id).is_none()) {
                return id;
            }
        }
    }

    /// Returns the result for a topic that can be created. A client that is not allowed to describe the topic's
    /// configs gets neither those nor the partition count and replication factor.
    fn success(
        &self,
        topic: &CreatableTopic,
        id: TopicId,
        partitions: &BTreeMap<i32, Partition>,
        overrides: &Properties,
    ) -> CreatableTopicResult {
        let result = CreatableTopicResult {
            name: topic.name.clone(),
            topic_id: id.0,
            error_message: None,
            ..Default::default()
        };
        if !self.access.may_describe_configs(&topic.name) {
            return CreatableTopicResult {
                topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                configs: Some(Vec::new()),
                ..result
            };
        }

        let configs =
            self.layers().created_topic(overrides).into_iter().map(|config| CreatableTopicConfigs {
                name: config.name.to_owned(),
                value: config.value,
                read_only: false,
                config_source: config.source as i8,
                is_sensitive: config.sensitive,
            });
        CreatableTopicResult {
            num_partitions: partitions.len() as i32,
            replication_factor: partitions
                .values()
                .next()
                .map_or(-1, |partition| partition.replicas.len() as i16),
            configs: Some(configs.collect()),
            ..result
        }
    }

    /// Appends the results of duplicate, reserved and unauthorized topics. Kafka also lists them last.
    fn add_rejected_topics(
        &self,
        request: &CreateTopicsRequest,
        duplicates: &BTreeSet<&str>,
        response: &mut CreateTopicsResponse,
    ) {
        let invalid =
            |name: &str, message: &str| failure(name, Refusal::new(ErrorCode::INVALID_REQUEST, message));
        response.topics.extend(duplicates.iter().map(|name| invalid(name, "Duplicate topic name.")));
        for topic in request.topics.iter().filter(|topic| !duplicates.contains(topic.name.as_str())) {
            if topic.name == topic_names::CLUSTER_METADATA {
                let message = "Creation of internal topic __cluster_metadata is prohibited.";
                response.topics.push(invalid(&topic.name, message));
            } else if !self.access.may_create(&topic.name) {
                let denied = Refusal::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, "Authorization failed.");
                response.topics.push(failure(&topic.name, denied));
            }
        }
    }
}

fn duplicates(request: &CreateTopicsRequest) -> BTreeSet<&str> {
    let mut seen = BTreeSet::new();
    let names = request.topics.iter().map(|topic| topic.name.as_str());
    names.filter(|name| !seen.insert(*name)).collect()
}

fn failure(name: &str, refusal: Refusal) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.to_owned(),
        error_code: refusal.code,
        error_message: refusal.message,
        configs: Some(Vec::new()),
        ..Default::default()
    }
}

fn config_record(topic: &str, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: ResourceType::Topic.number(),
        resource_name: topic.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    })
}
