//! Runs the commands of the manual as they are written, in network and process namespaces where the default ports are free.
//!
//! Each `sh` block runs in order in one shell. A line that ends in `&` starts a server, one with `# fails` must fail, and each line
//! of a `text` block that follows must appear in the output. A `properties` block that starts with `# NAME` is written to that file.
//!
//! Two HTML comments, each on a line of its own, hold what only the test needs:
//!
//! - `<!-- wait: COMMAND -->` repeats the command until it succeeds.
//! - `<!-- match: PATTERN -->` is an extended regular expression that a line of the output must match. A `text`
//!   block right after it shows output that varies, and is not compared.

#[cfg(feature = "services")]
mod captured_tables;
mod cluster_runbooks;
#[cfg(feature = "services")]
mod command_reference;
mod listings;
#[cfg(feature = "services")]
mod schema_validation;
mod troubleshooting;

use std::fmt::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use testkit::Area;

const ISOLATE: [&str; 7] =
    ["--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// A line that a node without a configuration file prints once it is ready.
const BANNER: &str = if cfg!(feature = "services") { "^SQL " } else { "^Ottla " };

/// The programs in scripts that a minimal system lacks.
const TOOLS: [&str; 9] = ["curl", "jq", "openssl", "pgrep", "ps", "psql", "python3", "ss", "strace"];

/// Runs a Bash script in namespaces of its own, which end with it. Returns `None` if the machine cannot do that,
/// or lacks a tool that the script names.
pub fn run_isolated(directory: &Path, script: &str) -> Option<String> {
    let probe = Command::new("unshare").args(ISOLATE).args(["ip", "link", "set", "lo", "up"]).output();
    testkit::require(
        probe
            .ok()
            .filter(|output| output.status.success())
            .ok_or("unshare or ip cannot create a network namespace"),
    )?;
    let words: Vec<_> = script.split(|c: char| c.is_whitespace() || "(|;'\"".contains(c)).collect();
    for tool in TOOLS.iter().filter(|tool| words.contains(tool)) {
        testkit::require_program(tool)?;
    }
    // A script has many waits.
    let seconds = 5 * testkit::timeout().as_secs();
    let output = Command::new("unshare")
        .args(ISOLATE)
        .args([
            "timeout",
            &seconds.to_string(),
            "bash",
            "-c",
            &format!("set -e; ip link set lo up; exec 2>&1\n{script}"),
        ])
        .current_dir(directory)
        .env("PATH", testkit::search_path())
        .env("HOME", directory)
        .env("no_proxy", "*")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    // Logs often show only the start of a failure.
    let last_lines: Vec<_> = text.lines().rev().take(3).collect();
    assert!(
        output.status.success(),
        "{}; the last lines, newest first: {last_lines:?}\n{text}\n{}",
        output.status,
        std::fs::read_to_string(directory.join("server.log")).unwrap_or_default()
    );
    Some(text)
}

/// Rewrites a line `<!-- KIND: BODY -->` as a code block of that kind.
fn comment_as_block(line: &str) -> Option<String> {
    let (kind, body) = line.strip_prefix("<!-- ")?.strip_suffix(" -->")?.split_once(": ")?;
    // The module `listings` checks `file`.
    assert!(matches!(kind, "wait" | "match" | "file"), "unknown directive: {line}");
    Some(format!("```{kind}\n{body}```\n"))
}

fn grep_output(syntax: char, pattern: &str) -> String {
    format!("grep -q{syntax} -- '{}' output\n", pattern.trim().replace('\'', r"'\''"))
}

/// Replaces the README's command that builds and starts a broker by a start of the tested binary, and drops Cargo's other commands.
fn without_cargo(line: &str) -> Option<&str> {
    if line.starts_with("cargo run --no-default-features ") {
        return Some("ottla &");
    }
    (!line.starts_with("cargo ")).then_some(line)
}

fn script_of(page: &str) -> String {
    let mut script = "exec 3>&1; trap 'echo \"failed: $BASH_COMMAND\" >&3; cat output >&3' ERR\n".to_owned();
    let page: String =
        page.lines().map(|line| comment_as_block(line).unwrap_or_else(|| format!("{line}\n"))).collect();
    let mut previous_kind = "";
    for (kind, body) in page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n')) {
        match kind {
            "sh" => {
                script += "{\n";
                for line in body.replace("\\\n", "").lines().filter_map(without_cargo) {
                    script += &match line.split(" # ").next().unwrap().trim_end().strip_suffix(" &") {
                        Some(server) => {
                            let ready = if server.contains(" server") { "serving" } else { BANNER };
                            format!(
                                ": >server.log; {server} >>server.log 2>&1 &\nuntil grep -q '{ready}' server.log; do kill -0 $!; sleep 0.1; done\n"
                            )
                        }
                        None if line.contains("# fails") => format!("if {line}\nthen false; fi\n"),
                        None => format!("{line}\n"),
                    };
                }
                script += "} >output 2>&1\n";
            }
            "wait" => writeln!(script, "until {body}; do sleep 0.2; done").unwrap(),
            "match" => script += &grep_output('E', body),
            "text" if previous_kind != "match" => {
                script.extend(body.lines().map(|line| grep_output('F', line)))
            }
            "properties" if body.starts_with("# ") => {
                write!(script, "cat >>{} <<'END'\n{body}END\n", body[2..].split_whitespace().next().unwrap())
                    .unwrap()
            }
            _ => {}
        }
        previous_kind = kind;
    }
    script + "echo finished"
}

