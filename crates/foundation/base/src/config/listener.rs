//! Parsing of listeners and advertised listeners.
//!
//! The syntax is `NAME://HOST:PORT`. The name is upper-cased, and `listener.security.protocol.map` gives its
//! security protocol. An empty host binds all interfaces.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::error::ConfigError;
use super::value::trim;
use crate::ids::NodeId;

/// A listener, or its advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The upper-case listener name.
    pub name: String,
    /// A host name or address, without IPv6 brackets. `None` binds all interfaces.
    pub host: Option<String>,
    /// The port; 0 lets the system choose one.
    pub port: u16,
    /// The listener's security protocol.
    pub security_protocol: SecurityProtocol,
}

impl Listener {
    /// Returns the host, unless it is absent or a wildcard address (`0.0.0.0` or `[::]`).
    pub fn named_host(&self) -> Option<&str> {
        let is_any = |host: &&str| host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        self.host.as_deref().filter(|host| !is_any(host))
    }
}

/// A listener's security protocol. The discriminants are Kafka's ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i16)]
pub enum SecurityProtocol {
    /// No encryption or authentication.
    Plaintext = 0,
    /// TLS.
    Ssl = 1,
    /// SASL without encryption.
    SaslPlaintext = 2,
    /// SASL over TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// All security protocols.
    pub const ALL: [Self; 4] = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    /// Returns Kafka's name for the protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Whether connections are encrypted.
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients log in with SASL.
    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    /// Parses a name, case-insensitively.
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host.as_deref().unwrap_or_default();
        let (open, close) = if host.contains(':') { ("[", "]") } else { ("", "") };
        write!(f, "{}://{open}{host}{close}:{}", self.name, self.port)
    }
}

/// A host and port to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// A host name or address, without the brackets around an IPv6 address.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// An entry of `controller.quorum.voters`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The voter's node id.
    pub id: NodeId,
    /// The address of the voter's controller listener.
    pub address: HostPort,
}

/// `listener.security.protocol.map`, with upper-case listener names. The last of duplicate entries wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtocolMap(Vec<(String, SecurityProtocol)>);

impl ProtocolMap {
    /// Reads `NAME:PROTOCOL,…`.
    ///
    /// # Errors
    /// When an entry has no colon or names no protocol.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        const NAME: &str = "listener.security.protocol.map";
        let mut map = Self(Vec::new());
        for entry in text.split(',').map(trim).filter(|entry| !entry.is_empty()) {
            let Some((name, protocol)) = entry.rsplit_once(':') else {
                let why = format!("`{entry}` is not LISTENER:PROTOCOL");
                return Err(ConfigError::invalid(NAME, text, why));
            };
            let protocol = SecurityProtocol::by_name(trim(protocol)).ok_or_else(|| {
                ConfigError::Rule(format!("Invalid security protocol `{}` defined in {NAME}", trim(protocol)))
            })?;
            map.0.push((trim(name).to_uppercase(), protocol));
        }
        Ok(map)
    }

    /// The protocol of a listener.
    pub fn get(&self, listener: &str) -> Option<SecurityProtocol> {
        self.0.iter().rev().find(|(name, _)| name == listener).map(|&(_, protocol)| protocol)
    }

    /// Maps a listener to PLAINTEXT.
    pub(crate) fn add_plaintext(&mut self, listener: &str) {
        self.0.push((listener.to_uppercase(), SecurityProtocol::Plaintext));
    }
}

/// Parses `listeners` or `advertised.listeners`. With `distinct_ports`, two listeners may share a port only
/// if one is IPv4 and the other IPv6.
///
/// # Errors
/// If an entry is invalid. The message matches Kafka's.
pub fn listeners(
    entries: &[String],
    protocols: &ProtocolMap,
    distinct_ports: bool,
) -> Result<Vec<Listener>, ConfigError> {
    let all = entries.join(", ");
    let refuse =
        |why: String| ConfigError::Rule(format!("Error creating broker listeners from '[{all}]': {why}"));

    let mut listeners: Vec<Listener> = Vec::with_capacity(entries.len());
    for entry in entries {
        listeners.push(listener(entry, protocols).map_err(refuse)?);
    }

    for (index, listener) in listeners.iter().enumerate() {
        if listeners[..index].iter().any(|other| other.name == listener.name) {
            return Err(refuse(format!("Each listener must have a different name, listeners: [{all}]")));
        }
    }
    if distinct_ports {
        check_ports(&listeners, &all).map_err(refuse)?;
    }
    Ok(listeners)
}

/// Parses one `NAME://HOST:PORT` entry.
fn listener(entry: &str, protocols: &ProtocolMap) -> Result<Listener, String> {
    let fail = || format!("Unable to parse {entry} to a broker endpoint");
    let (name, address) = entry.rsplit_once("://").ok_or_else(fail)?;
    let (host, port) = address.rsplit_once(':').ok_or_else(fail)?;

    let host = host.strip_prefix('[').unwrap_or(host);
    let host = host.strip_suffix(']').unwrap_or(host);
    if !host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-%._:".contains(&byte)) {
        return Err(fail());
    }

    let port: i64 = port.parse().map_err(|_| fail())?;
    let port = u16::try_from(port)
        .map_err(|_| format!("{entry} has port {port}, which is not within 0 and 65535"))?;

    let name = name.to_uppercase();
    let security_protocol =
        protocols.get(&name).ok_or_else(|| format!("No security protocol defined for listener {name}"))?;
    Ok(Listener { name, host: (!host.is_empty()).then(|| host.to_owned()), port, security_protocol })
}

