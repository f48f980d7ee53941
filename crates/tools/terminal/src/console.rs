//! Where a tool reads and writes: the process's streams, or a test's.

use std::fmt;
use std::io::{self, BufRead, BufWriter, IsTerminal, Write};

use crate::lines::Lines;
use crate::time;

/// A tool's standard input, output and error.
pub struct Console {
    input: Lines,
    output: Box<dyn Write + Send>,
    errors: Box<dyn Write + Send>,
    /// Whether the streams are a terminal, which enables prompts and progress bars.
    interactive: bool,
    /// Whether a write to the output has failed, as on a broken pipe.
    closed: bool,
}

impl Console {
    /// The process's own streams. Output is buffered unless it is a terminal.
    pub fn standard() -> Self {
        let stdout = io::stdout();
        let terminal = stdout.is_terminal();
        let output: Box<dyn Write + Send> =
            if terminal { Box::new(stdout) } else { Box::new(BufWriter::with_capacity(1 << 16, stdout)) };
        Self {
            input: Lines::new(Box::new(io::BufReader::with_capacity(1 << 16, io::stdin()))),
            output,
            errors: Box::new(io::stderr()),
            interactive: terminal && io::stdin().is_terminal(),
            closed: false,
        }
    }

    /// Wraps the given streams, as non-interactive.
    pub fn new(
        input: impl BufRead + Send + 'static,
        output: impl Write + Send + 'static,
        errors: impl Write + Send + 'static,
    ) -> Self {
        let (input, output, errors) = (Lines::new(Box::new(input)), Box::new(output), Box::new(errors));
        Self { input, output, errors, interactive: false, closed: false }
    }

    /// Writes a line to standard output.
    pub fn line(&mut self, text: fmt::Arguments<'_>) {
        let written = self.output.write_fmt(text).and_then(|()| self.output.write_all(b"\n"));
        self.closed |= written.is_err();
    }

    /// Writes raw bytes to standard output.
    pub fn data(&mut self, bytes: &[u8]) {
        self.closed |= self.output.write_all(bytes).is_err();
    }

    /// Whether standard output is closed, as after `… | head -1`.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Flushes standard output.
    pub fn flush(&mut self) {
        self.closed |= self.output.flush().is_err();
    }

    /// Writes a line to standard error.
    pub fn error(&mut self, text: fmt::Arguments<'_>) {
        // A failure to write to standard error cannot be reported.
        let _ = self.errors.write_fmt(text).and_then(|()| self.errors.write_all(b"\n"));
    }

    /// Writes a log line to standard error as Kafka's tools do: time, level, text and logger name.
    pub fn log(&mut self, level: &str, logger: &str, text: fmt::Arguments<'_>) {
        let time = time::format(time::now_ms(), "yyyy-MM-dd HH:mm:ss,SSS");
        self.error(format_args!("[{time}] {level} {text} ({logger})"));
    }

    /// Writes a prompt without a newline, if the console is interactive.
    pub fn prompt(&mut self, text: &str) {
        if self.interactive {
            self.data(text.as_bytes());
            self.flush();
        }
    }

    /// Returns the next input line without its terminator, or `None` at EOF. The line need not be UTF-8.
    pub fn read_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.input.next()
    }
}
