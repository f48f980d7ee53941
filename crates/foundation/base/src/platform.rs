//! The switch between Linux's interfaces and their portable fallbacks.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// Returns whether this process avoids the interfaces that only Linux has. `OTTLA_PORTABLE=1` makes this true on Linux
/// too, so that tests can run the code that macOS uses.
#[inline]
pub fn is_portable() -> bool {
    static IS_SET: LazyLock<bool> = LazyLock::new(|| {
        std::env::var_os("OTTLA_PORTABLE").is_some_and(|value| !value.is_empty() && value != "0")
    });
    !cfg!(target_os = "linux") || *IS_SET
}

/// Checks that no process listens on `address`, before it is bound. On macOS a bind succeeds although another process
/// listens on the port with a more or a less specific address, and one of the two then takes the other's clients.
///
/// # Errors
/// `AddrInUse` if a process accepts connections there.
pub fn check_port_is_free(address: SocketAddr) -> io::Result<()> {
    if is_portable() && is_listening(address) { Err(io::ErrorKind::AddrInUse.into()) } else { Ok(()) }
}

fn is_listening(mut address: SocketAddr) -> bool {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address.port() != 0 && TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_found_by_a_more_or_less_specific_address() {
        for (bound, asked) in [("0.0.0.0", "127.0.0.1"), ("127.0.0.1", "0.0.0.0"), ("127.0.0.1", "::")] {
            let listener = std::net::TcpListener::bind((bound, 0)).unwrap();
            let port = listener.local_addr().unwrap().port();
            assert!(is_listening(SocketAddr::new(asked.parse().unwrap(), port)), "{bound} as {asked}");
        }
        assert!(!is_listening((Ipv4Addr::LOCALHOST, 0).into()));
    }
}
