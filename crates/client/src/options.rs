//! Configuration common to all clients: bootstrap servers, timeouts and backoffs.
//!
//! Names and defaults follow Kafka's client configs. [`ClientOptions::set`] accepts Kafka's names, so a
//! `client.properties` file can be applied line by line.

use std::time::Duration;

use crate::error::{Error, Result};

/// Upper bound on every timeout and interval, so that adding one to an `Instant` cannot overflow.
pub(crate) const MAX_DURATION: Duration = Duration::from_secs(365 * 24 * 3600);

/// Limits each duration to [`MAX_DURATION`].
pub(crate) fn clamp<'a>(durations: impl IntoIterator<Item = &'a mut Duration>) {
    for duration in durations {
        *duration = MAX_DURATION.min(*duration);
    }
}

/// Options common to the producer, the consumers and the admin client.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Brokers to discover the cluster from, each as `host:port`. One reachable broker suffices
    /// (`bootstrap.servers`).
    pub bootstrap_servers: Vec<String>,
    /// The client's name in broker logs and quotas (`client.id`).
    pub client_id: String,
    /// How long to wait for a response before closing the connection (`request.timeout.ms`).
    pub request_timeout: Duration,
    /// Time limit of a call, including its retries (`default.api.timeout.ms`).
    pub api_timeout: Duration,
    /// Time limit of one connection attempt (`socket.connection.setup.timeout.ms`).
    pub connect_timeout: Duration,
    /// Initial wait after a failed connection attempt. It doubles with each failure (`reconnect.backoff.ms`).
    pub reconnect_backoff: Duration,
    /// Upper bound of the reconnect backoff (`reconnect.backoff.max.ms`).
    pub reconnect_backoff_max: Duration,
    /// Initial wait before retrying a request. It doubles with each failure (`retry.backoff.ms`).
    pub retry_backoff: Duration,
    /// Upper bound of the retry backoff (`retry.backoff.max.ms`).
    pub retry_backoff_max: Duration,
    /// Age at which metadata is refreshed even if no error has occurred (`metadata.max.age.ms`).
    pub metadata_max_age: Duration,
}

impl ClientOptions {
    /// Returns options with Kafka's defaults. `bootstrap_servers` has the form `host:port,host:port`.
    pub fn new(bootstrap_servers: &str) -> Self {
        Self {
            bootstrap_servers: list(bootstrap_servers),
            client_id: "ottla".to_owned(),
            request_timeout: Duration::from_secs(30),
            api_timeout: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(10),
            reconnect_backoff: Duration::from_millis(50),
            reconnect_backoff_max: Duration::from_secs(1),
            retry_backoff: Duration::from_millis(100),
            retry_backoff_max: Duration::from_secs(1),
            metadata_max_age: Duration::from_secs(300),
        }
    }

    /// Sets an option by its Kafka name. Returns false if there is no such option.
    ///
    /// # Errors
    /// If the value cannot be parsed, or if `security.protocol` is not `PLAINTEXT`: use
    /// [`Secured`](crate::Secured) for TLS and SASL.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        match name {
            "bootstrap.servers" => self.bootstrap_servers = list(value),
            "client.id" => self.client_id = value.to_owned(),
            "request.timeout.ms" => self.request_timeout = parse_ms(name, value)?,
            "default.api.timeout.ms" => self.api_timeout = parse_ms(name, value)?,
            "socket.connection.setup.timeout.ms" => self.connect_timeout = parse_ms(name, value)?,
            "reconnect.backoff.ms" => self.reconnect_backoff = parse_ms(name, value)?,
            "reconnect.backoff.max.ms" => self.reconnect_backoff_max = parse_ms(name, value)?,
            "retry.backoff.ms" => self.retry_backoff = parse_ms(name, value)?,
            "retry.backoff.max.ms" => self.retry_backoff_max = parse_ms(name, value)?,
            "metadata.max.age.ms" => self.metadata_max_age = parse_ms(name, value)?,
            "security.protocol" if value != "PLAINTEXT" => {
                return Err(Error::Unsupported(format!(
                    "security.protocol={value} needs the options wrapped in client::Secured"
                )));
            }
            "security.protocol" => {}
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(crate) fn clamp_durations(&mut self) {
        clamp([
            &mut self.request_timeout,
            &mut self.api_timeout,
            &mut self.connect_timeout,
            &mut self.reconnect_backoff,
            &mut self.reconnect_backoff_max,
            &mut self.retry_backoff,
            &mut self.retry_backoff_max,
            &mut self.metadata_max_age,
        ]);
    }
}

fn list(value: &str) -> Vec<String> {
    value.split(',').map(str::trim).filter(|server| !server.is_empty()).map(str::to_owned).collect()
}

/// Parses the value of the config `name`.
pub(crate) fn parse<T: std::str::FromStr>(name: &str, value: &str) -> Result<T> {
    value.trim().parse().map_err(|_| invalid(name, value))
}

/// Parses the value of the config `name` as milliseconds.
pub(crate) fn parse_ms(name: &str, value: &str) -> Result<Duration> {
    parse(name, value).map(Duration::from_millis)
}

pub(crate) fn invalid(name: &str, value: &str) -> Error {
    Error::Invalid(format!("Invalid value {value} for configuration {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_have_kafkas_names() {
        let mut options = ClientOptions::new("a:1, b:2,");
        assert_eq!(options.bootstrap_servers, ["a:1", "b:2"]);
        assert_eq!(options.set("request.timeout.ms", "1500"), Ok(true));
        assert_eq!(options.request_timeout, Duration::from_millis(1500));
        assert_eq!(options.set("linger.ms", "5"), Ok(false));
        let wrong = options.set("request.timeout.ms", "soon").unwrap_err();
        assert_eq!(wrong.to_string(), "Invalid value soon for configuration request.timeout.ms");
        assert!(matches!(options.set("security.protocol", "SSL"), Err(Error::Unsupported(_))));
    }
}
