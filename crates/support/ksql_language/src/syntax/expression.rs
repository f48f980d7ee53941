//! The syntax tree of expressions. After names are resolved the same tree has slots of a row instead of columns.
//!
//! Invariant: equality of expressions ignores their position in the text.

use std::sync::Arc;

use crate::data::decimal::Decimal;
use crate::data::sort_key::Order;
use crate::data::types::SqlType;
use crate::data::user_function::UserFunction;

/// A position in the text. All positions compare equal.
#[derive(Clone, Copy, Debug, Default)]
pub struct At(pub usize);

impl PartialEq for At {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulus,
}

impl Arithmetic {
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
            Self::Modulus => "%",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Distinct,
    NotDistinct,
}

impl Comparison {
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::NotEqual => "<>",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
            Self::Distinct => "IS DISTINCT FROM",
            Self::NotDistinct => "IS NOT DISTINCT FROM",
        }
    }
}

/// A time unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Milliseconds,
    Seconds,
    Minutes,
    Hours,
    Days,
    Weeks,
    Months,
    Years,
}

impl Unit {
    pub fn of(word: &str) -> Option<Self> {
        Some(match word.to_uppercase().as_str() {
            "MILLISECOND" | "MILLISECONDS" => Self::Milliseconds,
            "SECOND" | "SECONDS" => Self::Seconds,
            "MINUTE" | "MINUTES" => Self::Minutes,
            "HOUR" | "HOURS" => Self::Hours,
            "DAY" | "DAYS" => Self::Days,
            "WEEK" | "WEEKS" => Self::Weeks,
            "MONTH" | "MONTHS" => Self::Months,
            "YEAR" | "YEARS" => Self::Years,
            _ => return None,
        })
    }

    /// Returns the length in milliseconds, or `None` for units without a fixed length.
    pub fn millis(self) -> Option<i64> {
        Some(match self {
            Self::Milliseconds => 1,
            Self::Seconds => 1000,
            Self::Minutes => 60_000,
            Self::Hours => 3_600_000,
            Self::Days => 86_400_000,
            Self::Weeks => 604_800_000,
            Self::Months | Self::Years => return None,
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Milliseconds => "MILLISECONDS",
            Self::Seconds => "SECONDS",
            Self::Minutes => "MINUTES",
            Self::Hours => "HOURS",
            Self::Days => "DAYS",
            Self::Weeks => "WEEKS",
            Self::Months => "MONTHS",
            Self::Years => "YEARS",
        }
    }
}

/// An item of ORDER BY.
#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    pub value: Expression,
    pub order: Order,
}

/// A call of a window function.
#[derive(Clone, Debug, PartialEq)]
pub struct Over {
    pub name: String,
    pub arguments: Vec<Expression>,
    pub partition_by: Vec<Expression>,
    pub order_by: Vec<SortKey>,
    /// The frame's first and last row, relative to the current one. Without it, the frame ends with the current row's last peer.
    pub rows: Option<(i64, i64)>,
    pub at: At,
}

