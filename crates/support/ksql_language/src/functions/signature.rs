//! Function signatures and overload resolution.
//!
//! ```text
//! (INT, STRING...) -> T; …       a type, DECIMAL (any decimal), a type variable, UNIT; `...` is variadic
//! ```

use std::collections::BTreeMap;

use crate::data::cast::widen;
use crate::data::types::{SqlType, shown};
use crate::error::{Error, Result};

/// The type of a parameter or a result in a signature.
#[derive(Clone, Debug, PartialEq)]
pub enum Pattern {
    Exactly(SqlType),
    /// Any decimal. As a result: the narrowest decimal that holds all decimal arguments.
    Decimal,
    /// As a result: the type of `Decimal`, without its decimal places.
    Whole,
    /// A type variable.
    Any(char),
    Array(Box<Pattern>),
    Map(Box<Pattern>, Box<Pattern>),
    /// A time unit, such as `DAYS`.
    Unit,
    /// A struct of a key K and a value V. Only valid as a result.
    Entry(Box<Pattern>),
}

#[derive(Clone, Debug)]
pub struct Signature {
    pub parameters: Vec<Pattern>,
    /// The last parameter may be repeated.
    pub repeats: bool,
    pub result: Pattern,
}

/// Parses built-in signatures, which must be well-formed.
pub fn parse(text: &str) -> Vec<Signature> {
    text.split(';')
        .map(|signature| {
            let (parameters, result) = signature.split_once("->").expect("a signature has a result");
            let parameters = parameters.trim().trim_start_matches('(').trim_end_matches(')');
            let repeats = parameters.ends_with("...");
            let parameters = split(parameters.trim_end_matches("..."));
            let parameters =
                parameters.into_iter().filter(|parameter| !parameter.is_empty()).map(pattern).collect();
            Signature { parameters, repeats, result: pattern(result.trim()) }
        })
        .collect()
}

