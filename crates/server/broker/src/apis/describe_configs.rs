//! DescribeConfigs: the effective config values and their sources.
//!
//! [`base::config::Layers`] resolves the values; this module only identifies the resource and checks that it
//! exists. Error codes and messages are Kafka's, including the empty message of a successful result.

use base::config::precedence::{DescribedConfig, Synonym};
use base::config::{ConfigSource, Properties, SERVICE_URLS, health_keys, schema_validation};
use base::error_code::ErrorCode;
use base::refusal::Refusal;
use base::time::Now;
use metadata::controller::topic_names;
use metadata::image::{Resource, ResourceType};
use net::session::Close;
use protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use reports::findings::USED_SERVICES_CONFIG;
use security::acl::Operation;

use crate::broker::Broker;
use crate::dynamic_configs::to_properties;
use crate::handler_context::Call;
use crate::health::{self, Scope};
use crate::loggers::BROKER_LOGGER;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeConfigsRequest = call.decode()?;
    let is_known = |resource: &DescribeConfigsResource| {
        resource.resource_type == BROKER_LOGGER || ResourceType::from_number(resource.resource_type).is_some()
    };
    // As in Kafka, one unknown resource type fails every resource of the request.
    let all_are_known = request.resources.iter().all(is_known);

    let rights = call.rights();
    let results = request.resources.iter().map(|resource| {
        if !all_are_known {
            return error_result(resource, invalid(ErrorCode::INVALID_REQUEST.message()));
        }
        if asks_only_for(resource, SERVICE_URLS) {
            return service_urls(resource, SERVICE_URLS, call.broker.service_urls().get());
        }
        if asks_only_for(resource, USED_SERVICES_CONFIG) {
            return service_urls(resource, USED_SERVICES_CONFIG, health::used_service_urls(call.broker));
        }
        match rights.configs(Operation::DescribeConfigs, resource.resource_type, &resource.resource_name) {
            Ok(()) => describe(call.broker, &request, resource, call.now),
            Err(denial) => error_result(resource, denial),
        }
    });
    let response = DescribeConfigsResponse { results: results.collect(), ..Default::default() };
    call.send_response(&response)
}

fn asks_only_for(resource: &DescribeConfigsResource, name: &str) -> bool {
    resource.resource_type == ResourceType::Broker.number()
        && resource.configuration_keys.as_ref().is_some_and(|keys| *keys == [name])
}

/// Returns the addresses of the services. Like those of brokers, they need no permission: every producer must find the
/// registry.
fn service_urls(
    resource: &DescribeConfigsResource,
    name: &str,
    value: Option<String>,
) -> DescribeConfigsResult {
    let config = DescribeConfigsResourceResult {
        name: name.to_owned(),
        value,
        read_only: true,
        config_source: ConfigSource::Default as i8,
        ..Default::default()
    };
    DescribeConfigsResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        configs: vec![config],
        ..DescribeConfigsResult::default()
    }
}

fn error_result(resource: &DescribeConfigsResource, refusal: Refusal) -> DescribeConfigsResult {
    DescribeConfigsResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        error_code: refusal.code,
        error_message: refusal.message,
        ..DescribeConfigsResult::default()
    }
}

fn describe(
    broker: &Broker,
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    now: Now,
) -> DescribeConfigsResult {
    match configs(broker, resource) {
        Ok(mut configs) => {
            configs.extend(health_configs(broker, resource, now));
            configs.extend(validation_report(broker, resource, now));
            let is_requested = |config: &DescribedConfig| {
                resource.configuration_keys.as_ref().is_none_or(|keys| keys.contains(&config.name))
            };
            let configs = configs.into_iter().filter(is_requested).map(|config| row(config, request));
            DescribeConfigsResult {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                configs: configs.chain(mirror_configs(broker, resource)).collect(),
                error_message: Some(String::new()),
                ..DescribeConfigsResult::default()
            }
        }
        Err(refusal) => error_result(resource, refusal),
    }
}

