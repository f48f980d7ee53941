use super::*;

const DRAFT_7: &str = "http://json-schema.org/draft-07/schema#";

fn check(schema: &Json, value: &Json) -> Result<(), CodecError> {
    let verdict = Validator::new(schema, &BTreeMap::new())?.validate(value);
    let interruptible = Validator::interruptible(schema, &BTreeMap::new())?;
    assert!(interruptible.interruptible.is_some(), "{schema}");
    assert_eq!(interruptible.validate(value), verdict, "{schema}");
    verdict
}

/// Each case is a schema, a valid value and an invalid value.
fn check_cases(cases: &Json) {
    for case in cases.as_array().unwrap() {
        assert_eq!(check(&case[0], &case[1]), Ok(()), "{case}");
        assert!(check(&case[0], &case[2]).is_err_and(|why| why.to_string().starts_with('#')), "{case}");
    }
}

#[test]
fn each_keyword_accepts_and_rejects() {
    check_cases(&json!([
        [{"type": "integer"}, 1.0, 1.5],
        [{"type": ["string", "null"]}, null, 5],
        [{"enum": [1, "a"]}, 1.0, "b"],
        [{"maximum": 9007199254740992_u64}, 9007199254740992_u64, 9007199254740993_u64],
        [{"minimum": 0, "exclusiveMinimum": true}, 1, 0],
        [{"multipleOf": 0.01}, 19.99, 0.001],
        [{"maxLength": 2}, "äö", "abc"],
        [{"pattern": "b+$"}, "abb", "ba"],
        [{"items": [{"const": 1}], "additionalItems": false}, [1], [1, 2]],
        [{"items": {"type": "number"}, "uniqueItems": true}, [1, 2], [1, 1]],
        [{"contains": {"const": 1}}, [2, 1], [2]],
        [{"properties": {"a": {"required": ["b"]}}}, {"a": {"b": 1}}, {"a": {}}],
        [{"patternProperties": {"^x": {}}, "additionalProperties": false}, {"xy": 1}, {"y": 1}],
        [{"dependencies": {"a": ["b"]}}, {"b": 1}, {"a": 1}],
        [{"oneOf": [{"type": "integer"}, {"minimum": 2}]}, 1, 3],
        [{"if": {"type": "string"}, "else": {"not": {"const": 1}}}, 2, 1],
        [{"properties": {"next": {"$ref": "#"}}, "type": "object"}, {"next": {}}, {"next": {"next": 1}}],
    ]));
    assert!(
        check(&json!({"not": {"$ref": "#"}}), &json!(1))
            .unwrap_err()
            .to_string()
            .to_string()
            .contains("nested too deeply")
    );
}

#[test]
fn unevaluated_keywords_and_dynamic_references_are_checked() {
    let list = json!({
        "$id": "list", "items": {"$dynamicRef": "#item"}, "$defs": {"any": {"$dynamicAnchor": "item"}},
    });
    let text = json!({"$dynamicAnchor": "item", "type": "string"});
    check_cases(&json!([
        [{"allOf": [{"properties": {"a": {}}}], "unevaluatedProperties": false}, {"a": 1}, {"b": 1}],
        [{"prefixItems": [{}], "unevaluatedItems": false}, [1], [1, 2]],
        [{"$id": "https://example.com/texts", "$ref": "list", "$defs": {"list": list, "text": text}}, ["a"], [1]],
    ]));
}

#[test]
fn a_schema_without_a_draft_may_mix_the_keywords_of_all_drafts() {
    check_cases(&json!([
        [{"maximum": 1, "exclusiveMaximum": false, "not": {"const": 0}}, 1, 0],
        [{"$ref": "#/definitions/a b<é>", "definitions": {"a b<é>": {"type": "integer"}}}, 1, "a"],
        [{"$ref": "#/definitions/a", "minimum": 1, "definitions": {"a": {}}}, 1, 0],
        [{"properties": {"a": {"$id": "#/properties/a", "type": "null"}}}, {"a": null}, {"a": 1}],
        [{"properties": {"items": {"const": {"items": [1]}}}}, {"items": {"items": [1]}}, {"items": {}}],
        [{"$schema": "https://example.com/custom", "type": "null"}, null, 1],
    ]));
}

#[test]
fn numbers_are_exact_patterns_are_javas_and_formats_are_annotations() {
    check_cases(&json!([
        [{"const": u64::MAX}, u64::MAX, u64::MAX - 1],
        [{"multipleOf": 3}, 9007199254740993_u64, 9007199254740992_u64],
        [{"multipleOf": 0.1}, 0.3, 0.35],
        [{"pattern": r"^\p{Alnum}\Q.\E$"}, "a.", "ab"],
        [{"pattern": r"(a|aa)+\1(?=b)"}, "aab", format!("{}cb", "a".repeat(80))],
        [{"$schema": DRAFT_7, "type": "string", "format": "date", "contentEncoding": "base64"}, "?", 1],
    ]));
}

