//! Describes and alters the configs of topics, brokers, groups and other resources.

use base::ids::NodeId;
use protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsSynonym,
};
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use protocol::messages::list_config_resources_response::ConfigResource;

use super::Admin;
use crate::boxed::BoxFuture;
use crate::call::Call;
use crate::cluster::Broker;
use crate::error::{Error, Result};

/// The type of a config resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceType {
    /// A topic, by name.
    Topic,
    /// A broker, by ID. An empty name means the cluster-wide default.
    Broker,
    /// The loggers of a broker, by broker ID.
    BrokerLogger,
    /// A client metrics subscription, by name.
    ClientMetrics,
    /// A group, by ID.
    Group,
}

/// An IncrementalAlterConfigs operation on one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the value.
    Set(String),
    /// Removes the override, reverting to the default.
    Delete,
    /// Adds these comma-separated entries to a list config.
    Append(String),
    /// Removes these comma-separated entries from a list config.
    Subtract(String),
}

/// The source of a config value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// A topic-level override.
    DynamicTopic,
    /// A dynamic config of this broker.
    DynamicBroker,
    /// A dynamic cluster-wide default.
    DynamicDefaultBroker,
    /// The broker's properties file.
    StaticBroker,
    /// The built-in default.
    Default,
    /// A dynamically set logger level.
    DynamicBrokerLogger,
    /// A config of this client metrics subscription.
    DynamicClientMetrics,
    /// A config of this group.
    DynamicGroup,
    /// An unknown source, with its wire code.
    Other(i8),
}

/// A config's value from one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The config's name at that source. It can differ, as `log.retention.ms` does for `retention.ms`.
    pub name: String,
    /// The value, or `None` if it is sensitive.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
}

/// A config with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The config's name.
    pub name: String,
    /// The effective value, or `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// The source of the effective value.
    pub source: ConfigSource,
    /// Whether the config cannot be altered dynamically.
    pub read_only: bool,
    /// Whether the value is sensitive, and therefore withheld.
    pub sensitive: bool,
    /// The values from all sources, highest precedence first. Empty unless synonyms were requested.
    pub synonyms: Vec<ConfigSynonym>,
}

impl Admin {
    /// Returns all configs of each resource, in the order of `names`. Describe brokers one per call: the
    /// request goes to the broker that is named first.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the broker does not support DescribeConfigs.
    pub async fn describe_configs(
        &self,
        resource_type: ResourceType,
        names: &[&str],
    ) -> Result<Vec<Result<Vec<ConfigEntry>>>> {
        let response = self.send_describe_configs(resource_type, names, false).await?;
        let result_of = |name: &&str| entries(&response, name);
        Ok(names.iter().map(result_of).collect())
    }

    /// Returns all configs of one resource in the broker's order, with their synonyms if `synonyms` is set.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the broker does not support DescribeConfigs, or the broker's error.
    pub async fn describe_config(
        &self,
        resource_type: ResourceType,
        name: &str,
        synonyms: bool,
    ) -> Result<Vec<ConfigEntry>> {
        let response = self.send_describe_configs(resource_type, &[name], synonyms).await?;
        entries(&response, name)
    }

    /// Returns the names of all config resources of this type.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the broker does not support ListConfigResources for this type.
    pub async fn list_config_resources(&self, resource_type: ResourceType) -> Result<Vec<String>> {
        // Version 0 lists only client metrics subscriptions, and has no field for resource types.
        let is_client_metrics = resource_type == ResourceType::ClientMetrics;
        let resource_types = if is_client_metrics { Vec::new() } else { vec![resource_type.number()] };
        let request = ListConfigResourcesRequest { resource_types };

        let response =
            self.send_config_request("listing what has configs", resource_type, "", &request).await?;
        Error::check(response.error_code, None)?;
        let has_type = |row: &ConfigResource| row.resource_type == resource_type.number();
        Ok(response.config_resources.into_iter().filter(has_type).map(|row| row.resource_name).collect())
    }

    /// Alters configs of one resource atomically.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the broker does not support IncrementalAlterConfigs, or the broker's error.
    pub async fn alter_config(
        &self,
        resource_type: ResourceType,
        name: &str,
        changes: &[(String, ConfigChange)],
    ) -> Result<()> {
        self.alter_config_boxed(resource_type, name, changes).await
    }

    /// The body of `alter_config`, as a boxed future. Each of `changes` is the name of a config with its change.
    fn alter_config_boxed<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &'a str,
        changes: &'a [(String, ConfigChange)],
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let config = |(name, change): &(String, ConfigChange)| {
                // The numbers are the operation codes of IncrementalAlterConfigs. A deletion needs no value.
                let (config_operation, value) = match change {
                    ConfigChange::Set(value) => (0, value.clone()),
                    ConfigChange::Delete => (1, String::new()),
                    ConfigChange::Append(value) => (2, value.clone()),
                    ConfigChange::Subtract(value) => (3, value.clone()),
                };
                AlterableConfig { name: name.clone(), config_operation, value: Some(value) }
            };
            let request = IncrementalAlterConfigsRequest {
                resources: vec![AlterConfigsResource {
                    resource_type: resource_type.number(),
                    resource_name: name.to_owned(),
                    configs: changes.iter().map(config).collect(),
                }],
                validate_only: false,
            };

            // A request about one broker goes to that broker. Any broker can answer for the other resources.
            let response =
                self.send_config_request("altering configs", resource_type, name, &request).await?;

