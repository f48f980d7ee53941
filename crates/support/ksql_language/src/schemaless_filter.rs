//! A WHERE condition over records that have no declared schema.
//!
//! Columns are the fields of a JSON value, so their types can differ from record to record. The condition is compiled once for each
//! combination of types that occurs.

mod field_path;
mod readings;
mod unseen_fields;

use std::borrow::Cow;

use ::formats::codec::json::{members, read_value};
use ::formats::data::zone::{UTC, Zone};
pub use field_path::FieldPath;
use serde_json::value::RawValue;

use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::{Error, EvaluationError, Result};
use crate::expression::{Compiled, compile, problems};
use crate::syntax::expression::Expression;

/// Longer conditions are refused.
const TEXT_MAX: usize = 64 << 10;
/// The most combinations of types that are remembered.
const VARIANTS_MAX: usize = 256;

/// A record that is tested. Keys and values are decoded text.
pub trait Candidate {
    /// The key, or `None` if it is null.
    fn key(&self) -> Option<&str>;
    /// The value, or `None` for a tombstone.
    fn value(&self) -> Option<&str>;
    /// The value of the last header with this name.
    fn header(&self, name: &str) -> Option<String>;
    /// The partition, the offset and the timestamp.
    fn position(&self) -> (i32, i64, i64);
}

/// A parsed condition. Besides the fields of the value it may use `ROWKEY`, `ROWVALUE`, `ROWTIME`, `ROWPARTITION`, `ROWOFFSET` and
/// `HEADERS['name']`. A nested field is written as `customer.address.city`, or with `->`.
#[derive(Debug)]
pub struct Predicate {
    /// The condition, in which each slot is an index into `columns`.
    condition: Expression,
    columns: Vec<Column>,
    /// The time zone of times that do not name one, both in the condition and in records.
    zone: Zone,
    /// For each column, whether any record has had it.
    seen: Vec<bool>,
    /// The condition as it was typed.
    text: String,
    /// The values of the first records. They are searched for similar names when no record has a field of the
    /// condition.
    examples: Vec<String>,
    /// The condition as compiled for each combination of column types. The most recently used variant comes last.
    variants: Vec<(Vec<Shape>, Result<Compiled>)>,
    /// The types of the columns in the current record.
    shapes: Vec<Shape>,
    /// The values of the columns in the current record.
    row: Vec<Value>,
}

/// A part of a record that the condition reads.
#[derive(Clone, Debug, PartialEq)]
enum Column {
    Key(Vec<Step>),
    Value(Vec<Step>),
    ValueText,
    Header(String),
    Partition,
    Offset,
    Time,
    /// The earlier column with this index, converted for a comparison.
    Converted(usize, readings::Reading),
}

/// One step of a path into a JSON value.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(String),
    /// A position in an array. It counts from 1, or from the end if it is negative.
    Index(i32),
}

/// The type of a JSON value, and whether it is an array of that type. Objects are strings.
type Shape = (Scalar, bool);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scalar {
    Null,
    Boolean,
    Bigint,
    Double,
    /// A number with more digits than a double has.
    Decimal,
    String,
}

impl Predicate {
    /// Parses a condition, with or without the word WHERE.
    ///
    /// # Errors
    /// A syntax error, an unknown function, or an expression that is not a condition.
    pub fn parse(text: &str) -> Result<Self> {
        Self::parse_in_zone(text, UTC)
    }

    /// Like [`Self::parse`], but times that name no zone are compared in this one.
    #[doc(hidden)]
    pub fn parse_in_zone(text: &str, zone: Zone) -> Result<Self> {
        if text.len() > TEXT_MAX {
            return Err(Error::statement(format!("the condition is longer than {TEXT_MAX} bytes")));
        }

        let mut text = text.trim_end().trim_end_matches(';').to_owned();
        if text.get(..6).is_some_and(|word| word.eq_ignore_ascii_case("where ")) {
            // Blanks keep the positions in error messages right.
            text.replace_range(..5, "     ");
        }

        let mut columns = Vec::new();
        let condition = resolve(&crate::syntax::parser::expression_with_paths(&text)?, &[], &mut columns)?;
        let condition = readings::add(&condition, &mut columns, &zone)?;
        Ok(Self {
            condition,
            seen: vec![false; columns.len()],
            text,
            examples: Vec::new(),
            columns,
            zone,
            variants: Vec::new(),
            shapes: Vec::new(),
            row: Vec::new(),
        })
    }

