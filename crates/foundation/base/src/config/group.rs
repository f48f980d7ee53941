//! Validation of group configs.

use super::error::ConfigError;
use super::precedence::Layers;
use super::properties::Properties;
use super::tables::{BROKER, GROUP};

/// A group config, and the broker configs that set its minimum and maximum.
struct Bounds {
    name: &'static str,
    least: Option<&'static str>,
    most: Option<&'static str>,
}

const fn between(name: &'static str, least: &'static str, most: &'static str) -> Bounds {
    Bounds { name, least: Some(least), most: Some(most) }
}

/// The bounded group configs, in Kafka's validation order.
const BOUNDS: [Bounds; 13] = [
    between(
        "consumer.heartbeat.interval.ms",
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
    ),
    between(
        "consumer.session.timeout.ms",
        "group.consumer.min.session.timeout.ms",
        "group.consumer.max.session.timeout.ms",
    ),
    between(
        "consumer.assignment.interval.ms",
        "group.consumer.min.assignment.interval.ms",
        "group.consumer.max.assignment.interval.ms",
    ),
    between(
        "share.heartbeat.interval.ms",
        "group.share.min.heartbeat.interval.ms",
        "group.share.max.heartbeat.interval.ms",
    ),
    between(
        "share.session.timeout.ms",
        "group.share.min.session.timeout.ms",
        "group.share.max.session.timeout.ms",
    ),
    between(
        "share.record.lock.duration.ms",
        "group.share.min.record.lock.duration.ms",
        "group.share.max.record.lock.duration.ms",
    ),
    between(
        "share.delivery.count.limit",
        "group.share.min.delivery.count.limit",
        "group.share.max.delivery.count.limit",
    ),
    between(
        "share.partition.max.record.locks",
        "group.share.min.partition.max.record.locks",
        "group.share.max.partition.max.record.locks",
    ),
    between(
        "share.assignment.interval.ms",
        "group.share.min.assignment.interval.ms",
        "group.share.max.assignment.interval.ms",
    ),
    between(
        "streams.heartbeat.interval.ms",
        "group.streams.min.heartbeat.interval.ms",
        "group.streams.max.heartbeat.interval.ms",
    ),
    between(
        "streams.session.timeout.ms",
        "group.streams.min.session.timeout.ms",
        "group.streams.max.session.timeout.ms",
    ),
    Bounds {
        name: "streams.num.standby.replicas",
        least: None,
        most: Some("group.streams.max.standby.replicas"),
    },
    between(
        "streams.assignment.interval.ms",
        "group.streams.min.assignment.interval.ms",
        "group.streams.max.assignment.interval.ms",
    ),
];

const OFFSET_RESET: &str = "share.auto.offset.reset";

/// The value of `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetReset {
    /// The high watermark.
    Latest,
    /// The log start offset.
    Earliest,
    /// The first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    /// Parses `latest`, `earliest` or `by_duration:PnDTnHnMn.nS`.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => return Some(Self::Latest),
            "earliest" => return Some(Self::Earliest),
            _ => {}
        }
        let duration = text.strip_prefix("by_duration:")?.to_ascii_uppercase().replace(',', ".");
        let duration = duration.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
        let (date, time) = duration.split_once('T').unwrap_or((duration, ""));

        let sum_ms = |mut text: &str, units: &[(char, f64)]| {
            let mut ms = 0.0;
            for (unit, factor) in units {
                let Some((number, rest)) = text.split_once(*unit) else { continue };
                if !number.chars().all(|c| c.is_ascii_digit() || (c == '.' && *unit == 'S')) {
                    return None;
                }
                ms += number.parse::<f64>().ok()? * factor;
                text = rest;
            }
            text.is_empty().then_some(ms)
        };
        let ms = sum_ms(date, &[('D', 864e5)])? + sum_ms(time, &[('H', 36e5), ('M', 6e4), ('S', 1e3)])?;
        Some(Self::ByDuration(ms as i64))
    }
}

/// Checks the name of a group's dead-letter topic against `errors.deadletterqueue.topic.name.prefix`.
///
/// # Errors
/// If the name is reserved or lacks the prefix.
pub fn check_dead_letter_topic(name: &str, prefix: &str) -> Result<(), ConfigError> {
    let invalid = |why: String| Err(ConfigError::invalid("errors.deadletterqueue.topic.name", name, why));
    if name.starts_with("__") {
        invalid("the name must not start with __".to_owned())
    } else if !name.is_empty() && !name.starts_with(prefix) {
        invalid(format!("the name must start with {prefix} (errors.deadletterqueue.topic.name.prefix)"))
    } else {
        Ok(())
    }
}

