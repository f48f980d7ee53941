use crate::data::value::Value;
use crate::record_formats::Nulls;

use formats::codec::protobuf::*;

#[test]
fn values_come_back_from_their_bytes() {
    let text = "STRUCT<A INT, B ARRAY<STRUCT<C DOUBLE>>, D MAP<STRING, BOOLEAN>, E DATE, F TIME, G TIMESTAMP, H STRING>";
    let kind = crate::syntax::parser::kind(text).unwrap();
    let text = define(&kind, None, Nulls::Empty).unwrap();
    let schema = registry::Schema::parse(registry::Kind::Protobuf, &text, &[]).unwrap();
    let registry::Schema::Protobuf(file) = schema else { unreachable!() };
    let message = message(&file, None).unwrap();
    assert_eq!(infer(&message).unwrap(), kind);
    let value = Value::Struct(
        [
            Value::Integer(-5),
            Value::Array([Value::Struct([Value::Double(1.5)].into())].into()),
            Value::Map([(Value::text("x"), Value::Boolean(true))].into()),
            Value::Date(-400),
            Value::Time(3_723_004),
            Value::Timestamp(-1),
            Value::text(""),
        ]
        .into(),
    );
    let mut out = Vec::new();
    write(&mut out, &value, &message).unwrap();
    assert_eq!(read(out.into(), &message).unwrap(), value);
}
