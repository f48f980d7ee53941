//! SQL syntax: the lexer, the parser, syntax trees and their printing.

pub mod expression;
pub mod lexer;
pub mod parser;
pub mod print;
pub mod standard;
pub mod statement;
pub mod variables;
