//! Converts a value to a newer version of its schema, if that loses nothing.

use connect::data::Kind;
use connect::{Schema, SchemaAndValue, SchemaRef, Struct, Value};

pub(super) fn to_newer(data: &SchemaAndValue, newer: &SchemaRef) -> Option<SchemaAndValue> {
    let own = data.schema.as_ref().filter(|own| own.version.is_some() && own.version < newer.version)?;
    Some(SchemaAndValue::new(newer.clone(), project(&data.value, own, newer)?))
}

fn project(value: &Value, from: &Schema, to: &SchemaRef) -> Option<Value> {
    if from.name != to.name || from.logical() != to.logical() {
        return None;
    }
    match (value, &from.kind, &to.kind) {
        (Value::Null, ..) => to.optional.then_some(Value::Null),
        (Value::Struct(row), Kind::Struct(old), Kind::Struct(new))
            if old.iter().all(|(name, _)| new.get(name).is_some()) =>
        {
            let values = new.iter().map(|(name, field)| match row.get(name).zip(old.get(name)) {
                Some((value, own)) => project(value, own, field),
                None => field.default.clone().or(field.optional.then_some(Value::Null)),
            });
            Struct::of(to.clone(), values.collect::<Option<_>>()?).ok().map(Value::Struct)
        }
        (Value::Array(items), Kind::Array(from), Kind::Array(to)) => {
            items.iter().map(|item| project(item, from, to)).collect::<Option<_>>().map(Value::Array)
        }
        (Value::Int32(number), _, Kind::Int64) => Some(Value::Int64((*number).into())),
        (_, from, to) => (from == to).then(|| value.clone()),
    }
}
