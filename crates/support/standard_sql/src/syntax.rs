//! Parses a statement in PostgreSQL's dialect, and rewrites it to one that DataFusion gives the same meaning.

mod clauses;
mod column_names;
mod complexity;
mod dialect;
mod empty_catalogs;
mod expressions;
mod mz_now;
mod named_casts;
mod parameters;
mod relations;
mod reused_names;
mod row_comparisons;
mod row_functions;
mod scopes;
mod visitor;
mod whole_rows;
mod window_tables;

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{
    self, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, Query, Value,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::catalog::{CatalogUse, PG_CATALOG};
use crate::error::{Error, Result};
use crate::relation::Name;
use crate::session::Environment;
pub(crate) use column_names::shown_name;
pub(crate) use named_casts::NAMED_CAST;
pub use parameters::Parameter;
use row_functions::StreamedSeries;
use visitor::{Flow, check_expressions, flow, visit_all, visit_own, walk};

const TOKENS_MAX: usize = 100_000;
const NESTING_MAX: usize = 100;
/// The LIMIT of a subquery whose order a function depends on.
pub(crate) const ORDER_KEEPING_LIMIT: usize = (i64::MAX >> 16) as usize;

/// A query, or EXPLAIN of one.
#[derive(Clone)]
pub struct Statement {
    query: Box<Query>,
    parameters: Vec<Parameter>,
    pub(crate) is_explain: bool,
    /// Whether the statement is the query of a materialized view.
    pub(crate) is_materialized: bool,
    /// All tables that the statement names, including those of the catalog.
    pub(crate) relations: BTreeSet<Name>,

    pub(crate) hints: parameters::Hints,
    system_columns: Vec<&'static str>,
    /// Whether the statement may look a table up by its name or OID, as `'t'::regclass` does.
    names_tables: bool,
    /// How often the statement names a table.
    table_uses: usize,
    functions: BTreeSet<String>,
}

impl Statement {
    /// The columns that every table has, and that `*` leaves out.
    pub const SYSTEM_COLUMNS: [&str; 3] = ["rowtime", "rowpartition", "rowoffset"];

    /// Parses one statement, with the values of `$1`, `$2` and so on.
    ///
    /// # Errors
    /// A syntax error, an unsupported clause, or anything but a query.
    pub fn parse(sql: &str, parameters: Vec<Parameter>) -> Result<Self> {
        let tokens = tokens(sql)?;
        let has_word = |name: &&str| tokens.iter().any(|token| is_word(&token.token, name));
        let system_columns: Vec<_> = Self::SYSTEM_COLUMNS.into_iter().filter(has_word).collect();

        // With one of these words, the statement may look a table up by its name or OID.
        let names_tables = [
            "regclass",
            "to_regclass",
            "has_table_privilege",
            "pg_get_viewdef",
            "obj_description",
            "col_description",
        ]
        .iter()
        .any(has_word);

        let dialect = dialect::Postgres::default();
        let mut parser =
            Parser::new(&dialect).with_recursion_limit(NESTING_MAX).with_tokens_with_locations(tokens);
        let is_explain = parser.parse_keyword(Keyword::EXPLAIN);
        let mut query = parser.parse_query()?;
        while parser.consume_token(&Token::SemiColon) {}
        parser.expect_token(&Token::EOF)?;

        // The complexity is checked first, because the later steps copy parts of the tree. TUMBLE and HOP then become
        // subqueries, so that the resolver finds their tables like any others.
        walk(&mut query, complexity::Meter::default())?;
        walk(&mut query, window_tables::Rewriter)?;
        let relations::Resolver { found: relations, functions, table_uses, .. } =
            walk(&mut query, relations::Resolver::default())?;

        Ok(Self {
            query,
            parameters,
            is_explain,
            is_materialized: false,
            relations,
            hints: Default::default(),
            system_columns,
            names_tables,
            table_uses,
            functions,
        })
    }

    /// Returns the query for DataFusion's planner, and sets the hints for the types of parameters.
    pub(crate) fn rewrite(&mut self, environment: &Environment) -> Result<Box<Query>> {
        let mut query = self.query.clone();
        let is_catalog = !self.relations.is_empty() && self.tables().next().is_none();
        if is_catalog {
            walk(&mut query, empty_catalogs::Pruner { has_keys: self.reads_keys(environment) })?;
        }

        let series = if self.is_materialized {
            StreamedSeries::None
        } else if environment.time_zone.is_utc() {
            StreamedSeries::All
        } else {
            StreamedSeries::OfNumbers
        };
        if self.functions.contains(mz_now::NAME) && !environment.functions.contains_key(mz_now::NAME) {
            walk(&mut query, mz_now::Rewriter)?;
        }

        // Columns get their names in `scopes`, before `expressions` replaces the calls that those names come from.
        walk(&mut query, clauses::Rewriter { series })?;
        walk(&mut query, scopes::Expander::new(environment))?;
        self.hints = walk(&mut query, parameters::Binder::new(&self.parameters))?.hints;
        walk(&mut query, expressions::Rewriter { is_catalog, environment })?;
        walk(&mut query, reused_names::Rewriter)?;
        Ok(query)
    }

    /// Like [`Self::rewrite`], for a query that has expressions which differ only in their casts. Returns `None` if
    /// the query casts no column.
    pub(crate) fn rewrite_with_named_casts(&mut self, environment: &Environment) -> Option<Box<Query>> {
        let mut query = self.rewrite(environment).ok()?;
        walk(&mut query, named_casts::Rewriter::default()).ok()?.has_changed.then_some(query)
    }

    /// Whether the statement reads a row of the catalog that describes a primary key.
    pub(crate) fn reads_keys(&self, environment: &Environment) -> bool {
        self.relations.iter().any(|table| table.is_system() && crate::catalog::describes_keys(&table.name))
            && environment.listings.iter().any(|listing| listing.key_columns > 0)
    }

    /// Returns the names of the tables that the statement reads, other than those of the catalog.
    pub fn tables(&self) -> impl Iterator<Item = &Name> {
        self.relations.iter().filter(|name| !name.is_system())
    }

    /// Returns those of [`Self::SYSTEM_COLUMNS`] that the statement names. Each of its tables must have exactly these
    /// system columns.
    pub fn system_columns(&self) -> &[&'static str] {
        &self.system_columns
    }

    /// Returns the names of the functions that the statement calls.
    pub fn functions(&self) -> impl Iterator<Item = &str> {
        self.functions.iter().map(|name| &**name)
    }

    /// Returns the only table whose columns the statement needs, if the statement is a plain query of
    /// `information_schema.columns` for one table name.
    pub fn described_table(&self) -> Option<String> {
        let select = self.query.body.as_select()?;
        let [from] = &select.from[..] else { return None };
        if self.table_uses != 1
            || !from.joins.is_empty()
            || relations::table_name(&from.relation)?.1 != "columns"
        {
            return None;
        }

        conjuncts(&mut select.selection.clone()?).into_iter().find_map(|condition| {
            let Expr::BinaryOp { left, op: ast::BinaryOperator::Eq, right } = condition else { return None };
            let text =
                match right.to_string().strip_prefix('$').and_then(|number| number.parse::<usize>().ok()) {
                    Some(number) => match self.parameters.get(number.checked_sub(1)?)? {
                        Parameter::Typed(_, Some(text)) => text,
                        _ => "",
                    },
                    None => as_string(right)?,
                };
            (column_name(left)? == "table_name").then(|| text.to_owned())
        })
    }

    /// Whether the statement needs the [`ViewStatus`](crate::ViewStatus) of materialized views.
    pub fn reads_view_status(&self) -> bool {
        self.relations.iter().any(|table| table.is_system() && table.name == crate::catalog::VIEW_STATUS)
    }

    /// Returns what the statement needs to know about all tables.
    pub fn catalog_use(&self) -> CatalogUse {
        let uses =
            self.relations.iter().filter(|table| table.is_system()).map(|table| CatalogUse::of(&table.name));
        uses.fold(if self.names_tables { CatalogUse::Names } else { CatalogUse::None }, Ord::max)
    }
}

fn parser() -> Parser<'static> {
    Parser::new(&PostgreSqlDialect {})
}

