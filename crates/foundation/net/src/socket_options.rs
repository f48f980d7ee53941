//! Socket settings that an operator has chosen. Without them the kernel sizes the buffers, which is usually
//! best.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpSocket, TcpStream, lookup_host};

/// Socket buffer sizes and the connect timeout. `None` keeps the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SocketOptions {
    /// `SO_SNDBUF`.
    pub send_buffer: Option<usize>,
    /// `SO_RCVBUF`.
    pub receive_buffer: Option<usize>,
    /// Timeout for establishing an outgoing connection.
    pub connect_timeout: Option<Duration>,
}

impl SocketOptions {
    /// Sets the buffer sizes. Accepted connections inherit those of their listener.
    ///
    /// # Errors
    /// If `setsockopt` fails.
    pub fn apply(&self, socket: impl AsFd) -> io::Result<()> {
        if let Some(bytes) = self.send_buffer {
            sockopt::set_socket_send_buffer_size(&socket, bytes)?;
        }
        if let Some(bytes) = self.receive_buffer {
            sockopt::set_socket_recv_buffer_size(&socket, bytes)?;
        }
        Ok(())
    }

    /// Connects to the first address of the host that accepts. Buffer sizes are set before the TCP handshake,
    /// which fixes the window scale.
    pub(crate) async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        let mut result = Err(io::Error::new(io::ErrorKind::InvalidInput, "the host has no address"));
        for address in lookup_host(address).await? {
            result = async {
                let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
                self.apply(&socket)?;
                socket.connect(address).await
            }
            .await;
            if result.is_ok() {
                break;
            }
        }
        result
    }
}
