//! `kafka-metadata-shell`: the cluster's metadata, read from a log or snapshot of the quorum and walked through like files.

mod tree;

use std::path::Path;

use base::ids::LeaderEpoch;
use base::time::WallTime;
use machine::{ReplicatedState, Stamp};
use metadata::image::Image;
use metadata::state::State;
use protocol::metadata_record::MetadataRecord;
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::record::Records;

use super::Tool;
use super::dump_log::{DECOMPRESSED_LIMIT, Segment};
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::{Arguments, Flags, letter, required, value};
use tree::Node;

const HELP: &str = "\
cat PATH …      show files
cd [PATH]       go to a directory
exit, quit      exit the shell
find [PATH …]   list paths recursively
help            print this help
ls [PATH …]     list directories
pwd             print the current directory
tree PATH …     show paths recursively, with their contents";

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-metadata-shell",
    about: "Browses a cluster's metadata: --snapshot FILE [ls | cat | find | tree] [PATH …].",
    flags: Flags::of(&[letter(
        's',
        required(value("snapshot", "FILE", "A .checkpoint or .log file of __cluster_metadata-0.")),
    )]),
    run,
};

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let mut shell = Shell {
        root: read(Path::new(arguments.get("snapshot").unwrap_or_default()))?,
        working_directory: Vec::new(),
    };
    if !arguments.words.is_empty() {
        shell.command(&arguments.words, console);
        return Ok(());
    }

    loop {
        console.prompt(">> ");
        let line = console.read_line().map_err(|error| Failure::Error(error.to_string()))?;
        let Some(line) = line else { return Ok(()) };
        let words: Vec<String> =
            String::from_utf8_lossy(&line).split_whitespace().map(str::to_owned).collect();
        if shell.command(&words, console) {
            return Ok(());
        }
    }
}

/// Replays a file's records and returns the metadata tree.
fn read(path: &Path) -> Result<Node> {
    let unreadable =
        |error: &dyn std::fmt::Display| Failure::Error(format!("Error: {}: {error}", path.display()));
    let mut segment = Segment::open(path)?;

    let (mut state, mut at) = (State::new(Image::empty("")), WallTime(0));
    let mut decompressors = Decompressors::new();
    while let Some((_, bytes)) = segment.next(None).map_err(|error| unreadable(&error))? {
        let batch = Batch::parse(&bytes).map_err(|error| unreadable(&error))?;
        if batch.attributes().is_control() {
            continue;
        }
        at = WallTime(batch.max_timestamp());
        let records = Records::new(&bytes, &mut decompressors, DECOMPRESSED_LIMIT)
            .map_err(|error| unreadable(&error))?;
        for record in records {
            let record = record.map_err(|error| unreadable(&error))?;
            let stamp = Stamp::new(record.offset, LeaderEpoch(batch.partition_leader_epoch().0));
            let decoded = MetadataRecord::decode(record.value.unwrap_or_default());
            let (record, _) = decoded.map_err(|error| unreadable(&error))?;
            state.replay(stamp, &record).map_err(|error| unreadable(&error))?;
        }
    }

    if segment.position == 0 {
        return failed(format!("Error: {} has no batch of records.", path.display()));
    }
    Ok(tree::tree(state.published(), at))
}

/// The tree and the working directory.
struct Shell {
    root: Node,
    working_directory: Vec<String>,
}

impl Shell {
    /// Runs a command. Returns whether the shell should exit.
    fn command(&mut self, words: &[String], console: &mut Console) -> bool {
        let Some((verb, targets)) = words.split_first() else { return false };
        let here = [".".to_owned()];
        let targets_or_here = if targets.is_empty() { &here[..] } else { targets };
        match verb.as_str() {
            "exit" | "quit" => return true,
            "help" | "man" => console.line(format_args!("{HELP}")),
            "pwd" => console.line(format_args!("/{}", self.working_directory.join("/"))),
            "cd" => self.change_directory(targets.first().map_or("/", String::as_str), console),
            "ls" => self.list(targets_or_here, console),
            "cat" | "tree" => targets.iter().for_each(|target| self.show(verb, target, console)),
            "find" => targets_or_here.iter().for_each(|target| self.find(target, console)),
            _ => console.line(format_args!("Unknown command \"{verb}\"; run help for a list.")),
        }
        false
    }