/// Returns all configs of a resource, or the reason why the resource cannot be described.
fn configs(broker: &Broker, resource: &DescribeConfigsResource) -> Result<Vec<DescribedConfig>, Refusal> {
    let name = resource.resource_name.as_str();
    let layers = broker.layers();
    if resource.resource_type == BROKER_LOGGER {
        // With `false`, the error message does not offer the empty name, because loggers have no cluster-wide default.
        check_own_broker_id(broker, name, false)?;
        return Ok(loggers(broker));
    }

    match ResourceType::from_number(resource.resource_type) {
        Some(ResourceType::Topic) => {
            topic_names::validate(name)
                .map_err(|message| Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message))?;
            if broker.image().topic_by_name(name).is_none() {
                return Err(Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ""));
            }
            Ok(layers.describe_topic(&overrides(broker, ResourceType::Topic, name)))
        }

        // The empty name stands for the cluster-wide default of all brokers.
        Some(ResourceType::Broker) if name.is_empty() => Ok(layers.describe_broker_default()),
        Some(ResourceType::Broker) => {
            check_own_broker_id(broker, name, true)?;
            Ok(layers.describe_broker())
        }
        Some(ResourceType::ClientMetrics) if name.is_empty() => {
            Err(invalid("Client metrics subscription name must not be empty"))
        }
        Some(ResourceType::ClientMetrics) => {
            Ok(layers.describe_client_metrics(&overrides(broker, ResourceType::ClientMetrics, name)))
        }
        Some(ResourceType::Group) if name.is_empty() => Err(invalid("Group name must not be empty")),
        Some(ResourceType::Group) => Ok(layers.describe_group(&overrides(broker, ResourceType::Group, name))),
        None => Err(invalid(ErrorCode::INVALID_REQUEST.message())),
    }
}

/// Returns the hidden mirror config that the request names, if any: a broker's mirror reports, the mirror of a
/// read-only topic, the version of a topic's last truncation, or a value that identifies its failover.
fn mirror_configs(broker: &Broker, resource: &DescribeConfigsResource) -> Vec<DescribeConfigsResourceResult> {
    let is_requested = |name| resource.configuration_keys.iter().flatten().any(|key| key == name);
    let (name, values) = match ResourceType::from_number(resource.resource_type) {
        Some(ResourceType::Broker) if is_requested(reports::mirrors::STATUS) => {
            (reports::mirrors::STATUS, broker.mirrors().status_chunks())
        }
        Some(ResourceType::Topic) if is_requested(reports::mirrors::PREFIX) => {
            let topic = broker.image().topic_mirror(&resource.resource_name);
            let read_only = topic.filter(|topic| topic.state != reports::mirrors::State::Stopped);
            (reports::mirrors::PREFIX, Vec::from_iter(read_only.map(|topic| topic.mirror)))
        }
        Some(ResourceType::Topic) if is_requested(reports::mirrors::TRUNCATION) => {
            let truncation =
                broker.image().topic_mirror(&resource.resource_name).and_then(|topic| topic.truncation);
            (reports::mirrors::TRUNCATION, Vec::from_iter(truncation.map(|version| version.to_string())))
        }
        Some(ResourceType::Topic) if is_requested(reports::mirrors::FAILOVER) => {
            let stop = broker.image().topic_mirror(&resource.resource_name).and_then(|topic| topic.stop);

            // A planned stop is a promotion, and any other stop is a failover.
            let failover = stop.filter(|stop| !stop.is_planned);
            (reports::mirrors::FAILOVER, Vec::from_iter(failover.map(|stop| stop.leader_epoch.to_string())))
        }
        _ => return Vec::new(),
    };

    let row = |value| DescribeConfigsResourceResult {
        name: name.to_owned(),
        value: Some(value),
        read_only: true,
        ..Default::default()
    };
    values.into_iter().map(row).collect()
}

/// Returns the invalid records that this broker has seen in a topic, if the request names that config.
fn validation_report(
    broker: &Broker,
    resource: &DescribeConfigsResource,
    now: Now,
) -> Option<DescribedConfig> {
    let is_requested =
        resource.configuration_keys.iter().flatten().any(|key| key == schema_validation::REPORT);
    if !is_requested || resource.resource_type != ResourceType::Topic.number() {
        return None;
    }

    let id = broker.image().topic_by_name(&resource.resource_name)?.id;
    let report = broker.schema_checks().topic(id)?.report(now.mono);
    Some(DescribedConfig {
        read_only: true,
        ..untyped(schema_validation::REPORT, report, ConfigSource::Default)
    })
}

