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
    /// Its type is to be inferred.
    Unknown,
    /// The id of PostgreSQL's type, and a value in its text format.
    Typed(u32, Option<String>),
}

/// What the syntax says about the types of unknown parameters.
#[derive(Clone, Default)]
pub(crate) struct Hints {
    casts: BTreeMap<String, u32>,
    /// The arguments of ANY and ALL. They are planned as one of their elements.
    arrays: BTreeSet<String>,
}

impl Hints {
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
    let own = PG_TYPES.iter().find(|one| one.name == name || one.sql == name)?;
    Some(if text.ends_with(']') { own.array } else { own.oid })
}

fn placeholder(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Value(own) if let Value::Placeholder(name) = &own.value => Some(name.clone()),
        _ => None,
    }
}

/// A literal of a type. A bare NUMERIC keeps all its digits.
pub(super) fn literal(text: &str, kind: &ast::DataType) -> Result<Expr> {
    Ok(match kind {
        ast::DataType::Array(ArrayElemTypeDef::SquareBracket(item, _)) => {
            let items =
                array_items(text)?.into_iter().map(|one| one.map_or(Ok(null()), |text| literal(&text, item)));
            let elem = items.collect::<Result<Vec<_>>>()?;
            let is_typed = elem.iter().any(|one| *one != null());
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
    let (mut items, mut rest) = (Vec::new(), inner.trim());
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix('"') {
            let (mut item, mut letters) = (String::new(), quoted.chars());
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

pub(super) struct Binder<'a> {
    parameters: &'a [Parameter],
    bytes: usize,
    pub(super) hints: Hints,
}

impl<'a> Binder<'a> {
    pub(super) fn new(parameters: &'a [Parameter]) -> Self {
        Self { parameters, bytes: 0, hints: Hints::default() }
    }

    fn value(&mut self, name: &str) -> Result<Option<Expr>> {
        let index = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok()?.checked_sub(1));
        let (oid, text) = match index.and_then(|index| self.parameters.get(index)) {
            Some(Parameter::Typed(oid, text)) => (oid, text),
            Some(Parameter::Unknown) => return Ok(None),
            None => return Err(Error::new("42P02", format!("there is no parameter {name}"))),
        };
        let (own, is_array) =
            PgType::with_oid(*oid).ok_or_else(|| Error::unsupported(format!("the type of {name}")))?;
        let kind = parser()
            .try_with_sql(&format!("{}{}", own.sql, if is_array { "[]" } else { "" }))?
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
