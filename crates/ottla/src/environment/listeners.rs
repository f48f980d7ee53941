//! A lenient view of the listener configs, for choosing defaults before the configuration is validated.

use base::config::{Properties, SecurityProtocol};

use super::list;

/// Returns the name, in capitals, and the port of each entry of `listeners` or `advertised.listeners`.
pub(super) fn entries<'a>(given: &'a Properties, key: &str) -> Vec<(String, &'a str)> {
    let entry = |entry: &'a str| {
        let (name, address) = entry.split_once("://")?;
        Some((name.to_uppercase(), address.rsplit_once(':')?.1))
    };
    list(given, key).into_iter().filter_map(entry).collect()
}

/// Returns every listener name that the node listens on or connects to, in capitals.
pub(super) fn names(given: &Properties) -> Vec<String> {
    let entries = ["listeners", "advertised.listeners"].into_iter().flat_map(|key| entries(given, key));
    let mut names: Vec<_> = entries.map(|(name, _)| name).chain(controller_names(given)).collect();
    names.sort();
    names.dedup();
    names
}

pub(super) fn controller_names(given: &Properties) -> Vec<String> {
    list(given, "controller.listener.names").into_iter().map(str::to_uppercase).collect()
}

/// Returns the names of the listeners whose security protocol passes `filter`.
pub(super) fn with_protocol(given: &Properties, filter: fn(SecurityProtocol) -> bool) -> Vec<String> {
    let map = list(given, "listener.security.protocol.map");
    let protocol = |name: &str| {
        let mut mapped = map.iter().filter_map(|entry| entry.split_once(':'));
        let mapped = mapped.find(|(listener, _)| listener.trim().eq_ignore_ascii_case(name));
        SecurityProtocol::by_name(&mapped.map_or(name, |(_, protocol)| protocol.trim()).to_uppercase())
    };
    names(given).into_iter().filter(|name| protocol(name).is_some_and(filter)).collect()
}

/// Returns the name of the inter-broker listener, in capitals.
pub(super) fn inter_broker_name(given: &Properties) -> String {
    let name = given.get("inter.broker.listener.name").or(given.get("security.inter.broker.protocol"));
    name.map_or("PLAINTEXT", |name| name.trim()).to_uppercase()
}
