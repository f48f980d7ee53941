//! The names and dates of an X.509 certificate.

use std::net::IpAddr;

use base::time::WallTime;
use x509_parser::asn1_rs::{FromDer, Tag};
use x509_parser::prelude::{AttributeTypeAndValue, GeneralName, X509Certificate, X509Name};

use crate::{Result, der, misconfigured};

/// The subject, names and expiry of a certificate.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Certificate {
    /// The subject in Java's RFC 2253 form, on which existing ACLs depend.
    pub subject: String,
    /// The end of the certificate's validity.
    pub expires: WallTime,
    common_name: Option<String>,
    dns_names: Vec<String>,
    addresses: Vec<IpAddr>,
}

impl Certificate {
    /// Parses DER.
    pub fn parse(der: &[u8]) -> Result<Self> {
        let certificate = parse(der)?;

        let (mut dns_names, mut addresses) = (Vec::new(), Vec::new());
        let extension = certificate
            .subject_alternative_name()
            .map_err(|error| misconfigured(format!("invalid certificate: {error}")))?;
        for name in extension.iter().flat_map(|extension| &extension.value.general_names) {
            match name {
                GeneralName::DNSName(name) => dns_names.push((*name).to_owned()),
                GeneralName::IPAddress(octets) => addresses.extend(crate::acl::address_from_octets(octets)),
                _ => {}
            }
        }

        Ok(Self {
            subject: rfc2253(certificate.subject()),
            expires: WallTime(certificate.validity().not_after.timestamp() * 1000),
            common_name: certificate.subject().iter_common_name().last().and_then(text),
            dns_names,
            addresses,
        })
    }

    pub(super) fn alternative_names(&self) -> impl Iterator<Item = String> {
        self.dns_names.iter().cloned().chain(self.addresses.iter().map(IpAddr::to_string))
    }

    /// Returns whether the certificate is valid for a host name or address. As in Java, the common name counts if
    /// there is no DNS name.
    pub(super) fn names_host(&self, host: &str) -> bool {
        if let Ok(address) = host.parse() {
            return self.addresses.contains(&address);
        }
        let host = host.trim_end_matches('.');
        let names = if self.dns_names.is_empty() { self.common_name.as_slice() } else { &self.dns_names };
        names.iter().any(|name| match name.strip_prefix("*.") {
            Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
            None => name.eq_ignore_ascii_case(host),
        })
    }
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>> {
    X509Certificate::from_der(der)
        .map(|(_, certificate)| certificate)
        .map_err(|error| misconfigured(format!("invalid certificate: {error}")))
}

/// Formats a name as Java does for RFC 2253: the last part first.
pub(super) fn rfc2253(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> =
        name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}

/// Formats one attribute of a name. An unknown type or a value that is not text is shown in hexadecimal.
fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = match oid.as_str() {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        other => other,
    };

    // The keyword equals the OID only for an unknown type.
    let Some(text) = text(attribute).filter(|_| keyword != oid) else {
        let value = attribute.attr_value();
        let encoded = der::encode(value.tag().0 as u8, value.data);
        return format!("{keyword}=#{}", hex::encode(encoded));
    };

    // Special characters are escaped anywhere, and blanks at either end of the value.
    let inner =
        text.len() - text.trim_start_matches([' ', '\r']).len()..text.trim_end_matches([' ', '\r']).len();
    let escaped = text.char_indices().map(|(at, c)| match c {
        '\0' => "\\00".to_owned(),
        _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => format!("\\{c}"),
        _ => c.to_string(),
    });
    format!("{keyword}={}", escaped.collect::<String>())
}

/// Returns the value of an attribute if it has one of ASN.1's string types.
fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let value = attribute.attr_value();
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => String::from_utf16(
            &value.data.as_chunks().0.iter().copied().map(u16::from_be_bytes).collect::<Vec<_>>(),
        )
        .ok(),
        _ => None,
    }
}
