//! Progress bars, which are drawn only on a terminal.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// A bar over `total` steps on standard error; drawn only when both standard output and standard error are terminals.
pub fn bar(total: u64, what: &'static str) -> ProgressBar {
    styled(total, "{msg} [{bar:40}] {human_pos} of {human_len}, {per_sec}, {eta} left").with_message(what)
}

/// Like [`bar`], over `total` bytes.
pub fn byte_bar(total: u64) -> ProgressBar {
    styled(total, "{msg} [{bar:30}] {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left")
}

/// Formats a size with a binary unit, such as `1.50 MiB`.
pub fn format_bytes(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}

fn styled(total: u64, style: &str) -> ProgressBar {
    let watched = std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
    let target = if watched { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let bar = ProgressBar::with_draw_target(Some(total), target);
    if let Ok(style) = ProgressStyle::with_template(style) {
        bar.set_style(style.progress_chars("=> "));
    }
    if watched {
        bar.enable_steady_tick(Duration::from_millis(200));
    }
    bar
}
