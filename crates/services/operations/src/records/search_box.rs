//! Decides whether the input of a search box is a text or a condition, with the topic's newest records as evidence.

use std::collections::BTreeSet;
use std::time::Duration;

use formats::codec::json::members;
use ksql_language::Predicate;
use ksql_language::syntax::lexer::{Placed, Token, tokens};

use super::registry::Typed;
use super::sample::Sample;
use super::{Decoder, Query};
use crate::{Result, Session, offset_snapshot};

const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer input is refused by the scan, as a text and as a condition.
const INPUT_MAX: usize = 64 << 10;
const EQUALITIES: &[&str] = &["=", "==", "<>", "!="];
const BUILT_IN: &[&str] =
    &["NULL", "TRUE", "FALSE", "ROWKEY", "ROWVALUE", "ROWTIME", "ROWPARTITION", "ROWOFFSET"];

/// What the newest values of a topic are.
enum Values {
    /// The topic has no values, or they cannot be read.
    Unknown,
    /// No value is a JSON object.
    Text,
    /// Some values are JSON objects, with these top-level fields, apart from nested objects.
    Objects(BTreeSet<String>),
}

impl Query {
    /// Takes the input of a search box as a condition if it is one that the topic's records can meet, and otherwise as text.
    /// Quotes make it text. The topic and its formats must have been set.
    pub async fn search_for(&mut self, session: &Session, input: &str) {
        let input = input.trim();
        let unquoted = ['\'', '"'].into_iter().find_map(|quote| {
            input.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote))
        });
        if unquoted.is_none() && Predicate::is_condition(input) {
            // The scan reports why a topic cannot be read.
            let values = match tokio::time::timeout(SAMPLE_TIMEOUT, newest_values(session, self)).await {
                Ok(Ok(values)) => values,
                _ => Values::Unknown,
            };
            self.filter = condition(input, &values);
        }
        if self.filter.is_none() {
            self.text = Some(unquoted.unwrap_or(input).to_owned());
        }
    }
}

async fn newest_values(session: &Session, query: &Query) -> Result<Values> {
    let topic = offset_snapshot::layout_of(session.admin().await?, &query.topic).await?;
    let sample = Sample::take(session, &query.topic, &topic, |_| false).await?;
    let mut decoder = Decoder::new(session, &query.topic, query.formats);
    if let Some(file) = &query.proto {
        decoder.message = Some(Typed::of_file(file, query.message.as_deref())?);
    }

    let mut has_text = false;
    let mut names: Option<BTreeSet<String>> = None;
    for record in &sample.records {
        let Ok(Some(text)) = decoder.text(record, false) else { continue };
        let Ok(fields) = members(&text) else {
            has_text = true;
            continue;
        };
        let comparable = fields.iter().filter(|(_, value)| !value.get().starts_with('{'));
        names.get_or_insert_default().extend(comparable.map(|(name, _)| name.to_string()));
    }

    Ok(match names {
        Some(names) => Values::Objects(names),
        None if has_text => Values::Text,
        None => Values::Unknown,
    })
}

/// Returns the condition that the input means, which may be invalid, or `None` if it means a text.
fn condition(input: &str, values: &Values) -> Option<String> {
    let is_text = matches!(values, Values::Text);
    let rewritten = with_string_literals(input, values);
    match Predicate::parse(&rewritten) {
        Ok(predicate) if is_text && predicate.uses_value_fields() => None,
        Ok(_) => Some(rewritten),
        Err(_) if is_text => None,
        Err(_) => Some(input.to_owned()),
    }
}

/// Turns `type == "paid"` and `type == paid` into `type == 'paid'`, unless a field has that name.
fn with_string_literals(input: &str, values: &Values) -> String {
    if input.len() > INPUT_MAX {
        return input.to_owned();
    }

    let tokens = tokens(input).unwrap_or_default();

    // `=>` marks a lambda, whose variables are bare words that must not become strings.
    let has_variables = tokens.iter().any(|placed| is_one_of(placed, &["=>"]));
    let no_names = BTreeSet::new();
    let names = if let Values::Objects(names) = values { names } else { &no_names };
    let upper_case_names: BTreeSet<_> = names.iter().map(|name| name.to_uppercase()).collect();

    let mut rewritten = String::new();
    let mut copied = 0;
    for window in tokens.windows(4) {
        let [before_previous, previous, operand, next] = window else { continue };
        let is_whole_operand =
            next.token == Token::End || is_one_of(next, &[")", "]", ",", ";", "AND", "OR"]);
        let is_tested_for_equality = is_one_of(previous, EQUALITIES);
        let is_right_operand = is_tested_for_equality
            || is_one_of(previous, &["<", "<=", ">", ">=", "LIKE", "ILIKE", "BETWEEN", "AND", ",", "["])
            || is_one_of(before_previous, &["IN"]);
        let (Token::Quoted(text) | Token::Word(text)) = &operand.token else { continue };

        let is_literal = if matches!(operand.token, Token::Quoted(_)) {
            is_right_operand && input[operand.start..].starts_with('"') && !names.contains(text)
        } else {
            let may_be_name = has_variables
                || matches!(values, Values::Unknown)
                || is_one_of(operand, BUILT_IN)
                || upper_case_names.contains(&text.to_uppercase());
            is_tested_for_equality && !may_be_name
        };

        if is_whole_operand && is_literal {
            let escaped = text.replace('\'', "''");
            rewritten.extend([&input[copied..operand.start], "'", escaped.as_str(), "'"]);
            copied = operand.end;
        }
    }
    rewritten + &input[copied..]
}

fn is_one_of(placed: &Placed, spellings: &[&str]) -> bool {
    match &placed.token {
        Token::Word(word) => spellings.iter().any(|spelling| spelling.eq_ignore_ascii_case(word)),
        Token::Symbol(symbol) => spellings.contains(symbol),
        _ => false,
    }
}
