//! The encryption types aes128-cts-hmac-sha256-128 and aes256-cts-hmac-sha384-192 (RFC 8009), which `picky-krb` lacks.

use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes256};
use ring::hmac;

use crate::secrets_match;

pub(super) const AES128_SHA256: u32 = 19;
pub(super) const AES256_SHA384: u32 = 20;

const BLOCK: usize = 16;
/// The last byte of the label from which each key is derived.
const CHECKSUM_KEY: u8 = 0x99;
const ENCRYPTION_KEY: u8 = 0xaa;
const INTEGRITY_KEY: u8 = 0x55;

type Block = [u8; BLOCK];

/// A base key with its hash function.
pub(super) struct AesSha2<'a> {
    key: &'a [u8],
    algorithm: hmac::Algorithm,
    /// The length of a checksum, and of the keys for checksums.
    tag_length: usize,
}

impl<'a> AesSha2<'a> {
    /// Returns `None` for another encryption type, or a key of the wrong length.
    pub(super) fn new(encryption: u32, key: &'a [u8]) -> Option<Self> {
        match (encryption, key.len()) {
            (AES128_SHA256, 16) => Some(Self { key, algorithm: hmac::HMAC_SHA256, tag_length: 16 }),
            (AES256_SHA384, 32) => Some(Self { key, algorithm: hmac::HMAC_SHA384, tag_length: 24 }),
            _ => None,
        }
    }

    pub(super) fn checksum(&self, usage: u32, data: &[u8]) -> Vec<u8> {
        self.sign(&self.derive(usage, CHECKSUM_KEY, self.tag_length), &[data], self.tag_length)
    }

    /// Encrypts with CBC and ciphertext stealing: the last two blocks are swapped, and the padding is cut off. The
    /// integrity tag is appended.
    pub(super) fn encrypt(&self, usage: u32, confounder: Block, plain: &[u8]) -> Vec<u8> {
        let (cipher, mut data) = (self.cipher(usage), [&confounder, plain].concat());
        let length = data.len();
        data.resize(length.next_multiple_of(BLOCK), 0);

        let (blocks, mut previous) = (data.as_chunks_mut::<BLOCK>().0, [0; BLOCK]);
        for block in blocks.iter_mut() {
            previous = cipher.encrypt(xor(*block, previous));
            *block = previous;
        }

        if let [.., before, last] = blocks {
            std::mem::swap(before, last);
        }
        data.truncate(length);

        let tag = self.integrity_tag(usage, &data);
        [data, tag].concat()
    }

    /// Returns `None` if the message was not encrypted with this key and usage.
    pub(super) fn decrypt(&self, usage: u32, message: &[u8]) -> Option<Vec<u8>> {
        let length = message.len().checked_sub(self.tag_length).filter(|length| *length >= BLOCK)?;
        let (data, tag) = message.split_at(length);
        if !secrets_match(&self.integrity_tag(usage, data), tag) {
            return None;
        }

        let (cipher, mut data) = (self.cipher(usage), data.to_vec());
        data.resize(length.next_multiple_of(BLOCK), 0);
        let (blocks, mut previous) = (data.as_chunks_mut::<BLOCK>().0, [0; BLOCK]);
        if let [.., last, before] = blocks {
            // The last block's padding was zero, so it decrypts to the bytes that were cut off.
            let kept = (length - 1) % BLOCK + 1;
            before[kept..].copy_from_slice(&cipher.decrypt(*last)[kept..]);
            std::mem::swap(before, last);
        }

        for block in blocks {
            let ciphertext = *block;
            *block = xor(cipher.decrypt(ciphertext), previous);
            previous = ciphertext;
        }
        Some(data[BLOCK..length].to_vec())
    }

    fn integrity_tag(&self, usage: u32, encrypted: &[u8]) -> Vec<u8> {
        let key = self.derive(usage, INTEGRITY_KEY, self.tag_length);
        self.sign(&key, &[&[0; BLOCK], encrypted], self.tag_length)
    }

    fn cipher(&self, usage: u32) -> Aes {
        let key = self.derive(usage, ENCRYPTION_KEY, self.key.len());
        match Aes128::new_from_slice(&key) {
            Ok(cipher) => Aes::Short(Box::new(cipher)),
            Err(_) => Aes::Long(Box::new(Aes256::new_from_slice(&key).expect("`new` checked the length"))),
        }
    }

    /// Derives a key of `length` bytes for one usage and purpose, with RFC 8009's KDF-HMAC-SHA2.
    fn derive(&self, usage: u32, purpose: u8, length: usize) -> Vec<u8> {
        let [counter, usage, bits] = [1, usage, length as u32 * 8].map(u32::to_be_bytes);
        self.sign(self.key, &[&counter, &usage, &[purpose, 0], &bits], length)
    }

    fn sign(&self, key: &[u8], parts: &[&[u8]], length: usize) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithm, key), &parts.concat()).as_ref()[..length].to_vec()
    }
}

enum Aes {
    Short(Box<Aes128>),
    Long(Box<Aes256>),
}

impl Aes {
    fn encrypt(&self, block: Block) -> Block {
        let mut block = aes::Block::from(block);
        match self {
            Self::Short(cipher) => cipher.encrypt_block(&mut block),
            Self::Long(cipher) => cipher.encrypt_block(&mut block),
        }
        block.into()
    }

    fn decrypt(&self, block: Block) -> Block {
        let mut block = aes::Block::from(block);
        match self {
            Self::Short(cipher) => cipher.decrypt_block(&mut block),
            Self::Long(cipher) => cipher.decrypt_block(&mut block),
        }
        block.into()
    }
}

fn xor(left: Block, right: Block) -> Block {
    std::array::from_fn(|index| left[index] ^ right[index])
}
