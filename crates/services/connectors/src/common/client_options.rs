//! Configures the Kafka clients that a connector creates itself.

use connect::{Config, Error, Result};

/// Passes the settings with these prefixes, such as `source.cluster.`, to a Kafka client.
pub(crate) fn apply(
    config: &Config,
    prefixes: &[&str],
    mut set: impl FnMut(&str, &str) -> std::result::Result<bool, client::Error>,
) -> Result<()> {
    for prefix in prefixes {
        for (name, value) in config.with_prefix(prefix) {
            client::Security::check_untrusted(&name, &value)
                .and_then(|()| set(&name, &value))
                .map_err(|error| Error::config(format!("{prefix}{name}: {error}")))?;
        }
    }
    Ok(())
}
