//! JDBC URLs and database credentials.

use std::collections::BTreeMap;
use std::time::Duration;

/// A parsed JDBC URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Address {
    /// The driver: `postgresql`, `mysql`, `mariadb` or `sqlite`.
    pub(crate) kind: String,
    /// Hosts with optional ports. Empty for SQLite.
    pub(crate) hosts: Vec<(String, Option<u16>)>,
    /// The database, or the file.
    pub(crate) database: String,
    /// The query parameters, with lowercase names.
    pub(crate) parameters: BTreeMap<String, String>,
}

/// Database credentials, and the connect timeout.
#[derive(Clone, Debug)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) timeout: Duration,
}

impl Login {
    pub(crate) fn new(user: Option<&str>, password: Option<&str>) -> Self {
        let timeout = Duration::from_secs(20);
        Self { user: user.map(str::to_owned), password: password.map(str::to_owned), timeout }
    }

    pub(crate) fn user(&self) -> &str {
        self.user.as_deref().unwrap_or_default()
    }

    pub(crate) fn password(&self) -> &str {
        self.password.as_deref().unwrap_or_default()
    }
}

impl std::str::FromStr for Address {
    type Err = String;

    /// Parses `jdbc:KIND://HOST:PORT,HOST:PORT/DATABASE?NAME=VALUE`, `jdbc:KIND:DATABASE` for a server on localhost,
    /// or `jdbc:sqlite:PATH`.
    fn from_str(text: &str) -> Result<Self, String> {
        let example = "an address looks like jdbc:postgresql://host:5432/database";
        let rest = text.trim().strip_prefix("jdbc:").ok_or_else(|| example.to_owned())?;
        // A load-balancing mode may follow the driver name: `jdbc:mysql:loadbalance://`.
        let (kind, rest) = rest.split_once(':').ok_or_else(|| example.to_owned())?;
        let (place, parameters) = rest.split_once('?').unwrap_or((rest, ""));

        let mut address = Self { kind: kind.to_ascii_lowercase(), ..Self::default() };
        for pair in parameters.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            address.parameters.insert(percent_decode(name).to_ascii_lowercase(), percent_decode(value));
        }

        match address.kind.as_str() {
            "sqlite" => address.database = place.strip_prefix("file:").unwrap_or(place).to_owned(),
            "postgresql" | "mysql" | "mariadb" => {
                let place = place.split_once("//").map_or(place, |(_, place)| place);
                let (hosts, database) = if rest.contains("//") {
                    place.split_once('/').unwrap_or((place, ""))
                } else {
                    ("", place)
                };
                address.database = percent_decode(database);
                for host in hosts.split(',').filter(|host| !host.is_empty()) {
                    address.hosts.push(read_host(host)?);
                }
                if address.hosts.is_empty() {
                    address.hosts.push(("localhost".to_owned(), None));
                }
            }
            other => {
                return Err(format!(
                    "there is no driver for {other}: those for postgresql, mysql, mariadb and sqlite are built in"
                ));
            }
        }
        Ok(address)
    }
}

/// Parses `host`, `host:5432` or `[::1]:5432`.
fn read_host(text: &str) -> Result<(String, Option<u16>), String> {
    let (host, port) = match text.strip_prefix('[').and_then(|text| text.split_once(']')) {
        Some((host, rest)) => (host, rest.strip_prefix(':')),
        None => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let port =
        port.map(|port| port.parse().map_err(|_| format!("{port} is not a valid port"))).transpose()?;
    Ok((host.to_owned(), port))
}

/// Decodes percent-encoding.
fn percent_decode(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('%') {
        bytes.extend_from_slice(before.as_bytes());
        let byte = after.get(..2).and_then(|digits| hex::decode(digits).ok()?.first().copied());
        match byte {
            Some(byte) => {
                bytes.push(byte);
                rest = &after[2..];
            }
            None => {
                bytes.push(b'%');
                rest = after;
            }
        }
    }
    bytes.extend_from_slice(rest.as_bytes());
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_read_as_their_drivers_read_them() {
        let check =
            |text: &str, hosts: &[(&str, Option<u16>)], database: &str, parameters: &[(&str, &str)]| {
                let address: Address = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
                let hosts: Vec<_> = hosts.iter().map(|(host, port)| ((*host).to_owned(), *port)).collect();
                let parameters =
                    parameters.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
                assert_eq!((address.hosts, &*address.database), (hosts, database), "{text}");
                assert_eq!(address.parameters, parameters.collect(), "{text}");
            };
        check(
            "jdbc:postgresql://db:5433/shop?user=a%40b&ssl=true",
            &[("db", Some(5433))],
            "shop",
            &[("user", "a@b"), ("ssl", "true")],
        );
        check("jdbc:postgresql://a,b:1/shop", &[("a", None), ("b", Some(1))], "shop", &[]);
        check("jdbc:postgresql:shop", &[("localhost", None)], "shop", &[]);
        check("jdbc:mysql://[::1]:3306/", &[("::1", Some(3306))], "", &[]);
        check("jdbc:mariadb://db", &[("db", None)], "", &[]);
        check("jdbc:sqlite:/var/lib/a.db", &[], "/var/lib/a.db", &[]);
        for wrong in ["", "postgresql://db", "jdbc:oracle:thin:@db", "jdbc:mysql://db:port/a"] {
            assert!(wrong.parse::<Address>().is_err(), "{wrong}");
        }
    }
}
