//! Prints syntax trees as SQL, for messages, descriptions and plans.

use std::fmt;

use super::expression::{Expression, Over};
use super::parser::needs_quotes;

/// A name, in back-ticks where it needs them.
pub fn name(name: &str) -> String {
    if needs_quotes(name) { quoted(name) } else { name.to_owned() }
}

/// A name in back-ticks.
pub fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

struct List<'a>(&'a [Expression]);

impl fmt::Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, item) in self.0.iter().enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            write!(f, "{comma}{item}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Over {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut clauses = Vec::new();
        if !self.partition_by.is_empty() {
            clauses.push(format!("PARTITION BY {}", List(&self.partition_by)));
        }
        if !self.order_by.is_empty() {
            let keys: Vec<_> =
                self.order_by.iter().map(|key| format!("{}{}", key.value, key.order)).collect();
            clauses.push(format!("ORDER BY {}", keys.join(", ")));
        }
        if let Some((first, last)) = self.rows {
            let bound = |rows: i64| match rows {
                i64::MIN => "UNBOUNDED PRECEDING".to_owned(),
                i64::MAX => "UNBOUNDED FOLLOWING".to_owned(),
                0 => "CURRENT ROW".to_owned(),
                _ if rows < 0 => format!("{} PRECEDING", -rows),
                _ => format!("{rows} FOLLOWING"),
            };
            clauses.push(format!("ROWS BETWEEN {} AND {}", bound(first), bound(last)));
        }
        write!(f, "{}({}) OVER ({})", self.name, List(&self.arguments), clauses.join(" "))
    }
}

impl fmt::Display for Expression {
    /// Writes the expression as SQL, with parentheses around binary operators and predicates. Parameters are shown
    /// from `$1`, and slots, which are positions in a row, from `$0`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Boolean(truth) => write!(f, "{truth}"),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Bigint(number) => write!(f, "{number}"),
            Self::Double(number) => write!(f, "{number:E}"),
            Self::Decimal(number) => write!(f, "{number}"),
            Self::String(text) => write!(f, "'{}'", text.replace('\'', "''")),
            Self::Column { source: Some(source), name: column, .. } => {
                write!(f, "{}.{}", name(source), name(column))
            }
            Self::Column { name: column, .. } => f.write_str(&name(column)),
            Self::Parameter(index) => write!(f, "${}", index + 1),
            Self::Slot(slot) => write!(f, "${slot}"),
            Self::Field(value, field) => write!(f, "{value}->{}", name(field)),
            Self::Subscript(value, index) => write!(f, "{value}[{index}]"),
            Self::Negate(value) => write!(f, "-{value}"),
            Self::Arithmetic(how, a, b) => write!(f, "({a} {} {b})", how.symbol()),
            Self::Concat(a, b) => write!(f, "({a} || {b})"),
            Self::Compare(how, a, b) => write!(f, "({a} {} {b})", how.symbol()),
            Self::And(a, b) => write!(f, "({a} AND {b})"),
            Self::Or(a, b) => write!(f, "({a} OR {b})"),
            Self::Not(a) => write!(f, "(NOT {a})"),
            Self::IsNull(a) => write!(f, "({a} IS NULL)"),
            Self::Between(value, low, high) => write!(f, "({value} BETWEEN {low} AND {high})"),
            Self::In(value, list) => write!(f, "({value} IN ({}))", List(list)),
            Self::Like { value, pattern, escape: None } => write!(f, "({value} LIKE {pattern})"),
            Self::Like { value, pattern, escape: Some(escape) } => {
                write!(f, "({value} LIKE {pattern} ESCAPE '{escape}')")
            }
            Self::Case { operand, whens, otherwise } => {
                f.write_str("(CASE")?;
                if let Some(operand) = operand {
                    write!(f, " {operand}")?;
                }
                for (when, then) in whens {
                    write!(f, " WHEN {when} THEN {then}")?;
                }
                if let Some(otherwise) = otherwise {
                    write!(f, " ELSE {otherwise}")?;
                }
                f.write_str(" END)")
            }
            Self::Cast(value, kind) => write!(f, "CAST({value} AS {kind})"),
            Self::AtTimeZone(value, zone) => write!(f, "{value} AT TIME ZONE {zone}"),
            Self::Call { name, arguments, .. } => write!(f, "{name}({})", List(arguments)),
            Self::UserCall(function, arguments) => write!(f, "{}({})", function.name, List(arguments)),
            Self::Over(over) => over.fmt(f),
            Self::Version1(operator) => operator.fmt(f),
            Self::Star => f.write_str("*"),
            Self::Lambda(names, body) => match &names[..] {
                [parameter] => write!(f, "{parameter} => {body}"),
                all => write!(f, "({}) => {body}", all.join(", ")),
            },
            Self::Unit(unit) => f.write_str(unit.name()),
            Self::Array(items) => write!(f, "ARRAY[{}]", List(items)),
            Self::Map(entries) => {
                let entries: Vec<String> =
                    entries.iter().map(|(key, value)| format!("{key}:={value}")).collect();
                write!(f, "MAP({})", entries.join(", "))
            }
            Self::Struct(fields) => {
                let field = |(field, value): &(String, Expression)| format!("{}:={value}", name(field));
                write!(f, "STRUCT({})", fields.iter().map(field).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::syntax::parser::expression;

    #[test]
    fn expressions_read_as_they_are_printed() {
        let check = |sql: &str, expect: &str| {
            let parsed = expression(sql).unwrap();
            assert_eq!(parsed.to_string(), expect);
            assert_eq!(expression(expect).unwrap(), parsed, "{expect}");
        };
        check("a + b * 2 > 3 and not c", "(((A + (B * 2)) > 3) AND (NOT C))");
        check("s.`x y`->f[1]", "S.`x y`->F[1]");
        check("case when a is not null then 'it''s' end", "(CASE WHEN (NOT (A IS NULL)) THEN 'it''s' END)");
        check("transform(m, (k, v) => k, (k, v) => v)", "TRANSFORM(M, (K, V) => K, (K, V) => V)");
        check("dateadd(days, -5, d) = map('a':=1)", "(DATEADD(DAYS, -5, D) = MAP('a':=1))");
        check("-a - -1 % 1.50", "(-A - (-1 % 1.50))");
        check("x not between 1 and 2 or y in (1,2)", "((NOT (X BETWEEN 1 AND 2)) OR (Y IN (1, 2)))");
    }
}
