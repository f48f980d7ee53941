//! What a session may set: the operator's maximum for each property that costs threads or memory, and a denylist.

use super::property_validation::bare;
use super::{Properties, limits};
use crate::error::{Error, Result};

/// The server's property with this prefix and the name of another property sets the maximum of that other property.
pub(super) const PREFIX: &str = "ksql.session.max.";
pub(super) const DENYLIST: &str = "ksql.properties.overrides.denylist";

/// The default maximum of each property. If the server itself uses a larger value, that value is the maximum.
const MAXIMA: [(&str, u64); 10] = [
    ("batch.size", 4 << 20),
    ("buffer.memory", 64 << 20),
    ("buffered.records.per.partition", 10_000),
    ("fetch.max.bytes", 64 << 20),
    ("max.partition.fetch.bytes", 16 << 20),
    ("max.poll.records", 10_000),
    ("max.request.size", 16 << 20),
    ("num.standby.replicas", 2),
    ("num.stream.threads", 4),
    ("statestore.cache.max.bytes", 128 << 20),
];

/// Returns the canonical name of a property that has several spellings.
fn canonical(name: &str) -> &str {
    let name = bare(name);
    match ["main.consumer.", "consumer.", "producer."].iter().find_map(|prefix| name.strip_prefix(prefix)) {
        Some(name) => name,
        None if name == "cache.max.bytes.buffering" => "statestore.cache.max.bytes",
        None => name,
    }
}

pub(super) fn has_maximum(name: &str) -> bool {
    MAXIMA.iter().any(|(known, _)| *known == name)
}

/// Returns the maximum of a property if `value` is above it.
pub(crate) fn exceeded_maximum(server: &Properties, name: &str, value: &str) -> Option<u64> {
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let name = canonical(name);
    let (_, default) = MAXIMA.iter().find(|(known, _)| *known == name)?;

    let configured_maximum = server.get(&format!("{PREFIX}{name}")).and_then(number).unwrap_or(*default);
    let server_values = server
        .0
        .iter()
        .filter(|(spelling, _)| canonical(spelling) == name)
        .filter_map(|(_, value)| number(value));
    let maximum = server_values.fold(configured_maximum, u64::max);
    (number(value)? > maximum).then_some(maximum)
}

/// Returns a warning if a session's queries run with the maximum instead of this value.
pub(crate) fn warning(server: &Properties, name: &str, value: &str) -> Option<String> {
    let maximum = exceeded_maximum(server, name, value)?;
    Some(format!(
        "The property '{name}' is lowered to {maximum}. The server's {PREFIX}{} raises that.",
        canonical(name)
    ))
}

/// Checks a property of a session against the properties of the server.
pub(crate) fn check(server: &Properties, name: &str, value: &str, is_administrator: bool) -> Result<()> {
    let canonical_name = canonical(name);
    if server
        .get(DENYLIST)
        .is_some_and(|list| list.split(',').any(|denied| canonical(denied.trim()) == canonical_name))
    {
        return Err(Error::statement(format!("The property '{name}' is in the server's {DENYLIST}.")));
    }

    let is_in_memory = |store: &str| store.trim().eq_ignore_ascii_case("in_memory");
    if canonical_name == "default.dsl.store"
        && is_in_memory(value)
        && !is_administrator
        && !server.get(canonical_name).is_some_and(is_in_memory)
    {
        return Err(Error::statement(
            "Stores in memory have no size limit, so choosing them needs Alter on the cluster.",
        ));
    }
    Ok(())
}

/// Returns a warning if a session tries to raise a limit of pull queries.
pub(crate) fn pull_warning(server: &Properties, name: &str, value: &str) -> Option<String> {
    let limit = [limits::MEMORY, limits::SPILL, limits::THREADS, limits::SUBSCRIBER_TIMEOUT]
        .into_iter()
        .find(|limit| limit.0 == bare(name))?;
    let borrowed = if limit == limits::MEMORY { server.limit(limits::SHARED_MEMORY) / 2 } else { 0 };
    let maximum = server.limit(limit).saturating_add(borrowed);
    (value.trim().parse::<u64>().ok()? > maximum).then(|| {
        format!("The property '{name}' is lowered to {maximum}. Only the server's settings raise that.")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(properties: &[(&str, &str)]) -> Properties {
        Properties(properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn every_spelling_of_a_property_has_its_maximum() {
        for (name, maximum) in MAXIMA {
            for prefix in ["", "ksql.streams.", "consumer.", "ksql.streams.main.consumer.", "producer."] {
                let set =
                    |value: u64| warning(&server(&[]), &format!("{prefix}{name}"), &format!("+{value}"));
                assert!(set(maximum).is_none() && set(maximum + 1).is_some(), "{prefix}{name}");
            }
        }
        assert!(warning(&server(&[]), "cache.max.bytes.buffering", "9999999999").is_some());
    }

    #[test]
    fn the_operator_sets_the_limits() {
        let maximum = |properties| exceeded_maximum(&server(properties), "num.stream.threads", "300");
        assert_eq!(maximum(&[("ksql.session.max.num.stream.threads", "1")]), Some(1));
        assert_eq!(maximum(&[("ksql.session.max.num.stream.threads", "300")]), None);
        assert_eq!(maximum(&[("ksql.streams.num.stream.threads", "16")]), Some(16));
        let denying = server(&[(DENYLIST, "a, ksql.streams.linger.ms")]);
        assert!(check(&denying, "producer.linger.ms", "1", true).is_err());
        assert!(check(&denying, "acks", "1", true).is_ok());
        let in_memory =
            |is_administrator| check(&denying, "default.dsl.store", "IN_MEMORY", is_administrator).is_ok();
        assert_eq!([in_memory(false), in_memory(true)], [false, true]);
    }
}