fn is_word(token: &Token, name: &str) -> bool {
    matches!(token, Token::Word(word) if word.value.eq_ignore_ascii_case(name))
}

/// Splits a statement into tokens, without whitespace, and without `pg_catalog.` before types and functions.
fn tokens(sql: &str) -> Result<Vec<TokenWithSpan>> {
    let mut all = parser().try_with_sql(sql)?.into_tokens();
    all.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    if all.len() > TOKENS_MAX {
        return Err(Error::too_complex(TOKENS_MAX, "tokens"));
    }

    let at = |index: usize| all.get(index).map_or(&Token::EOF, |token| &token.token);
    let is_qualifier = |index: usize| {
        let before = at(index.wrapping_sub(1));
        is_word(at(index), PG_CATALOG)
            && *at(index + 1) == Token::Period
            && (*before == Token::DoubleColon || is_word(before, "as") || *at(index + 3) == Token::LParen)
    };
    let kept = (0..all.len()).filter(|index| !is_qualifier(*index) && !is_qualifier(index.wrapping_sub(1)));
    Ok(kept.flat_map(|index| split_sign(&all[index])).collect())
}

/// Splits a trailing sign off an operator, because the tokenizer takes the `>-` of `a>-1` for one operator.
fn split_sign(whole: &TokenWithSpan) -> Vec<TokenWithSpan> {
    if let Token::CustomBinaryOperator(text) = &whole.token
        && let Some(operator @ ("<" | "<=" | "<>" | ">" | ">=" | "=" | "+" | "-" | "*" | "/" | "->" | "->>")) =
            text.strip_suffix(['+', '-'])
        && let Ok(parts) = parser().try_with_sql(&format!("{operator} {}", &text[operator.len()..]))
    {
        return parts.into_tokens();
    }
    vec![whole.clone()]
}

