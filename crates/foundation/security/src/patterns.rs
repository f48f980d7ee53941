//! Regular expressions in settings.

use fancy_regex::Regex;

use crate::{Result, misconfigured};

pub(crate) fn compile(pattern: &str) -> Result<Regex> {
    Regex::new(pattern)
        .map_err(|error| misconfigured(format!("invalid regular expression {pattern}: {error}")))
}

/// Compiles a pattern that must match a whole text.
pub(crate) fn whole(pattern: &str) -> Result<Regex> {
    compile(&format!("^(?:{pattern})$"))
}
