//! Generates text that matches a user's regular expression.
//!
//! `rand_regex` does the generating. This module adapts a pattern to it, so that the text is readable, has
//! the length that the schema asks for, and cannot exhaust the memory.

use connect::{Error, Result};
use rand::SeedableRng;
use rand::distr::Distribution;
use rand::rngs::Xoshiro256PlusPlus;
use regex_syntax::ast::{
    self, AssertionKind, Ast, ClassPerl, ClassPerlKind, ClassSetItem, RepetitionKind, Span,
};
use regex_syntax::hir::{Hir, HirKind, Repetition};

/// The limit for the number of characters in a generated text.
const LENGTH_MAX: u64 = 1 << 24;

/// How often `*` and `+` repeat at most, and by how much `{n,}` exceeds `n` at most.
const REPEATS_MAX: u32 = 5;

/// A parsed pattern, whose length can still be adjusted.
pub(super) struct TextPattern {
    /// The parts of the pattern's outermost sequence.
    parts: Vec<Hir>,
}

impl TextPattern {
    pub(super) fn parse(pattern: &str) -> Result<Self> {
        let parsed = ast::parse::Parser::new().parse(pattern).map_err(|_| invalid_pattern(pattern))?;
        let rewritten = ast::visit(&parsed, Rewriter { pattern, copied: 0, output: String::new() })?;
        let hir = regex_syntax::parse(&rewritten).map_err(|_| invalid_pattern(pattern))?;

        let parts = match hir.kind() {
            HirKind::Concat(parts) => parts.clone(),
            _ => vec![hir],
        };
        Ok(Self { parts })
    }

    /// Aims at a length in `min..end`, by changing the counts of the outermost repetition that varies most.
    /// A pattern without such a repetition stays as it is.
    pub(super) fn fit_length(&mut self, min: u64, end: u64) {
        let counts: Vec<(u64, u64)> = self.parts.iter().map(count_range).collect();
        let shortest: u64 = counts.iter().map(|(least, _)| least).sum();
        let longest: u64 = counts.iter().map(|(_, most)| most).sum();

        let most_variable = (self.parts.iter_mut().zip(counts))
            .filter(|(_, (least, most))| most > least)
            .max_by_key(|(_, (least, most))| most - least);
        let Some((part, (least, most))) = most_variable else { return };
        let HirKind::Repetition(repetition) = part.kind() else { return };

        // The repetition supplies what the other parts leave of the length. `compile` refuses a huge count.
        let new_least = min.saturating_sub(shortest - least);
        let new_most = end.saturating_sub(1 + longest - most).max(new_least);
        let [min, max] = [new_least, new_most].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        *part = Hir::repetition(Repetition { min, max: Some(max), ..repetition.clone() });
    }

    /// Returns the generator of texts that match the pattern, between a literal prefix and suffix.
    pub(super) fn compile(self, prefix: &str, suffix: &str) -> Result<TextGenerator> {
        // The size is checked first, because `rand_regex` writes out repeated literals while it compiles.
        let body = Hir::concat(self.parts);
        if expanded_size(&body) > LENGTH_MAX {
            return Err(Error::config("a string may have 16 million characters"));
        }

        let framed =
            Hir::concat(vec![Hir::literal(prefix.as_bytes()), body, Hir::literal(suffix.as_bytes())]);
        let regex = rand_regex::Regex::with_hir(framed, REPEATS_MAX)
            .map_err(|error| Error::config(format!("the pattern cannot generate text: {error}")))?;
        Ok(TextGenerator(regex))
    }
}

/// A compiled pattern.
pub(super) struct TextGenerator(rand_regex::Regex);

impl TextGenerator {
    /// Generates a text. The same seed gives the same text on every platform.
    pub(super) fn generate(&self, seed: u64) -> String {
        // Sampling a `String` panics on invalid UTF-8, which only the refused flag `(?-u)` could produce.
        self.0.sample(&mut Xoshiro256PlusPlus::seed_from_u64(seed))
    }
}

fn invalid_pattern(pattern: &str) -> Error {
    Error::config(format!(
        "{pattern}: a pattern has characters, sets such as [a-z] or \\d, groups with |, and after each {{2}}, {{1,3}}, ?, + or *"
    ))
}

/// The fewest and the most items that a part generates. An item is a character or a group.
fn count_range(part: &Hir) -> (u64, u64) {
    match part.kind() {
        HirKind::Repetition(Repetition { min, max, .. }) => {
            let least = u64::from(*min);
            (least, max.map_or(least + u64::from(REPEATS_MAX), u64::from))
        }
        HirKind::Literal(literal) => {
            let characters = String::from_utf8_lossy(&literal.0).chars().count() as u64;
            (characters, characters)
        }
        _ => (1, 1),
    }
}

