//! IncrementalAlterConfigs (44) and AlterConfigs (33).
//!
//! Each resource is altered atomically and independently of the others, and all changes go into one batch. A
//! broker config is written even if its value is unchanged, which makes the broker reload a file such as a
//! keystore. Checks that need a running broker are done by the broker before it forwards the request.

pub(super) mod validation;

use std::collections::BTreeMap;

use base::config::definition::{Definition, Kind};
use base::config::{BROKER, GROUP, Properties, TOPIC, Table};
use base::error_code::ErrorCode;
use base::ids::NodeId;
use base::refusal::{Refusal, code_and_message};
use base::time::WallTime;
use protocol::messages::alter_configs_request::{self, AlterConfigsRequest};
use protocol::messages::alter_configs_response::{self, AlterConfigsResponse};
use protocol::messages::incremental_alter_configs_request::{self, IncrementalAlterConfigsRequest};
use protocol::messages::incremental_alter_configs_response::{self, IncrementalAlterConfigsResponse};
use protocol::metadata_record::MetadataRecord;
use protocol::records::clear_elr_record::ClearElrRecord;
use protocol::records::config_record::ConfigRecord;

use crate::controller::mirrors::{self, TopicDraft};
use crate::controller::partition_leader_election::MIN_INSYNC_REPLICAS;
use crate::controller::request::{ControllerSettings, Random};
use crate::features::ELIGIBLE_LEADER_REPLICAS;
use crate::image::{ConfigOverrides, Image, METADATA_VERSION, Resource, ResourceType};
use crate::record_versions::level;

/// The longest error message that can be encoded. For a longer message, Kafka responds with UNKNOWN_SERVER_ERROR.
const MESSAGE_LENGTH_MAX: usize = i16::MAX as usize;

/// The context for altering configs.
pub(crate) struct AlterConfigs<'a> {
    pub(crate) image: &'a Image,
    pub(crate) settings: &'a ControllerSettings,
    pub(crate) local: NodeId,
    pub(crate) access: &'a dyn super::Access,
}

/// An IncrementalAlterConfigs operation, with Kafka's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Set = 0,
    Delete = 1,
    Append = 2,
    Subtract = 3,
}

/// The new value of each changed config; `None` deletes the config.
type Changes<'a> = BTreeMap<&'a str, Option<String>>;

