//! The paths of a condition on records without a schema: dots at any depth, and fields with reserved names.
//!
//! The tokens of such paths are turned into ksqlDB's `->` and quoted names, so that the grammar needs no rules for
//! them.

use super::RESERVED;
use super::depth::is_one_of;
use crate::syntax::lexer::{Placed, Token};

/// The reserved words that are ambiguous, because they can stand as keywords where a field can.
const OPERATORS: &[&str] = &["AND", "AS", "BETWEEN", "CASE", "DISTINCT", "IN", "IS", "LIKE", "NOT", "OR"];
/// The symbols that can follow a field, but cannot follow a keyword of [`OPERATORS`].
const AFTER_FIELD: &[&str] = &["=", "==", "<>", "!=", "<", "<=", ">", ">=", ".", "->", "["];

pub(super) fn rewrite(tokens: &mut [Placed]) {
    // The last token is the end.
    for index in 0..tokens.len().saturating_sub(1) {
        let previous = index.checked_sub(1).map(|previous| &tokens[previous].token);
        let token = &tokens[index].token;
        let rewritten = match token {
            Token::Symbol(".") => Token::Symbol("->"),
            Token::Word(word) if is_reserved_field(previous, token, &tokens[index + 1].token) => {
                Token::Quoted(word.to_uppercase())
            }
            _ => continue,
        };
        tokens[index].token = rewritten;
    }
}

/// Whether `word` is a reserved word that is used as the name of a field, judging by the tokens around it.
fn is_reserved_field(previous: Option<&Token>, word: &Token, next: &Token) -> bool {
    if !is_one_of(word, RESERVED) {
        return false;
    }
    let starts_operand = match previous {
        Some(Token::Symbol("->")) => return true,
        Some(Token::Symbol(")" | "]")) => false,
        Some(Token::Symbol(_)) | None => true,
        Some(keyword) => {
            is_one_of(keyword, &["AND", "BETWEEN", "ELSE", "FROM", "LIKE", "NOT", "OR", "THEN", "WHEN"])
        }
    };
    if !starts_operand || is_one_of(word, &["NULL", "TRUE", "FALSE"]) || is_one_of(next, &["("]) {
        return false;
    }
    !is_one_of(word, OPERATORS) || is_one_of(next, AFTER_FIELD)
}