    /// Whether the text of a search is meant as a condition, even an invalid one, and not as words to look for.
    pub fn is_condition(text: &str) -> bool {
        fn has_test(part: &Expression) -> bool {
            use Expression::{And, Between, Call, Compare, In, IsNull, Like, Not, Or};
            match part {
                And(..) | Or(..) | Not(_) => part.parts().into_iter().any(has_test),
                _ => {
                    matches!(part, Compare(..) | Between(..) | In(..) | Like { .. } | IsNull(_) | Call { .. })
                }
            }
        }

        let is_operator =
            |word| ["=", "==", "<>", "!=", "<", "<=", ">", ">=", "LIKE", "ILIKE"].contains(&word);
        Self::parse(text)
            .map_or_else(|_| text.split_whitespace().any(is_operator), |parsed| has_test(&parsed.condition))
    }

    /// Returns the name of a column as a user would write it, for error messages.
    fn name(&self, slot: usize) -> String {
        let step = |step: &Step| match step {
            Step::Field(name) => format!("->{name}"),
            Step::Index(index) => format!("[{index}]"),
        };
        match &self.columns[slot] {
            Column::Key(path) if path.is_empty() => "ROWKEY".to_owned(),
            Column::Key(path) | Column::Value(path) => {
                path.iter().map(step).collect::<String>().trim_start_matches("->").to_owned()
            }
            Column::ValueText => "ROWVALUE".to_owned(),
            Column::Header(name) => format!("HEADERS['{name}']"),
            Column::Partition => "ROWPARTITION".to_owned(),
            Column::Offset => "ROWOFFSET".to_owned(),
            Column::Time => "ROWTIME".to_owned(),
            Column::Converted(inner, _) => self.name(*inner),
        }
    }

    /// Whether the condition uses the key, and whether it uses the value.
    pub fn uses(&self) -> (bool, bool) {
        let any = |test: fn(&Column) -> bool| self.columns.iter().any(test);
        (
            any(|column| matches!(column, Column::Key(_))),
            any(|column| matches!(column, Column::Value(_) | Column::ValueText)),
        )
    }

    /// Whether the condition names a field of the value, and so can only test JSON objects.
    #[doc(hidden)]
    pub fn uses_value_fields(&self) -> bool {
        self.columns.iter().any(|column| matches!(column, Column::Value(_)))
    }