/// Splits at the commas outside brackets.
fn split(text: &str) -> Vec<&str> {
    let (mut parts, mut depth, mut start) = (Vec::new(), 0, 0);
    for (at, c) in text.char_indices() {
        match c {
            '<' | '(' => depth += 1,
            '>' | ')' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(text[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(text[start..].trim());
    parts
}

fn pattern(text: &str) -> Pattern {
    let inside = |prefix: &str| text.strip_prefix(prefix).and_then(|rest| rest.strip_suffix('>'));
    if let Some(item) = inside("ARRAY<") {
        return Pattern::Array(Box::new(pattern(item)));
    }
    if let Some(entry) = inside("MAP<") {
        let parts = split(entry);
        return Pattern::Map(Box::new(pattern(parts[0])), Box::new(pattern(parts[1])));
    }
    if let Some(value) = inside("ENTRY<") {
        return Pattern::Entry(Box::new(pattern(value)));
    }
    match text {
        "DECIMAL" => Pattern::Decimal,
        "WHOLE" => Pattern::Whole,
        "UNIT" => Pattern::Unit,
        text if text.len() == 1 => Pattern::Any(text.chars().next().expect("it has one letter")),
        text => Pattern::Exactly(crate::syntax::parser::kind(text).expect("the table has types that exist")),
    }
}

/// The bindings of type variables.
type Bound = BTreeMap<char, SqlType>;

/// Returns the cost of converting an argument to a parameter, or `None` if it does not match. An `argument` of `None`
/// is an untyped NULL, which matches all but a time unit. `bound` collects the types of the type variables.
fn distance(pattern: &Pattern, argument: Option<&SqlType>, bound: &mut Bound) -> Option<u32> {
    let Some(argument) = argument else { return (*pattern != Pattern::Unit).then_some(0) };
    match (pattern, argument) {
        (Pattern::Unit, SqlType::Named(unit)) => (unit == "UNIT").then_some(0),
        (_, SqlType::Named(_)) => None,
        (Pattern::Exactly(wanted), argument) if wanted == argument => Some(0),
        (Pattern::Exactly(wanted), argument) => {
            widen(argument, wanted)?;

            // The costs prefer widening to BIGINT, then to a decimal, and last to DOUBLE.
            Some(match wanted {
                SqlType::Bigint => 1,
                SqlType::Double => 3,
                _ => 2,
            })
        }
        (Pattern::Decimal, SqlType::Decimal { .. }) => Some(0),
        (Pattern::Decimal, argument) => argument.as_decimal().map(|_| 2),
        (Pattern::Any(letter), argument) => match bound.get(letter) {
            None => {
                bound.insert(*letter, argument.clone());
                Some(0)
            }
            Some(known) if known == argument => Some(0),
            Some(known) if widen(argument, known).is_some() => Some(1),
            Some(known) => {
                let wider = known.wider_number(argument)?;
                bound.insert(*letter, wider);
                Some(1)
            }
        },
        (Pattern::Array(item), SqlType::Array(kind)) => distance(item, Some(kind), bound),
        (Pattern::Map(key, value), SqlType::Map(k, v)) => {
            Some(distance(key, Some(k), bound)? + distance(value, Some(v), bound)?)
        }
        _ => None,
    }
}

/// Returns the concrete type of a pattern, or `None` if a type variable is unbound.
fn build(pattern: &Pattern, bound: &Bound, arguments: &[Option<SqlType>]) -> Option<SqlType> {
    Some(match pattern {
        Pattern::Exactly(kind) => kind.clone(),
        Pattern::Decimal => {
            let decimals = arguments.iter().flatten().filter_map(|kind| match kind {
                SqlType::Decimal { precision, scale } => Some((*precision, *scale)),
                _ => None,
            });
            let wider = |(p1, s1): (u32, u32), (p2, s2): (u32, u32)| {
                ((p1 - s1).max(p2 - s2) + s1.max(s2), s1.max(s2))
            };

            // The result holds every decimal argument. Without one, it has the 19 digits of a BIGINT.
            let (precision, scale) = decimals.reduce(wider).unwrap_or((19, 0));
            SqlType::Decimal { precision, scale }
        }
        Pattern::Whole => {
            let SqlType::Decimal { precision, scale } = build(&Pattern::Decimal, bound, arguments)? else {
                return None;
            };
            SqlType::Decimal { precision: (precision - scale).max(1), scale: 0 }
        }
        Pattern::Any(letter) => bound.get(letter)?.clone(),
        Pattern::Array(item) => SqlType::array(build(item, bound, arguments)?),
        Pattern::Map(key, value) => {
            SqlType::map(build(key, bound, arguments)?, build(value, bound, arguments)?)
        }
        Pattern::Unit => SqlType::Named("UNIT".to_owned()),
        Pattern::Entry(value) => {
            SqlType::structure([("K", SqlType::String), ("V", build(value, bound, arguments)?)])
        }
    })
}

/// The resolved parameter types and result type.
pub type Fit = (Vec<Option<SqlType>>, SqlType);

/// Returns the parameter types and the result type of the best matching signature, which is the first with the lowest
/// cost of conversions. An argument of `None` is an untyped NULL.
pub fn resolve(name: &str, signatures: &[Signature], arguments: &[Option<SqlType>]) -> Result<Fit> {
    let mut best: Option<(u32, Fit)> = None;
    let mut is_ambiguous = false;
    for signature in signatures {
        let count = signature.parameters.len();
        let fits = if signature.repeats { arguments.len() >= count } else { arguments.len() == count };
        if !fits {
            continue;
        }

        // In a variadic signature (`repeats`), the last parameter takes all remaining arguments. `repeated` is 1 for
        // those.
        let pattern = |place: usize| &signature.parameters[place.min(count.saturating_sub(1))];
        let mut bound = Bound::new();
        let distances = arguments.iter().enumerate().map(|(place, kind)| {
            let repeated = u32::from(signature.repeats && place + 1 >= count);
            distance(pattern(place), kind.as_ref(), &mut bound).map(|distance| (distance, repeated))
        });
        let Some(distances) = distances.collect::<Option<Vec<_>>>() else { continue };

        // If the arguments of a variadic list must be widened, the list may fit several signatures equally well.
        let widened = |(distance, repeated): &&(u32, u32)| *repeated == 1 && *distance > 0;
        let mixes = signature.repeats && distances.iter().filter(widened).count() > 0;

        let total: u32 = distances.iter().map(|(distance, _)| distance).sum();
        let parameters = (0..arguments.len()).map(|place| build(pattern(place), &bound, arguments)).collect();

        // The result has no type if it depends on a type variable that only untyped NULLs have matched.
        let Some(result) = build(&signature.result, &bound, arguments) else {
            is_ambiguous = true;
            continue;
        };

        // Numbers of mixed types in a variadic list count as ambiguous, unless one is a DOUBLE and so is the result.
        let is_double = result == SqlType::Double && arguments.contains(&Some(SqlType::Double));
        if mixes && !is_double && arguments.iter().flatten().all(SqlType::is_number) {
            is_ambiguous = true;
            continue;
        }

        if best.as_ref().is_none_or(|(known, _)| total < *known) {
            best = Some((total, (parameters, result)));
        }
    }

    // Untyped NULLs alone cannot choose between variadic overloads.
    let is_untyped = signatures.len() > 1 && !arguments.is_empty() && arguments.iter().all(Option::is_none);
    let kinds = || arguments.iter().map(|kind| shown(kind.as_ref())).collect::<Vec<_>>().join(", ");
    match best {
        Some((_, fit)) if !(is_untyped && signatures.iter().any(|signature| signature.repeats)) => Ok(fit),
        _ if is_ambiguous || is_untyped => Err(Error::statement(format!(
            "Function '{name}' cannot be resolved due to ambiguous method parameters ({}). Use CAST to choose one.",
            kinds()
        ))),
        _ => Err(Error::statement(format!("Function '{name}' does not accept parameters ({}).", kinds()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(signatures: &str, arguments: &str, expect: &str) {
        let parse_kind = |text: &str| (text != "null").then(|| crate::syntax::parser::kind(text).unwrap());
        let arguments: Vec<_> =
            split(arguments).into_iter().filter(|text| !text.is_empty()).map(parse_kind).collect();
        let found = resolve("F", &parse(signatures), &arguments);
        assert_eq!(found.map_or_else(|_| "refused".to_owned(), |(_, result)| result.to_string()), expect);
    }

    #[test]
    fn the_nearest_signature_is_taken() {
        let numbers = "(INT) -> INT; (BIGINT) -> BIGINT; (DECIMAL) -> DECIMAL; (DOUBLE) -> DOUBLE";
        check(numbers, "INT", "INTEGER");
        check(numbers, "DECIMAL(4,2)", "DECIMAL(4, 2)");
        check(numbers, "STRING", "refused");
        check("(DOUBLE) -> DOUBLE", "INT", "DOUBLE");
        check("(ARRAY<T>, T) -> T", "ARRAY<INT>, null", "INTEGER");
        check("(MAP<STRING, V>) -> ARRAY<V>", "MAP<STRING, INT>", "ARRAY<INTEGER>");
        let list = "(INT...) -> INT; (BIGINT...) -> BIGINT; (DOUBLE...) -> DOUBLE";
        check(list, "INT, INT, null", "INTEGER");
        check(list, "INT, BIGINT", "refused");
        check(list, "INT, DOUBLE", "DOUBLE");
        check(list, "", "refused");
        check(list, "null, null", "refused");
    }
}