impl AlterConfigs<'_> {
    /// Handles IncrementalAlterConfigs. Returns the records and the response.
    pub(crate) fn incremental(
        &self,
        request: &IncrementalAlterConfigsRequest,
        random: &mut dyn Random,
        now: WallTime,
    ) -> (Vec<MetadataRecord>, IncrementalAlterConfigsResponse) {
        use incremental_alter_configs_response::AlterConfigsResourceResponse;
        let is_known = |config: &incremental_alter_configs_request::AlterableConfig| {
            Operation::from_number(config.config_operation).is_some()
        };
        let are_operations_valid =
            request.resources.iter().all(|resource| resource.configs.iter().all(is_known));

        let mut records = Vec::new();
        let mut results = Vec::new();
        for resource in &request.resources {
            let allowed = self.access.check_alter_configs(resource.resource_type, &resource.resource_name);
            results.push(allowed.and_then(|()| {
                // One unknown operation fails every resource of the request.
                if !are_operations_valid {
                    return Err(unknown());
                }

                // A resource that fails takes back the records that it has added.
                let earlier = records.len();
                self.change(resource, random, now, &mut records).inspect_err(|_| records.truncate(earlier))
            }));
        }

        let (records, errors) = self.finish(request.validate_only, results, records);
        let rows = request.resources.iter().zip(errors).map(|(resource, (error_code, error_message))| {
            AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
            }
        });
        let response = IncrementalAlterConfigsResponse { responses: rows.collect(), ..Default::default() };
        (records, response)
    }

    /// Handles AlterConfigs. Returns the records and the response.
    pub(crate) fn replace(
        &self,
        request: &AlterConfigsRequest,
    ) -> (Vec<MetadataRecord>, AlterConfigsResponse) {
        use alter_configs_response::AlterConfigsResourceResponse;
        let mut records = Vec::new();
        let mut results = Vec::new();
        for resource in &request.resources {
            let allowed = self.access.check_alter_configs(resource.resource_type, &resource.resource_name);
            results.push(allowed.and_then(|()| self.replace_one(resource, &mut records)));
        }

        let (records, errors) = self.finish(request.validate_only, results, records);
        let rows = request.resources.iter().zip(errors).map(|(resource, (error_code, error_message))| {
            AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
            }
        });
        let response = AlterConfigsResponse { responses: rows.collect(), ..Default::default() };
        (records, response)
    }

    /// Returns the records to write, and the error code and message of each resource.
    fn finish(
        &self,
        validate_only: bool,
        mut results: Vec<Result<(), Refusal>>,
        mut records: Vec<MetadataRecord>,
    ) -> (Vec<MetadataRecord>, impl Iterator<Item = (ErrorCode, Option<String>)> + use<>) {
        fail_all_if_message_too_long(&mut results, &mut records);
        let records = if validate_only { Vec::new() } else { self.with_cleared_elr(records) };
        (records, results.into_iter().map(code_and_message))
    }

    /// Adds the records of one resource of an IncrementalAlterConfigs.
    fn change(
        &self,
        request: &incremental_alter_configs_request::AlterConfigsResource,
        random: &mut dyn Random,
        now: WallTime,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), Refusal> {
        let resource = resource(request.resource_type, &request.resource_name)?;

        // `visible_config` leaves out the configs in which mirrors store their state.
        let current = self.image.visible_config(&resource);

        // Mirror commands arrive as configs with a reserved prefix: for the cluster, which is the broker resource with
        // an empty name, or for one topic.
        let configs = request.configs.iter().map(|config| (&config.name, &config.value));
        if resource == Resource::broker("") {
            for command in mirrors::commands(self.access, configs, reports::mirrors::decode)? {
                mirrors::decide(self.image, command, random, records)?;
            }
        } else if let commands = mirrors::commands(self.access, configs, reports::mirrors::decode)?
            && !commands.is_empty()
        {
            if resource.kind != ResourceType::Topic {
                return Err(mirrors::reserved());
            }
            TopicDraft::decide((self.image, &resource.name, now), commands, records)?;
        }

        let mut changes = Changes::new();
        for config in
            request.configs.iter().filter(|config| !config.name.starts_with(reports::mirrors::PREFIX))
        {
            let operation = Operation::from_number(config.config_operation).ok_or_else(unknown)?;
            let old = current.get(config.name.as_str()).map(|text| text.to_string());
            let given = config.value.as_deref().unwrap_or_default();
            let new = operation.apply(resource.kind, &config.name, old, given)?;
            changes.insert(&config.name, new);
        }

        // A request with only mirror commands skips validation, because a failover must not depend on whether the
        // other configs are still valid.
        if changes.is_empty() && !request.configs.is_empty() {
            return Ok(());
        }
        let is_from_mirror =
            request.configs.iter().any(|config| config.name.starts_with(reports::mirrors::PREFIX));
        self.write(&resource, &current, changes, &[], is_from_mirror, records)
    }

    /// Adds the records of one resource of an AlterConfigs, which deletes every config that it does not list.
    fn replace_one(
        &self,
        request: &alter_configs_request::AlterConfigsResource,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), Refusal> {
        let resource = resource(request.resource_type, &request.resource_name)?;
        let current = self.image.visible_config(&resource);
        let changes: Changes<'_> = request
            .configs
            .iter()
            .map(|config| (config.name.as_str(), Some(config.value.clone().unwrap_or_default())))
            .collect();

        if changes.keys().any(|name| name.starts_with(reports::mirrors::PREFIX)) {
            return Err(mirrors::reserved());
        }
        let dropped: Vec<&str> =
            current.keys().map(AsRef::as_ref).filter(|name| !changes.contains_key(name)).collect();
        self.write(&resource, &current, changes, &dropped, false, records)
    }

    /// Validates the resource's resulting configs, and adds records for those that change. `dropped` names the configs
    /// that an AlterConfigs deletes by omitting them. `is_from_mirror` says that the request has mirror commands too.
    /// Only such a request is allowed to change the configs that a mirror copies from its source.
    fn write(
        &self,
        resource: &Resource,
        current: &ConfigOverrides,
        changes: Changes<'_>,
        dropped: &[&str],
        is_from_mirror: bool,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<(), Refusal> {
        // A broker config counts as changed even with the same value, because writing it makes the broker reload a
        // file such as a keystore.
        let is_new = |name: &str, new: &Option<String>| {
            resource.kind == ResourceType::Broker || current.get(name).map(AsRef::as_ref) != new.as_deref()
        };
        let changes: Changes<'_> = changes.into_iter().filter(|(name, new)| is_new(name, new)).collect();

        let mut all: Properties =
            current.iter().map(|(name, text)| (name.to_string(), text.to_string())).collect();
        let names = changes.iter().map(|(name, new)| (*name, new.as_deref()));
        for (name, new) in names.chain(dropped.iter().map(|name| (*name, None))) {
            self.check_min_insync_replicas(resource, name, new)?;
            if resource.kind == ResourceType::Broker
                && name == "cordoned.log.dirs"
                && new.is_some()
                && self.image.feature(METADATA_VERSION) < level::CORDONED_LOG_DIRS
            {
                return Err(Refusal::new(
                    ErrorCode::INVALID_CONFIG,
                    "cordoned.log.dirs requires metadata.version 4.3-IV0 or later.",
                ));
            }
            match new {
                None => drop(all.remove(name)),
                Some(text) => {
                    validation::length(text)?;
                    all.insert(name.to_owned(), text.to_owned());
                }
            }
        }

        // A user must not change a config that a mirror copies, because the log cleaner might remove records before
        // the mirror could undo the change.
        if !is_from_mirror {
            mirrors::check_not_copied(self.image, resource, changes.keys().chain(dropped).copied())?;
        }
        validation::resource(self.image, &self.settings.layers(self.image, self.local), resource, &all)?;

        let written = changes.into_iter().chain(dropped.iter().map(|name| (*name, None)));
        records.extend(written.map(|(name, value)| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: resource.kind.number(),
                resource_name: resource.name.to_string(),
                name: name.to_owned(),
                value,
                ..Default::default()
            })
        }));
        Ok(())
    }

    /// With ELR, `min.insync.replicas` must be set cluster-wide and must not be overridden per broker.
    fn check_min_insync_replicas(
        &self,
        resource: &Resource,
        name: &str,
        new: Option<&str>,
    ) -> Result<(), Refusal> {
        if name != MIN_INSYNC_REPLICAS || resource.kind != ResourceType::Broker || !self.has_elr() {
            return Ok(());
        }
        let refuse = |message: &str| Err(Refusal::new(ErrorCode::INVALID_CONFIG, message));
        if !resource.name.is_empty() {
            return refuse("Broker-level min.insync.replicas cannot be altered while ELR is enabled.");
        }
        match new {
            None => refuse("Cluster-level min.insync.replicas cannot be removed while ELR is enabled."),
            Some(_) => Ok(()),
        }
    }

    fn has_elr(&self) -> bool {
        self.image.feature(ELIGIBLE_LEADER_REPLICAS) > 0
    }

    /// Adds a `ClearElrRecord` for each change of `min.insync.replicas`, which invalidates the ELR.
    fn with_cleared_elr(&self, mut records: Vec<MetadataRecord>) -> Vec<MetadataRecord> {
        if !self.has_elr() {
            return records;
        }
        let cleared: Vec<_> = records
            .iter()
            .filter_map(|record| match record {
                MetadataRecord::Config(record) if record.name == MIN_INSYNC_REPLICAS => Some(record),
                _ => None,
            })
            .map(|record| {
                let is_topic = record.resource_type == ResourceType::Topic.number();
                let topic_name = if is_topic { record.resource_name.clone() } else { String::new() };
                MetadataRecord::ClearElr(ClearElrRecord { topic_name, ..Default::default() })
            })
            .collect();
        records.extend(cleared);
        records
    }
}

