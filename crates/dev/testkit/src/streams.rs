//! Captures what a command writes.

use std::io::Write;
use std::sync::{Arc, Mutex};

/// The result of a command.
#[derive(Debug)]
pub struct Ran {
    /// The exit code.
    pub code: u8,
    /// Standard output.
    pub output: String,
    /// Standard error.
    pub errors: String,
}

impl Ran {
    /// Runs a command that takes its standard output and standard error, and returns an exit code.
    pub fn capture(command: impl FnOnce(Captured, Captured) -> u8) -> Self {
        let (output, errors) = (Captured::default(), Captured::default());
        let code = command(output.clone(), errors.clone());
        Self { code, output: output.text(), errors: errors.text() }
    }
}

/// An output stream in memory.
#[derive(Clone, Debug, Default)]
pub struct Captured(Arc<Mutex<Vec<u8>>>);

impl Captured {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned()
    }
}

impl Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