    /// Returns the JSON text of the first field of the condition that `value` has.
    #[doc(hidden)]
    pub fn first_field_in<'a>(&self, value: &'a str) -> Option<&'a str> {
        self.columns.iter().find_map(|column| match column {
            Column::Value(path) => find(value, path),
            _ => None,
        })
    }

    /// Tests a record. A missing field is null.
    ///
    /// # Errors
    /// Why the condition cannot be evaluated for this record, such as a string where a number is compared.
    pub fn matches(&mut self, record: &impl Candidate) -> Result<bool, EvaluationError> {
        self.evaluate(record)
    }

    /// Implements [`Self::matches`]. This function is not generic, so that it is compiled with this crate's
    /// optimization level.
    #[inline(never)]
    fn evaluate(&mut self, record: &dyn Candidate) -> Result<bool, EvaluationError> {
        self.keep_example(record);
        self.read_columns(record)?;
        self.select_variant();

        let holds = match &self.variants[self.variants.len() - 1].1 {
            Ok(compiled) => compiled.holds(&self.row),
            // A function cannot choose an overload for a null of unknown type; its result would be null.
            Err(error)
                if !error.message.starts_with("Cannot compare")
                    && self.shapes.iter().any(|shape| shape.0 == Scalar::Null) =>
            {
                false
            }
            Err(error) => return Err(EvaluationError::new(&error.message)),
        };

        // The evaluation errors are always drained, but they matter only if the record does not match.
        match problems().pop() {
            Some(problem) if !holds => Err(problem.into()),
            _ => Ok(holds),
        }
    }

    /// Fills `row` and `shapes` with the values and types of the record's columns. A shape is a scalar type, with a
    /// flag that is true for an array of that type.
    fn read_columns(&mut self, record: &dyn Candidate) -> Result<(), EvaluationError> {
        let (mut key_members, mut value_members) = (None, None);
        self.shapes.clear();
        self.row.clear();

        let (partition, offset, time) = record.position();
        let text = |text: Option<&str>| ((Scalar::String, false), text.map_or(Value::Null, Value::text));
        // A key or value that is a string in a Schema Registry format was decoded with quotes, which are removed here.
        let whole_text = |record_text: Option<&str>| {
            record_text
                .filter(|record_text| record_text.starts_with('"'))
                .and_then(|record_text| typed(record_text).ok())
                .unwrap_or_else(|| text(record_text))
        };
        let number = |number| ((Scalar::Bigint, false), Value::Bigint(number));

        for (column, seen) in self.columns.iter().zip(&mut self.seen) {
            // `seen` remembers that some record has had this field.
            let mut field = |found: Option<&str>| {
                *seen |= found.is_some();
                typed(found.unwrap_or("null"))
            };
            let (shape, value) = match column {
                Column::Key(path) if path.is_empty() => whole_text(record.key()),
                Column::Key(path) => field(find_in_root(record.key(), &mut key_members, path))?,
                Column::Value(path) => match record.value() {
                    Some(value) if !value.trim_start().starts_with('{') => {
                        return Err(EvaluationError::new(
                            "the value is not a JSON object; use ROWVALUE for its text",
                        ));
                    }
                    value => field(find_in_root(value, &mut value_members, path))?,
                },
                Column::ValueText => whole_text(record.value()),
                Column::Header(name) => text(record.header(name).as_deref()),
                Column::Partition => number(partition.into()),
                Column::Offset => number(offset),
                Column::Time => number(time),

                // A converted column is made for one comparison, such as a time that the record has as text. Its
                // source column comes earlier, and so is already in the row.
                Column::Converted(slot, reading) => {
                    reading.apply(self.shapes[*slot], &self.row[*slot], &self.zone)?
                }
            };
            self.shapes.push(shape);
            self.row.push(value);
        }
        Ok(())
    }

    /// Makes the variant for the current `shapes` the last of `variants`, and compiles it if it is new.
    fn select_variant(&mut self) {
        match self.variants.iter().rposition(|(shapes, _)| *shapes == self.shapes) {
            Some(index) => {
                let last = self.variants.len() - 1;
                if index != last {
                    self.variants.swap(index, last);
                }
            }
            None => {
                if self.variants.len() == VARIANTS_MAX {
                    self.variants.clear();
                }
                self.variants.push((self.shapes.clone(), self.compile()));
            }
        }
    }

    /// Compiles the condition for the current `shapes`. A column that is null becomes an untyped NULL.
    fn compile(&self) -> Result<Compiled> {
        let condition = self.condition.rewrite::<Error>(&mut |part| {
            Ok(matches!(part, Expression::Slot(slot) if self.shapes[*slot] == (Scalar::Null, false))
                .then_some(Expression::Null))
        })?;

        let kinds: Vec<SqlType> = self.shapes.iter().copied().map(kind).collect();
        let compiled = compile(&condition, &kinds).map_err(|error| {
            // The message shows slots as `$0`, `$1` and so on. The highest is replaced first, because `$1` is a prefix of `$10`.
            let mut message = error.message;
            for slot in (0..self.columns.len()).rev() {
                message = message.replace(&format!("${slot}"), &self.name(slot));
            }
            Error::statement(message)
        })?;

        match &compiled.kind {
            None | Some(SqlType::Boolean) => Ok(compiled),
            Some(kind) => Err(Error::statement(format!("the filter is of type {kind}, not a condition"))),
        }
    }
}

/// Replaces columns, with the fields and constant subscripts that follow them, by slots.
fn resolve(expression: &Expression, variables: &[String], columns: &mut Vec<Column>) -> Result<Expression> {
    expression.rewrite(&mut |part| match part {
        Expression::Lambda(names, body) => {
            let body = resolve(body, &[variables, names].concat(), columns)?;
            Ok(Some(Expression::Lambda(names.clone(), Box::new(body))))
        }
        Expression::Call { name, at, .. } if !crate::functions::names().any(|known| known == name) => {
            crate::functions::resolved(name, &[]).map(|_| None).map_err(|error| error.at(at.0))
        }
        _ => Ok(column(part, variables).map(|column| {
            Expression::Slot(columns.iter().position(|known| *known == column).unwrap_or_else(|| {
                columns.push(column);
                columns.len() - 1
            }))
        })),
    })
}