impl Over {
    pub fn parts(&self) -> Vec<&Expression> {
        self.arguments
            .iter()
            .chain(&self.partition_by)
            .chain(self.order_by.iter().map(|key| &key.value))
            .collect()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Expression {
    Null,
    Boolean(bool),
    Integer(i32),
    Bigint(i64),
    Double(f64),
    Decimal(Decimal),
    String(String),
    Column {
        source: Option<String>,
        name: String,
        at: At,
    },
    /// A position in the row. It occurs only in resolved expressions.
    Slot(usize),
    /// A parameter such as `$1`, while its type is being inferred. Like NULL, it has no type.
    Parameter(usize),
    /// `struct->field`
    Field(Box<Expression>, String),
    /// `array[1]`, `map['key']`
    Subscript(Box<Expression>, Box<Expression>),
    Negate(Box<Expression>),
    Arithmetic(Arithmetic, Box<Expression>, Box<Expression>),
    /// `||`
    Concat(Box<Expression>, Box<Expression>),
    Compare(Comparison, Box<Expression>, Box<Expression>),
    And(Box<Expression>, Box<Expression>),
    Or(Box<Expression>, Box<Expression>),
    Not(Box<Expression>),
    IsNull(Box<Expression>),
    Between(Box<Expression>, Box<Expression>, Box<Expression>),
    In(Box<Expression>, Vec<Expression>),
    Like {
        value: Box<Expression>,
        pattern: Box<Expression>,
        escape: Option<char>,
    },
    Case {
        operand: Option<Box<Expression>>,
        whens: Vec<(Expression, Expression)>,
        otherwise: Option<Box<Expression>>,
    },
    Cast(Box<Expression>, SqlType),
    AtTimeZone(Box<Expression>, Box<Expression>),
    Call {
        name: String,
        arguments: Vec<Expression>,
        at: At,
    },
    /// A call whose name was resolved to a user-defined function.
    UserCall(Arc<UserFunction>, Vec<Expression>),
    Over(Box<Over>),
    /// An operator in a plan of version 1, where a comparison with null is false and integers wrap around.
    Version1(Box<Expression>),
    /// The `*` in `COUNT(*)`.
    Star,
    Lambda(Vec<String>, Box<Expression>),
    Unit(Unit),
    Array(Vec<Expression>),
    Map(Vec<(Expression, Expression)>),
    Struct(Vec<(String, Expression)>),
}

impl Expression {
    /// Returns the direct subexpressions, in source order.
    pub fn parts(&self) -> Vec<&Expression> {
        match self {
            Self::Null
            | Self::Boolean(_)
            | Self::Integer(_)
            | Self::Bigint(_)
            | Self::Double(_)
            | Self::Decimal(_)
            | Self::String(_)
            | Self::Column { .. }
            | Self::Slot(_)
            | Self::Parameter(_)
            | Self::Star
            | Self::Unit(_) => Vec::new(),
            Self::Field(operand, _)
            | Self::Negate(operand)
            | Self::Version1(operand)
            | Self::Not(operand)
            | Self::IsNull(operand)
            | Self::Cast(operand, _) => {
                vec![operand]
            }
            Self::Lambda(_, body) => vec![body],
            Self::Subscript(a, b)
            | Self::Arithmetic(_, a, b)
            | Self::Concat(a, b)
            | Self::Compare(_, a, b)
            | Self::And(a, b)
            | Self::Or(a, b)
            | Self::AtTimeZone(a, b) => vec![a, b],
            Self::Like { value, pattern, .. } => vec![value, pattern],
            Self::Between(value, low, high) => vec![value, low, high],
            Self::In(value, list) => std::iter::once(&**value).chain(list).collect(),
            Self::Case { operand, whens, otherwise } => {
                let whens = whens.iter().flat_map(|(when, then)| [when, then]);
                operand.as_deref().into_iter().chain(whens).chain(otherwise.as_deref()).collect()
            }
            Self::Call { arguments, .. } | Self::UserCall(_, arguments) => arguments.iter().collect(),
            Self::Over(over) => over.parts(),
            Self::Array(items) => items.iter().collect(),
            Self::Map(entries) => entries.iter().flat_map(|(key, value)| [key, value]).collect(),
            Self::Struct(fields) => fields.iter().map(|(_, value)| value).collect(),
        }
    }

    /// Rewrites the tree top-down. `change` sees each node before its children and may replace the whole
    /// subtree.
    pub fn rewrite<E>(
        &self,
        change: &mut dyn FnMut(&Expression) -> Result<Option<Expression>, E>,
    ) -> Result<Expression, E> {
        if let Some(changed) = change(self)? {
            return Ok(changed);
        }

        let mut rewrite_part = |part: &Expression| part.rewrite(change);
        let mut boxed = |part: &Expression| rewrite_part(part).map(Box::new);
        Ok(match self {
            Self::Field(a, name) => Self::Field(boxed(a)?, name.clone()),
            Self::Negate(a) => Self::Negate(boxed(a)?),
            Self::Not(a) => Self::Not(boxed(a)?),
            Self::Version1(a) => Self::Version1(boxed(a)?),
            Self::IsNull(a) => Self::IsNull(boxed(a)?),
            Self::Cast(a, to) => Self::Cast(boxed(a)?, to.clone()),
            Self::Lambda(names, body) => Self::Lambda(names.clone(), boxed(body)?),
            Self::Subscript(a, b) => Self::Subscript(boxed(a)?, boxed(b)?),
            Self::Arithmetic(how, a, b) => Self::Arithmetic(*how, boxed(a)?, boxed(b)?),
            Self::Concat(a, b) => Self::Concat(boxed(a)?, boxed(b)?),
            Self::Compare(how, a, b) => Self::Compare(*how, boxed(a)?, boxed(b)?),
            Self::And(a, b) => Self::And(boxed(a)?, boxed(b)?),
            Self::Or(a, b) => Self::Or(boxed(a)?, boxed(b)?),
            Self::AtTimeZone(a, b) => Self::AtTimeZone(boxed(a)?, boxed(b)?),
            Self::Like { value, pattern, escape } => {
                Self::Like { value: boxed(value)?, pattern: boxed(pattern)?, escape: *escape }
            }
            Self::Between(a, b, c) => Self::Between(boxed(a)?, boxed(b)?, boxed(c)?),
            Self::In(value, list) => {
                let value = boxed(value)?;
                Self::In(value, list.iter().map(rewrite_part).collect::<Result<_, _>>()?)
            }
            Self::Case { operand, whens, otherwise } => {
                let operand = operand.as_deref().map(&mut boxed).transpose()?;
                let mut changed = Vec::with_capacity(whens.len());
                for (when, then) in whens {
                    changed.push((*boxed(when)?, *boxed(then)?));
                }
                let otherwise = otherwise.as_deref().map(&mut boxed).transpose()?;
                Self::Case { operand, whens: changed, otherwise }
            }
            Self::Call { name, arguments, at } => {
                let arguments = arguments.iter().map(rewrite_part).collect::<Result<_, _>>()?;
                Self::Call { name: name.clone(), arguments, at: *at }
            }
            Self::UserCall(function, arguments) => Self::UserCall(
                function.clone(),
                arguments.iter().map(rewrite_part).collect::<Result<_, _>>()?,
            ),
            Self::Over(over) => {
                let arguments = over.arguments.iter().map(&mut rewrite_part).collect::<Result<_, _>>()?;
                let partition_by =
                    over.partition_by.iter().map(&mut rewrite_part).collect::<Result<_, _>>()?;
                let key = |key: &SortKey| Ok(SortKey { value: rewrite_part(&key.value)?, order: key.order });
                let order_by = over.order_by.iter().map(key).collect::<Result<_, E>>()?;
                Self::Over(Box::new(Over {
                    name: over.name.clone(),
                    arguments,
                    partition_by,
                    order_by,
                    ..**over
                }))
            }
            Self::Array(items) => Self::Array(items.iter().map(rewrite_part).collect::<Result<_, _>>()?),
            Self::Map(entries) => {
                let entry =
                    |(key, value): &(Expression, Expression)| Ok((rewrite_part(key)?, rewrite_part(value)?));
                Self::Map(entries.iter().map(entry).collect::<Result<_, E>>()?)
            }
            Self::Struct(fields) => {
                let field = |(name, value): &(String, Expression)| Ok((name.clone(), rewrite_part(value)?));
                Self::Struct(fields.iter().map(field).collect::<Result<_, E>>()?)
            }
            leaf => leaf.clone(),
        })
    }

    /// Marks the operators whose results have changed since plan version 1, so that they give the old results. The
    /// stored state of a query of that version was built from the old results.
    pub fn with_version_1_rules(&self) -> Expression {
        let mut is_root = true;
        let Ok(changed) = self.rewrite::<std::convert::Infallible>(&mut |part| {
            Ok((!std::mem::take(&mut is_root)).then(|| part.with_version_1_rules()))
        });

        match changed {
            Self::Compare(..)
            | Self::Between(..)
            | Self::In(..)
            | Self::Like { .. }
            | Self::Arithmetic(..)
            | Self::Cast(_, SqlType::Integer | SqlType::Bigint) => Self::Version1(Box::new(changed)),
            other => other,
        }
    }

    /// Returns the expression with its slots remapped.
    pub fn map_slots(&self, change: impl Fn(usize) -> usize) -> Expression {
        let Ok(changed) = self.rewrite::<std::convert::Infallible>(&mut |part| {
            Ok(if let Self::Slot(slot) = part { Some(Self::Slot(change(*slot))) } else { None })
        });
        changed
    }

    /// The operands of AND, in the order of the text.
    pub fn conjuncts(self) -> Vec<Expression> {
        let (mut found, mut pending) = (Vec::new(), vec![self]);
        while let Some(part) = pending.pop() {
            match part {
                Self::And(left, right) => pending.extend([*right, *left]),
                Self::Boolean(true) => {}
                other => found.push(other),
            }
        }
        found
    }

    /// Returns whether the predicate holds for the expression or any subexpression.
    pub fn any(&self, test: &dyn Fn(&Expression) -> bool) -> bool {
        test(self) || self.parts().into_iter().any(|part| part.any(test))
    }

    /// Returns the name of a function that the expression calls and that reads the clock or is random.
    pub fn volatile_call(&self) -> Option<&str> {
        match self {
            Self::Call { name, arguments, .. }
                if arguments.is_empty()
                    && matches!(&**name, "RANDOM" | "UUID" | "UNIX_DATE" | "UNIX_TIMESTAMP") =>
            {
                Some(name)
            }
            Self::UserCall(function, _) if function.is_volatile => Some(&function.name),
            other => other.parts().into_iter().find_map(Self::volatile_call),
        }
    }

    /// Returns the slots that the expression reads.
    pub fn slots(&self) -> Vec<usize> {
        match self {
            Self::Slot(slot) => vec![*slot],
            other => other.parts().into_iter().flat_map(Self::slots).collect(),
        }
    }
}
