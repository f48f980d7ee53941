//! ListGroups for classic groups.

use super::script::ScriptRunner;

#[test]
fn groups_are_listed_by_state_and_type() {
    let mut runner = ScriptRunner::new(&[]);
    for step in [
        "one joins v3 group=a",
        "one syncs group=a",
        "two joins v3 group=b type=connect",
        "three commits group=c",
        "four joins group=d",
    ] {
        runner.step(step);
    }
    let a = "a \"consumer\" Stable classic";
    let b = "b \"connect\" CompletingRebalance classic";
    let (c, d) = ("c \"\" Empty classic", "d \"\" Empty classic");
    let check = |states: &[&str], types: &[&str], expect: &[&str]| {
        assert_eq!(runner.list(states, types), expect.join(", "), "{states:?} {types:?}");
    };
    check(&[], &[], &[c, b, d, a]);
    check(&["Stable"], &[], &[a]);
    check(&[" stable ", "COMPLETINGREBALANCE"], &[], &[b, a]);
    check(&["Empty"], &["Classic"], &[c, d]);
    check(&[], &["consumer", "share"], &[]);
    check(&["nonsense"], &[], &[]);
}

#[test]
fn groups_are_listed_in_the_order_of_apache_kafka() {
    let mut runner = ScriptRunner::new(&[]);
    runner.step("one commits group=grp-1");
    runner.step("two commits group=grp-4");
    assert_eq!(runner.list(&[], &[]), "grp-4 \"\" Empty classic, grp-1 \"\" Empty classic");
}