/// Returns a name as PostgreSQL reads it: in lower case, unless it is quoted.
fn normalized(name: &Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_ascii_lowercase() }
}

fn quoted(name: impl Into<String>) -> Ident {
    Ident::with_quote('"', name)
}

/// Returns the last part of a qualified name, [`normalized`].
pub(crate) fn last_name(name: &ObjectName) -> String {
    name.0.last().and_then(|part| part.as_ident()).map(normalized).unwrap_or_default()
}

/// The name of a column, without its table.
fn column_name(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Identifier(name) => Some(normalized(name)),
        Expr::CompoundIdentifier(parts) => parts.last().map(normalized),
        _ => None,
    }
}

/// The conditions that AND joins.
fn conjuncts(condition: &mut Expr) -> Vec<&mut Expr> {
    match condition {
        Expr::Nested(inner) => conjuncts(inner),
        Expr::BinaryOp { left, op: ast::BinaryOperator::And, right } => {
            let mut all = conjuncts(left);
            all.extend(conjuncts(right));
            all
        }
        other => vec![other],
    }
}

fn null() -> Expr {
    Expr::value(Value::Null)
}

fn string(text: impl Into<String>) -> Expr {
    Expr::value(Value::SingleQuotedString(text.into()))
}

/// Returns the text of a quoted literal, also inside parentheses or a cast to text.
fn as_string(expression: &Expr) -> Option<&str> {
    match expression {
        Expr::Value(literal)
            if let Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) = &literal.value =>
        {
            Some(text)
        }
        Expr::Nested(inner)
        | Expr::Cast { expr: inner, data_type: ast::DataType::Text | ast::DataType::Varchar(None), .. } => {
            as_string(inner)
        }
        _ => None,
    }
}

fn take(expression: &mut Expr) -> Expr {
    std::mem::replace(expression, null())
}

fn cast(value: Expr, data_type: ast::DataType) -> Expr {
    Expr::Cast { kind: ast::CastKind::Cast, expr: Box::new(value), data_type, format: None }
}

/// Parses an expression, and puts the next of `parts` in the place of each `_`. `text` must not contain text of a
/// user.
fn template<const N: usize>(text: &str, parts: [Expr; N]) -> Expr {
    let mut whole =
        parser().try_with_sql(text).and_then(|mut parser| parser.parse_expr()).expect("templates are valid");
    let mut parts = parts.into_iter();
    visit_all(&mut whole, |part| {
        if matches!(part, Expr::Identifier(name) if name.value == "_") {
            *part = parts.next().expect("there is a part for each place");
        }
    });
    whole
}

/// Like [`template`], for a query. Returns the query after `change` has edited its SELECT.
fn query_template(text: &str, change: impl FnOnce(&mut ast::Select)) -> Box<Query> {
    let mut query =
        parser().try_with_sql(text).and_then(|mut parser| parser.parse_query()).expect("templates are valid");
    if let ast::SetExpr::Select(select) = &mut *query.body {
        change(select);
    }
    query
}

/// Returns the arguments that are expressions without a name.
fn positional(arguments: &mut [FunctionArg]) -> Vec<&mut Expr> {
    let values = arguments.iter_mut().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    });
    values.collect()
}

fn arguments(call: &mut Function) -> Vec<&mut Expr> {
    if let FunctionArguments::List(list) = &mut call.args { positional(&mut list.args) } else { Vec::new() }
}

fn item_expression(item: &mut ast::SelectItem) -> Option<&mut Expr> {
    match item {
        ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}
