//! GSS-API tokens (RFC 4121), and the negotiation of no security layer that ends the SASL exchange (RFC 4752).

use base::time::Now;
use picky_krb::data_types::Checksum;

use super::asn1::{integer, octets};
use super::{Key, Ticket, Usage, malformed, unsupported_encryption};
use crate::der::{self, APPLICATION, Der};
use crate::{Result, random_bytes, rejected, secrets_match};

const KERBEROS_OID: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
pub(super) const REQUEST_TOKEN: [u8; 2] = [1, 0];
pub(super) const REPLY_TOKEN: [u8; 2] = [2, 0];
const NO_LAYER: u8 = 1;

/// An established security context.
pub(crate) struct Context {
    pub(super) key: Key,
    /// The initiator's sequence number, at which both directions start.
    pub(super) sequence: u32,
    pub(super) is_acceptor: bool,
}

impl Context {
    /// Returns the context and its first token. The acceptor proves itself by signing with the fresh subkey.
    pub(crate) fn initiate(ticket: &Ticket, now: Now) -> Result<(Self, Vec<u8>)> {
        const GSS_CHECKSUM: u32 = 0x8003;
        const INTEGRITY_AND_CONFIDENTIALITY: u32 = 0x30;
        if !ticket.key.is_supported() {
            return Err(unsupported_encryption(ticket.key.encryption));
        }

        let key = Key {
            encryption: ticket.key.encryption,
            bytes: random_bytes::<32>()[..ticket.key.bytes.len()].to_vec(),
        };
        let sequence = u32::from_be_bytes(random_bytes()) >> 2;

        let no_bindings =
            [&16_u32.to_le_bytes()[..], &[0; 16], &INTEGRITY_AND_CONFIDENTIALITY.to_le_bytes()].concat();
        let checksum =
            Checksum { cksumtype: integer(GSS_CHECKSUM).into(), checksum: octets(no_bindings).into() };
        let request = ticket.ap_request(Usage::Authenticator, checksum, Some((&key, sequence)), now)?;
        Ok((Self { key, sequence, is_acceptor: false }, wrap_token(REQUEST_TOKEN, &request)))
    }

    /// Returns the signed wrap token that offers, or chooses, no security layer.
    pub(crate) fn offer_no_layer(&self) -> Result<Vec<u8>> {
        let mut header =
            [[5, 4, u8::from(self.is_acceptor), 0xff, 0, 0, 0, 0], u64::from(self.sequence).to_be_bytes()]
                .concat();
        let payload = [NO_LAYER, 0, 0, 0];
        let checksum = self.sign(self.is_acceptor, &payload, &header)?;
        header[5] = checksum.len() as u8;
        Ok([&header[..], &payload, &checksum].concat())
    }

    /// Checks that the peer's wrap token is signed with this context's key and allows no security layer. An
    /// authorization id in the token is ignored, as in Kafka.
    pub(crate) fn check_no_layer(&self, token: &[u8]) -> Result<()> {
        let (_, checksum_length) = self.key.checksum_type();
        let (header, body) = token
            .split_first_chunk::<16>()
            .filter(|(header, body)| header[..2] == [5, 4] && body.len() >= 4 + checksum_length)
            .ok_or_else(malformed)?;

        let rotation = usize::from(u16::from_be_bytes([header[6], header[7]])) % body.len();
        let body = [&body[rotation..], &body[..rotation]].concat();
        let (payload, checksum) = body.split_at(body.len() - checksum_length);

        if !secrets_match(&self.sign(!self.is_acceptor, payload, header)?, checksum) {
            return Err(rejected("a GSSAPI message failed its integrity check"));
        }
        if payload[0] & NO_LAYER == 0 {
            return Err(rejected("the peer requires a GSSAPI security layer; use SASL_SSL instead"));
        }
        Ok(())
    }

    /// Returns the checksum of a wrap token, whose header counts with its length and rotation fields zeroed.
    fn sign(&self, by_acceptor: bool, payload: &[u8], header: &[u8]) -> Result<Vec<u8>> {
        self.key.checksum(
            if by_acceptor { Usage::AcceptorWrap } else { Usage::InitiatorWrap },
            &[payload, &header[..4], &[0; 4], &header[8..]].concat(),
        )
    }
}

pub(super) fn wrap_token(id: [u8; 2], message: &[u8]) -> Vec<u8> {
    der::encode(APPLICATION, &[KERBEROS_OID, &id, message].concat())
}

pub(super) fn unwrap_token(id: [u8; 2], token: &[u8]) -> Option<&[u8]> {
    Der::parse(token)?.content.strip_prefix(KERBEROS_OID)?.strip_prefix(&id)
}
