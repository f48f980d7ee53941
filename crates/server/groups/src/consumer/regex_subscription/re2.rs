//! Regular expressions in RE2 syntax, for matching topic names.
//!
//! Topic names are ASCII, so every single-character atom is a subset of 128 characters. The parser translates
//! the expression into explicit sets for the `regex` crate, whose own syntax differs in places: `[a[b]]`,
//! `a{`, `(?x)`. Error messages are RE2/J's, because clients see them.

use regex::bytes::{Regex, RegexBuilder};

/// The largest repeat count.
const REPEATS_MAX: u32 = 1000;

/// The longest expression, in bytes: room for a thousand names.
const LEN_MAX: usize = 1 << 16;

const TOO_LARGE: &str = "expression is too large";

/// Compiles an expression that matches whole names.
///
/// # Errors
/// The reason why the expression is invalid.
pub(super) fn compile(expression: &str) -> Result<Regex, &'static str> {
    if expression.len() > LEN_MAX {
        return Err(TOO_LARGE);
    }
    let mut parser = Parser::new(expression);
    parser.read()?;
    let whole = format!(r"\A(?:{})\z", parser.output);
    // Only limits can still fail: the nesting depth, and the compiled size of nested repetitions.
    RegexBuilder::new(&whole).unicode(false).build().map_err(|_| TOO_LARGE)
}

/// Parses an expression without compiling it, so no size limit applies.
pub(super) fn check(expression: &str) -> Result<(), &'static str> {
    Parser::new(expression).read()
}

/// A set of ASCII characters, one bit each.
#[derive(Clone, Copy, PartialEq, Eq)]
struct AsciiSet(u128);

impl AsciiSet {
    const NONE: Self = Self(0);

    fn of(is_in: impl Fn(u8) -> bool) -> Self {
        Self((0..128u8).filter(|character| is_in(*character)).fold(0, |set, character| set | 1 << character))
    }

    /// Returns the ASCII part of an inclusive range of code points, which may include surrogates.
    fn range(first: u32, last: u32) -> Self {
        Self::of(|character| (first..=last).contains(&u32::from(character)))
    }

    fn one(character: impl Into<u32>) -> Self {
        let character = character.into();
        Self::range(character, character)
    }

    fn has(self, character: u8) -> bool {
        self.0 >> character & 1 == 1
    }

    fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    fn negated_if(self, is_negated: bool) -> Self {
        if is_negated { Self(!self.0) } else { self }
    }

    /// Returns the set with both cases of each of its letters.
    fn ignore_case(self) -> Self {
        Self::of(|character| {
            self.has(character.to_ascii_lowercase()) || self.has(character.to_ascii_uppercase())
        })
    }

    /// Appends the set as a character class of the `regex` crate.
    fn write(self, out: &mut String) {
        if self == Self::NONE {
            // The `regex` crate has no empty class, but the intersection of two distinct letters is empty.
            return out.push_str("[a&&b]");
        }
        out.push('[');
        for character in (0..128u8).filter(|character| self.has(*character)) {
            out.push_str(&format!(r"\x{character:02x}"));
        }
        out.push(']');
    }
}

/// Returns the POSIX class `[:name:]`.
fn posix(name: &str) -> Option<AsciiSet> {
    let (is_negated, name) = match name.strip_prefix('^') {
        Some(name) => (true, name),
        None => (false, name),
    };
    let is_in: fn(u8) -> bool = match name {
        "alnum" => |c| c.is_ascii_alphanumeric(),
        "alpha" => |c| c.is_ascii_alphabetic(),
        "ascii" => |_| true,
        "blank" => |c| matches!(c, b' ' | b'\t'),
        "cntrl" => |c| c.is_ascii_control(),
        "digit" => |c| c.is_ascii_digit(),
        "graph" => |c| c.is_ascii_graphic(),
        "lower" => |c| c.is_ascii_lowercase(),
        "print" => |c| c.is_ascii_graphic() || c == b' ',
        "punct" => |c| c.is_ascii_punctuation(),
        "space" => |c| matches!(c, b'\t'..=b'\r' | b' '),
        "upper" => |c| c.is_ascii_uppercase(),
        "word" => |c| c.is_ascii_alphanumeric() || c == b'_',
        "xdigit" => |c| c.is_ascii_hexdigit(),
        _ => return None,
    };
    Some(AsciiSet::of(is_in).negated_if(is_negated))
}

