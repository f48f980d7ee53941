//! Validates JSON against a JSON Schema, from draft 4 to 2020-12, with the `jsonschema` crate.
//!
//! A `$ref` resolves only within the schema and its references in the schema registry: no file or URL is
//! read. `format`, `contentEncoding` and `contentMediaType` are annotations in every draft.

mod checkpoints;
mod cost;
mod documents;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use jsonschema::error::ValidationErrorKind;
use jsonschema::paths::Location;
use jsonschema::{Keyword, Registry, ValidationError};
use serde_json::{Map, Value as Json, json};

use crate::codec::{CodecError, SchemaError};
use crate::regex::Regex;

thread_local! {
    /// Whether a `pattern` of the current validation has exceeded its backtracking limit, which makes the verdict
    /// meaningless.
    static HAS_PATTERN_FAILED: Cell<bool> = const { Cell::new(false) };
}

/// A compiled schema.
pub struct Validator {
    compiled: jsonschema::Validator,
    graph: cost::SchemaGraph,
    interruptible: Option<Interruptible>,
}

/// A copy of the validator whose schema has checkpoints. The copy gives the same verdicts, but is not used for error
/// messages, because those would quote the checkpoints.
struct Interruptible {
    compiled: jsonschema::Validator,
    name_patterns: Vec<Regex>,
}

type CompileError = Box<dyn std::error::Error>;

fn build(registry: &Registry<'_>) -> Result<jsonschema::Validator, CompileError> {
    let options = jsonschema::options()
        .offline()
        .with_registry(registry)
        .should_validate_formats(false)
        .with_keyword("pattern", JavaPattern::compile)
        .with_keyword(checkpoints::KEYWORD, checkpoints::Checkpoint::compile);
    Ok(options.build(&json!({"$ref": documents::ROOT})).map_err(|error| error.to_string())?)
}

impl Interruptible {
    fn compile(root: &Json, named: &BTreeMap<String, Json>) -> Result<Self, CompileError> {
        let mut documents = documents::normalize(root, named);
        let mut name_patterns = BTreeSet::new();
        documents.iter_mut().for_each(|(_, document)| checkpoints::insert(document, &mut name_patterns));
        let compiled = build(&Registry::new().extend(documents)?.prepare()?)?;
        Ok(Self {
            compiled,
            name_patterns: name_patterns.iter().filter_map(|text| Regex::new(text).ok()).collect(),
        })
    }

    fn is_valid(&self, value: &Json) -> bool {
        if !self.name_patterns.is_empty() {
            checkpoints::rehearse_name_patterns(&self.name_patterns, value);
        }
        self.compiled.is_valid(value)
    }
}

impl Validator {
    /// Compiles a schema. `named` holds the referenced documents by their reference names.
    pub fn new(root: &Json, named: &BTreeMap<String, Json>) -> Result<Self, SchemaError> {
        Self::compile(root, named)
            .map_err(|why| SchemaError::new(format!("the schema cannot be checked: {why}")))
    }

    /// Like [`Self::new`], for validations that [`crate::interruption`] can end at any point.
    pub fn interruptible(root: &Json, named: &BTreeMap<String, Json>) -> Result<Self, SchemaError> {
        let plain = Self::new(root, named)?;
        // Compiling with checkpoints fails only if a `$ref` points at a map of schemas as if the map were a schema.
        Ok(Self { interruptible: Interruptible::compile(root, named).ok(), ..plain })
    }

    fn compile(root: &Json, named: &BTreeMap<String, Json>) -> Result<Self, CompileError> {
        let documents = documents::normalize(root, named);
        for (_, document) in &documents {
            jsonschema::meta::validate(document).map_err(|error| describe(&error, excerpt))?;
        }
        let registry = Registry::new().extend(documents)?.prepare()?;
        let graph = cost::SchemaGraph::new(&registry, documents::ROOT)?;
        Ok(Self { compiled: build(&registry)?, graph, interruptible: None })
    }

    /// Returns the first violation, prefixed with the JSON pointer of the failing value.
    pub(crate) fn validate(&self, value: &Json) -> Result<(), CodecError> {
        self.first_violation(value, excerpt)
    }

    /// Returns the first violation without quoting the value, for callers who may not read the value.
    pub fn validate_masked(&self, value: &Json) -> Result<(), CodecError> {
        self.first_violation(value, |_| "the value".to_owned())
    }

    fn first_violation(&self, value: &Json, show: fn(&Json) -> String) -> Result<(), CodecError> {
        if !self.graph.fits_stack(value) {
            return Err(CodecError::new(format!("the schema cannot be checked: {}", cost::TOO_DEEP)));
        }

        HAS_PATTERN_FAILED.set(false);
        let is_valid = match &self.interruptible {
            Some(interruptible) => interruptible.is_valid(value),
            None => self.compiled.is_valid(value),
        };
        if HAS_PATTERN_FAILED.get() {
            return Err(CodecError::new(
                "#: a pattern could not be evaluated, because it backtracks too often",
            ));
        }
        if is_valid {
            return Ok(());
        }

        if !self.graph.can_explain(value) {
            return Err(CodecError::new(format!("#: {} does not match the schema", show(value))));
        }
        self.compiled.validate(value).map_err(|error| CodecError::new(describe(&error, show)))
    }
}

fn excerpt(value: &Json) -> String {
    format!("{:.60}", value.to_string())
}

/// Formats an error with its path, and with what `show` returns for the value.
fn describe(error: &ValidationError<'_>, show: fn(&Json) -> String) -> String {
    let path = error.instance_path();
    let value = show(error.instance());
    match error.kind() {
        ValidationErrorKind::Custom { message, .. } => format!("#{path}: {value} {message}"),
        _ => format!("#{path}: {}", error.masked_with(value)),
    }
}

/// The `pattern` keyword with Java's syntax, which Confluent's serializers use, and bounded backtracking.
struct JavaPattern {
    text: String,
    regex: Regex,
}

impl JavaPattern {
    fn compile<'a>(
        _: &'a Map<String, Json>,
        pattern: &'a Json,
        _: Location,
    ) -> Result<Box<dyn for<'i> Keyword<'i>>, ValidationError<'a>> {
        let text = pattern.as_str().ok_or_else(|| ValidationError::custom("a pattern must be a string"))?;
        let regex = Regex::new(text).map_err(|error| ValidationError::custom(error.to_string()))?;
        Ok(Box::new(Self { text: text.to_owned(), regex }))
    }
}

impl<'i> Keyword<'i> for JavaPattern {
    fn validate(&self, value: &'i Json) -> Result<(), ValidationError<'i>> {
        if self.is_valid(value) {
            return Ok(());
        }
        Err(ValidationError::custom(format!("does not match {}", self.text)))
    }

    fn is_valid(&self, value: &'i Json) -> bool {
        let Some(text) = value.as_str().filter(|_| !HAS_PATTERN_FAILED.get()) else { return true };
        self.regex.try_match(text).unwrap_or_else(|_| {
            HAS_PATTERN_FAILED.set(true);
            false
        })
    }
}
