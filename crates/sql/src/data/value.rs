//! Rows and keys.

pub(crate) use formats::data::value::Value;

/// The column values of a record, by position.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Row(pub(crate) Vec<Value>);

/// The window of a key, with Kafka Streams' start and end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub(crate) start: i64,
    pub(crate) end: i64,
}

/// The key of a record: its columns, and its window if it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) columns: Vec<Value>,
    pub(crate) window: Option<Span>,
}

impl Key {
    pub(crate) fn of(columns: Vec<Value>) -> Self {
        Self { columns, window: None }
    }
}

/// Estimates the memory that values occupy, in bytes.
pub(crate) fn memory_size(values: &[Value]) -> usize {
    const ALLOCATION: usize = 32;
    let heap = |value: &Value| match value {
        Value::String(text) => ALLOCATION + text.len(),
        Value::Bytes(bytes) => ALLOCATION + bytes.len(),
        Value::Decimal(number) => 3 * ALLOCATION + (number.unscaled.bits() / 8) as usize,
        Value::Array(items) | Value::Struct(items) => ALLOCATION + memory_size(items),
        Value::Map(entries) => {
            let parts = entries.iter().flat_map(|(key, value)| [key, value]);
            ALLOCATION + parts.map(|part| memory_size(std::slice::from_ref(part))).sum::<usize>()
        }
        _ => 0,
    };
    size_of_val(values) + values.iter().map(heap).sum::<usize>()
}

/// Replaces -0.0 by 0.0 and every NaN by the same NaN, also inside arrays and structs, so that equal values have equal
/// bits.
pub(crate) fn normalize(value: &mut Value) {
    match value {
        Value::Double(number) => *number = if number.is_nan() { f64::NAN } else { *number + 0.0 },
        Value::Array(items) | Value::Struct(items) => {
            std::sync::Arc::make_mut(items).iter_mut().for_each(normalize)
        }
        _ => {}
    }
}
