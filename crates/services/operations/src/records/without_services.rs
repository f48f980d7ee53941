//! Replaces `filter` and `registry` in a build without the feature `services`. Every use of them is an error.

pub(super) mod filter {
    use client::ConsumerRecord;

    use crate::{Result, needs_services};

    pub(crate) enum Filter {}

    impl Filter {
        pub(crate) fn parse(_: &str) -> Result<Self> {
            Err(needs_services("A SQL condition"))
        }

        pub(crate) fn uses(&self) -> (bool, bool) {
            match *self {}
        }

        pub(crate) fn unseen_field(&self) -> Option<String> {
            match *self {}
        }

        pub(crate) fn matches(
            &mut self,
            _: &ConsumerRecord,
            _: Option<&str>,
            _: Option<&str>,
        ) -> Result<bool, String> {
            match *self {}
        }
    }
}

pub(super) mod registry {
    use bytes::Bytes;

    use crate::records::{Decoded, Format};
    use crate::{Result, Session, needs_services};

    pub(crate) struct SchemaDecoder;

    impl SchemaDecoder {
        pub(crate) fn new(_: &Session, _: &str) -> Self {
            Self
        }

        /// Eight bytes are a 64-bit integer, as for a topic without a subject.
        pub(crate) fn may_be_registered(&mut self, bytes: &Bytes, _: bool) -> bool {
            bytes.len() != 8
        }

        pub(crate) fn decode(&mut self, _: &Bytes) -> Result<Decoded<'static>, String> {
            Err(needs_services("The registry format").message)
        }
    }

    pub(crate) enum SchemaEncoder {}

    impl SchemaEncoder {
        pub(crate) fn find(_: &Session, _: &str, format: Format, _: bool) -> Result<Option<Self>> {
            if format == Format::Registry { Err(needs_services("The registry format")) } else { Ok(None) }
        }

        pub(crate) fn encode(&self, _: &str) -> Result<Bytes> {
            match *self {}
        }
    }
}
