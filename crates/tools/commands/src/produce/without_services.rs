//! Refuses `ottla produce --file` in a build without the feature `services`.

use clap::Args;
use client::Record;
use operations::records::Destination;
use operations::{Result, needs_services};

#[derive(Args)]
pub(super) struct FileFlags {
    #[arg(short, long, hide = true)]
    file: Option<String>,
    #[arg(long, hide = true)]
    file_type: Option<String>,
    #[arg(long, hide = true)]
    sheet: Option<String>,
    #[arg(long, hide = true)]
    encoding: Option<String>,
    #[arg(long, hide = true)]
    key_field: Option<String>,
}

impl FileFlags {
    pub(super) fn records(&self, _: &mut Destination<'_>) -> Result<Option<Vec<Record>>> {
        let flags = [&self.file, &self.file_type, &self.sheet, &self.encoding, &self.key_field];
        if flags.iter().any(|flag| flag.is_some()) {
            Err(needs_services("ottla produce --file"))
        } else {
            Ok(None)
        }
    }
}
