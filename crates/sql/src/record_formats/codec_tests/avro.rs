use crate::data::value::Value;
use apache_avro::Schema;
use bytes::Bytes;

use formats::codec::avro::*;

#[test]
fn values_come_back_from_their_bytes() {
    let text = "STRUCT<A INT, B ARRAY<STRUCT<C DECIMAL(6,2)>>, D MAP<INT, BOOLEAN>, E MAP<STRING, TIMESTAMP>, F DOUBLE>";
    let kind = crate::syntax::parser::kind(text).unwrap();
    let schema = Schema::parse_str(&define(&kind, None).unwrap()).unwrap();
    let names = names(&schema);
    assert_eq!(infer(&schema, &names).unwrap(), kind);
    let number = Value::decimal("-12.5".parse().unwrap());
    let value = Value::Struct(
        [
            Value::Integer(-5),
            Value::Array([Value::Struct([number].into()), Value::Null].into()),
            Value::Map([(Value::Integer(1), Value::Boolean(true))].into()),
            Value::Map([(Value::text("x"), Value::Timestamp(7))].into()),
            Value::Null,
        ]
        .into(),
    );
    let mut out = Vec::new();
    write(&mut out, &value, &schema, &names).unwrap();
    let bytes = Bytes::from(out);
    assert_eq!(read(&mut bytes.clone(), &schema, &names).unwrap(), value);
    for end in 0..bytes.len() {
        assert!(read(&mut bytes.slice(..end), &schema, &names).is_err(), "{end}");
    }
}