/// Validates a group's config overrides, on a broker with these layers.
///
/// # Errors
/// The first error, with Kafka's message.
pub fn check(overrides: &Properties, layers: &Layers) -> Result<(), ConfigError> {
    if let Some(name) = overrides.keys().find(|name| GROUP.index(name).is_none()) {
        return Err(ConfigError::Unknown { table: "group", name: name.clone() });
    }

    // `group_value` returns the group's override, or else the value that it inherits from the broker, or the default.
    // `bound` returns the value of a broker config.
    let broker = layers.effective();
    let values = GROUP.parse_with(|definition| {
        let own = overrides.get(definition.name).cloned();
        own.or_else(|| layers.inherited(definition).map(|(_, text)| text))
    })?;
    let group_value = |name: &str| GROUP.index(name).and_then(|index| values.at(index).integer());
    let bound = |name: Option<&str>| {
        let definition = BROKER.get(name?)?;
        match broker.get(definition.name) {
            Some(text) => definition.parse(text).ok()?.integer(),
            None => definition.default_value()?.integer(),
        }
    };

    // Each config must lie within its bounds. `least` and `most` are the names of the broker configs that set them.
    for Bounds { name, least, most } in BOUNDS {
        let refuse = |how: &str, bound: Option<&str>| {
            let bound = bound.unwrap_or_default();
            Err(ConfigError::Rule(format!("{name} must be {how} than or equal to {bound}")))
        };
        if bound(least).is_some_and(|least| group_value(name) < Some(least)) {
            return refuse("greater", least);
        }
        if bound(most).is_some_and(|most| group_value(name) > Some(most)) {
            return refuse("less", most);
        }
    }

    if let Some(text) = overrides.get(OFFSET_RESET).filter(|text| OffsetReset::parse(text.trim()).is_none()) {
        let why = "expected a duration in days, hours, minutes and seconds, such as P1DT12H";
        return Err(ConfigError::invalid(OFFSET_RESET, text, why));
    }

    for kind in ["consumer", "share", "streams"] {
        let (session, heartbeat) =
            (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
        if group_value(&session) <= group_value(&heartbeat) {
            return Err(ConfigError::Rule(format!("{session} must be greater than {heartbeat}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_resets_parse_like_java_durations() {
        let ms = |text: &str| OffsetReset::parse(&format!("by_duration:{text}"));
        assert_eq!(ms("P1DT2H3M4.5S"), Some(OffsetReset::ByDuration(93_784_500)));
        assert_eq!(ms("pt90m"), Some(OffsetReset::ByDuration(5_400_000)));
        for bad in ["P", "PT", "P1M", "PT1S1M", "PT-1H", "PT1.5H", "1H"] {
            assert_eq!(ms(bad), None, "{bad}");
        }
    }

    #[test]
    fn groups_are_refused_in_kafkas_words() {
        let check = |name: &str, value: &str, expect: &str| {
            let overrides = Properties::from([(name.to_owned(), value.to_owned())]);
            let answer = check(&overrides, &Layers::default());
            assert_eq!(
                answer.err().map(|error| error.to_string()).unwrap_or_default(),
                expect,
                "{name}={value}"
            );
        };
        let session = "consumer.session.timeout.ms";
        let bound = "group.consumer.min.session.timeout.ms";
        check(session, "50000", "");
        check(session, "10", &format!("{session} must be greater than or equal to {bound}"));
        let bound = "group.consumer.max.session.timeout.ms";
        check(session, "100000000", &format!("{session} must be less than or equal to {bound}"));
        let sentence =
            "Invalid value x for configuration consumer.session.timeout.ms: Not a number of type INT";
        check(session, "x", sentence);
        check("nosuch", "1", "Unknown group config name: nosuch");
        check("share.delivery.count.limit", "2", "");
        check(
            "share.delivery.count.limit",
            "1",
            "Invalid value 1 for configuration share.delivery.count.limit: Value must be at least 2",
        );
        check(
            "streams.num.standby.replicas",
            "1000",
            "streams.num.standby.replicas must be less than or equal to group.streams.max.standby.replicas",
        );
    }

    #[test]
    fn every_bound_is_a_config() {
        for Bounds { name, least, most } in BOUNDS {
            assert!(GROUP.index(name).is_some(), "{name}");
            for bound in [least, most].into_iter().flatten() {
                assert!(BROKER.index(bound).is_some(), "{bound}");
            }
        }
    }
}
