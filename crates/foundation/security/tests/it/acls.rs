use std::process::Command;

use security::Principal;
use security::acl::{Acl, AclIndex, Operation, PatternType, PermissionType, Policy, ResourceType, Subject};
use testkit::Random;

#[test]
fn random_acl_sets_decide_as_in_apache_kafka() {
    testkit::long_test!(Security);
    let Some(oracle) = testkit::oracle() else { return };
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/Decisions.java");
    let output = Command::new(oracle).args(["java", "-Dfile.encoding=UTF-8", source]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let (mut index, mut policy, mut counts) = (AclIndex::default(), Policy::default(), [0, 0]);
    for line in String::from_utf8(output.stdout).unwrap().lines() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["set", is_open] => (index, policy.allows_unprotected) = (AclIndex::default(), is_open == "true"),
            ["acl", kind, name, pattern, principal, host, operation, permission] => index.insert(Acl::new(
                (ResourceType::parse(kind).unwrap(), name.into(), PatternType::parse(pattern).unwrap()),
                (
                    principal.into(),
                    host.into(),
                    Operation::parse(operation).unwrap(),
                    PermissionType::parse(permission).unwrap(),
                ),
            )),
            ["query", user, host, operation, kind, name, result, may_write_any] => {
                let subject = Subject::new(&Principal::user(user), host.parse().unwrap());
                let is_allowed = policy.allows(index.decide(
                    &subject,
                    Operation::parse(operation).unwrap(),
                    ResourceType::parse(kind).unwrap(),
                    name,
                ));
                let decided =
                    (is_allowed, index.allows_any(&policy, &subject, Operation::Write, ResourceType::Topic));
                assert_eq!(
                    decided,
                    (result == "ALLOWED", may_write_any == "ALLOWED"),
                    "{line}: {:#?}",
                    index.iter().map(Acl::to_string).collect::<Vec<_>>()
                );
                counts[usize::from(is_allowed)] += 1;
            }
            _ => panic!("{line}"),
        }
    }
    assert!(counts[0] + counts[1] == 60_000 && counts.iter().all(|count| *count > 10_000), "{counts:?}");
}

/// CVE-2024-27309.
#[test]
fn the_index_equals_a_fresh_one_after_every_change() {
    let (mut random, mut index, mut acls) = (Random::seeded(), AclIndex::default(), Vec::new());
    for _ in 0..2000 {
        if random.below(20) < acls.len() {
            assert!(index.remove(&acls.swap_remove(random.below(acls.len()))).is_some());
        } else {
            let [name, principal, host] = [["a", "ab"], ["User:a", "User:*"], ["*", "10.0.0.1"]]
                .map(|texts| (*random.pick(&texts)).to_owned());
            acls.push(Acl::from_codes(
                (*random.pick(&[2, 3]), name, *random.pick(&[3, 4])),
                (principal, host, 3, *random.pick(&[2, 3])),
            ));
            index.insert(acls[acls.len() - 1].clone());
        }
        assert_eq!(index, acls.iter().cloned().collect());
    }
}

/// Apache Kafka 4.3.0 skips wildcard ACLs, denials included, for such a name.
#[test]
fn a_wildcard_acl_applies_to_a_name_that_starts_with_an_asterisk() {
    let deny = Acl::new(
        (ResourceType::Group, "*".into(), PatternType::Literal),
        ("User:*".into(), "*".into(), Operation::All, PermissionType::Deny),
    );
    let (index, subject) =
        (AclIndex::from_iter([deny.clone()]), Subject::new(&Principal::user("a"), [127, 0, 0, 1].into()));
    assert_eq!(
        index.decide(&subject, Operation::Read, ResourceType::Group, "*a"),
        security::acl::Decision::ByAcl(&deny)
    );
}
