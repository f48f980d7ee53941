//! Turns lines into records while more may follow. The start of the input decides its form.

use client::Record;

use super::import::{Form, Import};
use super::indented::IndentedJson;
use super::{FILE_MAX, Item};
use crate::records::{Destination, Format};
use crate::{Error, Result};

#[derive(Default)]
enum Framing {
    #[default]
    Undecided,
    Lines,
    Json(IndentedJson),
}

/// An input that need not end, such as a pipe.
#[derive(Default)]
pub struct Stream {
    key_field: Option<String>,
    framing: Framing,
    /// The import, which is created when the first item shows the input's form.
    import: Option<Import>,
    /// The lines of an export, held until the input ends, because its schemas are registered in the order of their
    /// ids.
    held: Vec<Item>,
    held_bytes: usize,
}

impl Stream {
    /// Creates a stream whose keys are in this field of its values.
    pub fn new(key_field: Option<String>) -> Self {
        Self { key_field, ..Self::default() }
    }

    /// Returns the records that these lines complete. `is_last` says that the input ends with these lines.
    ///
    /// # Errors
    /// The first line that cannot be written, with its number.
    pub fn records(
        &mut self,
        destination: &mut Destination<'_>,
        lines: Vec<Item>,
        is_last: bool,
    ) -> Result<Vec<Record>> {
        let items = self.items(destination, lines, is_last)?;
        if self.import.is_none()
            && let Some((_, first)) = items.first()
        {
            // If the user has chosen an encoding for values (`choices[1]`), each item is only a value, and never a
            // whole record.
            let form = if destination.options.choices[1].is_open() {
                Form::of(first, self.key_field.is_some(), destination)
            } else {
                Form::Value
            };
            self.import = Some(Import::new(form, self.key_field.take(), "line".to_owned()));
        }

        let Some(import) = &mut self.import else { return Ok(Vec::new()) };
        if import.form != Form::Export {
            return import.records(destination, &items);
        }

        // An export is held until the input ends, because its schemas must all be known before they are registered.
        self.held_bytes += items.iter().map(|(_, item)| item.len()).sum::<usize>();
        check_size(self.held_bytes)?;
        self.held.extend(items);
        if is_last {
            return import.records(destination, &std::mem::take(&mut self.held));
        }
        destination.note("The input is an export, which is written when it ends.");
        Ok(Vec::new())
    }

    fn items(
        &mut self,
        destination: &mut Destination<'_>,
        lines: Vec<Item>,
        is_last: bool,
    ) -> Result<Vec<Item>> {
        if matches!(self.framing, Framing::Undecided)
            && let Some((_, first)) = lines.first()
        {
            let is_json =
                destination.options.choices[1].format != Format::Text && IndentedJson::begins_with(first);
            self.framing = if is_json { Framing::Json(IndentedJson::default()) } else { Framing::Lines };
        }
        let Framing::Json(json) = &mut self.framing else { return Ok(lines) };
        let items = json.push(lines, is_last);
        check_size(json.pending_bytes)?;
        if let Some(number) = json.invalid_from {
            destination
                .note(format!("From line {number} the input is not valid JSON, so each line is a record."));
        }
        Ok(items)
    }
}

fn check_size(bytes: usize) -> Result<()> {
    if bytes > FILE_MAX {
        return Err(Error::invalid(format!("The input is larger than {} MiB; split it.", FILE_MAX >> 20)));
    }
    Ok(())
}
