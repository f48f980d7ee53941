//! SQL syntax: the lexer, the parser, syntax trees and their printing.

pub(crate) mod expression;
pub(crate) mod lexer;
pub(crate) mod parser;
pub(crate) mod print;
pub(crate) mod standard;
pub(crate) mod statement;
pub(crate) mod variables;
