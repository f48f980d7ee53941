//! Rejects statements that are nested deeply enough to overflow the stack, before parsing them.
//!
//! Invariant: each level of a syntax tree comes from a token that is counted here.

use crate::error::{Error, Result};
use crate::syntax::lexer::{Placed, Token};

/// The maximum nesting of parentheses, brackets, types and CASE. Also the maximum number of queries and joins
/// in a statement.
const NESTING_MAX: usize = 400;

/// The maximum number of operators on a path from an expression's root to a leaf.
const HEIGHT_MAX: usize = 2000;

/// The contents of one pair of brackets.
#[derive(Default)]
struct Level {
    is_type: bool,
    /// The number of operators in the current list item.
    operators: usize,
    /// The height of the deepest level that is nested in the current list item.
    inner: usize,
    /// The height of the deepest item.
    height: usize,
}

pub(super) fn is_one_of(token: &Token, all: &[&str]) -> bool {
    match token {
        Token::Word(word) => all.iter().any(|keyword| keyword.eq_ignore_ascii_case(word)),
        Token::Symbol(symbol) => all.contains(symbol),
        _ => false,
    }
}

pub(super) fn check(tokens: &[Placed]) -> Result<()> {
    tokens.split(|placed| placed.token == Token::Symbol(";")).try_for_each(statement)
}

/// Estimates the height of one statement's syntax tree from its tokens, and fails if that exceeds the limits. A level
/// is the contents of one pair of brackets or of one CASE, and `enclosing` is the stack of open levels.
fn statement(tokens: &[Placed]) -> Result<()> {
    let (mut enclosing, mut level) = (Vec::new(), Level::default());
    let mut previous = &Token::End;
    let mut queries = 0;
    // The total of `operators` over the levels in `enclosing`.
    let mut enclosing_operators = 0;

    for Placed { token, start, .. } in tokens {
        let is = |all: &[&str]| is_one_of(token, all);
        let is_type = is(&["<"]) && is_one_of(previous, &["ARRAY", "MAP", "STRUCT"]);
        if is_type || is(&["(", "[", "CASE"]) {
            level.operators += 1;
            enclosing_operators += level.operators;
            enclosing.push(std::mem::replace(&mut level, Level { is_type, ..Level::default() }));
        } else if is(&[")", "]", "END"]) || level.is_type && is(&[">"]) {
            let closed = std::mem::replace(&mut level, enclosing.pop().unwrap_or_default());
            enclosing_operators -= level.operators;
            level.inner = level.inner.max(closed.height);
        } else if is(&[",", "WHEN"]) {
            // The items of a list are siblings, so the count starts again for each.
            (level.operators, level.inner) = (0, 0);
        } else if is(&["SELECT", "JOIN", "EXPLAIN"]) {
            queries += 1;
        } else if matches!(token, Token::Symbol(_)) || is(&["NOT", "AND", "OR", "IS", "LIKE", "ILIKE", "AT"])
        {
            level.operators += 1;
        }

        level.height = level.height.max(level.operators + level.inner);
        if enclosing.len().max(queries) > NESTING_MAX || enclosing_operators + level.height > HEIGHT_MAX {
            let most = format!("at most {NESTING_MAX} levels, and {HEIGHT_MAX} operators in an expression");
            return Err(Error::syntax(*start, format!("the expression is nested too deeply: {most}")));
        }
        previous = token;
    }
    Ok(())
}
