//! The part of Jayway's JSONPath that transforms need: names and indices, then an optional filter.
//!
//! ```text
//! $.order['lines'][?(@.price < 42 && (@.name =~ /tea.*/i || @.kind in ['a', 'b']) && !@.note)]
//! ```
//! Standard JSONPath (RFC 9535) differs: there a filter tests an object's members, here the object itself.

use std::cmp::Ordering;

use bigdecimal::BigDecimal;
use regex::Regex;

use crate::data::Value;
use crate::error::{Error, Result};

const DEPTH_MAX: usize = 32;

pub(super) struct JsonPath {
    steps: Vec<Step>,
    filter: Option<Condition>,
}

enum Step {
    Name(String),
    Index(usize),
}

enum Condition {
    Any(Vec<Condition>),
    All(Vec<Condition>),
    Not(Box<Condition>),
    Exists(Vec<Step>),
    Compare(Operand, &'static [Ordering], Operand),
    Matches(Operand, Regex),
}

enum Operand {
    Path(Vec<Step>),
    Literal(Scalar),
}

#[derive(Clone)]
enum Scalar {
    Null,
    Boolean(bool),
    Number(BigDecimal),
    Text(String),
}

impl JsonPath {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut parser = Parser(text);
        parser.path().ok_or_else(|| {
            Error::config(format!("the JSONPath {text} is invalid or unsupported at {:?}", parser.0))
        })
    }

    /// Returns the path of one field, or of the whole value if the name is empty.
    pub(super) fn of_field(name: &str) -> Self {
        Self { steps: Vec::from_iter((!name.is_empty()).then(|| Step::Name(name.to_owned()))), filter: None }
    }

    /// Returns the value at the path, if it passes the filter.
    pub(super) fn select<'a>(&self, root: &'a Value) -> Option<&'a Value> {
        follow(&self.steps, root)
            .filter(|value| self.filter.as_ref().is_none_or(|filter| filter.holds(value)))
    }

    /// Returns whether the value at the path, or an element of the array there, passes the filter. Returns `None` if
    /// the value is missing or null.
    pub(super) fn matches(&self, root: &Value) -> Option<bool> {
        let passes = |value| self.filter.as_ref().is_none_or(|filter| filter.holds(value));
        match follow(&self.steps, root)? {
            Value::Null => None,
            Value::Array(items) => Some(items.iter().any(passes)),
            value => Some(passes(value)),
        }
    }
}

fn follow<'a>(steps: &[Step], root: &'a Value) -> Option<&'a Value> {
    steps.iter().try_fold(root, |value, step| match (step, value) {
        (Step::Name(name), _) => value.field(name),
        (Step::Index(index), Value::Array(items)) => items.get(*index),
        _ => None,
    })
}

impl Condition {
    fn holds(&self, value: &Value) -> bool {
        match self {
            Self::Any(conditions) => conditions.iter().any(|condition| condition.holds(value)),
            Self::All(conditions) => conditions.iter().all(|condition| condition.holds(value)),
            Self::Not(condition) => !condition.holds(value),
            Self::Exists(steps) => follow(steps, value).is_some(),
            Self::Compare(left, accepted, right) => {
                let order = left
                    .of(value)
                    .zip(right.of(value))
                    .and_then(|(left, right)| compare(left, right, *accepted == [Ordering::Equal]));
                order.is_some_and(|order| accepted.contains(&order))
            }
            Self::Matches(operand, pattern) => match operand.of(value) {
                Some(Scalar::Text(text)) => pattern.is_match(&text),
                Some(Scalar::Number(number)) => pattern.is_match(&number.to_string()),
                _ => false,
            },
        }
    }
}

/// Compares two scalars. A number equals a string that spells it, but is neither less nor greater than any string.
fn compare(left: Scalar, right: Scalar, is_equality: bool) -> Option<Ordering> {
    match (left, right) {
        (Scalar::Number(left), Scalar::Number(right)) => Some(left.cmp(&right)),
        (Scalar::Text(left), Scalar::Text(right)) => Some(left.cmp(&right)),
        _ if !is_equality => None,
        (Scalar::Null, Scalar::Null) => Some(Ordering::Equal),
        (Scalar::Boolean(left), Scalar::Boolean(right)) => Some(left.cmp(&right)),
        (Scalar::Number(number), Scalar::Text(text)) | (Scalar::Text(text), Scalar::Number(number)) => {
            (number.to_string() == text).then_some(Ordering::Equal)
        }
        _ => None,
    }
}

