//! Puts the values of parameters into the syntax tree as literals, and reads the text form of arrays.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::arrow::datatypes::DataType;
use datafusion::sql::sqlparser::ast::{self, ArrayElemTypeDef, ExactNumberInfo, Expr, Value, VisitorMut};
use formats::data::decimal::Decimal;

use super::{Flow, cast, flow, null, parser, string, take, template};
use crate::error::{Error, Result};
use crate::times::{interval_in_words, with_seconds};
use crate::types::{PG_TYPES, PgType, oid_of};

/// The most bytes in all uses of parameters. Each use is a copy.
const BYTES_MAX: usize = 8 << 20;
const ITEMS_MAX: usize = 100_000;

/// A parameter of a statement.
#[derive(Clone, Debug)]
pub enum Parameter {
    /// A parameter without a value, whose type is to be inferred.
    Unknown,
    /// The OID of PostgreSQL's type, and a value in that type's text format, or null.
    Typed(u32, Option<String>),
}

/// What the syntax says about the types of unknown parameters.
#[derive(Clone, Default)]
pub(crate) struct Hints {
    /// The OID of the type that each parameter is cast to, by the parameter's name.
    casts: BTreeMap<String, u32>,
    /// The parameters that are the array of ANY or ALL. Each is planned as if it were one element of that array.
    arrays: BTreeSet<String>,
}

impl Hints {
    /// Returns the OID of a parameter's type. A cast in the statement takes precedence over the type that DataFusion
    /// has inferred.
    pub(crate) fn oid(&self, name: &str, mut inferred: Option<DataType>) -> Option<u32> {
        if self.arrays.contains(name) {
            inferred = Some(DataType::new_list(inferred.unwrap_or(DataType::Utf8), true));
        }
        self.casts.get(name).copied().or(inferred.as_ref().map(oid_of))
    }
}

fn oid_of_name(kind: &ast::DataType) -> Option<u32> {
    let text = kind.to_string().to_lowercase();
    let name = match text.split(['(', '[']).next()? {
        "int" => "int4",
        "float" => "float8",
        "decimal" => "numeric",
        other => other,
    };
    let pg_type = PG_TYPES.iter().find(|pg_type| pg_type.name == name || pg_type.sql == name)?;
    Some(if text.ends_with(']') { pg_type.array } else { pg_type.oid })
}

fn placeholder(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Value(literal) if let Value::Placeholder(name) = &literal.value => Some(name.clone()),
        _ => None,
    }
}

/// Returns a literal of the type `kind` from its text. A NUMERIC without a precision keeps all its digits.
pub(super) fn literal(text: &str, kind: &ast::DataType) -> Result<Expr> {
    Ok(match kind {
        ast::DataType::Array(ArrayElemTypeDef::SquareBracket(item, _)) => {
            let items = array_items(text)?
                .into_iter()
                .map(|element| element.map_or(Ok(null()), |text| literal(&text, item)));
            let elem = items.collect::<Result<Vec<_>>>()?;
            let is_typed = elem.iter().any(|element| *element != null());
            let array = Expr::Array(ast::Array { elem, named: true });
            if is_typed { array } else { cast(array, kind.clone()) }
        }
        ast::DataType::Numeric(ExactNumberInfo::None) if let Ok(number) = text.trim().parse::<Decimal>() => {
            let digits = ExactNumberInfo::PrecisionAndScale(
                number.precision().max(number.scale).max(1).into(),
                number.scale.into(),
            );
            cast(string(number.to_string()), ast::DataType::Numeric(digits))
        }
        ast::DataType::Uuid => template(&format!("{}(_)", crate::text_forms::UUID), [string(text)]),
        ast::DataType::Timestamp(..) => cast(string(with_seconds(text)), kind.clone()),
        ast::DataType::Interval { .. } => cast(string(interval_in_words(text)), kind.clone()),
        ast::DataType::Text | ast::DataType::Varchar(None) | ast::DataType::JSON => string(text),
        _ => cast(string(text), kind.clone()),
    })
}