/// Runs a page of today's manual and of the released ones.
fn check_page(area: Area, path: &str) {
    for script in testkit::in_each_manual(area, path, script_of) {
        check_script(&script);
    }
}

fn check(page: &str) {
    check_script(&script_of(page));
}

fn check_script(script: &str) {
    if let Some(output) = run_isolated(tempfile::tempdir().unwrap().path(), script) {
        assert!(output.ends_with("finished\n"), "{output}");
    }
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn security() {
    testkit::long_test!(Security);
    check_page(Area::Security, "docs/security.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_secure_local_cluster_protects_its_services() {
    testkit::long_test!(Security);
    check(
        r#"```sh
ottla cluster --secure --dir c &
ottla kafka-topics --command-config c/security/admin.properties --create --topic t --partitions 3
curl -sSf localhost:8081/subjects # fails
curl -sSf -u admin:wrong localhost:8083/connectors # fails
ottla sql http://localhost:8088 --user admin --password "$(cat c/security/admin.password)" --execute "CREATE STREAM s (v STRING) WITH (kafka_topic='t', value_format='avro'); INSERT INTO s VALUES ('stored'); SELECT * FROM s;"
```
```text
stored
```"#,
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn commands_reach_a_local_cluster_without_its_first_node() {
    check(
        r"```sh
ottla cluster &
ottla topic create orders
ottla cluster kill 1
ottla produce orders survived
ottla consume orders
ottla status # fails
```
```text
survived
127.0.0.1:9093
```",
    );
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn monitoring() {
    check_page(Area::Tools, "docs/monitoring.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn scaling() {
    testkit::long_test!(Replication);
    check_page(Area::Replication, "docs/scaling.md");
}

#[test]
fn tiered_storage() {
    testkit::long_test!(Tiering);
    check_page(Area::Tiering, "docs/tiered-storage.md");
}

#[test]
fn backup() {
    testkit::long_test!(Tiering);
    check_page(Area::Tiering, "docs/backup.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn local_development() {
    check_page(Area::Tools, "docs/local-development.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn standard_sql() {
    testkit::long_test!(Sql);
    check_page(Area::Sql, "docs/standard-sql.md");
}

#[test]
fn runbooks_for_the_store() {
    testkit::long_test!(Tiering);
    check_page(Area::Tiering, "docs/runbooks-store.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn mirroring() {
    testkit::long_test!(Mirrors);
    check_page(Area::Mirrors, "docs/mirroring.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn queues() {
    testkit::long_test!(Groups);
    check_page(Area::Groups, "docs/queues.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn cli() {
    testkit::long_test!(Tools);
    check_page(Area::Tools, "docs/cli.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn console() {
    check_page(Area::Console, "docs/console.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn plugins() {
    testkit::long_test!(Connect);
    check_page(Area::Connect, "docs/plugins.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn http() {
    check_page(Area::Console, "docs/http.md");
}

#[test]
fn testing() {
    check_page(Area::Tools, "docs/testing.md");
}

#[test]
fn readme() {
    check_page(Area::Tools, "README.md");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn tutorial() {
    check_page(Area::Tools, "docs/tutorial.md");
}
