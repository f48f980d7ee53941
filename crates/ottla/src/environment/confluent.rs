//! The variables with which the Apache and Confluent images name files in `/etc/kafka/secrets`.

use base::config::{Properties, SecurityProtocol};

use super::variables::Variables;
use super::{EnvironmentError, Files, listeners, set_default};

const SECRETS: &str = "/etc/kafka/secrets";
const STORES: [(&str, &str); 2] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
const PASSWORDS: [(&str, &str); 3] = [
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

pub(super) fn variables() -> impl Iterator<Item = &'static str> {
    STORES.into_iter().chain(PASSWORDS).map(|(variable, _)| variable)
}

/// Sets the store locations and passwords that are not configured directly.
pub(super) fn add_tls(
    variables: &Variables,
    given: &mut Properties,
    files: &dyn Files,
) -> Result<(), EnvironmentError> {
    if listeners::with_protocol(given, SecurityProtocol::has_tls).is_empty() {
        return Ok(());
    }
    for (variable, key) in STORES {
        if let Some(name) = variables.get(variable) {
            set_default(given, key, &format!("{SECRETS}/{name}"));
        }
    }
    for (variable, key) in PASSWORDS {
        if let Some(name) = variables.get(variable).filter(|_| !given.contains_key(key)) {
            set_default(given, key, &files.text(variable, &format!("{SECRETS}/{name}"))?);
        }
    }
    Ok(())
}