#[test]
fn registry_references_resolve_by_name_whatever_the_ids() {
    let id = "http://example.com/same.json";
    let customer = json!({"$id": id, "$ref": "#/$defs/a", "$defs": {"a": {"$ref": "urn:name"}}});
    let name = json!({"$schema": DRAFT_7, "$id": "name.json", "type": "string"});
    let named = BTreeMap::from([("a customer".to_owned(), customer), ("urn:name".to_owned(), name)]);
    let properties = json!({"a": {"$ref": "a customer"}, "b": {"items": {"$ref": "a customer#/$defs/a"}}});
    let validator = Validator::new(&json!({"$schema": DRAFT_7, "$id": id, "properties": properties}), &named);
    let validator = validator.unwrap();
    assert_eq!(validator.validate(&json!({"a": "x", "b": ["y"]})), Ok(()));
    assert_eq!(
        validator.validate(&json!({"a": 1})).unwrap_err().to_string(),
        r#"#/a: 1 is not of type "string""#
    );
    assert!(validator.validate(&json!({"b": ["y", 1]})).unwrap_err().to_string().starts_with("#/b/1: "));
}

#[test]
fn a_schema_that_cannot_be_evaluated_is_an_error() {
    let mut chain: Map<_, _> =
        (0..5000).map(|link| (link.to_string(), json!({"$ref": format!("#/$defs/{}", link + 1)}))).collect();
    chain.insert("5000".to_owned(), json!({}));
    let file = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/testdata/any.schema.json");
    for schema in [
        json!({"$ref": file}),
        json!({"not": {"$ref": "missing.json"}}),
        json!({"anyOf": [true, {"$ref": "#/missing"}]}),
        json!({"pattern": "("}),
        json!({"allOf": [{"$ref": "#"}]}),
        json!({"$ref": "#/$defs/0", "$defs": chain}),
    ] {
        let why = check(&schema, &json!(1)).unwrap_err().to_string();
        assert!(why.starts_with("the schema cannot be checked: "), "{why}");
    }
}

#[test]
fn recursion_is_limited_by_the_depth_of_the_value() {
    let mut schema = json!({"items": {"$ref": "#"}});
    for _ in 0..8 {
        schema = json!({"anyOf": [false, schema]});
    }
    let nested = |depth| (1..depth).fold(json!(1), |inner, _| json!([inner]));
    assert_eq!(check(&schema, &nested(100)), Ok(()));
    assert!(check(&schema, &nested(101)).unwrap_err().to_string().contains("nested too deeply"));
}

#[test]
fn exponentially_many_failing_branches_are_not_listed() {
    let branch = |name| json!({"properties": {"operator": {"const": name}, "operand": {"$ref": "#"}}});
    let schema = json!({"type": "object", "anyOf": [branch("-"), branch("!")]});
    let nested = |leaf| (0..60).fold(leaf, |inner, _| json!({"operand": inner}));
    assert_eq!(check(&schema, &nested(json!({}))), Ok(()));
    assert!(
        check(&schema, &nested(json!(1))).unwrap_err().to_string().ends_with("does not match the schema")
    );
}

#[test]
fn a_schema_that_violates_its_draft_still_checks_all_else() {
    let draft_4 = "http://json-schema.org/draft-04/schema#";
    let field = json!({"type": "integer", "required": true});
    check_cases(&json!([
        [{"properties": {"a": field}}, {}, {"a": "x"}],
        [{"$schema": DRAFT_7, "items": {"properties": {"required": field}}}, [{"required": 1}], [{"required": "x"}]],
        [{"$schema": draft_4, "required": [], "minimum": 0, "exclusiveMinimum": true}, 1, 0],
        [{"$schema": draft_4, "exclusiveMinimum": 0}, 1, 0],
        [{"$schema": DRAFT_7, "minimum": 0, "exclusiveMinimum": true}, 1, 0],
        [{"required": ["a", "a"], "description": null, "examples": {}}, {"a": 1}, {}],
        [{"properties": {"a": field, "b": "string", "c": {"type": "any"}}}, {"b": 1, "c": 1}, {"a": "x"}],
        [{"$ref": "#/definitions/a b", "definitions": {"a b": field}}, 1, "x"],
    ]));
}

#[test]
fn a_pattern_that_cannot_be_evaluated_refuses_the_value_even_under_not() {
    let schema = json!({"items": {"not": {"pattern": r"^(a|aa)+\1$"}}});
    let refusal = check(&schema, &json!([format!("{}!", "a".repeat(40))])).unwrap_err().to_string();
    assert_eq!(refusal, "#: a pattern could not be evaluated, because it backtracks too often");
    assert_eq!(check(&schema, &json!(["b"])), Ok(()));
}

#[test]
fn every_long_validation_can_be_interrupted() {
    let branches = Vec::from_iter((0..2_000).map(|number| json!({"not": {"const": number}})));
    let names =
        Json::from_iter((0..1_000).map(|number| (format!("{}!{number}", "a".repeat(20)), Json::Null)));
    for (schema, value) in [
        (json!({"pattern": "(?=.*[A-Z])(?=.*[0-9]).{8,}"}), json!("a".repeat(500_000))),
        (json!({"items": {"allOf": branches}}), json!(vec![-1; 1_000])),
        (json!({"patternProperties": {r"^(a|aa)+\1$": {}}}), names),
    ] {
        let validator = Validator::interruptible(&schema, &BTreeMap::new()).unwrap();
        let polls = Cell::new(0);
        let must_end = move || polls.replace(polls.get() + 1) == 3;
        assert!(crate::interruption::interruptible(must_end, || validator.validate(&value)).is_err());
    }
}
