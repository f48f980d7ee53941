//! Functions of maps.

use super::{Function, array, f, n};
use crate::data::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    f(
        "AS_MAP",
        "(ARRAY<K>, ARRAY<V>) -> MAP<K, V>",
        "A map from an array of keys and an array of values.",
        |call| {
            let values = call.items(1).iter().cloned().chain(std::iter::repeat(Value::Null));
            Ok(map(call.items(0).iter().cloned().zip(values)))
        },
    ),
    f(
        "ENTRIES",
        "(MAP<STRING, V>, BOOLEAN) -> ARRAY<ENTRY<V>>",
        "The entries as structs of K and V, sorted by key if wanted.",
        |call| {
            let mut entries = call.entries(0).to_vec();
            if call.arguments[1] == Value::Boolean(true) {
                entries.sort();
            }
            let entry = |(key, value): (Value, Value)| Value::Struct([key, value].into());
            Ok(array(entries.into_iter().map(entry).collect()))
        },
    ),
    f("MAP_KEYS", "(MAP<K, V>) -> ARRAY<K>", "The keys.", |call| {
        Ok(array(call.entries(0).iter().map(|(key, _)| key.clone()).collect()))
    }),
    n(
        "MAP_UNION",
        "(MAP<K, V>, MAP<K, V>) -> MAP<K, V>",
        "The entries of both; the second one wins.",
        |call| match call.arguments {
            [Value::Null, other] | [other, Value::Null] => Ok(other.clone()),
            _ => Ok(map(call.entries(0).iter().chain(call.entries(1)).cloned())),
        },
    ),
    f("MAP_VALUES", "(MAP<K, V>) -> ARRAY<V>", "The values.", |call| {
        Ok(array(call.entries(0).iter().map(|(_, value)| value.clone()).collect()))
    }),
];

/// Builds a map. The last of duplicate keys wins.
pub fn map(entries: impl IntoIterator<Item = (Value, Value)>) -> Value {
    let mut all: Vec<(Value, Value)> = Vec::new();
    let mut places = std::collections::BTreeMap::<Value, usize>::new();
    for (key, value) in entries {
        match places.get(&key) {
            Some(place) => all[*place].1 = value,
            None => {
                places.insert(key.clone(), all.len());
                all.push((key, value));
            }
        }
    }
    Value::Map(all.into())
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn maps_are_taken_apart_and_put_together() {
        check("AS_MAP(ARRAY['a','b'], ARRAY[1,2,3])", "{a=1, b=2}");
        check("AS_MAP(ARRAY['a','b'], ARRAY[1])", "{a=1, b=null}");
        check("MAP_UNION(MAP('a':=1), MAP('a':=2,'b':=3))", "{a=2, b=3}");
        check("ENTRIES(MAP('b':=1,'a':=2), TRUE)", "[Struct{K=a,V=2}, Struct{K=b,V=1}]");
        check("MAP_KEYS(MAP('b':=1))", "[b]");
    }
}