impl Operation {
    fn from_number(number: i8) -> Option<Self> {
        [Self::Set, Self::Delete, Self::Append, Self::Subtract]
            .into_iter()
            .find(|operation| *operation as i8 == number)
    }

    /// Returns the config's new value, given its `old` value. `None` deletes the config.
    fn apply(
        self,
        kind: ResourceType,
        name: &str,
        old: Option<String>,
        given: &str,
    ) -> Result<Option<String>, Refusal> {
        match self {
            Self::Set => return Ok(Some(given.to_owned())),
            Self::Delete => return Ok(None),
            Self::Append | Self::Subtract => {}
        }

        let Some(definition) = splittable(kind, name) else {
            let word = if self == Self::Append { "APPEND" } else { "SUBTRACT" };
            let message = format!("Can't {word} to key {name} because its type is not LIST.");
            return Err(Refusal::new(ErrorCode::INVALID_CONFIG, message));
        };

        let default = definition.default_value().map(|value| value.to_string());
        let old = old.or(default).unwrap_or_default();
        let mut entries: Vec<&str> = old.split(',').filter(|entry| !entry.is_empty()).collect();
        for entry in split(given) {
            match (self, entries.iter().position(|old| *old == entry)) {
                (Self::Append, None) => entries.push(entry),
                (Self::Subtract, Some(place)) => drop(entries.remove(place)),

                // Appending an entry that is present, or subtracting one that is absent, changes nothing.
                _ => {}
            }
        }
        Ok(Some(entries.join(",")))
    }
}