/// Returns the column that an expression names, if the expression is a path with constant steps and not a lambda
/// variable.
fn column(expression: &Expression, variables: &[String]) -> Option<Column> {
    let (inner, step) = match expression {
        Expression::Column { source: None, name, .. } if variables.contains(name) => return None,
        Expression::Column { source: None, name, .. } => return Some(root(name)),
        Expression::Column { source: Some(source), name, .. } => (root(source), Step::Field(name.clone())),
        Expression::Field(inner, name) => (column(inner, variables)?, Step::Field(name.clone())),
        Expression::Subscript(inner, index) => match &**index {
            Expression::String(name) => (column(inner, variables)?, Step::Field(name.clone())),
            Expression::Integer(index) => (column(inner, variables)?, Step::Index(*index)),
            _ => return None,
        },
        _ => return None,
    };

    match (inner, step) {
        (Column::Value(path), Step::Field(name))
            if path == [Step::Field("HEADERS".to_owned())]
                && matches!(expression, Expression::Subscript(..)) =>
        {
            Some(Column::Header(name))
        }
        (Column::ValueText, step) => Some(Column::Value(vec![step])),
        (Column::Value(path), step) => Some(Column::Value([path, vec![step]].concat())),
        (Column::Key(path), step) => Some(Column::Key([path, vec![step]].concat())),
        _ => None,
    }
}

/// Returns the pseudocolumn with this name, or else the top-level field of the value.
fn root(name: &str) -> Column {
    match name {
        "ROWKEY" => Column::Key(Vec::new()),
        "ROWVALUE" => Column::ValueText,
        "ROWTIME" => Column::Time,
        "ROWPARTITION" => Column::Partition,
        "ROWOFFSET" => Column::Offset,
        _ => Column::Value(vec![Step::Field(name.to_owned())]),
    }
}

type Members<'a> = Vec<(Cow<'a, str>, &'a RawValue)>;

/// Like [`find`], but the outermost object is parsed once for all columns, into `parsed`.
fn find_in_root<'a>(
    json: Option<&'a str>,
    parsed: &mut Option<Members<'a>>,
    path: &[Step],
) -> Option<&'a str> {
    let json = json?;
    let [Step::Field(_), ..] = path else { return find(json, path) };
    find_in_members(parsed.get_or_insert_with(|| members(json).unwrap_or_default()), path)
}

/// Returns the JSON text at a path in an object. `log.level` is the field `level` of the object `log`, or else a field
/// that has the dot in its name.
fn find_in_members<'a>(fields: &Members<'a>, path: &[Step]) -> Option<&'a str> {
    let [Step::Field(name), rest @ ..] = path else { return None };
    let nested = member(fields, name).and_then(|value| find(value, rest));
    if nested.is_some() || rest.is_empty() {
        return nested;
    }

    fields.iter().filter(|(member_name, _)| member_name.contains('.')).find_map(|(member_name, value)| {
        let mut steps = path.iter();
        let is_step = |part| matches!(steps.next(), Some(Step::Field(name)) if is_same_name(part, name));
        member_name.split('.').all(is_step).then(|| find(value.get(), steps.as_slice()))?
    })
}

fn is_same_name(member_name: &str, wanted: &str) -> bool {
    member_name.eq_ignore_ascii_case(wanted)
        || !member_name.is_ascii() && member_name.to_uppercase() == wanted
}

/// A member with the exact name is preferred to one in another letter case.
fn member<'a>(fields: &Members<'a>, name: &str) -> Option<&'a str> {
    let exact = fields.iter().rfind(|(member_name, _)| member_name == name);
    exact
        .or_else(|| fields.iter().rfind(|(member_name, _)| is_same_name(member_name, name)))
        .map(|(_, value)| value.get())
}

/// Returns the JSON text at a path.
fn find<'a>(json: &'a str, path: &[Step]) -> Option<&'a str> {
    match path {
        [] => Some(json),
        [Step::Field(_), ..] => find_in_members(&members(json).ok()?, path),
        [Step::Index(index), rest @ ..] => {
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            let place =
                if *index < 0 { items.len() as i64 + i64::from(*index) } else { i64::from(*index) - 1 };
            find(items.get(usize::try_from(place).ok()?)?.get(), rest)
        }
    }
}