/// The number of characters in a pattern if every repetition is written out. This bounds the length of a
/// text, the work to generate it, and the memory of the compiled pattern, which holds all alternatives.
fn expanded_size(hir: &Hir) -> u64 {
    match hir.kind() {
        HirKind::Repetition(repetition) => count_range(hir).1.saturating_mul(expanded_size(&repetition.sub)),
        HirKind::Capture(capture) => expanded_size(&capture.sub),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(expanded_size).fold(0, u64::saturating_add)
        }
        _ => count_range(hir).1,
    }
}

/// Copies a pattern, and replaces what `rand_regex` would refuse or would fill with arbitrary Unicode.
/// Characters that the pattern names itself, as in `[äöü]`, stay.
struct Rewriter<'a> {
    pattern: &'a str,
    /// The number of bytes of `pattern` that have been copied or replaced.
    copied: usize,
    output: String,
}

/// Opens a class that intersects printable ASCII with what follows, up to a `]`.
const PRINTABLE_ASCII_AND: &str = "[ -~&&";

impl Rewriter<'_> {
    /// Copies the pattern up to `span`, and writes `text` in place of `span`. Calls go from left to right.
    fn replace(&mut self, span: Span, text: &str) {
        self.output.push_str(self.pattern.get(self.copied..span.start.offset).unwrap_or_default());
        self.output.push_str(text);
        self.copied = span.end.offset;
    }

    fn restrict_to_printable_ascii(&mut self, class: Span) {
        self.replace(Span::splat(class.start), PRINTABLE_ASCII_AND);
        self.replace(Span::splat(class.end), "]");
    }

    /// Replaces `\d`, `\w` or `\s`, or restricts its negation.
    fn replace_perl_class(&mut self, class: &ClassPerl) {
        match class.kind {
            _ if class.negated => self.restrict_to_printable_ascii(class.span),
            ClassPerlKind::Digit => self.replace(class.span, "[0-9]"),
            ClassPerlKind::Word => self.replace(class.span, "[a-zA-Z0-9]"),
            ClassPerlKind::Space => self.replace(class.span, "[ ]"),
        }
    }
}

impl ast::Visitor for Rewriter<'_> {
    type Output = String;
    type Err = Error;

    fn visit_pre(&mut self, node: &Ast) -> Result<()> {
        match node {
            // Flags are refused, because they would change the meaning of the replacements.
            Ast::Flags(_) => return Err(invalid_pattern(self.pattern)),
            Ast::Group(group) if group.flags().is_some_and(|flags| !flags.items.is_empty()) => {
                return Err(invalid_pattern(self.pattern));
            }
            Ast::Assertion(assertion) => match assertion.kind {
                AssertionKind::StartLine | AssertionKind::EndLine => self.replace(assertion.span, "(?:)"),
                // In Java's patterns, `\<` and `\>` are escaped characters, and not word boundaries.
                AssertionKind::WordBoundaryStartAngle => self.replace(assertion.span, "<"),
                AssertionKind::WordBoundaryEndAngle => self.replace(assertion.span, ">"),
                _ => return Err(invalid_pattern(self.pattern)),
            },
            Ast::Dot(span) => self.replace(**span, "[a-z]"),
            Ast::ClassPerl(class) => self.replace_perl_class(class),
            Ast::ClassUnicode(class) => self.restrict_to_printable_ascii(class.span),
            Ast::ClassBracketed(class) if class.negated => {
                self.replace(Span::splat(class.span.start), PRINTABLE_ASCII_AND);
            }
            _ => {}
        }
        Ok(())
    }

    fn visit_post(&mut self, node: &Ast) -> Result<()> {
        match node {
            Ast::ClassBracketed(class) if class.negated => self.replace(Span::splat(class.span.end), "]"),
            // `rand_regex` would take `+` as `{1,}`, which repeats once more than `*`.
            Ast::Repetition(repetition) if repetition.op.kind == RepetitionKind::OneOrMore => {
                self.replace(repetition.op.span, &format!("{{1,{REPEATS_MAX}}}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<()> {
        match item {
            ClassSetItem::Perl(class) => self.replace_perl_class(class),
            ClassSetItem::Unicode(class) => self.restrict_to_printable_ascii(class.span),
            ClassSetItem::Ascii(class) => self.restrict_to_printable_ascii(class.span),
            ClassSetItem::Bracketed(class) if class.negated => {
                self.replace(Span::splat(class.span.start), PRINTABLE_ASCII_AND);
            }
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_post(&mut self, item: &ClassSetItem) -> Result<()> {
        if let ClassSetItem::Bracketed(class) = item
            && class.negated
        {
            self.replace(Span::splat(class.span.end), "]");
        }
        Ok(())
    }

    fn finish(mut self) -> Result<String> {
        self.output.push_str(self.pattern.get(self.copied..).unwrap_or_default());
        Ok(self.output)
    }
}