/// Returns a Perl class such as `\d`.
fn perl(letter: char) -> Option<AsciiSet> {
    let set = match letter.to_ascii_lowercase() {
        'd' => posix("digit")?,
        's' => AsciiSet::of(|c| matches!(c, b'\t' | b'\n' | b'\x0c' | b'\r' | b' ')),
        'w' => posix("word")?,
        _ => return None,
    };
    Some(set.negated_if(letter.is_ascii_uppercase()))
}

/// The general categories that RE2/J knows.
const CATEGORIES: &str =
    "C Cc Cf Co Cs L Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm So Z Zl Zp Zs";

/// The scripts that RE2/J knows.
const SCRIPTS: &str = "\
    Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese Buhid \
    Canadian_Aboriginal Carian Cham Cherokee Common Coptic Cuneiform Cypriot Cyrillic Deseret Devanagari \
    Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek Gujarati Gurmukhi Han Hangul Hanunoo \
    Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi Inscriptional_Parthian Javanese Kaithi \
    Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Latin Lepcha Limbu Linear_B Lisu Lycian Lydian Malayalam \
    Mandaic Meetei_Mayek Mongolian Myanmar New_Tai_Lue Nko Ogham Ol_Chiki Old_Italic Old_Persian \
    Old_South_Arabian Old_Turkic Oriya Osmanya Phags_Pa Phoenician Rejang Runic Samaritan Saurashtra Shavian \
    Sinhala Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Tamil Telugu Thaana Thai \
    Tibetan Tifinagh Ugaritic Unknown Vai Yi";

/// Returns the Unicode class `\p{name}`: a general category or a script.
fn unicode(name: &str) -> Option<AsciiSet> {
    let is_among = |names: &str| names.split(' ').any(|known| known == name);
    match name {
        "Any" => posix("ascii"),
        "Latin" => posix("alpha"),
        "Common" => posix("^alpha"),
        // `Cs` is the category of surrogates, which the `regex` crate has no name for.
        "Cs" => Some(AsciiSet::NONE),
        _ if is_among(CATEGORIES) => {
            let class = Regex::new(&format!(r"\p{{gc={name}}}")).ok()?;
            Some(AsciiSet::of(|character| class.is_match(&[character])))
        }
        _ => is_among(SCRIPTS).then_some(AsciiSet::NONE),
    }
}

/// Parses an expression from left to right and translates it for the `regex` crate.
struct Parser<'a> {
    /// The part of the expression that is not parsed yet.
    rest: &'a str,
    output: String,
    /// Whether matching is case-insensitive.
    ignore_case: bool,
    /// The case-insensitivity flag outside each open group.
    outer_ignore_case: Vec<bool>,
    /// The names of the capture groups so far.
    names: Vec<&'a str>,
    /// Whether the preceding element can take a repetition operator.
    has_operand: bool,
}

impl<'a> Parser<'a> {
    fn new(rest: &'a str) -> Self {
        Self {
            rest,
            output: String::new(),
            ignore_case: false,
            outer_ignore_case: Vec::new(),
            names: Vec::new(),
            has_operand: false,
        }
    }

    /// Parses the whole expression into `output`. The error is RE2/J's message.
    fn read(&mut self) -> Result<(), &'static str> {
        // Whether the previous element was a repetition operator, which must not be repeated itself, as in `a**`.
        let mut was_repeated = false;
        while let Some(next) = self.rest.chars().next() {
            let mut is_repeated = false;
            match next {
                '(' => self.open()?,
                ')' => self.close()?,
                '|' => {
                    self.skip(1);
                    self.output.push('|');
                    self.has_operand = false;
                }
                '^' | '$' => {
                    self.skip(1);
                    self.assertion(next);
                }
                '.' => {
                    self.skip(1);

                    // A dot matches every character except a newline.
                    self.write_set(AsciiSet::one('\n').negated_if(true));
                }
                '[' => self.class()?,
                '*' | '+' | '?' => {
                    self.skip(1);
                    self.repeat(&next.to_string(), was_repeated)?;
                    is_repeated = true;
                }
                '{' => {
                    match self.braces()? {
                        Some(braces) => self.repeat(&braces, was_repeated)?,
                        None => self.literal(),
                    }
                    // RE2/J rejects a repetition operator even after a literal brace.
                    is_repeated = true;
                }
                '\\' => self.escape()?,
                _ => self.literal(),
            }
            was_repeated = is_repeated;
        }

