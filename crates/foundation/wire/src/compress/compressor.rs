//! Streaming compression into a `Vec`.
//!
//! A [`Compressors`] keeps contexts and tables between batches, because creating them costs more than
//! compressing a small batch.

use super::{Compression, gzip, lz4, snappy, zstd};

/// The reusable state of all codecs, each created on first use.
#[derive(Default)]
pub struct Compressors {
    gzip: Option<gzip::Encoder>,
    snappy: Option<snappy::Encoder>,
    lz4: Option<lz4::Encoder>,
    zstd: Option<zstd::Encoder>,
}

/// One stream being compressed. The output is incomplete until [`Compressor::finish`] is called.
pub struct Compressor<'c>(Codec<'c>);

enum Codec<'c> {
    None,
    Gzip(&'c mut gzip::Encoder),
    Snappy(&'c mut snappy::Encoder),
    Lz4(&'c mut lz4::Encoder),
    Zstd(&'c mut zstd::Encoder),
}

impl Compressors {
    /// Returns a value with no contexts allocated yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a stream whose output is appended to `out`. `size` is the total input size, if known; it
    /// improves zstd's speed and ratio.
    pub fn start(
        &mut self,
        compression: Compression,
        size: Option<usize>,
        out: &mut Vec<u8>,
    ) -> Compressor<'_> {
        Compressor(match compression {
            Compression::None => Codec::None,
            Compression::Gzip(level) => {
                let encoder = self.gzip.get_or_insert_with(|| gzip::Encoder::new(level));
                encoder.start(level, out);
                Codec::Gzip(encoder)
            }
            Compression::Snappy => {
                let encoder = self.snappy.get_or_insert_with(snappy::Encoder::new);
                encoder.start(out);
                Codec::Snappy(encoder)
            }

            // The LZ4 encoder has only one level, so the configured one is ignored.
            Compression::Lz4(_) => {
                let encoder = self.lz4.get_or_insert_with(lz4::Encoder::new);
                encoder.start(out);
                Codec::Lz4(encoder)
            }
            Compression::Zstd(level) => {
                let encoder = self.zstd.get_or_insert_with(zstd::Encoder::new);
                encoder.start(level, size);
                Codec::Zstd(encoder)
            }
        })
    }

    /// Compresses `input` as a whole and appends it to `out`.
    pub fn compress(&mut self, compression: Compression, input: &[u8], out: &mut Vec<u8>) {
        let mut compressor = self.start(compression, Some(input.len()), out);
        compressor.write(input, out);
        compressor.finish(out);
    }
}

impl Compressor<'_> {
    /// Compresses more input. Some of the output may be buffered.
    pub fn write(&mut self, input: &[u8], out: &mut Vec<u8>) {
        match &mut self.0 {
            Codec::None => out.extend_from_slice(input),
            Codec::Gzip(encoder) => encoder.write(input, out),
            Codec::Snappy(encoder) => encoder.write(input, out),
            Codec::Lz4(encoder) => encoder.write(input, out),
            Codec::Zstd(encoder) => encoder.write(input, out),
        }
    }

    /// Ends the stream and appends the remaining output.
    pub fn finish(self, out: &mut Vec<u8>) {
        match self.0 {
            Codec::None => {}
            Codec::Gzip(encoder) => encoder.finish(out),
            Codec::Snappy(encoder) => encoder.finish(out),
            Codec::Lz4(encoder) => encoder.finish(out),
            Codec::Zstd(encoder) => encoder.finish(out),
        }
    }
}
