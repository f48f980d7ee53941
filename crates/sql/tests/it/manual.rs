//! Runs the manual's examples in order, and checks each result against the documented output.

use std::time::Duration;

use testkit::Deadline;

use crate::api::ask;
use crate::node::Node;

/// The fenced blocks of a file, each with its language.
fn blocks(text: &str) -> Vec<(&str, String)> {
    let mut blocks = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(language) = line.strip_prefix("```") {
            let inside: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            blocks.push((language, inside.join("\n")));
        }
    }
    blocks
}

/// Each block in the language `input` that is followed by one in `output`, with that block.
fn examples(text: &str, input: &str, output: &str) -> Vec<(String, String)> {
    let blocks = blocks(text);
    let pairs = blocks.windows(2).filter(|pair| pair[0].0 == input && pair[1].0 == output);
    pairs.map(|pair| (pair[0].1.clone(), pair[1].1.clone())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manual_of_sql_is_right() {
    testkit::long_test!(Sql);
    for examples in
        testkit::in_each_manual(testkit::Area::Sql, "docs/sql.md", |text| examples(text, "sql", "text"))
    {
        check_statements(&examples).await;
    }
}

async fn check_statements(examples: &[(String, String)]) {
    let Some(node) = Node::start().await else { return };
    let url = format!("http://{}", node.beside.sql);
    for (statements, expect) in examples {
        let deadline = Deadline::start();
        loop {
            let mut command = tokio::process::Command::new(&node.program);
            let answer = command.args(["sql", &url, "--execute", statements]).output().await.unwrap();
            let found = String::from_utf8_lossy(&answer.stdout).trim_end().to_owned();
            if found == *expect {
                break;
            }
            // Query results are eventually consistent, so retry queries. Other statements run once.
            let is_query = statements.starts_with("SELECT");
            let errors = String::from_utf8_lossy(&answer.stderr).into_owned();
            assert!(
                is_query && !deadline.has_passed(),
                "{statements}\n--- expected\n{expect}\n--- found\n{found}\n{errors}"
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
    assert!(examples.len() > 10, "the manual has examples");
    node.beside.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manual_of_the_registry_is_right() {
    for examples in testkit::in_each_manual(testkit::Area::Schemas, "docs/schema-registry.md", |text| {
        examples(text, "http", "json")
    }) {
        check_requests(&examples).await;
    }
}

async fn check_requests(examples: &[(String, String)]) {
    let Some(node) = Node::start().await else { return };
    for (request, expect) in examples {
        let (first, body) = request.split_once('\n').unwrap_or((request, ""));
        let (method, path) = first.split_once(' ').unwrap();
        let (_, found) = ask(node.beside.registry, method, path, body).await;
        assert_eq!(found, *expect, "{request}");
    }
    assert!(examples.len() > 3, "the manual has examples");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demo_finds_what_it_has_to() {
    let Some(node) = Node::start().await else { return };
    let mut command = tokio::process::Command::new(&node.program);
    let played =
        command.args(["demo", "shop", &format!("http://{}", node.beside.sql)]).output().await.unwrap();
    let said = String::from_utf8_lossy(&played.stdout);
    println!("{said}");
    assert!(played.status.success() && said.contains("Right: 600 invoices"), "{said}");
    node.beside.close().await;
}