            // The request names one resource, so the response has one row.
            let row = response.responses.into_iter().next();
            let row = row.ok_or_else(|| Error::Corrupt(format!("the response omits {name}")))?;
            Error::check(row.error_code, row.error_message)
        })
    }

    /// Returns the named configs of one broker. Names that the broker does not know are omitted.
    ///
    /// # Errors
    /// If the broker cannot be reached or returns an error.
    pub async fn describe_broker_configs(&self, broker: NodeId, keys: &[&str]) -> Result<Vec<ConfigEntry>> {
        let name = broker.to_string();
        let request = broker_configs_request(&name, keys);
        entries(
            &self.send_config_request("describing configs", ResourceType::Broker, &name, &request).await?,
            &name,
        )
    }

    /// Like [`Admin::describe_broker_configs`], for a fenced broker that [`Admin::list_endpoints`] returned. Makes a
    /// single attempt.
    ///
    /// # Errors
    /// If the broker cannot be reached or returns an error.
    pub async fn describe_fenced_broker_configs(
        &self,
        broker: &Broker,
        keys: &[&str],
    ) -> Result<Vec<ConfigEntry>> {
        let name = broker.id.to_string();
        let connection = self.cluster.connection_at(broker).await?;
        let request = broker_configs_request(&name, keys);
        entries(&connection.call(&request, self.cluster.options().request_timeout).await?, &name)
    }

    fn send_describe_configs<'a>(
        &'a self,
        resource_type: ResourceType,
        names: &'a [&'a str],
        include_synonyms: bool,
    ) -> BoxFuture<'a, Result<DescribeConfigsResponse>> {
        Box::pin(async move {
            let resource = |name: &&str| DescribeConfigsResource {
                resource_type: resource_type.number(),
                resource_name: (*name).to_owned(),
                configuration_keys: None,
            };
            let request = DescribeConfigsRequest {
                resources: names.iter().map(resource).collect(),
                include_synonyms,
                include_documentation: false,
            };
            let first = names.first().copied().unwrap_or_default();
            self.send_config_request("describing configs", resource_type, first, &request).await
        })
    }

    /// Sends a config request, with retries: to the named broker for broker resources, and otherwise to any
    /// broker.
    async fn send_config_request<R: Call>(
        &self,
        what: &str,
        resource_type: ResourceType,
        name: &str,
        request: &R,
    ) -> Result<R::Response> {
        let is_broker_resource = matches!(resource_type, ResourceType::Broker | ResourceType::BrokerLogger);
        if is_broker_resource && !name.is_empty() {
            let node = NodeId(name.parse().unwrap_or(-1));
            return self.cluster.retry(what, || async { self.cluster.call(node, request).await }).await;
        }
        self.cluster.retry(what, || async { self.cluster.call_any(request).await }).await
    }
}

fn broker_configs_request(name: &str, keys: &[&str]) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type: ResourceType::Broker.number(),
        resource_name: name.to_owned(),
        configuration_keys: Some(keys.iter().map(|key| (*key).to_owned()).collect()),
    };
    DescribeConfigsRequest { resources: vec![resource], ..Default::default() }
}

impl ResourceType {
    /// Returns the resource type's wire code.
    pub fn number(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::BrokerLogger => 8,
            Self::ClientMetrics => 16,
            Self::Group => 32,
        }
    }
}

impl ConfigSource {
    fn from_number(number: i8) -> Self {
        match number {
            1 => Self::DynamicTopic,
            2 => Self::DynamicBroker,
            3 => Self::DynamicDefaultBroker,
            4 => Self::StaticBroker,
            5 => Self::Default,
            6 => Self::DynamicBrokerLogger,
            7 => Self::DynamicClientMetrics,
            8 => Self::DynamicGroup,
            other => Self::Other(other),
        }
    }

    /// Returns Kafka's name for the source, such as `DYNAMIC_TOPIC_CONFIG`.
    pub fn name(self) -> &'static str {
        match self {
            Self::DynamicTopic => "DYNAMIC_TOPIC_CONFIG",
            Self::DynamicBroker => "DYNAMIC_BROKER_CONFIG",
            Self::DynamicDefaultBroker => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            Self::StaticBroker => "STATIC_BROKER_CONFIG",
            Self::Default => "DEFAULT_CONFIG",
            Self::DynamicBrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
            Self::DynamicClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
            Self::DynamicGroup => "DYNAMIC_GROUP_CONFIG",
            Self::Other(_) => "UNKNOWN",
        }
    }
}

/// Returns the configs of the resource `name` in a response, or that resource's error.
fn entries(response: &DescribeConfigsResponse, name: &str) -> Result<Vec<ConfigEntry>> {
    let row = response.results.iter().find(|row| row.resource_name == name);
    let row = row.ok_or_else(|| Error::Corrupt(format!("the response omits {name}")))?;
    Error::check(row.error_code, row.error_message.clone())?;
    Ok(row.configs.iter().map(entry).collect())
}

fn entry(row: &DescribeConfigsResourceResult) -> ConfigEntry {
    let synonym = |row: &DescribeConfigsSynonym| ConfigSynonym {
        name: row.name.clone(),
        value: row.value.clone(),
        source: ConfigSource::from_number(row.source),
    };
    ConfigEntry {
        name: row.name.clone(),
        value: row.value.clone(),
        source: ConfigSource::from_number(row.config_source),
        read_only: row.read_only,
        sensitive: row.is_sensitive,
        synonyms: row.synonyms.iter().map(synonym).collect(),
    }
}