        // The stack has one entry for each group that is still open.
        if self.outer_ignore_case.is_empty() { Ok(()) } else { Err("missing closing )") }
    }

    fn skip(&mut self, bytes: usize) {
        self.rest = &self.rest[bytes..];
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.skip(next.len_utf8());
        Some(next)
    }

    fn write_set(&mut self, set: AsciiSet) {
        let set = if self.ignore_case { set.ignore_case() } else { set };
        set.write(&mut self.output);
        self.has_operand = true;
    }

    fn literal(&mut self) {
        if let Some(next) = self.next() {
            self.write_set(AsciiSet::one(next));
        }
    }

    fn assertion(&mut self, text: impl std::fmt::Display) {
        self.output.push_str(&format!("(?:{text})"));
        self.has_operand = true;
    }

    fn repeat(&mut self, operator: &str, was_repeated: bool) -> Result<(), &'static str> {
        // Greediness does not affect whether a whole name matches.
        if self.rest.starts_with('?') {
            self.skip(1);
        }
        if was_repeated {
            return Err("invalid nested repetition operator");
        }
        if !self.has_operand {
            return Err("missing argument to repetition operator");
        }
        self.output.push_str(operator);
        Ok(())
    }

    /// Parses `{2}`, `{2,}` or `{2,5}`. Returns `None` if the brace is a literal.
    fn braces(&mut self) -> Result<Option<String>, &'static str> {
        let Some((inside, _)) = self.rest[1..].split_once('}') else { return Ok(None) };
        let (least, most) = match inside.split_once(',') {
            None => (inside, Some(inside)),
            Some((least, "")) => (least, None),
            Some((least, most)) => (least, Some(most)),
        };
        let is_number = |text: &str| {
            text.bytes().all(|byte| byte.is_ascii_digit())
                && (text == "0" || !text.starts_with('0'))
                && !text.is_empty()
        };
        if !is_number(least) || !most.is_none_or(is_number) {
            return Ok(None);
        }

        let number = |text: &str| text.parse::<u32>().ok().filter(|number| *number <= REPEATS_MAX);
        let (from, to) = (number(least), most.map(number));
        if from.is_none() || to.is_some_and(|to| to < from) {
            return Err("invalid repeat count");
        }

        self.skip(inside.len() + 2);
        Ok(Some(format!("{{{inside}}}")))
    }

    /// Parses the start of a group: `(`, a named capture, or `(?` with flags.
    fn open(&mut self) -> Result<(), &'static str> {
        let named = self.rest.strip_prefix("(?P<").or_else(|| self.rest.strip_prefix("(?<"));
        if let Some(named) = named {
            let (name, rest) = named.split_once('>').ok_or("invalid named capture")?;
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            if name.is_empty() || !name.chars().all(is_name) {
                return Err("invalid named capture");
            }
            if self.names.contains(&name) {
                return Err("duplicate capture group name");
            }
            self.names.push(name);
            self.rest = rest;
            self.group(self.ignore_case);
        } else if self.rest.starts_with("(?") {
            self.skip(2);
            self.flags()?;
        } else {
            self.skip(1);
            self.group(self.ignore_case);
        }
        Ok(())
    }

    fn group(&mut self, ignore_case: bool) {
        self.outer_ignore_case.push(std::mem::replace(&mut self.ignore_case, ignore_case));
        self.output.push_str("(?:");
        self.has_operand = false;
    }

    /// Parses flags such as `i)` or `i-s:`. Only case-insensitivity matters for topic names.
    fn flags(&mut self) -> Result<(), &'static str> {
        const REFUSED: &str = "invalid or unsupported Perl syntax";
        let mut ignore_case = self.ignore_case;
        let mut is_off = false;
        // A `-` must be followed by at least one flag.
        let mut names_any = false;
        loop {
            match self.next().ok_or(REFUSED)? {
                'i' => {
                    ignore_case = !is_off;
                    names_any = true;
                }

                // The flags for multi-line mode, for a dot that matches newlines, and for ungreedy matching have no
                // effect.
                'm' | 's' | 'U' => names_any = true,
                '-' if !is_off => {
                    is_off = true;
                    names_any = false;
                }
                ':' | ')' if is_off && !names_any => return Err(REFUSED),

                // `(?i:` opens a group with the flags, and `(?i)` sets them for the rest of the current group.
                ':' => {
                    self.group(ignore_case);
                    return Ok(());
                }
                ')' => {
                    self.ignore_case = ignore_case;
                    return Ok(());
                }
                _ => return Err(REFUSED),
            }
        }
    }

    fn close(&mut self) -> Result<(), &'static str> {
        self.skip(1);
        self.ignore_case = self.outer_ignore_case.pop().ok_or("regexp/syntax: internal error")?;
        self.output.push(')');
        self.has_operand = true;
        Ok(())
    }

    fn escape(&mut self) -> Result<(), &'static str> {
        let escaped = self.rest[1..].chars().next();
        match escaped {
            Some('A' | 'z' | 'b' | 'B') => {
                let text = &self.rest[..2];
                self.skip(2);
                self.assertion(text);
            }
            Some('C') => return Err("invalid escape sequence"),
            Some('Q') => {
                self.skip(2);
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.rest = rest;
                for character in quoted.chars() {
                    self.write_set(AsciiSet::one(character));
                }
            }
            _ => {
                let set = match self.named_set()? {
                    Some(set) => set,
                    None => AsciiSet::one(self.escaped_character()?),
                };
                self.write_set(set);
            }
        }
        Ok(())
    }

    /// Parses a class escape such as `\d`, `\pL` or `\p{Greek}`. Returns `None` if something else follows.
    fn named_set(&mut self) -> Result<Option<AsciiSet>, &'static str> {
        const REFUSED: &str = "invalid character class range";
        let Some(escaped) = self.rest.strip_prefix('\\') else { return Ok(None) };
        let Some(letter) = escaped.chars().next() else { return Ok(None) };
        if let Some(set) = perl(letter) {
            self.skip(2);
            return Ok(Some(set));
        }
        if !matches!(letter, 'p' | 'P') {
            return Ok(None);
        }

        self.skip(2);
        let (name, rest) = match self.rest.strip_prefix('{') {
            Some(braced) => braced.split_once('}').ok_or(REFUSED)?,
            None => self.rest.split_at(self.rest.chars().next().ok_or(REFUSED)?.len_utf8()),
        };
        let (is_negated, name) = match name.strip_prefix('^') {
            Some(name) => (true, name),
            None => (false, name),
        };

        self.rest = rest;
        let set = unicode(name).ok_or(REFUSED)?;
        Ok(Some(set.negated_if(is_negated != (letter == 'P'))))
    }

    /// Parses a character escape such as `\n`, `\x2d` or `\.`, from its backslash on. Returns the code point.
    fn escaped_character(&mut self) -> Result<u32, &'static str> {
        const REFUSED: &str = "invalid escape sequence";
        self.skip(1);
        let octal = |text: &str| text.chars().take_while(|digit| ('0'..='7').contains(digit)).count();
        Ok(match self.next().ok_or("trailing backslash at end of expression")? {
            // A single nonzero digit would be a backreference.
            first @ '0'..='7' if first == '0' || octal(self.rest) > 0 => {
                let more = octal(self.rest).min(2);
                let digits = format!("{first}{}", &self.rest[..more]);
                self.skip(more);
                u32::from_str_radix(&digits, 8).map_err(|_| REFUSED)?
            }
            'x' => {
                let (digits, rest) = match self.rest.strip_prefix('{') {
                    Some(braced) => braced.split_once('}').ok_or(REFUSED)?,
                    None => self.rest.split_at_checked(2).ok_or(REFUSED)?,
                };
                self.rest = rest;
                let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
                let code = is_hex.then(|| u32::from_str_radix(digits, 16).ok()).flatten();
                code.filter(|code| *code <= char::MAX.into()).ok_or(REFUSED)?
            }
            'a' => 0x07,
            'f' => 0x0c,
            'n' => 0x0a,
            'r' => 0x0d,
            't' => 0x09,
            'v' => 0x0b,
            other if other.is_ascii_alphanumeric() => return Err(REFUSED),
            other => other.into(),
        })
    }

    /// Parses a bracketed character class. A `]` in the first position is a literal.
    fn class(&mut self) -> Result<(), &'static str> {
        self.skip(1);
        let is_negated = self.rest.starts_with('^');
        self.skip(usize::from(is_negated));

        let mut set = AsciiSet::NONE;
        let mut is_first = true;
        while is_first || !self.rest.starts_with(']') {
            is_first = false;
            set = set.with(self.class_item()?);
        }
        self.skip(1);
        // Fold case before negating, so that a negated class excludes both cases.
        let set = if self.ignore_case { set.ignore_case() } else { set };
        set.negated_if(is_negated).write(&mut self.output);
        self.has_operand = true;
        Ok(())
    }

    /// Parses a character, a range or a named class.
    fn class_item(&mut self) -> Result<AsciiSet, &'static str> {
        const REFUSED: &str = "invalid character class range";
        if let Some((name, rest)) = self.rest.strip_prefix("[:").and_then(|named| named.split_once(":]")) {
            self.rest = rest;
            return posix(name).ok_or(REFUSED);
        }
        if let Some(set) = self.named_set()? {
            return Ok(set);
        }
        let first = self.class_character()?;
        if !self.rest.starts_with('-') || self.rest.starts_with("-]") {
            return Ok(AsciiSet::one(first));
        }
        self.skip(1);
        let last = self.class_character()?;
        if last < first { Err(REFUSED) } else { Ok(AsciiSet::range(first, last)) }
    }

    fn class_character(&mut self) -> Result<u32, &'static str> {
        if self.rest.starts_with('\\') {
            return self.escaped_character();
        }
        self.next().map(u32::from).ok_or("missing closing ]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_names_match_as_in_re2() {
        let check = |expression: &str, matching: &[&str], others: &[&str]| {
            let compiled = compile(expression).unwrap_or_else(|error| panic!("{expression}: {error}"));
            let is_match = |name: &&str| compiled.is_match(name.as_bytes());
            assert!(matching.iter().all(is_match), "{expression} matches {matching:?}");
            assert!(!others.iter().any(is_match), "{expression} does not match {others:?}");
        };
        check("a.*", &["a", "a.b"], &["ba", "A"]);
        check("a|b", &["a", "b"], &["ab", "a|b"]);
        check("x-(one|two){2}", &["x-oneone", "x-onetwo"], &["x-one"]);
        check("a{2,}b{0,1}", &["aa", "aaab"], &["ab", "aabb"]);
        check("[a-c_-]+", &["a-b_c"], &["d"]);
        check("[^a-c]", &["d", "-"], &["a"]);
        check("(?i)Ab[C-D](?-i)e", &["aBce", "ABDe"], &["abcE"]);
        check("(?i:a)b", &["Ab"], &["AB"]);
        check(r"\w+\.\d{3}", &["log.123"], &["log-123", "log.12"]);
        check(r"[[:upper:]]\pL\p{Greek}*[\D]", &["Ab-"], &["ab-", "Ab1"]);
        check(r"\Qa.b\E+", &["a.b", "a.bbb"], &["axb"]);
        check(r"\x61\x{62}\143\.", &["abc."], &["abcd"]);
        check(r"\p{Latin}\p{Common}\P{Yi}\p{Cs}?", &["a-b"], &["--b", "aab", "a-bc"]);
        check(r"[b-\x{d800}]", &["b"], &["a"]);
        check("^a$|^b$", &["a", "b"], &["ab"]);
        // In other syntaxes these mean something else.
        check("[a[b]", &["a", "b"], &["c"]);
        check("[a&&b]", &["a", "b"], &["c"]);
        check("a(?i)*b", &["b", "aab", "aaB"], &["aA"]);
        check("é*a", &["a"], &["e"]);
    }

    #[test]
    fn invalid_expressions_get_the_errors_of_re2j() {
        let check = |expression: &str, expect: &str| {
            assert_eq!(compile(expression).err(), Some(expect), "{expression}");
        };
        check("[", "missing closing ]");
        check("[a", "missing closing ]");
        check("(a", "missing closing )");
        check("a)", "regexp/syntax: internal error");
        check("*", "missing argument to repetition operator");
        check("a|*", "missing argument to repetition operator");
        check("(+a)", "missing argument to repetition operator");
        check("a**", "invalid nested repetition operator");
        check("a*??", "invalid nested repetition operator");
        check("a{*", "invalid nested repetition operator");
        check("a{1001}", "invalid repeat count");
        check("a{2,1}", "invalid repeat count");
        check("(?=a)", "invalid or unsupported Perl syntax");
        check("(?x)a", "invalid or unsupported Perl syntax");
        check("(?i-)a", "invalid or unsupported Perl syntax");
        check("(?<=a)", "invalid named capture");
        check("(?P<n>a)(?P<n>b)", "duplicate capture group name");
        check("[b-a]", "invalid character class range");
        check("[[:word]a:]]", "invalid character class range");
        check(r"\p{Klingon}", "invalid character class range");
        check(r"\p{greek}", "invalid character class range");
        check(r"\1", "invalid escape sequence");
        check(r"\q", "invalid escape sequence");
        check("a\\", "trailing backslash at end of expression");
        check("((a{1000}){1000}){1000}", "expression is too large");
    }
}
