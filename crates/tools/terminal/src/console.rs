//! Where a tool reads and writes: the process's streams, or a test's.

use std::fmt;
use std::io::{self, BufRead, BufWriter, IsTerminal, Write};

use crate::lines::Lines;
use crate::time;

/// Input, output, and the place for everything that is not data.
pub struct Console {
    input: Lines,
    output: Box<dyn Write + Send>,
    errors: Box<dyn Write + Send>,
    /// Whether a person watches: then there may be prompts and progress bars.
    interactive: bool,
    /// Nobody reads the output any more.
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

    /// Any streams; nobody is taken to watch them.
    pub fn new(
        input: impl BufRead + Send + 'static,
        output: impl Write + Send + 'static,
        errors: impl Write + Send + 'static,
    ) -> Self {
        let (input, output, errors) = (Lines::new(Box::new(input)), Box::new(output), Box::new(errors));
        Self { input, output, errors, interactive: false, closed: false }
    }

    /// A line of data.
    pub fn line(&mut self, text: fmt::Arguments<'_>) {
        let written = self.output.write_fmt(text).and_then(|()| self.output.write_all(b"\n"));
        self.closed |= written.is_err();
    }

    /// Data as it is.
    pub fn data(&mut self, bytes: &[u8]) {
        self.closed |= self.output.write_all(bytes).is_err();
    }

    /// Whether nobody reads the output any more, as after `… | head -1`.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Gives on what is buffered.
    pub fn flush(&mut self) {
        self.closed |= self.output.flush().is_err();
    }

    /// A line that is not data.
    pub fn error(&mut self, text: fmt::Arguments<'_>) {
        // Where even this fails there is nobody left to tell.
        let _ = self.errors.write_fmt(text).and_then(|()| self.errors.write_all(b"\n"));
    }

    /// A line that is not data, as Java's tools log it: with the time, and who says it.
    pub fn log(&mut self, level: &str, who: &str, text: fmt::Arguments<'_>) {
        let time = time::format(time::now_ms(), "yyyy-MM-dd HH:mm:ss,SSS");
        self.error(format_args!("[{time}] {level} {text} ({who})"));
    }

    /// Text without a line's end, for a person.
    pub fn prompt(&mut self, text: &str) {
        if self.interactive {
            self.data(text.as_bytes());
            self.flush();
        }
    }

    /// The next line of input without its end; nothing at the end of input. Bytes need not be UTF-8.
    pub fn read_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.input.next()
    }
}
