//! Schema-driven tests of all messages and records.
//!
//! Expected values never come from the generated code. They are generated, projected to other versions and
//! encoded by walking the schema (`json`), and the generated codecs must agree byte for byte.

mod bounds;
mod hand_made;
mod random;
mod recorded;
mod round_trip;
mod versions;

use std::marker::PhantomData;

use bytes::Bytes;
use wire::output::{EncodeError, Output};
use wire::reader::{DecodeError, Reader};

use crate::message::Message;
use crate::schema::Schema;

/// One message's codec without its type.
pub(crate) trait Codec {
    fn schema(&self) -> &'static Schema;

    /// Decodes a message. Returns the remaining bytes and the remaining memory allowance.
    fn decode(&self, bytes: Bytes, version: i16) -> Result<(usize, usize), DecodeError>;

    /// Decodes valid bytes at `version`, and encodes the message at `to`.
    fn recode(&self, bytes: Bytes, version: i16, to: i16) -> Result<Bytes, EncodeError>;
}

impl<M: Message> Codec for PhantomData<M> {
    fn schema(&self) -> &'static Schema {
        M::SCHEMA
    }

    fn decode(&self, bytes: Bytes, version: i16) -> Result<(usize, usize), DecodeError> {
        let mut input = Reader::new(bytes);
        M::decode(&mut input, version)?;
        Ok((input.remaining(), input.allowance()))
    }

    fn recode(&self, bytes: Bytes, version: i16, to: i16) -> Result<Bytes, EncodeError> {
        let mut input = Reader::new(bytes);
        let message = M::decode(&mut input, version).unwrap();
        assert_eq!(input.remaining(), 0);
        let mut out = Output::new();
        message.encode(to, &mut out)?;
        let bytes = out.to_bytes().unwrap();
        assert_eq!(message.size(to), Ok(bytes.len()));
        Ok(bytes)
    }
}

/// The codecs of all messages and records.
pub(crate) fn codecs() -> Vec<Box<dyn Codec>> {
    let mut codecs: Vec<Box<dyn Codec>> = Vec::new();
    macro_rules! visit {
        ($message:path) => {
            codecs.push(Box::new(PhantomData::<$message>));
        };
    }
    each_message!(visit);
    each_record!(visit);
    codecs
}

/// Every message in every version.
pub(crate) fn each_version(mut visit: impl FnMut(&dyn Codec, i16)) {
    for codec in codecs() {
        for version in codec.schema().min..=codec.schema().max {
            visit(&*codec, version);
        }
    }
}