/// Returns the read-only broker configs that report on the broker's health. Each is returned only if the request names
/// it.
fn health_configs(broker: &Broker, resource: &DescribeConfigsResource, now: Now) -> Vec<DescribedConfig> {
    let keys = resource
        .configuration_keys
        .as_deref()
        .filter(|_| resource.resource_type == ResourceType::Broker.number());

    let all = [
        health_keys::BROKER,
        health_keys::SUPER_USERS,
        health_keys::ALLOW_EVERYONE,
        health_keys::CLUSTER,
        health_keys::NOTICES,
        health_keys::MOVES,
        health_keys::BACKUP,
    ];
    let requested = all.into_iter().filter(|name| keys.unwrap_or_default().iter().any(|key| key == name));

    // The checks run at most once, and only if a requested config needs them.
    let problems = std::cell::LazyCell::new(|| health::problems(broker, now));
    let config = |name: &str| {
        let findings = match name {
            health_keys::BROKER => health::texts(&problems, &[Scope::Node, Scope::Replica]),
            health_keys::CLUSTER => health::texts(&problems, &[Scope::Cluster]),
            health_keys::BACKUP => {
                broker.health().backup_time().iter().map(|time| time.0.to_string()).collect()
            }
            health_keys::MOVES => health::stuck_moves(broker),
            health_keys::SUPER_USERS => {
                broker.access().policy().iter().flat_map(|policy| policy.super_users.clone()).collect()
            }
            health_keys::ALLOW_EVERYONE => {
                broker.access().policy().iter().map(|policy| policy.allows_unprotected.to_string()).collect()
            }

            // Of the names in `all`, only `NOTICES` is left.
            _ => health::notices(broker, now),
        };
        DescribedConfig { read_only: true, ..untyped(name, findings.join("\n"), ConfigSource::Default) }
    };

    // A key of the form `TIERS` + `TOPIC-PARTITION` asks for the tiered storage status of that replica. The key is
    // left out unless this broker hosts the replica and it is tiered.
    let tiers = keys.unwrap_or_default().iter().filter_map(|key| {
        let (topic, index) = key.strip_prefix(health_keys::TIERS)?.rsplit_once('-')?;
        let handle = broker.hosted(
            broker.image().topic_by_name(topic)?.id,
            base::ids::PartitionIndex(index.parse().ok()?),
        )?;
        Some(DescribedConfig {
            read_only: true,
            ..untyped(key, handle.shared.tier_status(now)?.to_json(), ConfigSource::Default)
        })
    });

    let wants_findings = keys.unwrap_or_default().iter().any(|key| key == reports::findings::BROKER_CONFIG);
    let rows = if wants_findings { health::report_rows(broker, now) } else { Vec::new() };
    // An empty row tells a client that this broker knows the config.
    let rows = rows.into_iter().chain(wants_findings.then(String::new)).map(|row| DescribedConfig {
        read_only: true,
        ..untyped(reports::findings::BROKER_CONFIG, row, ConfigSource::Default)
    });

    requested.map(config).chain(tiers).chain(rows).collect()
}

fn untyped(name: &str, value: String, source: ConfigSource) -> DescribedConfig {
    DescribedConfig {
        name: name.to_owned(),
        value: Some(value),
        read_only: false,
        source,
        sensitive: false,
        synonyms: Vec::new(),
        kind: None,
        documentation: Some(""),
    }
}

/// Checks that `name` is this broker's id: a broker knows only its own configs and loggers.
fn check_own_broker_id(broker: &Broker, name: &str, allows_default: bool) -> Result<(), Refusal> {
    let own = broker.node();
    match name.parse::<i32>() {
        Ok(id) if id == own.0 => Ok(()),
        Ok(id) if allows_default => {
            Err(invalid(format!("Unexpected broker id, expected {own} or empty string, but received {id}")))
        }
        Ok(id) => Err(invalid(format!("Unexpected broker id, expected {own} but received {id}"))),
        Err(_) if name.is_empty() => Err(invalid("Broker id must not be empty")),
        Err(_) => Err(invalid(format!("Broker id must be an integer, but it is: {name}"))),
    }
}

/// Returns every logger with its level. As in Kafka, they have no config type.
fn loggers(broker: &Broker) -> Vec<DescribedConfig> {
    let logger =
        |(name, level): (&str, &str)| untyped(name, level.to_owned(), ConfigSource::DynamicBrokerLogger);
    broker.loggers().levels().into_iter().map(logger).collect()
}

fn invalid(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::INVALID_REQUEST, message)
}

fn overrides(broker: &Broker, kind: ResourceType, name: &str) -> Properties {
    to_properties(&broker.image().config(&Resource { kind, name: name.into() }))
}

fn row(config: DescribedConfig, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let synonym = |synonym: Synonym| DescribeConfigsSynonym {
        name: synonym.name,
        value: synonym.value,
        source: synonym.source as i8,
    };
    let synonyms = match request.include_synonyms {
        true => config.synonyms.into_iter().map(synonym).collect(),
        false => Vec::new(),
    };
    let documentation = config.documentation.filter(|_| request.include_documentation);

    DescribeConfigsResourceResult {
        name: config.name,
        value: config.value,
        read_only: config.read_only,
        config_source: config.source as i8,
        is_sensitive: config.sensitive,
        synonyms,
        config_type: config.kind.map_or(0, |kind| kind.id()),
        documentation: documentation.map(str::to_owned),
    }
}
