use crate::SqlType;
use crate::data::value::Value;

use crate::syntax::parser::kind;
use formats::data::cast::*;

#[test]
fn values_change_their_types() {
    let check = |value: Value, from: &str, to: &str, expect: &str| {
        let to = kind(to).unwrap();
        let changed = cast(&kind(from).unwrap(), &to).unwrap()(&value);
        assert_eq!(changed.map_or_else(String::from, |value| text(&value, &to)), expect);
    };
    check(Value::text("0.99"), "STRING", "DECIMAL(2,1)", "1.0");
    check(
        Value::text("9.99"),
        "STRING",
        "DECIMAL(2,1)",
        "Numeric field overflow: 9.99 does not fit into DECIMAL(2, 1)",
    );
    check(Value::Double(1.9), "DOUBLE", "INT", "1");
    check(Value::Bigint(2_147_483_648), "BIGINT", "INT", "-2147483648");
    check(Value::Timestamp(-2000), "TIMESTAMP", "TIME", "23:59:58");
    check(Value::text("yes"), "STRING", "BOOLEAN", "true");
    check(Value::Array([Value::Integer(1), Value::Null].into()), "ARRAY<INT>", "STRING", "[1, null]");
    check(
        Value::Struct([Value::Integer(1)].into()),
        "STRUCT<a INT>",
        "STRUCT<b INT, a STRING>",
        "Struct{A=1}",
    );
    assert!(cast(&SqlType::String, &kind("ARRAY<INT>").unwrap()).is_none());
}

#[test]
fn doubles_look_like_javas() {
    let check = |number: f64, expect: &str| assert_eq!(show_double(number), expect);
    check(1.0, "1.0");
    check(0.001, "0.001");
    check(1e7, "1.0E7");
    check(4.9e-324, "4.9E-324");
    check(f64::MAX, "1.7976931348623157E308");
    check(-0.0, "-0.0");
}