/// Reads `{a,"b c",NULL}`.
pub(super) fn array_items(text: &str) -> Result<Vec<Option<String>>> {
    let malformed =
        || Error::new("22P02", "malformed array literal: it must have one dimension, as in {a,\"b c\",NULL}");
    let inner =
        text.trim().strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).ok_or_else(malformed)?;

    let mut items = Vec::new();
    let mut rest = inner.trim();
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut item = String::new();
            let mut letters = quoted.chars();
            loop {
                match letters.next().ok_or_else(malformed)? {
                    '"' => break,
                    '\\' => item.extend(letters.next()),
                    letter => item.push(letter),
                }
            }
            items.push(Some(item));
            rest = letters.as_str().trim_start();
        } else {
            let item;
            (item, rest) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            if item.is_empty() || item.contains(['{', '}', '"', '\\']) {
                return Err(malformed());
            }
            items.push(Some(item.trim().to_owned()).filter(|item| !item.eq_ignore_ascii_case("null")));
        }

        if !rest.is_empty() {
            rest = rest.strip_prefix(',').filter(|rest| !rest.is_empty()).ok_or_else(malformed)?.trim_start();
        }
        if items.len() > ITEMS_MAX {
            return Err(Error::too_complex(ITEMS_MAX, "elements in an array"));
        }
    }
    Ok(items)
}

/// Replaces each parameter that has a value by a literal, and collects hints for the others.
pub(super) struct Binder<'a> {
    parameters: &'a [Parameter],
    bytes: usize,
    pub(super) hints: Hints,
}

impl<'a> Binder<'a> {
    pub(super) fn new(parameters: &'a [Parameter]) -> Self {
        Self { parameters, bytes: 0, hints: Hints::default() }
    }

    /// Returns the literal for a parameter such as `$1`, or `None` if the parameter is unknown.
    fn value(&mut self, name: &str) -> Result<Option<Expr>> {
        let index = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok()?.checked_sub(1));
        let (oid, text) = match index.and_then(|index| self.parameters.get(index)) {
            Some(Parameter::Typed(oid, text)) => (oid, text),
            Some(Parameter::Unknown) => return Ok(None),
            None => return Err(Error::new("42P02", format!("there is no parameter {name}"))),
        };

        let (pg_type, is_array) =
            PgType::with_oid(*oid).ok_or_else(|| Error::unsupported(format!("the type of {name}")))?;
        let kind = parser()
            .try_with_sql(&format!("{}{}", pg_type.sql, if is_array { "[]" } else { "" }))?
            .parse_data_type()?;
        let Some(text) = text else { return Ok(Some(cast(null(), kind))) };

        self.bytes += text.len();
        if self.bytes > BYTES_MAX {
            return Err(Error::too_complex(BYTES_MAX, "bytes of parameters"));
        }
        literal(text, &kind).map(Some)
    }

    fn bind(&mut self, expression: &mut Expr) -> Result<()> {
        match expression {
            _ if let Some(name) = placeholder(expression) => {
                if let Some(value) = self.value(&name)? {
                    *expression = value;
                }
            }
            Expr::Cast { expr, data_type, .. } if let Some(name) = placeholder(expr) => {
                self.hints.casts.extend(oid_of_name(data_type).map(|oid| (name, oid)));
                **expr = null();
            }
            Expr::AnyOp { left, compare_op, right, .. } | Expr::AllOp { left, compare_op, right }
                if let Some(name) = placeholder(right) =>
            {
                self.hints.arrays.insert(name);
                *expression = Expr::BinaryOp {
                    left: take(left).into(),
                    op: compare_op.clone(),
                    right: take(right).into(),
                };
            }
            _ => {}
        }
        Ok(())
    }
}

impl VisitorMut for Binder<'_> {
    type Break = Error;

    fn post_visit_expr(&mut self, expression: &mut Expr) -> Flow {
        flow(self.bind(expression))
    }

    fn post_visit_query(&mut self, query: &mut ast::Query) -> Flow {
        if let Some(ast::LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
            let counts =
                limit.iter().chain(offset.iter().map(|offset| &offset.value)).filter_map(placeholder);
            self.hints.casts.extend(counts.map(|name| (name, oid_of(&DataType::Int64))));
        }
        Flow::Continue(())
    }
}
