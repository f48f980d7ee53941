//! Captures the warnings and errors of the current thread, which runs all tasks of a `tokio::test`.

use std::cell::RefCell;
use std::io::Write;
use std::sync::Once;

thread_local! {
    static TEXT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

struct ThreadWriter;

impl Write for ThreadWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        TEXT.with_borrow_mut(|text| text.write(bytes))
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Starts capturing, and discards what was captured before.
pub(crate) fn capture() {
    static INSTALL: Once = Once::new();
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false);
    INSTALL.call_once(|| subscriber.with_writer(|| ThreadWriter).init());
    TEXT.take();
}

/// Returns the captured lines that contain `text`.
pub(crate) fn lines_with(text: &str) -> Vec<String> {
    let all = TEXT.with_borrow(|all| String::from_utf8_lossy(all).into_owned());
    all.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
}