impl Operand {
    fn of(&self, value: &Value) -> Option<Scalar> {
        let steps = match self {
            Self::Path(steps) => steps,
            Self::Literal(scalar) => return Some(scalar.clone()),
        };
        Some(match follow(steps, value)? {
            Value::Null => Scalar::Null,
            Value::Boolean(truth) => Scalar::Boolean(*truth),
            Value::String(text) => Scalar::Text(text.clone()),
            Value::Date(count) | Value::Time(count) => Scalar::Number((*count).into()),
            Value::Timestamp(ms) => Scalar::Number((*ms).into()),
            Value::Bytes(_) | Value::Array(_) | Value::Map(_) | Value::Struct(_) => return None,
            number => Scalar::Number(number.to_string().parse().ok()?),
        })
    }
}

/// A parser over the text that is left. After a failure, that text begins at the fault.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn take(&mut self, token: &str) -> bool {
        let Some(rest) = self.0.trim_start().strip_prefix(token) else { return false };
        self.0 = rest;
        true
    }

    fn expect(&mut self, token: &str) -> Option<()> {
        self.take(token).then_some(())
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.0.split_at(self.0.find(|next| !accepts(next)).unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }

    fn path(&mut self) -> Option<JsonPath> {
        self.expect("$")?;
        let (steps, mut filter) = (self.steps()?, None);
        if self.take("[?") || self.take(".[?") {
            filter = Some(self.any(0)?);
            self.expect("]")?;
        }
        self.0.trim().is_empty().then_some(JsonPath { steps, filter })
    }

    fn steps(&mut self) -> Option<Vec<Step>> {
        let mut steps = Vec::new();
        while !self.0.trim_start_matches('.').starts_with("[?") {
            if self.take(".") {
                let name = self.take_while(|next| next.is_alphanumeric() || "_-$".contains(next));
                steps.push(Step::Name(Some(name).filter(|name| !name.is_empty())?.to_owned()));
            } else if self.take("[") {
                steps.push(match self.literal()? {
                    Scalar::Text(name) => Step::Name(name),
                    Scalar::Number(index) => Step::Index(index.to_string().parse().ok()?),
                    _ => return None,
                });
                self.expect("]")?;
            } else {
                break;
            }
        }
        Some(steps)
    }

    /// Reads up to the closing delimiter. A backslash escapes the delimiter, and in a string also itself. In a regular
    /// expression, other escapes are kept as they are.
    fn delimited(&mut self, delimiter: char) -> Option<String> {
        let (mut text, mut rest) = (String::new(), self.0.chars());
        loop {
            match rest.next()? {
                '\\' => match rest.next()? {
                    next if next == delimiter || next == '\\' && delimiter != '/' => text.push(next),
                    next if delimiter == '/' => text.extend(['\\', next]),
                    _ => return None,
                },
                next if next == delimiter => break,
                next => text.push(next),
            }
        }
        self.0 = rest.as_str();
        Some(text)
    }

    fn literal(&mut self) -> Option<Scalar> {
        if let Some(quote) = ["'", "\""].into_iter().find(|quote| self.take(quote)) {
            return self.delimited(quote.chars().next()?).map(Scalar::Text);
        }
        self.0 = self.0.trim_start();
        match self.take_while(|next| next.is_ascii_alphanumeric() || "+-.".contains(next)) {
            "null" => Some(Scalar::Null),
            "true" => Some(Scalar::Boolean(true)),
            "false" => Some(Scalar::Boolean(false)),
            digits => digits
                .parse()
                .ok()
                .filter(|number: &BigDecimal| number.fractional_digit_count().unsigned_abs() < 400)
                .map(Scalar::Number),
        }
    }

    fn operand(&mut self) -> Option<Operand> {
        if self.take("@") { self.steps().map(Operand::Path) } else { self.literal().map(Operand::Literal) }
    }

    fn list<T>(&mut self, separator: &str, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Some(items)
    }

    /// Parses alternatives joined by `||`, each of which is a list of terms joined by `&&`.
    fn any(&mut self, depth: usize) -> Option<Condition> {
        self.list("||", |parser| parser.list("&&", |parser| parser.term(depth)).map(Condition::All))
            .map(Condition::Any)
    }

    /// Parses an operand of `&&` or `||`: a negation, a condition in parentheses, a comparison, or a path that must
    /// exist. `depth` counts the enclosing negations and parentheses. Returns `None` for invalid syntax.
    fn term(&mut self, depth: usize) -> Option<Condition> {
        use Ordering::{Equal, Greater, Less};
        const ORDERS: [(&str, &[Ordering]); 5] = [
            ("==", &[Equal]),
            ("<=", &[Less, Equal]),
            (">=", &[Greater, Equal]),
            ("<", &[Less]),
            (">", &[Greater]),
        ];
        let not = |condition| Condition::Not(Box::new(condition));

        if depth > DEPTH_MAX {
            return None;
        }
        if self.take("!") {
            return self.term(depth + 1).map(not);
        }
        if self.take("(") {
            return self.any(depth + 1).filter(|_| self.take(")"));
        }

        // `source` is the unparsed text from the left operand on.
        let source = self.0;
        let left = self.operand()?;
        if let Some((_, accepted)) = ORDERS.into_iter().find(|(token, _)| self.take(token)) {
            return Some(Condition::Compare(left, accepted, self.operand()?));
        }
        if self.take("!=") {
            return Some(not(Condition::Compare(left, &[Equal], self.operand()?)));
        }

        if self.take("=~") {
            self.expect("/")?;
            let (pattern, flags) = (self.delimited('/')?, self.take_while(|flag| "imsx".contains(flag)));
            return Some(Condition::Matches(left, Regex::new(&format!(r"\A(?{flags}:{pattern})\z")).ok()?));
        }

        // A list test becomes one comparison for each item. Each parses the left operand again, because operands
        // cannot be cloned.
        if let Some(word) = ["in", "IN", "nin", "NIN"].into_iter().find(|word| self.take(word)) {
            self.expect("[")?;
            let equals = |parser: &mut Self| {
                Some(Condition::Compare(
                    Parser(source).operand()?,
                    &[Equal],
                    Operand::Literal(parser.literal()?),
                ))
            };
            let any = Condition::Any(self.list(",", equals).filter(|_| self.take("]"))?);

            // The words of three letters are `nin` and `NIN`, which mean "not in".
            return Some(if word.len() == 3 { not(any) } else { any });
        }

        match left {
            Operand::Path(steps) => Some(Condition::Exists(steps)),
            Operand::Literal(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_select_by_value() {
        let lines = Value::Array(vec![Value::map([("n", 1)]), Value::map([("n", 2)])]);
        let value = Value::map([
            ("price", Value::Float32(41.9)),
            ("big", Value::Int64((1 << 53) + 1)),
            ("name", "It's Stout".into()),
            ("lines", lines),
            ("none", Value::Null),
        ]);
        for (text, expected) in [
            ("$[?(@.price < 42)]", Some(true)),
            ("$.[?(@.price == 41.9 && @['big'] > 9007199254740992)]", Some(true)),
            ("$[?(@.price >= 42 || @.name < 42)]", Some(false)),
            (r#"$[?(@.name == "It's Stout" && @.name == 'It\'s Stout')]"#, Some(true)),
            ("$[?(@.name =~ /.*stout/i)]", Some(true)),
            ("$[?(@.name =~ /Stout/)]", Some(false)),
            ("$.lines[?(@.n in [2, 3])]", Some(true)),
            ("$.lines[?(@.n nin [1, '2'])]", Some(false)),
            ("$[?(!(@.absent) && @.none == null && @.absent != 1 && @.lines[1].n == 2)]", Some(true)),
            ("$.absent[?(@.n)]", None),
            ("$.none[?(@.n)]", None),
        ] {
            assert_eq!(JsonPath::parse(text).unwrap().matches(&value), expected, "{text}");
        }
        for text in [
            "",
            "$..a",
            "$.a[*]",
            "$[?(@.a size 2)]",
            "$[?(@.a == 'b)]",
            "$[?(@.a < 1e999999)]",
            &format!("$[?{}", "(".repeat(100_000)),
        ] {
            assert!(JsonPath::parse(text).is_err(), "{text}");
        }
    }
}