/// Splits a list as Java's `String.split` does: trailing empty entries are dropped.
fn split(list: &str) -> impl Iterator<Item = &str> {
    let kept = list.trim_end_matches(',');
    let kept = if kept.is_empty() && !list.is_empty() { None } else { Some(kept) };
    kept.into_iter().flat_map(|kept| kept.split(','))
}

/// Returns the definition of a config if its type is LIST.
fn splittable(kind: ResourceType, name: &str) -> Option<&'static Definition> {
    let table: &Table = match kind {
        ResourceType::Topic => &TOPIC,
        ResourceType::Broker => &BROKER,
        ResourceType::Group => &GROUP,
        // Kafka's controller does not look up the definitions of client metrics configs.
        ResourceType::ClientMetrics => return None,
    };
    table.get(name).filter(|definition| definition.kind == Kind::List)
}

fn resource(number: i8, name: &str) -> Result<Resource, Refusal> {
    match ResourceType::from_number(number) {
        Some(kind) => Ok(Resource { kind, name: name.into() }),
        None => {
            let message = format!("Unknown resource type {number}");
            Err(Refusal::new(ErrorCode::INVALID_REQUEST, message))
        }
    }
}

fn unknown() -> Refusal {
    Refusal { code: ErrorCode::UNKNOWN_SERVER_ERROR, message: None }
}

/// If any error message is too long to encode, fails every resource and drops all records.
fn fail_all_if_message_too_long(results: &mut [Result<(), Refusal>], records: &mut Vec<MetadataRecord>) {
    let too_long = |response: &Result<(), Refusal>| {
        let message = response.as_ref().err().and_then(|refusal| refusal.message.as_ref());
        message.is_some_and(|message| message.len() > MESSAGE_LENGTH_MAX)
    };
    if results.iter().any(too_long) {
        results.fill(Err(unknown()));
        records.clear();
    }
}