/// Infers the type of a JSON value from its text.
fn scalar(json: &str) -> Scalar {
    match json.as_bytes().first() {
        Some(b'n') => Scalar::Null,
        Some(b't' | b'f') => Scalar::Boolean,
        Some(b'-' | b'0'..=b'9') if json.parse::<i64>().is_ok() => Scalar::Bigint,
        Some(b'-' | b'0'..=b'9')
            if (19..=40).contains(&json.trim_start_matches(['-', '0', '.']).len())
                && !json.contains(['e', 'E']) =>
        {
            Scalar::Decimal
        }
        Some(b'-' | b'0'..=b'9') => Scalar::Double,
        _ => Scalar::String,
    }
}

/// Parses a JSON value and infers its type. The items of an array get a common type.
fn typed(json: &str) -> Result<(Shape, Value), EvaluationError> {
    let shape = if json.starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let common = items.iter().map(|item| scalar(item.get())).fold(Scalar::Null, |common, item| {
            match (common, item) {
                (other, Scalar::Null) | (Scalar::Null, other) => other,
                (Scalar::Bigint, Scalar::Double) | (Scalar::Double, Scalar::Bigint) => Scalar::Double,
                _ if common == item => common,
                (Scalar::Decimal, Scalar::Bigint | Scalar::Double)
                | (Scalar::Bigint | Scalar::Double, Scalar::Decimal) => Scalar::Decimal,
                _ => Scalar::String,
            }
        });
        (common, true)
    } else {
        (scalar(json), false)
    };
    Ok((shape, read_value(json, &kind(shape))?))
}

