//! Zstandard frames. Contexts are reused, because creating a context costs more than compressing a small batch.

use zstd::stream::raw::{self, CParameter, InBuffer, Operation, OutBuffer};
use zstd::zstd_safe::{DCtx, ResetDirective};

use super::{CompressionType, DecompressError};

/// The minimum output space for each compressor call.
const MIN_OUTPUT_SPACE: usize = 4 * 1024;
/// With valid parameters, compression can fail only by running out of memory.
const INFALLIBLE: &str = "zstd compresses any bytes";

/// A compression context that is reused.
pub(super) struct Encoder {
    level: i32,
    raw: raw::Encoder<'static>,
}

impl Encoder {
    pub(super) fn new() -> Self {
        Self { level: 3, raw: raw::Encoder::new(3).expect(INFALLIBLE) }
    }

    pub(super) fn start(&mut self, level: i32, size: Option<usize>) {
        self.raw.reinit().expect(INFALLIBLE);
        if self.level != level {
            // zstd clamps levels outside its range.
            self.raw.set_parameter(CParameter::CompressionLevel(level)).expect(INFALLIBLE);
            self.level = level;
        }
        self.raw.set_pledged_src_size(size.map(|size| size as u64)).expect(INFALLIBLE);
    }

    pub(super) fn write(&mut self, input: &[u8], out: &mut Vec<u8>) {
        let mut input = InBuffer::around(input);
        while input.pos() < input.src.len() {
            reserve_output(out, input.src.len() / 4);
            let at = out.len();
            self.raw.run(&mut input, &mut OutBuffer::around_pos(out, at)).expect(INFALLIBLE);
        }
    }

    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        loop {
            reserve_output(out, 0);
            let at = out.len();
            let left = self.raw.finish(&mut OutBuffer::around_pos(out, at), true).expect(INFALLIBLE);
            if left == 0 {
                break;
            }
        }
    }
}

/// Makes sure that `out` has the minimum spare capacity. If `out` must grow, at least `preferred` bytes are reserved.
fn reserve_output(out: &mut Vec<u8>, preferred: usize) {
    if out.capacity() - out.len() < MIN_OUTPUT_SPACE {
        out.reserve(preferred.max(MIN_OUTPUT_SPACE));
    }
}

/// A decompression context above this size is freed after use. Frames of levels up to 19 need less.
const MAX_RETAINED_CONTEXT_SIZE: usize = 9 * 1024 * 1024;

/// A reusable decompression context. It accepts windows up to 128 MiB, the library's limit and therefore
/// Kafka's.
pub(super) struct Decoder {
    context: DCtx<'static>,
    /// Whether the input read so far ends in the middle of a frame.
    inside_frame: bool,
}

impl Decoder {
    pub(super) fn new() -> Self {
        Self { context: DCtx::try_create().expect("memory for a zstd context"), inside_frame: false }
    }

    pub(super) fn start(&mut self) {
        self.context.reset(ResetDirective::SessionOnly).expect("a session can always be reset");
        self.inside_frame = false;
    }

    pub(super) fn is_oversized(&self) -> bool {
        self.context.sizeof() > MAX_RETAINED_CONTEXT_SIZE
    }

    /// Decompresses from `input[*at..]` into `out`, and advances `at`. Returns the bytes written; 0 at the end.
    pub(super) fn read(
        &mut self,
        input: &[u8],
        at: &mut usize,
        out: &mut [u8],
    ) -> Result<usize, DecompressError> {
        let mut source = InBuffer::around(&input[*at..]);
        loop {
            // Without input left there may still be output left, but only inside a frame.
            if source.pos() == source.src.len() && !self.inside_frame {
                *at = input.len();
                return Ok(0);
            }

            let consumed = source.pos();
            let mut target = OutBuffer::around(&mut *out);
            let hint = self.context.decompress_stream(&mut target, &mut source);
            let hint = hint.map_err(|_| DecompressError::Corrupt(CompressionType::Zstd, "invalid frame"))?;
            let count = target.pos();

            // zstd returns a hint of 0 when a frame is completely decoded and flushed.
            self.inside_frame = hint != 0;

            if count > 0 {
                *at += source.pos();
                return Ok(count);
            }

            // Neither output nor progress inside a frame means that the input has ended early.
            if source.pos() == consumed && self.inside_frame {
                return Err(DecompressError::Truncated(CompressionType::Zstd));
            }
        }
    }
}
