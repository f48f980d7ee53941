//! ACL hosts in CIDR notation (KIP-1276).

use std::net::IpAddr;

/// A range of client addresses, such as `10.0.0.0/8`. An IPv4 range contains no IPv6 address, and vice versa.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostRange {
    address: IpAddr,
    prefix_bits: u32,
}

impl HostRange {
    /// Returns `None` for an invalid range, and for an IPv4-mapped one, which could match no client.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        let address = match address.contains(':') {
            // Java also accepts brackets and a zone, and a DENY that Kafka has stored must keep its effect.
            true => {
                let bare =
                    address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
                bare.split('%')
                    .next()?
                    .parse::<IpAddr>()
                    .ok()
                    .filter(|address| address.to_canonical() == *address)?
            }
            // Kafka stores octets with leading zeros, and reads them as decimal.
            false => {
                let octets: Vec<u8> = address.split('.').map(decimal).collect::<Option<_>>()?;
                <[u8; 4]>::try_from(octets).ok()?.into()
            }
        };

        let prefix_bits = match address {
            IpAddr::V4(_) => decimal(bits).filter(|_| bits.len() <= 2)?.into(),
            IpAddr::V6(_) => bits.parse::<i32>().ok()?.try_into().ok()?,
        };
        (prefix_bits <= if address.is_ipv4() { 32 } else { 128 }).then_some(Self { address, prefix_bits })
    }

    /// Returns whether the range contains `address`.
    pub fn contains(self, address: IpAddr) -> bool {
        let common_bits = match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }
}

/// Parses up to three decimal digits.
fn decimal(text: &str) -> Option<u8> {
    text.parse().ok().filter(|_| text.len() <= 3 && !text.starts_with('+'))
}

/// Returns whether an ACL's host applies to a client.
pub(super) fn host_matches(pattern: &str, client: &str) -> bool {
    pattern == super::WILDCARD
        || pattern == client
        || HostRange::parse(pattern)
            .is_some_and(|range| client.parse().is_ok_and(|client| range.contains(client)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_matches_the_addresses_with_its_prefix() {
        for (pattern, client, expect) in [
            ("10.0.0.5/8", "10.255.0.1", true),
            ("010.0.0.0/8", "10.0.0.1", true),
            ("10.0.0.0/9", "10.128.0.0", false),
            ("10.0.0.1/32", "10.0.0.1", true),
            ("10.0.0.1/32", "10.0.0.0", false),
            ("0.0.0.0/0", "255.255.255.255", true),
            ("0.0.0.0/0", "0:0:0:0:0:0:0:1", false),
            ("::/0", "10.0.0.1", false),
            ("[::1]/64", "0:0:0:0:0:0:0:1", true),
            ("::1%1/+8", "0:0:0:0:0:0:0:1", true),
            ("2001:db8::/32", "2001:db8:1:0:0:0:0:1", true),
            ("2001:db8::/32", "2001:db9:0:0:0:0:0:1", false),
        ] {
            assert_eq!(host_matches(pattern, client), expect, "{pattern} {client}");
        }
        for invalid in ["10.0.0.0/33", "::ffff:10.0.0.0/104", "a/b", "10.0.0/8", "10.0.0.0/", "::/129"] {
            assert_eq!(HostRange::parse(invalid), None, "{invalid}");
        }
    }
}
