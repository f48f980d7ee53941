//! Opens a file as a stream of UTF-8, whatever its compression and encoding.

use std::fs::File;
use std::io::{self, BufRead, Cursor, ErrorKind, Read};
use std::path::Path;

use base::text::{InvalidText, LineCounter};
use connect::{Error, Result};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// The size of each read. The first chunk is the sample in which a separator or a header is looked for.
const CHUNK: u64 = 1 << 20;
/// The limit for one row or line.
pub(crate) const ROW_MAX: usize = 16 << 20;
/// The limit for what is held in memory whole: a workbook, a JSON array or a binary file.
pub(crate) const WHOLE_MAX: u64 = 256 << 20;

/// Classifies a read error. Malformed or unreadable content is a data error, and any other is fatal.
pub(crate) fn read_failed(error: io::Error) -> Error {
    match error.kind() {
        ErrorKind::InvalidData
        | ErrorKind::InvalidInput
        | ErrorKind::UnexpectedEof
        | ErrorKind::PermissionDenied => Error::data(error.to_string()),
        _ => Error::fatal(error.to_string()),
    }
}

/// The decompressed content of a file.
pub(crate) struct Input {
    /// The first chunk, which callers inspect to recognize the format.
    pub(crate) start: Vec<u8>,
    rest: Box<dyn Read + Send>,
}

impl Input {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        connect::path_policy::check(path)?;
        Self::of(File::open(path).map_err(read_failed)?, path)
    }

    /// Reads the first chunk of a file. The extension of `name` selects the compression.
    pub(crate) fn of(file: File, name: &Path) -> Result<Self> {
        let mut rest: Box<dyn Read + Send> = match name.extension().and_then(|extension| extension.to_str()) {
            Some("gz" | "GZ") => Box::new(flate2::read::MultiGzDecoder::new(file)),
            Some(other @ ("bz2" | "lz4" | "snappy" | "z" | "zip" | "zst")) => {
                return Err(Error::data(format!(".{other} files cannot be decompressed; use gzip")));
            }
            _ => Box::new(file),
        };

        let mut start = Vec::new();
        (&mut rest).take(CHUNK).read_to_end(&mut start).map_err(read_failed)?;
        Ok(Self { start, rest })
    }

    pub(crate) fn bytes(self) -> Box<dyn BufRead + Send> {
        Box::new(Cursor::new(self.start).chain(io::BufReader::new(self.rest)))
    }

    pub(crate) fn whole(mut self) -> Result<Vec<u8>> {
        self.rest.take(WHOLE_MAX).read_to_end(&mut self.start).map_err(read_failed)?;
        if self.start.len() as u64 > WHOLE_MAX {
            Err(Error::data(format!("the file is larger than {} MiB", WHOLE_MAX >> 20)))
        } else {
            Ok(self.start)
        }
    }

    /// Decodes the input as `encoding`, or else as UTF-8. A byte order mark overrides both. Errors name the `setting` for the encoding.
    pub(crate) fn text(self, encoding: Option<&'static Encoding>, setting: Option<&str>) -> Result<Text> {
        let hint = setting.map(|name| format!(", or name its encoding in {name}")).unwrap_or_default();
        let mut text = Text {
            bytes: Box::new(Cursor::new(self.start).chain(self.rest)),
            decoder: Some(encoding.unwrap_or(UTF_8).new_decoder()),
            buffer: String::new(),
            consumed: 0,
            hint: hint.into(),
            lines: LineCounter::default(),
        };

        if text.fill_buf().map_err(read_failed)?.contains(&0) {
            return Err(Error::data(format!(
                "the file is not text, or is UTF-16 without a byte order mark; save it as UTF-8{}",
                text.hint
            )));
        }
        Ok(text)
    }
}

/// The content of a file, decoded to UTF-8 one chunk at a time.
pub(crate) struct Text {
    bytes: Box<dyn Read + Send>,
    /// The decoder, or `None` once the input has ended.
    decoder: Option<Decoder>,
    buffer: String,
    consumed: usize,
    /// The advice at the end of the message about a wrong encoding.
    hint: Box<str>,
    /// Counts the lines that are decoded, for the message about a wrong encoding.
    lines: LineCounter,
}

impl Text {
    /// The unread part of the current chunk.
    pub(crate) fn sample(&self) -> &str {
        self.buffer.get(self.consumed..).unwrap_or_default()
    }

    pub(crate) fn peek(&mut self) -> Result<Option<u8>> {
        Ok(self.fill_buf().map_err(read_failed)?.first().copied())
    }

    pub(crate) fn byte(&mut self) -> Result<Option<u8>> {
        Ok(self.peek()?.inspect(|_| self.consumed += 1))
    }

    /// Consumes the next byte if it equals `byte`, and returns whether it did.
    pub(crate) fn skip(&mut self, byte: u8) -> Result<bool> {
        let is_next = self.peek()? == Some(byte);
        self.consumed += usize::from(is_next);
        Ok(is_next)
    }

    /// The next line without its LF, CRLF or CR.
    pub(crate) fn line(&mut self) -> Result<Option<String>> {
        let mut line = Vec::new();
        while self.peek()?.is_some() {
            let chunk = &self.buffer.as_bytes()[self.consumed..];
            let length = memchr::memchr2(b'\n', b'\r', chunk).unwrap_or(chunk.len());
            line.extend_from_slice(&chunk[..length]);
            self.consumed += length;
            if line.len() > ROW_MAX {
                return Err(Error::data(format!("a line is longer than {} MiB", ROW_MAX >> 20)));
            }

            // The operator `|` does not short-circuit, so both bytes of CRLF are consumed.
            if self.skip(b'\r')? | self.skip(b'\n')? {
                return Ok(Some(String::from_utf8_lossy(&line).into_owned()));
            }
        }
        Ok((!line.is_empty()).then(|| String::from_utf8_lossy(&line).into_owned()))
    }
}

impl BufRead for Text {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.buffer.len()
            && let Some(decoder) = &mut self.decoder
        {
            let mut bytes = Vec::new();
            let is_last = (&mut self.bytes).take(CHUNK).read_to_end(&mut bytes)? == 0;
            (self.buffer, self.consumed) = (String::with_capacity(3 * bytes.len() + 16), 0);

            let (result, _) = decoder.decode_to_string_without_replacement(&bytes, &mut self.buffer, is_last);
            self.lines.add(&self.buffer);
            if result != DecoderResult::InputEmpty {
                let invalid = InvalidText { encoding: decoder.encoding(), line: self.lines.line() };
                return Err(io::Error::new(ErrorKind::InvalidData, format!("{invalid}{}", self.hint)));
            }
            self.decoder.take_if(|_| is_last);
        }
        Ok(&self.buffer.as_bytes()[self.consumed..])
    }

    fn consume(&mut self, count: usize) {
        self.consumed += count;
    }
}

impl Read for Text {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(target)?;
        self.consume(count);
        Ok(count)
    }
}
