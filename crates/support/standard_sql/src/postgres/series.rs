//! `generate_series` as an array, for bounds that are not constant.

use datafusion::arrow::datatypes::{DataType, Field};
use formats::data::decimal::Decimal;
use formats::data::value::Value;

use super::dates::{add_interval, micros, timestamp_like};
use super::{Arguments, Definition, list_of, strict};
use crate::arithmetic::scale;
use crate::error::{Error, Result};
use crate::views::Type;

fn returns(kinds: &[DataType]) -> DataType {
    list_of(match kinds {
        [_, last @ DataType::Timestamp(_, Some(_)), _, ..] => timestamp_like(last),
        [first, last, step, ..] if crate::times::is_interval(step) => {
            timestamp_like(if matches!(first, DataType::Timestamp(..)) { first } else { last })
        }
        // The bounds can come from EXTRACT, which gives a double here and a numeric in PostgreSQL.
        _ if kinds.iter().any(DataType::is_floating) => DataType::Float64,
        _ if kinds.iter().any(DataType::is_decimal) => {
            DataType::Decimal128(38, kinds.iter().map(scale).max().unwrap_or(0))
        }
        _ if kinds.contains(&DataType::Int64) => DataType::Int64,
        _ => DataType::Int32,
    })
}

/// Returns the array of the items from `first` to `last`, in the direction in which `next` leads.
fn collect<T: Ord>(
    call: &Arguments<'_>,
    first: T,
    last: T,
    next: impl Fn(&T) -> Option<T>,
    value: impl Fn(T) -> Value,
) -> Result<Value> {
    let direction = next(&first).ok_or_else(|| Error::out_of_range("timestamp"))?.cmp(&first);
    if direction.is_eq() {
        return Err(Error::new("22023", "step size cannot equal zero"));
    }

    let mut items = Vec::new();
    for item in std::iter::successors(Some(first), next).take_while(|item| item.cmp(&last) != direction) {
        items.push(value(item));
        call.check_size(size_of_val(&items[..]))?;
    }
    Ok(Value::Array(items.into()))
}

fn series(call: &Arguments<'_>) -> Result<Value> {
    let Type::Array(item) = call.result else { unreachable!("it returns an array") };
    if let Type::Timestamp(..) = **item {
        let step = call.interval(2)?;
        let zone = call.zone(3)?;
        return collect(
            call,
            micros(call.time(0)?),
            micros(call.time(1)?),
            |time| add_interval(*time, step, &zone),
            Value::Bigint,
        );
    }

    if call.types.len() > 3 || !call.types.iter().all(|kind| kind.arrow().is_numeric()) {
        return Err(call.mismatch());
    }
    let number = |index: usize| {
        call.values.get(index).unwrap_or(&Value::Integer(1)).as_decimal().ok_or_else(|| call.mismatch())
    };

    let step = number(2)?;
    let is_integer = matches!(**item, Type::Int32 | Type::Int64);
    let value =
        |number: Decimal| if is_integer { Value::Bigint(number.to_i64()) } else { Value::decimal(number) };
    collect(call, number(0)?, number(1)?, |number| Some(number.plus(&step)), value)
}

/// Returns the position of each element of an array, for WITH ORDINALITY.
fn positions(call: &Arguments<'_>) -> Result<Value> {
    let count = call.values[0].as_array().ok_or_else(|| call.mismatch())?.len();
    Ok(Value::Array((1..=count as i64).map(Value::Bigint).collect()))
}

/// Returns each element of an array as a struct of the element `x` and its position `n`.
fn numbered(call: &Arguments<'_>) -> Result<Value> {
    let items = call.values[0].as_array().ok_or_else(|| call.mismatch())?;
    Ok(Value::Array(
        items
            .iter()
            .zip(1..)
            .map(|(item, n)| Value::Struct([item.clone(), Value::Integer(n)].into()))
            .collect(),
    ))
}

fn numbered_type(kinds: &[DataType]) -> DataType {
    let item = if let DataType::List(item) = &kinds[0] { item.data_type().clone() } else { DataType::Null };
    list_of(DataType::Struct(
        vec![Field::new("x", item, true), Field::new("n", DataType::Int32, true)].into(),
    ))
}

pub(super) fn definitions() -> Vec<Definition> {
    vec![
        strict("pg_generate_series", 2..=4, returns, series),
        strict("pg_numbered", 1..=1, numbered_type, numbered),
        strict("pg_positions", 1..=1, |_| list_of(DataType::Int64), positions),
    ]
}
