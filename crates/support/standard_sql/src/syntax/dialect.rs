//! The parser's dialect for PostgreSQL, without its exponential backtracking, and with the right precedence of IS
//! DISTINCT FROM and of a minus sign. The dialect adds ISNULL, and Flink's `TABLE name` as an argument.

use std::any::TypeId;
use std::cell::Cell;

use datafusion::sql::sqlparser::ast::{Expr, UnaryOperator};
use datafusion::sql::sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::is_word;

/// The most expressions that the parser may try, including those that it backtracks from.
const STEPS_MAX: usize = 500_000;

#[derive(Debug, Default)]
pub(super) struct Postgres {
    steps: Cell<usize>,
}

impl Postgres {
    /// Copies an operand, and counts the length of its text as steps of the parser.
    fn copy(&self, operand: &Expr) -> Result<Box<Expr>, ParserError> {
        self.steps.update(|steps| steps + operand.to_string().len());
        self.step().map(|()| Box::new(operand.clone()))
    }

    fn step(&self) -> Result<(), ParserError> {
        self.steps.update(|steps| steps + 1);
        if self.steps.get() > STEPS_MAX { Err(ParserError::RecursionLimitExceeded) } else { Ok(()) }
    }
}

fn is_at_isnull(parser: &Parser<'_>) -> bool {
    matches!(&parser.peek_token_ref().token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull"))
}

/// Whether `TABLE name` or `TABLE (query)` is the first argument of TUMBLE or HOP, or a named one.
fn is_at_table_argument(parser: &Parser<'_>) -> bool {
    let before = |count: usize| &parser.token_at(parser.index().wrapping_sub(count)).token;
    let is_first =
        *before(1) == Token::LParen && ["tumble", "hop"].iter().any(|name| is_word(before(2), name));
    parser.peek_keyword(Keyword::TABLE) && (is_first || *before(1) == Token::RArrow)
}

macro_rules! delegate {
    ($($method:ident($($argument:ident: $kind:ty)?) -> $result:ty;)*) => {
        $(fn $method(&self $(, $argument: $kind)?) -> $result { PostgreSqlDialect {}.$method($($argument)?) })*
    };
}

// Support for arguments that are named by an expression is left out on purpose: with it, each call parses its
// arguments twice.
impl Dialect for Postgres {
    delegate! {
        dialect() -> TypeId;
        is_identifier_start(letter: char) -> bool;
        is_identifier_part(letter: char) -> bool;
        is_reserved_for_identifier(keyword: Keyword) -> bool;
        prec_value(precedence: Precedence) -> u8;
        allow_extract_custom() -> bool;
        allow_extract_single_quotes() -> bool;
        supports_array_typedef_with_brackets() -> bool;
        supports_bitwise_shift_operators() -> bool;
        supports_comma_separated_trim() -> bool;
        supports_empty_projections() -> bool;
        supports_filter_during_aggregation() -> bool;
        supports_group_by_expr() -> bool;
        supports_interval_options() -> bool;
        supports_notnull_operator() -> bool;
        supports_string_escape_constant() -> bool;
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        if is_at_isnull(parser) {
            return Some(Ok(self.prec_value(Precedence::Is)));
        }
        PostgreSqlDialect {}.get_next_precedence(parser)
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        if let Err(error) = self.step() {
            return Some(Err(error));
        }
        if is_at_table_argument(parser) {
            parser.advance_token();
            return Some(parser.parse_expr());
        }
        if !parser.consume_token(&Token::Minus) {
            return None;
        }

        // A minus sign binds more tightly than `^`, as in PostgreSQL.
        let operand = parser.parse_subexpr(self.prec_value(Precedence::Caret));
        Some(operand.map(|operand| Expr::UnaryOp { op: UnaryOperator::Minus, expr: operand.into() }))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        use Keyword::{DISTINCT, FROM, IS, NOT};
        if is_at_isnull(parser) {
            parser.advance_token();
            return Some(self.copy(left).map(Expr::IsNull));
        }

        let build = match parser.parse_keywords(&[IS, DISTINCT, FROM]) {
            true => Expr::IsDistinctFrom,
            false if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) => Expr::IsNotDistinctFrom,
            false => return None,
        };
        Some(self.copy(left).and_then(|left| Ok(build(left, parser.parse_subexpr(precedence)?.into()))))
    }
}
