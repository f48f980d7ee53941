//! Where a request came from.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use base::config::Listener;
use protocol::request::RequestHeader;

/// What is known of a connection's listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerContext {
    /// Its name, such as `PLAINTEXT`.
    pub name: String,
    /// What clients are told of it.
    pub advertised: Advertised,
    /// Whether it is one of `controller.listener.names`: brokers and other controllers come through it.
    pub is_controller: bool,
}

/// Where clients are told to dial. What is not named here is that of the address that they dialled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advertised {
    /// A name or address.
    pub host: Option<String>,
    /// A port.
    pub port: Option<u16>,
}

impl Advertised {
    /// What `advertised.listeners` says of a listener; of one that is not in there, the host that `listeners` names.
    pub fn of(listener: &Listener, advertised: Option<&[Listener]>) -> Self {
        let own = advertised.into_iter().flatten().find(|advertised| advertised.name == listener.name);
        match own {
            Some(own) => Self { host: own.host.clone(), port: Some(own.port).filter(|port| *port != 0) },
            None => Self { host: listener.named_host().map(str::to_owned), port: None },
        }
    }
}

/// What is known of a connection.
#[derive(Clone, Debug)]
pub struct ConnectionContext {
    /// The listener that accepted it.
    pub listener: Arc<ListenerContext>,
    /// The address that the client dialled, as this end sees it.
    pub dialled: SocketAddr,
    /// The client's address.
    pub peer: IpAddr,
    /// The same as Java writes it, which is how Kafka remembers members of groups.
    pub host: Arc<str>,
}

/// What is known of a request besides its body.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The connection.
    pub connection: Arc<ConnectionContext>,
    /// The header.
    pub header: RequestHeader,
}

impl ConnectionContext {
    /// A connection of the client at `peer`, who dialled `dialled`.
    pub fn new(listener: Arc<ListenerContext>, dialled: SocketAddr, peer: IpAddr) -> Self {
        Self { listener, dialled, peer, host: format!("/{}", security::acl::java_address(peer)).into() }
    }

    /// Host and port under which this client reaches this node.
    pub fn own_endpoint(&self) -> (String, i32) {
        let Advertised { host, port } = &self.listener.advertised;
        // An IPv4 client on a dual-stack socket is told an IPv4 address.
        let host = host.clone().unwrap_or_else(|| self.dialled.ip().to_canonical().to_string());
        (host, i32::from(port.unwrap_or(self.dialled.port())))
    }
}

#[cfg(test)]
mod tests {
    use base::config::listener::{ProtocolMap, listeners};

    use super::*;

    #[test]
    fn clients_are_told_what_is_named_and_else_what_they_dialled() {
        let map = ProtocolMap::parse("L:PLAINTEXT,M:PLAINTEXT").unwrap();
        let read = |entry: &str| listeners(&[entry.to_owned()], &map, false).unwrap();
        let check = |own: &str, advertised: Option<&str>, expect: &str| {
            let advertised = advertised.map(read);
            let advertised = Advertised::of(&read(own)[0], advertised.as_deref());
            let listener =
                Arc::new(ListenerContext { name: "L".to_owned(), advertised, is_controller: false });
            let dialled = "[::ffff:10.0.0.7]:9092".parse().unwrap();
            let (host, port) = ConnectionContext::new(listener, dialled, dialled.ip()).own_endpoint();
            assert_eq!(format!("{host}:{port}"), expect, "{own}");
        };
        check("L://localhost:9092", None, "localhost:9092");
        check("L://localhost:0", None, "localhost:9092");
        check("L://:9092", None, "10.0.0.7:9092");
        check("L://0.0.0.0:9092", None, "10.0.0.7:9092");
        check("L://[::]:9092", None, "10.0.0.7:9092");
        check("L://localhost:9092", Some("L://kafka.example:19092"), "kafka.example:19092");
        check("L://localhost:9092", Some("L://kafka.example:0"), "kafka.example:9092");
        check("L://:9092", Some("L://:19092"), "10.0.0.7:19092");
        check("L://localhost:9092", Some("M://kafka.example:1"), "localhost:9092");
    }

    #[test]
    fn addresses_are_written_as_java_does() {
        let check = |address: &str, expect: &str| {
            assert_eq!(format!("/{}", security::acl::java_address(address.parse().unwrap())), expect)
        };
        check("127.0.0.1", "/127.0.0.1");
        check("::ffff:10.0.0.7", "/10.0.0.7");
        check("::1", "/0:0:0:0:0:0:0:1");
        check("2001:db8::ff00:42", "/2001:db8:0:0:0:0:ff00:42");
    }
}
