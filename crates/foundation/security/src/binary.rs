//! A cursor over the big-endian formats of JKS files, keytabs and ticket caches. A read past the end returns `None`.

pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(crate) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.take(2)?.try_into().ok().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.take(4)?.try_into().ok().map(u32::from_be_bytes)
    }

    /// Reads bytes that follow a 16-bit length.
    pub(crate) fn bytes16(&mut self) -> Option<&'a [u8]> {
        self.u16().and_then(|length| self.take(length.into()))
    }

    /// Reads bytes that follow a 32-bit length.
    pub(crate) fn bytes32(&mut self) -> Option<&'a [u8]> {
        self.u32().and_then(|length| self.take(length as usize))
    }
}