    /// Resolves a path to its components from the root.
    fn parts(&self, path: &str) -> Vec<String> {
        let mut parts = if path.starts_with('/') { Vec::new() } else { self.working_directory.clone() };
        for part in path.split('/') {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                part => parts.push(part.to_owned()),
            }
        }
        parts
    }

    /// Returns the nodes that match a glob path, each with its name. `*` and `?` are wildcards.
    fn named(&self, path: &str) -> Vec<(String, &Node)> {
        let mut found = vec![("/".to_owned(), &self.root)];
        for pattern in self.parts(path) {
            found = found.into_iter().flat_map(|(_, node)| node.named(&pattern)).collect();
        }
        found
    }

    fn change_directory(&mut self, path: &str, console: &mut Console) {
        match self.named(path).as_slice() {
            [(_, Node::Directory(_))] => self.working_directory = self.parts(path),
            [(_, Node::File(_))] => console.line(format_args!("cd: {path}: not a directory.")),
            _ => console.line(format_args!("cd: {path}: no such file or directory.")),
        }
    }

    fn list(&self, targets: &[String], console: &mut Console) {
        let (mut files, mut directories) = (Vec::new(), Vec::new());
        for target in targets {
            let found = self.named(target);
            if found.is_empty() {
                console.line(format_args!("ls: {target}: no such file or directory."));
            }
            for (name, node) in found {
                match node {
                    Node::File(_) => files.push(name),
                    Node::Directory(_) => directories.push((name, node)),
                }
            }
        }

        files.iter().for_each(|name| console.line(format_args!("{name}")));
        let has_heads = !files.is_empty() || directories.len() > 1;
        let mut is_first = files.is_empty();
        for (name, node) in directories {
            if node.children().next().is_none() {
                continue;
            }
            if has_heads {
                console.line(format_args!("{}{name}:", if is_first { "" } else { "\n" }));
                is_first = false;
            }
            node.children().for_each(|(name, _)| console.line(format_args!("{name}")));
        }
    }

    fn show(&self, verb: &str, target: &str, console: &mut Console) {
        let found = self.named(target);
        if found.is_empty() {
            console.line(format_args!("{verb}: {target}: No such file or directory."));
        }
        for (_, node) in found {
            if verb == "cat" && matches!(node, Node::Directory(_)) {
                console.line(format_args!("cat: {target}: Is a directory"));
                continue;
            }
            let mut text = String::new();
            node.print(0, &mut text);
            console.data(text.as_bytes());
        }
    }

    fn find(&self, target: &str, console: &mut Console) {
        let found = self.named(target);
        if found.is_empty() {
            console.line(format_args!("find: {target}: no such file or directory."));
        }
        found.into_iter().for_each(|(_, node)| walk(target, node, console));
    }
}

fn walk(path: &str, node: &Node, console: &mut Console) {
    console.line(format_args!("{path}"));
    for (name, child) in node.children() {
        walk(&format!("{}/{name}", path.trim_end_matches('/')), child, console);
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use base::sync::Mutex;

    use super::*;

    /// A log of Apache Kafka 4.3.0.
    const LOG: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/metadata-shell/00000000000000000000.log");

    #[derive(Clone, Default)]
    struct Said(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Said {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn said(shell: &mut Shell, line: &str) -> String {
        let said = Said::default();
        let mut console = Console::new(io::empty(), said.clone(), io::sink());
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        shell.command(&words, &mut console);
        console.flush();
        let bytes = said.0.lock().clone();
        String::from_utf8(bytes).unwrap()
    }

    /// But for the last batch, an empty one, which Apache's own shell leaves out of `provenance`.
    #[test]
    fn a_tree_is_that_of_apache_kafka() {
        let mut shell = Shell { root: read(Path::new(LOG)).unwrap(), working_directory: Vec::new() };
        let expect = include_str!("../../testdata/metadata-shell/tree.txt");
        assert_eq!(said(&mut shell, "tree /image"), expect);
    }

    #[test]
    fn people_walk_through_it() {
        let mut shell = Shell { root: read(Path::new(LOG)).unwrap(), working_directory: Vec::new() };
        let mut check = |line: &str, expect: &str| assert_eq!(said(&mut shell, line), expect, "{line}");
        check("ls", "image\nlocal\n");
        check("cd image/topics", "");
        check("pwd", "/image/topics\n");
        check("ls byName", "a\nb\n");
        check("cat byName/?/name", "a\nb\n");
        check("cat byName", "cat: byName: Is a directory\n");
        check("cat none", "cat: none: No such file or directory.\n");
        check("ls ../none", "ls: ../none: no such file or directory.\n");
        check("find byName/a/na*", "byName/a/na*\n");
        check("cd byName/a/name", "cd: byName/a/name: not a directory.\n");
    }
}
