//! Reads the response to DescribeConfigs.

use client::admin::ConfigEntry;

/// Returns the value of a config, unless it is absent, null or secret.
pub fn value<'a>(configs: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    configs.iter().find(|entry| entry.name == name)?.value.as_deref()
}
