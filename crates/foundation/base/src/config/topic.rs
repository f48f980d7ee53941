//! The configs that a topic is created or altered with.

use super::definition::Values;
use super::error::ConfigError;
use super::precedence::Layers;
use super::properties::Properties;
use super::replication_mode;
use super::schema_validation::ValidationRules;
use super::tables::{TOPIC, TopicConfig};
use super::tiered_storage::{RESTORE, Restore};

/// Validates a topic's overrides as the controller does: names, values, and consistency with this node's
/// static and dynamic defaults.
///
/// # Errors
/// An error to return to the client with INVALID_CONFIG.
pub fn check(overrides: &Properties, layers: &Layers) -> Result<(), ConfigError> {
    replication_mode::check(overrides, has_store(layers))?;
    if let Some(name) = overrides.keys().find(|name| TOPIC.index(name).is_none()) {
        return Err(ConfigError::Unknown { table: "topic", name: name.clone() });
    }
    check_together(&layers.topic_values(overrides)?, layers)
}

/// Checks the rules that involve several configs of a topic.
fn check_together(values: &Values, layers: &Layers) -> Result<(), ConfigError> {
    let config = TopicConfig::of(values);
    let (least, most) = (config.min_compaction_lag_ms, config.max_compaction_lag_ms);
    if least > most {
        return Err(ConfigError::Rule(format!(
            "conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})"
        )));
    }

    ValidationRules::of(&config)?;
    if config.remote_storage_enable {
        return check_tiered(&config, layers);
    }
    config
        .ottla_remote_restore
        .map_or(Ok(()), |value| Err(ConfigError::invalid(RESTORE, value, "the topic is not tiered")))
}

fn has_store(layers: &Layers) -> bool {
    let is_enabled = |value: &String| value.trim().eq_ignore_ascii_case("true");
    layers.static_broker.get("remote.log.storage.system.enable").is_some_and(is_enabled)
}

/// Checks the configs of a topic that has `remote.storage.enable`.
fn check_tiered(config: &TopicConfig, layers: &Layers) -> Result<(), ConfigError> {
    let rule = |sentence: &str| Err(ConfigError::Rule(sentence.to_owned()));
    if !has_store(layers) {
        return rule(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.",
        );
    }
    if config.cleanup_policy.compact {
        return rule(
            "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.",
        );
    }

    // A local retention of -2 means the same as the total retention, and -1 means unlimited.
    let limits = [
        ("bytes", config.local_retention_bytes, config.retention_bytes),
        ("ms", config.local_retention_ms, config.retention_ms),
    ];
    for (unit, local, total) in limits.into_iter().filter(|(_, local, total)| *total > -1 && *local != -2) {
        let invalid = |why: String| {
            Err(ConfigError::invalid(&format!("local.retention.{unit}"), local.to_string(), why))
        };
        if local == -1 {
            return invalid(format!("Value must not be -1 as retention.{unit} value is set as {total}."));
        }
        if local > total {
            return invalid(format!("Value must not be more than retention.{unit} property value: {total}"));
        }
    }

    if let Some((unit, ..)) = limits
        .iter()
        .find(|(_, local, total)| config.remote_log_copy_disable && *local != -2 && local != total)
    {
        return rule(&format!(
            "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and `retention.{unit}` must be set to the \
             identical value because there will be no more logs copied to the remote storage."
        ));
    }

    // The value of `ottla.remote.restore` is parsed only to validate it.
    config.ottla_remote_restore.as_deref().map(str::parse::<Restore>).transpose().map(drop)
}

/// Checks a change of a topic's overrides, after [`check`] has accepted the new ones.
///
/// # Errors
/// An error to return to the client with INVALID_CONFIG.
pub fn check_change(before: &Properties, after: &Properties, layers: &Layers) -> Result<(), ConfigError> {
    let (Ok(before), after) = (layers.topic_config(before), layers.topic_config(after)?) else {
        return Ok(());
    };
    if before.remote_storage_enable && !after.remote_storage_enable && !after.remote_log_delete_on_disable {
        let sentence = "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote data and turn \
                        to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable remote \
                        storage and delete all remote data, please set `remote.storage.enable=false,remote.log.delete.on.disable=true`.";
        return Err(ConfigError::Rule(sentence.into()));
    }

    match after.ottla_remote_restore {
        Some(value) if Some(&value) != before.ottla_remote_restore.as_ref() => {
            Err(ConfigError::invalid(RESTORE, value, "it can be set only when the topic is created"))
        }
        _ => Ok(()),
    }
}

impl TopicConfig {
    /// Returns the size at which a segment rolls: `internal.segment.bytes`, which tests set, or
    /// `segment.bytes`.
    pub fn segment_size(&self) -> i32 {
        self.internal_segment_bytes.unwrap_or(self.segment_bytes)
    }
}

impl Default for TopicConfig {
    /// Returns the config of a topic without overrides, on a broker with default settings.
    fn default() -> Self {
        Self::of(&TOPIC.parse(&Properties::new()).expect("every topic config has a default"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded by `testdata/configs/Record.java`.
    const RECORDED: &str = include_str!("../../testdata/configs/refusals.txt");

    /// Known differences from Kafka, with reasons. This list may only shrink.
    const DIFFERENT: &[(&str, &str, &str)] = &[(
        "min.cleanable.dirty.ratio=0x1p-1",
        "INVALID_CONFIG: Invalid value 0x1p-1 for configuration min.cleanable.dirty.ratio: Not a number of type DOUBLE",
        "hexadecimal doubles are not supported",
    )];

    fn answer(input: &str) -> String {
        let pairs = input.split(" & ").map(|pair| pair.split_once('=').expect(pair));
        let overrides = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        match check(&overrides, &Layers::default()) {
            Ok(()) => "NONE".into(),
            Err(error) => format!("INVALID_CONFIG: {error}"),
        }
    }

    #[test]
    fn configs_are_refused_in_kafkas_words() {
        let mut used = 0;
        for line in RECORDED.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (input, recorded) = line.split_once(" => ").expect(line);
            match DIFFERENT.iter().find(|(different, ..)| *different == input) {
                None => assert_eq!(answer(input), recorded, "{input}"),
                Some((_, expect, _)) => {
                    assert_eq!(answer(input), *expect, "{input}");
                    assert_ne!(*expect, recorded, "no longer different: {input}");
                    used += 1;
                }
            }
        }
        assert_eq!(used, DIFFERENT.len(), "a difference that is not in the recording");
    }

    #[test]
    fn the_brokers_own_configs_count_in_rules_between_configs() {
        let layers =
            Layers::of_static(Properties::from([("log.cleaner.max.compaction.lag.ms".into(), "5".into())]));
        let overrides = Properties::from([("min.compaction.lag.ms".into(), "6".into())]);
        assert_eq!(
            check(&overrides, &layers).unwrap_err().to_string(),
            "conflict topic config setting min.compaction.lag.ms (6) > max.compaction.lag.ms (5)"
        );
        assert_eq!(check(&overrides, &Layers::default()), Ok(()));
    }

    #[test]
    fn a_segment_may_be_smaller_for_tests() {
        let size = |set: &[(&str, &str)]| {
            let overrides = set.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
            Layers::default().topic_config(&overrides).unwrap().segment_size()
        };
        assert_eq!(size(&[]), 1 << 30);
        assert_eq!(size(&[("segment.bytes", "2000000"), ("internal.segment.bytes", "500")]), 500);
        assert_eq!(TopicConfig::default().segment_size(), 1 << 30);
    }
}
