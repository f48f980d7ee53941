use serde_json::Value as Json;
use std::collections::BTreeMap;

use formats::codec::json_schema::*;

#[test]
fn a_type_survives_its_schema() {
    let text = "STRUCT<B INT, A ARRAY<STRUCT<C DECIMAL(6,2)>>, D MAP<STRING, DATE>, E BYTES>";
    let kind = crate::syntax::parser::kind(text).unwrap();
    let schema: Json = serde_json::from_str(&define(&kind)).unwrap();
    assert_eq!(infer(&schema, &BTreeMap::new()).unwrap(), kind);
}
