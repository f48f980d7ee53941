//! The listener, connection and header of a request.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use base::config::Listener;
use protocol::request::RequestHeader;

/// The listener that accepted a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerContext {
    /// The listener name, such as `PLAINTEXT`.
    pub name: String,
    /// The listener's advertised address.
    pub advertised: Advertised,
    /// Whether the listener is in `controller.listener.names`, and so serves the controller APIs.
    pub is_controller: bool,
}

/// A listener's advertised address. A missing part is taken from the address that the client connected to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advertised {
    /// The host name or IP address.
    pub host: Option<String>,
    /// The port.
    pub port: Option<u16>,
}

impl Advertised {
    /// Returns the listener's entry in `advertised.listeners`, or else the host of its entry in `listeners`.
    pub fn of(listener: &Listener, advertised: Option<&[Listener]>) -> Self {
        let own = advertised.into_iter().flatten().find(|advertised| advertised.name == listener.name);
        match own {
            Some(own) => Self { host: own.host.clone(), port: Some(own.port).filter(|port| *port != 0) },
            None => Self { host: listener.named_host().map(str::to_owned), port: None },
        }
    }
}

/// The addresses and listener of a connection.
#[derive(Clone, Debug)]
pub struct ConnectionContext {
    /// The listener that accepted the connection.
    pub listener: Arc<ListenerContext>,
    /// The local address that the client connected to.
    pub local_address: SocketAddr,
    /// The client's address.
    pub peer: IpAddr,
    /// `peer` in Java's `InetAddress` format, which Kafka stores as a group member's client host.
    pub host: Arc<str>,
}

/// A request's header and connection.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The connection.
    pub connection: Arc<ConnectionContext>,
    /// The header.
    pub header: RequestHeader,
}

impl ConnectionContext {
    /// Creates the context of a connection from `peer` to the local address `local_address`.
    pub fn new(listener: Arc<ListenerContext>, local_address: SocketAddr, peer: IpAddr) -> Self {
        Self { listener, local_address, peer, host: format!("/{}", security::acl::java_address(peer)).into() }
    }

    /// Returns the host and port that are advertised to this client for this node.
    pub fn own_endpoint(&self) -> (String, i32) {
        let Advertised { host, port } = &self.listener.advertised;
        // An IPv4 client on a dual-stack socket gets an IPv4 address.
        let host = host.clone().unwrap_or_else(|| self.local_address.ip().to_canonical().to_string());
        (host, i32::from(port.unwrap_or(self.local_address.port())))
    }
}

#[cfg(test)]
mod tests {
    use base::config::listener::{ProtocolMap, listeners};

    use super::*;

    #[test]
    fn advertised_address_defaults_to_the_address_connected_to() {
        let map = ProtocolMap::parse("L:PLAINTEXT,M:PLAINTEXT").unwrap();
        let read = |entry: &str| listeners(&[entry.to_owned()], &map, false).unwrap();
        let check = |own: &str, advertised: Option<&str>, expect: &str| {
            let advertised = advertised.map(read);
            let advertised = Advertised::of(&read(own)[0], advertised.as_deref());
            let listener =
                Arc::new(ListenerContext { name: "L".to_owned(), advertised, is_controller: false });
            let local_address = "[::ffff:10.0.0.7]:9092".parse().unwrap();
            let (host, port) =
                ConnectionContext::new(listener, local_address, local_address.ip()).own_endpoint();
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
