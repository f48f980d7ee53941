//! Runs the examples of `docs/connect.md` and compares their output with the page.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use testkit::{free_port, ottla_path};

use super::QUICK_HEARTBEATS;

/// Returns the page's commands and their expected output.
fn examples(page: &str) -> (String, String) {
    let (mut commands, mut output) = (String::new(), String::new());
    let mut inside: Option<&mut String> = None;
    for line in page.lines() {
        inside = match (line, inside) {
            ("```sh", _) => Some(&mut commands),
            ("```text", _) => Some(&mut output),
            ("```", _) => None,
            (line, Some(block)) => {
                block.push_str(line);
                block.push('\n');
                Some(block)
            }
            (line, None) => {
                if let Some(command) =
                    line.strip_prefix("<!-- wait: ").and_then(|rest| rest.strip_suffix(" -->"))
                {
                    commands.extend(["until ", command, "; do sleep 0.1; done\n"]);
                }
                None
            }
        };
    }
    (commands, output)
}

fn yaml_blocks(page: &str) -> Vec<String> {
    let blocks = page.split_once("```yaml").unwrap().1.split("```yaml");
    blocks.map(|block| block.split_once("```").unwrap().0.to_owned()).collect()
}

#[test]
fn the_configurations_of_the_connector_pages_are_valid() {
    let folder = tempfile::tempdir().unwrap();
    ["in", "done", "failed"].iter().for_each(|name| std::fs::create_dir(folder.path().join(name)).unwrap());
    for page in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/connectors")).unwrap() {
        let path = format!("docs/connectors/{}", page.unwrap().file_name().display());
        for block in testkit::in_each_manual(testkit::Area::Connect, &path, yaml_blocks).flatten() {
            std::fs::write(folder.path().join("c.yaml"), &block).unwrap();
            let run = Command::new(ottla_path())
                .args(["connect", "validate", "c.yaml"])
                .current_dir(&folder)
                .output()
                .unwrap();
            assert_eq!(String::from_utf8_lossy(&run.stdout), "c.yaml: valid\n", "{block:.60}");
        }
    }
}

#[test]
fn the_examples_do_what_the_page_says() {
    testkit::long_test!(Connect);
    for tool in ["bash", "curl", "timeout"] {
        let Some(()) = testkit::require_program(tool) else { return };
    }
    for (commands, expect) in testkit::in_each_manual(testkit::Area::Connect, "docs/connect.md", examples) {
        run_examples(&commands, &expect);
    }
}

fn run_examples(commands: &str, expect: &str) {
    let folder = tempfile::tempdir().unwrap();
    let (kafka, controller, rest) = (free_port(), free_port(), free_port());
    let quick = QUICK_HEARTBEATS.join(" --override ");
    // The ports that the page uses may be in use on this machine.
    let own = format!(
        "#!/bin/sh\ncase \"$1 ${{2-}}\" in 'connect validate' | 'connect preview') ;; connect*) shift; set -- connect \
         --override listeners=PLAINTEXT://127.0.0.1:{kafka},CONTROLLER://127.0.0.1:{controller} --override {quick} \
         --override ottla.http.address=127.0.0.1:0 --worker listeners=http://127.0.0.1:{rest} \"$@\";; esac\n\
         exec '{}' \"$@\"\n",
        ottla_path()
    );
    let bin = folder.path().join("bin");
    std::fs::create_dir(&bin).unwrap();
    std::fs::write(bin.join("ottla"), own).unwrap();
    std::fs::set_permissions(bin.join("ottla"), std::fs::Permissions::from_mode(0o755)).unwrap();
    let script = format!(
        "set -eu; PATH={}:$PATH; trap 'kill $!' EXIT\n{}",
        bin.display(),
        commands.replace(":8083", &format!(":{rest}"))
    );
    let run = Command::new("timeout")
        .args([&testkit::timeout().as_secs().to_string(), "bash", "-c", &script])
        .current_dir(folder.path())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&run.stdout).replace("]{", "]\n{");
    assert_eq!(printed.trim(), expect.trim(), "{}", String::from_utf8_lossy(&run.stderr));
}
