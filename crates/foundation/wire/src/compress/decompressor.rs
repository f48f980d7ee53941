//! Streaming decompression from memory into the caller's buffer.
//!
//! Memory use does not follow the sizes that the input declares. All codec states together take less than 4 MiB,
//! mostly pages that only large blocks touch. There are two exceptions, whose memory is freed after the stream: a
//! snappy block may take a few times its compressed size, and a zstd frame may take its window size, which is at most
//! 128 MiB as in Kafka.

use super::window::Window;
use super::{CompressionType, gzip, lz4, snappy, zstd};

/// Why compressed bytes could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecompressError {
    /// The input is not valid for the codec.
    #[error("corrupt {0}: {1}")]
    Corrupt(CompressionType, &'static str),
    /// The input is truncated.
    #[error("{0} ends early")]
    Truncated(CompressionType),
    /// The output exceeds the caller's limit, given in bytes.
    #[error("more than {0} bytes uncompressed")]
    TooLarge(usize),
}

/// The reusable state of all codecs, each created on first use.
#[derive(Default)]
pub struct Decompressors {
    gzip: Option<gzip::Decoder>,
    snappy: snappy::Decoder,
    lz4: lz4::Decoder,
    window: Option<Window>,
    zstd: Option<zstd::Decoder>,
    /// The read-ahead buffer of a record cursor; see [`crate::record`].
    pub(crate) read_ahead: Vec<u8>,
    output_bytes: u64,
}

/// One stream being decompressed.
pub struct Decompressor<'d> {
    codec: Codec<'d>,
    input: &'d [u8],
    /// How much of the input is consumed.
    at: usize,
    /// The result of every further read, after the end of the stream or an error.
    ended: Option<Result<usize, DecompressError>>,
    output_bytes: &'d mut u64,
}

enum Codec<'d> {
    None,
    Gzip(&'d mut gzip::Decoder),
    Snappy(&'d mut snappy::Decoder, &'d mut Window),
    Lz4(&'d mut lz4::Decoder, &'d mut Window),
    Zstd(&'d mut Option<zstd::Decoder>),
}

impl Decompressors {
    /// Returns a value with no contexts allocated yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the total number of bytes that were decompressed with these contexts.
    pub fn output_bytes(&self) -> u64 {
        self.output_bytes
    }

    /// Starts reading `input`.
    pub fn start<'d>(&'d mut self, compression: CompressionType, input: &'d [u8]) -> Decompressor<'d> {
        self.start_with_buffer(compression, input).0
    }

    /// Like [`Self::start`], but also returns the read-ahead buffer.
    pub(crate) fn start_with_buffer<'d>(
        &'d mut self,
        compression: CompressionType,
        input: &'d [u8],
    ) -> (Decompressor<'d>, &'d mut Vec<u8>) {
        let codec = match compression {
            CompressionType::None => Codec::None,
            CompressionType::Gzip => {
                let decoder = self.gzip.get_or_insert_with(gzip::Decoder::new);
                decoder.start();
                Codec::Gzip(decoder)
            }

            // Snappy and LZ4 copy from their recent output, which they keep in one shared window.
            CompressionType::Snappy => {
                let window = self.window.get_or_insert_with(Window::new);
                window.reset();
                self.snappy.start();
                Codec::Snappy(&mut self.snappy, window)
            }
            CompressionType::Lz4 => {
                let window = self.window.get_or_insert_with(Window::new);
                window.reset();
                self.lz4.start();
                Codec::Lz4(&mut self.lz4, window)
            }
            CompressionType::Zstd => {
                self.zstd.get_or_insert_with(zstd::Decoder::new).start();
                Codec::Zstd(&mut self.zstd)
            }
        };

        let output_bytes = &mut self.output_bytes;
        (Decompressor { codec, input, at: 0, ended: None, output_bytes }, &mut self.read_ahead)
    }

    /// Decompresses all of `input` to at most `limit` bytes. The buffer grows with the actual output, not a
    /// declared size.
    ///
    /// # Errors
    /// Those of [`Decompressor::read`], and `TooLarge`.
    pub fn decompress(
        &mut self,
        compression: CompressionType,
        input: &[u8],
        limit: usize,
    ) -> Result<Vec<u8>, DecompressError> {
        self.start(compression, input).read_to_end(limit)
    }

    /// Returns whether no oversized context or window is retained.
    #[cfg(test)]
    pub(crate) fn is_small(&self) -> bool {
        let zstd = self.zstd.as_ref().is_some_and(zstd::Decoder::is_oversized);
        !zstd && !self.window.as_ref().is_some_and(Window::is_oversized)
    }

    /// Starts reading an LZ4 frame from a message of magic 0, whose header checksum is wrong and ignored.
    pub(crate) fn start_legacy_lz4<'d>(&'d mut self, input: &'d [u8]) -> Decompressor<'d> {
        let window = self.window.get_or_insert_with(Window::new);
        window.reset();
        self.lz4.start_ignoring_header_checksum();
        Decompressor {
            codec: Codec::Lz4(&mut self.lz4, window),
            input,
            at: 0,
            ended: None,
            output_bytes: &mut self.output_bytes,
        }
    }
}