fn kind((scalar, is_array): Shape) -> SqlType {
    let kind = match scalar {
        Scalar::Boolean => SqlType::Boolean,
        Scalar::Bigint => SqlType::Bigint,
        Scalar::Double => SqlType::Double,
        Scalar::Decimal => SqlType::decimal(80, 40),
        Scalar::Null | Scalar::String => SqlType::String,
    };
    if is_array { SqlType::array(kind) } else { kind }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Candidate for &str {
        fn key(&self) -> Option<&str> {
            Some(r#"{"id":7}"#)
        }

        fn value(&self) -> Option<&str> {
            Some(self)
        }

        fn header(&self, name: &str) -> Option<String> {
            (name == "trace").then(|| "abc".to_owned())
        }

        fn position(&self) -> (i32, i64, i64) {
            (1, 2, 3)
        }
    }

    #[test]
    fn conditions_see_fields_of_any_type() {
        let value = r#"{"id": 9007199254740993, "price": 19.99, "user": {"name": "Ann", "tags": ["a", "b"]}, "größe": true}"#;
        for (condition, expect) in [
            ("id = 9007199254740993", true),
            ("id = 9007199254740992", false),
            ("WHERE price = 19.99 AND größe", true),
            ("user->name LIKE 'A%' AND user.name = 'Ann' AND user['tags'][2] = 'b'", true),
            ("ARRAY_CONTAINS(user->tags, 'c')", false),
            ("ARRAY_LENGTH(FILTER(user->tags, tag => tag > 'a')) = 1", true),
            ("missing IS NULL AND (missing > 5 OR price > 5)", true),
            ("ABS(missing) > 1", false),
            ("ROWKEY->id = 7 AND HEADERS['trace'] = 'abc' AND ROWVALUE LIKE '%Ann%'", true),
            ("ROWPARTITION = 1 AND ROWOFFSET = 2 AND ROWTIME = 3", true),
        ] {
            assert_eq!(Predicate::parse(condition).unwrap().matches(&value), Ok(expect), "{condition}");
        }
    }

    #[test]
    fn paths_have_any_depth_and_any_names() {
        let value = r#"{"a": {"b": {"c": 1, "null": 2}}, "from": "x", "group": {"in": [{"on": true}]}, "end": 5, "case": 4}"#;
        for condition in [
            "a.b.c = 1 AND a.b->null = 2 AND a.`b`.c = 1",
            "from = 'x' AND from NOT IN ('y') AND UCASE(from) LIKE 'X' AND from IS NOT NULL",
            "group.in[1].on AND NOT end < 5 AND case = 4",
            "CASE WHEN end > a.b.c THEN end ELSE 0 END = 5",
            "CAST(end AS STRING) IS DISTINCT FROM from",
        ] {
            assert_eq!(Predicate::parse(condition).unwrap().matches(&value), Ok(true), "{condition}");
            assert!(crate::syntax::parser::expression(condition).is_err(), "{condition}");
        }
        assert!(Predicate::parse("a > AND").is_err());
        assert!(Predicate::parse(&"(end+".repeat(10_000)).unwrap_err().message.contains("nested too deeply"));
    }

    #[test]
    fn a_dotted_path_also_matches_a_name_with_dots() {
        let value = r#"{"log": {"file": "a"}, "log.level": "warn", "k8s": {"pod.name": "p"}, "a.b": [{"c.d": 1}], "x": {"y": 1}, "x.y": 2}"#;
        for condition in
            ["log.level = 'warn' AND log.file = 'a'", "k8s.pod.name = 'p'", "a.b[1].c.d = 1", "x.y = 1"]
        {
            assert_eq!(Predicate::parse(condition).unwrap().matches(&value), Ok(true), "{condition}");
        }
    }

    #[test]
    fn a_field_that_no_record_has_is_named_as_typed_with_the_nearest_one() {
        let value = r#"{"items": [{"sku": "A-1"}], "customer": {"city": "Kiel", "post-code": "1"}, "eventType": "paid"}"#;
        for (condition, expected) in [
            ("items.sku = 'A-1'", "items.sku Did you mean items[1].sku?"),
            ("key = 'o-1'", "key Did you mean ROWKEY?"),
            ("City = 'Kiel'", "City Did you mean customer.city?"),
            ("customer.postcode = '1'", "customer.postcode Did you mean customer.`post-code`?"),
            ("evenType = 'paid'", "evenType Did you mean eventType?"),
            ("eventType = paid", "paid Text needs single quotes."),
            ("colour = 'red'", "colour"),
        ] {
            let mut predicate = Predicate::parse(condition).unwrap();
            assert_eq!(predicate.matches(&value), Ok(false), "{condition}");
            assert_eq!(predicate.unseen_field().unwrap() + &predicate.unseen_field_advice(), expected);
        }
    }

    #[test]
    fn times_without_a_zone_are_in_that_of_the_condition() {
        let value = r#"{"winter": "2026-01-05T07:59:00Z", "summer": "2026-07-05T06:59:00Z", "local": "2026-01-05 08:59", "day": "2026-01-05"}"#;
        for (condition, in_utc) in [
            ("ROWTIME BETWEEN '1970-01-01 01:00' AND '1970-01-01 01:01'", false),
            ("FROM_UNIXTIME(ROWTIME) > '1970-01-01T01:00'", false),
            ("FROM_UNIXTIME(ROWTIME) > TIMESTAMP '1970-01-01T01:00'", false),
            ("winter = '2026-01-05 08:59' AND summer = '2026-07-05 08:59'", false),
            ("winter = '2026-01-05 07:59Z' AND winter = '2026-01-05 02:59 -05:00'", true),
            (
                "local = '2026-01-05T08:59' AND day = '2026-01-05' AND SUBSTRING(local, 1, 10) = '2026-01-05'",
                true,
            ),
        ] {
            let paris = Zone::parse("Europe/Paris").unwrap();
            assert_eq!(
                Predicate::parse_in_zone(condition, paris).unwrap().matches(&value),
                Ok(true),
                "{condition}"
            );
            assert_eq!(Predicate::parse(condition).unwrap().matches(&value), Ok(in_utc), "{condition}");
        }
    }

    #[test]
    fn a_record_that_cannot_be_tested_is_an_error_of_that_record() {
        let mut predicate = Predicate::parse("n > 5").unwrap();
        let results = [r#"{"n":6}"#, r#"{"n":"x"}"#, "plain", r#"{"n":5.5}"#, "{}"]
            .map(|value| predicate.matches(&value).ok());
        assert_eq!(results, [Some(true), None, None, Some(true), Some(false)]);
        assert!(Predicate::parse("n >").is_err());
        assert!(Predicate::parse("LENN(n) > 1").unwrap_err().message.contains("Did you mean LEN?"));
    }
}