/// Checks that listeners have distinct ports. A port may serve two listeners if one has an IPv4 and the other an IPv6
/// address. `all` is the list for the error message.
fn check_ports(listeners: &[Listener], all: &str) -> Result<(), String> {
    let v4 =
        |listener: &Listener| listener.host.as_ref().is_some_and(|host| host.parse::<Ipv4Addr>().is_ok());
    let v6 =
        |listener: &Listener| listener.host.as_ref().is_some_and(|host| host.parse::<Ipv6Addr>().is_ok());

    for listener in listeners.iter().filter(|listener| listener.port != 0) {
        let same: Vec<&Listener> = listeners.iter().filter(|other| other.port == listener.port).collect();
        let addresses: Vec<&Listener> = same.iter().copied().filter(|other| v4(other) || v6(other)).collect();
        let why = match addresses.as_slice() {
            _ if same.len() == 1 => continue,
            [a, b] if same.len() == 2 && v4(a) != v4(b) => continue,
            [] => return Err(format!("Each listener must have a different port, listeners: [{all}]")),
            [_, _] => {
                "If you have two listeners on the same port then one needs to be IPv4 and the other IPv6"
            }
            _ => {
                "Each listener must have a different port unless exactly one listener has an IPv4 address and the \
                 other IPv6 address"
            }
        };
        return Err(format!("{why}, listeners: [{all}], port: {}", listener.port));
    }
    Ok(())
}

/// Reads an entry of `controller.quorum.bootstrap.servers`.
///
/// # Errors
/// If the entry is invalid. The message matches Kafka's.
pub fn host_port(entry: &str) -> Result<HostPort, ConfigError> {
    split_host_port(entry).ok_or_else(|| {
        ConfigError::Rule(format!(
            "Failed to parse host name from {entry} for the configuration controller.quorum.bootstrap.servers. \
             Each entry should be in the form \"{{host}}:{{port}}\""
        ))
    })
}

/// Reads an entry of `controller.quorum.voters`.
///
/// # Errors
/// If the entry is invalid. The message matches Kafka's.
pub fn voter(entry: &str) -> Result<Voter, ConfigError> {
    const FORM: &str = "Each entry should be in the form `{id}@{host}:{port}`.";
    let rule = |sentence: String| Err(ConfigError::Rule(sentence));
    let Some((id, address)) = entry.split_once('@') else {
        return rule(format!("Invalid configuration value for controller.quorum.voters. {FORM}"));
    };
    let Ok(id) = id.parse().map(NodeId) else {
        return rule(format!("Failed to parse voter ID as an integer from {id}"));
    };
    let Some(address) = split_host_port(address) else {
        return rule(format!(
            "Failed to parse host name from entry {entry} for the configuration controller.quorum.voters. {FORM}"
        ));
    };
    Ok(Voter { id, address })
}

fn split_host_port(text: &str) -> Option<HostPort> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if host.is_empty() {
        return None;
    }
    Some(HostPort { host: host.to_owned(), port: port.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(list: &str) -> Vec<String> {
        list.split(',').map(str::to_owned).collect()
    }

    #[test]
    fn listeners_are_read_and_printed() {
        let map = ProtocolMap::parse("PLAINTEXT:PLAINTEXT, in:sasl_ssl ,IN:SSL").unwrap();
        let check = |list: &str, expect: &str| {
            let text = listeners(&entries(list), &map, true).map(|all| {
                all.iter()
                    .map(|listener| format!("{listener} {}", listener.security_protocol))
                    .collect::<Vec<_>>()
            });
            assert_eq!(text.map_or_else(|error| error.to_string(), |all| all.join(",")), expect, "{list}");
        };
        check("PLAINTEXT://:9092", "PLAINTEXT://:9092 PLAINTEXT");
        check("in://a.b-c:0,PLAINTEXT://[::1]:0", "IN://a.b-c:0 SSL,PLAINTEXT://[::1]:0 PLAINTEXT");
        check("PLAINTEXT://::1:9", "PLAINTEXT://[::1]:9 PLAINTEXT");
        check("PLAINTEXT://fe80::1%eth0:9", "PLAINTEXT://[fe80::1%eth0]:9 PLAINTEXT");
        check(
            "PLAINTEXT://a:65536",
            "Error creating broker listeners from '[PLAINTEXT://a:65536]': PLAINTEXT://a:65536 has port 65536, which \
             is not within 0 and 65535",
        );
        check(
            "PLAINTEXT://a b:1",
            "Error creating broker listeners from '[PLAINTEXT://a b:1]': Unable to parse PLAINTEXT://a b:1 to a \
             broker endpoint",
        );
    }

    #[test]
    fn voters_and_servers_are_read() {
        let check = |entry: &str, expect: Option<(i32, &str, u16)>| {
            let voter = voter(entry).ok();
            let voter =
                voter.as_ref().map(|voter| (voter.id.0, voter.address.host.as_str(), voter.address.port));
            assert_eq!(voter, expect, "{entry}");
        };
        check("1@a:9093", Some((1, "a", 9093)));
        check("1@[::1]:9093", Some((1, "::1", 9093)));
        check("-1@a:1", Some((-1, "a", 1)));
        check("1@a", None);
        check("a:1", None);
        check("x@a:1", None);
        check("1@:1", None);
        check("1@a:70000", None);
    }
}