impl Decompressor<'_> {
    /// Returns the remaining output, at most `limit` bytes.
    ///
    /// # Errors
    /// Those of [`Decompressor::read`], and `TooLarge`.
    pub fn read_to_end(&mut self, limit: usize) -> Result<Vec<u8>, DecompressError> {
        const STEP: usize = 16 * 1024;
        let mut out = Vec::new();
        let mut filled = 0;
        loop {
            if filled == out.len() {
                // Read one byte beyond the limit, to detect that it is exceeded.
                out.resize((filled + filled.max(STEP)).min(limit.saturating_add(1)), 0);
            }

            let count = self.read(&mut out[filled..])?;
            filled += count;
            if filled > limit {
                return Err(DecompressError::TooLarge(limit));
            }
            if count == 0 {
                out.truncate(filled);
                return Ok(out);
            }
        }
    }

    /// Decompresses into `out` and returns the number of bytes written; 0 at the end, or if `out` is empty.
    ///
    /// # Errors
    /// The input is corrupt or truncated.
    pub fn read(&mut self, out: &mut [u8]) -> Result<usize, DecompressError> {
        if out.is_empty() {
            return Ok(0);
        }
        // The decoders must not be called again after the end or an error.
        if let Some(ended) = self.ended {
            return ended;
        }

        let result = self.decode(out);
        *self.output_bytes += result.unwrap_or(0) as u64;
        if !matches!(result, Ok(1..)) {
            self.ended = Some(result);
        }
        result
    }

    fn decode(&mut self, out: &mut [u8]) -> Result<usize, DecompressError> {
        match &mut self.codec {
            Codec::None => {
                let count = out.len().min(self.input.len() - self.at);
                out[..count].copy_from_slice(&self.input[self.at..self.at + count]);
                self.at += count;
                Ok(count)
            }
            Codec::Gzip(decoder) => decoder.read(self.input, &mut self.at, out),
            Codec::Snappy(decoder, window) => decoder.read(self.input, &mut self.at, window, out),
            Codec::Lz4(decoder, window) => decoder.read(self.input, &mut self.at, window, out),
            Codec::Zstd(decoder) => {
                let decoder = decoder.as_mut().expect("`start` created the decoder");
                decoder.read(self.input, &mut self.at, out)
            }
        }
    }
}

/// Frees the memory that an unusually large zstd frame or snappy block needed.
impl Drop for Decompressor<'_> {
    fn drop(&mut self) {
        match &mut self.codec {
            Codec::Zstd(decoder) if decoder.as_ref().is_some_and(zstd::Decoder::is_oversized) => {
                **decoder = None
            }
            Codec::Snappy(_, window) => window.reset(),
            Codec::None | Codec::Gzip(_) | Codec::Lz4(..) | Codec::Zstd(_) => {}
        }
    }
}
