//! Runs the commands of `docs/cluster.md` as written, with the combined nodes a, b and c and the broker-only
//! node d.
//!
//! The `ottla cluster` commands need fixed ports, and are tested in `quorum`.

use std::path::Path;
use std::process::{Command, Output};

use testkit::{Process, eventually, free_port, ottla_path};

const HOSTS: [&str; 4] = ["a", "b", "c", "d"];

/// Returns the page's code blocks in the language `kind` from the production cluster on.
fn blocks(page: &str, kind: &str) -> Vec<String> {
    let page = page.split_once("## Production cluster").expect("the page has the heading").1;
    let fence = format!("```{kind}\n");
    page.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap_or_default().to_owned()).collect()
}

/// Runs a command line of the page in Bash and returns its output.
fn shell(dir: &Path, line: &str) -> Output {
    let line = line.replacen("ottla ", &format!("'{}' ", ottla_path()), 1);
    Command::new("bash").args(["-c", &line]).current_dir(dir).output().expect("bash starts")
}

pub fn said(dir: &Path, line: &str) -> String {
    let Output { status, stdout, stderr } = shell(dir, line);
    let (out, errors) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.success(), "{line}\n{out}{errors}");
    out.trim().to_owned()
}

#[test]
fn each_command_of_the_page_runs() {
    let examples = |page: &str| (blocks(page, "properties"), blocks(page, "sh").concat());
    for (configurations, script) in
        testkit::in_each_manual(testkit::Area::Replication, "docs/cluster.md", examples)
    {
        run_page(&configurations, &script);
    }
}

fn run_page(configurations: &[String], script: &str) {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let ports: Vec<_> = HOSTS.iter().map(|host| (host, free_port(), free_port())).collect();
    let here = |text: &str| {
        ports.iter().fold(text.to_owned(), |text, (host, broker, controller)| {
            let text = text.replace(&format!("{host}:9092"), &format!("127.0.0.1:{broker}"));
            text.replace(&format!("{host}:9093"), &format!("127.0.0.1:{controller}"))
        })
    };
    let [first, alone] = configurations else { panic!("two configurations") };
    for (place, host) in HOSTS.iter().enumerate() {
        let own = if *host == "d" { alone.clone() } else { first.replace("//a:", &format!("//{host}:")) };
        let own = own.replace("node.id=1", &format!("node.id={}", place + 1));
        let own = own.replace("rack=a", &format!("rack={host}")).replace("/var/lib/ottla", host);
        let own = format!("{}ottla.http.address=127.0.0.1:0\n", here(&own));
        std::fs::write(dir.join(format!("{host}.properties")), own).unwrap();
    }

    let text = script.replace("\\\n", "");
    let commands = text.lines().map(|line| line.split(" # ").next().unwrap_or_default().trim());
    let mut ids = Vec::new();
    let mut nodes = Vec::new();
    for line in commands.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let of = |host: &str, line: &str| line.replace("server.properties", &format!("{host}.properties"));
        if line == "ottla storage random-uuid" {
            ids = (0..4).map(|_| said(dir, line)).collect();
        } else if line.starts_with("ottla storage format") {
            let line = (1..4).fold(line.to_owned(), |line, place| {
                line.replace(&format!(":ID{place}"), &format!(":{}", ids[place]))
            });
            let line = here(&line.replace("--cluster-id ID", &format!("--cluster-id {}", ids[0])));
            let hosts = if line.contains("--initial-controllers") { &HOSTS[..3] } else { &HOSTS[3..] };
            hosts.iter().for_each(|host| _ = said(dir, &of(host, &line)));
        } else if line == "ottla server server.properties" {
            for host in HOSTS {
                let mut command = Command::new(ottla_path());
                command.args(["server", &format!("{host}.properties")]).current_dir(dir);
                nodes.push(Process::spawn(&mut command));
            }
            let status = || shell(dir, &here("ottla status --bootstrap-server a:9092"));
            eventually("the cluster forms", status, |it| it.status.success());
            let topic = "--create --topic orders --partitions 3 --replication-factor 3";
            said(dir, &here(&format!("ottla kafka-topics --bootstrap-server a:9092 {topic}")));
        } else if line.starts_with("ottla kafka-replica-verification") {
            // This tool runs until it is killed.
            let tool = Process::spawn(
                Command::new("bash")
                    .args(["-c", &format!("exec {}", here(line))])
                    .env("PATH", testkit::search_path()),
            );
            tool.await_log("verification process is started");
        } else {
            let out = said(dir, &here(line));
            if line.contains("--generate") {
                let plan = out.split_once("Proposed partition reassignment configuration").expect("a plan").1;
                std::fs::write(dir.join("plan.json"), plan.trim()).unwrap();
            }
        }
    }
    assert_eq!(nodes.len(), HOSTS.len(), "the page starts them");
}
