use crate::syntax::parser::kind;

#[test]
fn types_read_as_they_are_shown() {
    let check = |sql: &str, expect: &str| {
        let parsed = kind(sql).unwrap();
        assert_eq!(parsed.to_string(), expect);
        assert_eq!(kind(expect).unwrap(), parsed);
    };
    check("int", "INTEGER");
    check("array<struct<a map<varchar, decimal(4,2)>>>", "ARRAY<STRUCT<`A` MAP<STRING, DECIMAL(4, 2)>>>");
    assert!(kind("ARRAY<NULL>").is_err());
    assert!(kind("DECIMAL(2,3)").is_err());
}

#[test]
fn the_wider_number_holds_both() {
    let check = |a: &str, b: &str, expect: &str| {
        assert_eq!(kind(a).unwrap().wider_number(&kind(b).unwrap()).unwrap().to_string(), expect);
    };
    check("INT", "BIGINT", "BIGINT");
    check("DECIMAL(4,2)", "INT", "DECIMAL(12, 2)");
    check("DECIMAL(4,2)", "DOUBLE", "DOUBLE");
}
