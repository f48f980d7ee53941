//! Checks the workspace against `layers.toml` and the import rules, and that the checks can fail.

#![expect(clippy::disallowed_methods, reason = "it reads manifests and asks cargo")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use layers::{Dependency, Kind, Layers, top_level_imports};
use serde_json::Value;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("three below the root").to_owned()
}

fn cargo(arguments: &[&str]) -> String {
    let output =
        Command::new(env!("CARGO")).args(arguments).current_dir(root()).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo writes UTF-8")
}

/// The members of the workspace, and every dependency that their manifests name.
fn workspace() -> (BTreeSet<String>, Vec<Dependency>) {
    let metadata = cargo(&["metadata", "--no-deps", "--offline", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&metadata).expect("cargo writes JSON");
    let mut members = BTreeSet::new();
    let mut dependencies = Vec::new();
    for package in metadata["packages"].as_array().expect("packages") {
        let from = package["name"].as_str().expect("name").to_owned();
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let kind = match dependency["kind"].as_str() {
                None => Kind::Normal,
                Some("build") => Kind::Build,
                Some("dev") => Kind::Dev,
                Some(other) => panic!("cargo knows a new kind of dependency: {other}"),
            };
            let to = dependency["name"].as_str().expect("name").to_owned();
            dependencies.push(Dependency { from: from.clone(), to, kind });
        }
        members.insert(from);
    }
    (members, dependencies)
}

fn table() -> Layers {
    let text = std::fs::read_to_string(root().join("layers.toml")).expect("layers.toml stands at the root");
    Layers::parse(&text).expect("layers.toml is understood")
}

#[test]
fn every_dependency_of_the_workspace_is_an_allowed_edge() {
    let (members, dependencies) = workspace();
    assert!(members.contains("layers") && !dependencies.is_empty());
    let broken = table().broken(&members, &dependencies);
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

#[test]
fn the_allowed_dependencies_have_no_cycle() {
    assert_eq!(table().cycle(), None);
}

/// The folders of `crates/` whose crates are parts of the server or its tools.
const FOLDERS: [&str; 4] = ["server", "services", "tools", "dev"];

/// The folders of `crates/` from the lowest layer up. The crates that lie directly in `crates/` have the empty name.
const ALL_FOLDERS: [&str; 7] = ["foundation", "support", "", "server", "services", "tools", "dev"];

/// Returns the folder of `crates/` that has a directory with the name of the crate.
fn folder_of(member: &str) -> Option<&'static str> {
    let has_member =
        |folder: &&str| root().join("crates").join(folder).join(member).join("Cargo.toml").is_file();
    ALL_FOLDERS.into_iter().find(has_member)
}

#[test]
fn only_the_binary_and_the_public_crates_lie_outside_the_folders() {
    let mut outside = Vec::new();
    for member in workspace().0 {
        let folder =
            folder_of(&member).unwrap_or_else(|| panic!("{member} is not in a directory of its name"));
        if folder.is_empty() {
            outside.push(member);
        }
    }
    assert_eq!(outside, ["client", "connect", "ephemeral", "formats", "ottla", "sql", "streams"]);
}

#[test]
fn no_crate_depends_on_a_higher_folder() {
    // The public crates and `support/` are one layer: `registry` uses `formats`, which uses `schema`.
    let height = |member: &str| {
        let folder = folder_of(member).map(|folder| if folder.is_empty() { "support" } else { folder });
        ALL_FOLDERS.into_iter().position(|candidate| Some(candidate) == folder)
    };

    for (from, allowed) in table().edges.iter().filter(|(from, _)| *from != "ottla") {
        for to in allowed {
            assert!(height(to) <= height(from), "{from} may not depend on {to}, which is in a higher folder");
        }
    }
}

/// Returns the crates that a program compiles if it uses `library` without default features, itself included.
fn minimal_tree(library: &str) -> BTreeSet<String> {
    let tree =
        ["tree", "--offline", "--no-default-features", "--edges=normal", "--prefix=none", "-p", library];
    cargo(&tree).lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn without_default_features_the_libraries_are_small_and_contain_no_server_code() {
    for (library, crates_max) in [("client", 100), ("streams", 110), ("formats", usize::MAX)] {
        let tree = minimal_tree(library);
        assert!(tree.iter().any(|line| line.starts_with("base ")), "{tree:#?}");
        assert!(tree.len() <= crates_max, "{library} resolves to {} crates: {tree:#?}", tree.len());
        for folder in FOLDERS.map(|folder| format!("({}/", root().join("crates").join(folder).display())) {
            assert_eq!(tree.iter().find(|line| line.contains(&folder)), None, "{library}");
        }
    }
}

fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let (mut pending, mut files) = (vec![directory.to_owned()], Vec::new());
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

#[test]
fn no_test_lies_in_a_library_whose_tests_cargo_skips() {
    let metadata = cargo(&["metadata", "--no-deps", "--offline", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&metadata).expect("cargo writes JSON");
    let targets = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|package| package["targets"].as_array().unwrap());
    let untested =
        Vec::from_iter(targets.filter(|target| target["kind"][0] == "lib" && target["test"] == false));
    assert!(!untested.is_empty(), "some libraries have `test = false`");

    for library in untested {
        let source = Path::new(library["src_path"].as_str().unwrap()).parent().unwrap();
        for file in rust_files(source) {
            let text = std::fs::read_to_string(&file).unwrap();
            let has_test = text.contains("#[test]") || text.contains("::test]") || text.contains("::test(");
            assert!(
                !has_test,
                "the tests of {} never run, because its crate has `test = false`",
                file.display()
            );
        }
    }
}

/// Clippy cannot check this, because it would also forbid the call in tests.
#[test]
fn only_the_module_that_maps_names_to_paths_deletes_recursively() {
    let crates = root().join("crates");
    let callers: Vec<_> = rust_files(&crates)
        .iter()
        .filter(|path| std::fs::read_to_string(path).unwrap().contains("remove_dir_all"))
        .map(|path| path.strip_prefix(&crates).unwrap().to_owned())
        .filter(|path| {
            !path.starts_with("dev") && path.iter().all(|part| part != "tests" && part != "tests.rs")
        })
        .collect();
    assert_eq!(callers, [Path::new("sql/src/storage/state_dir.rs")]);
}

/// Returns, for each source file of a crate, its top-level module, its path and the top-level modules that it imports.
fn imports(directory: &str) -> Vec<(String, PathBuf, BTreeSet<String>)> {
    let source = root().join("crates").join(directory).join("src");
    let mut files = Vec::new();
    for path in rust_files(&source) {
        let relative = path.strip_prefix(&source).unwrap().with_extension("");
        let module = relative.iter().next().unwrap().to_str().unwrap().to_owned();
        let text = std::fs::read_to_string(&path).unwrap();
        let names = top_level_imports(&text, relative.iter().count());
        files.push((module, relative, names.into_iter().map(str::to_owned).collect()));
    }
    files
}

#[test]
fn only_dispatch_and_session_import_the_request_handlers() {
    let files = imports("server/broker");
    let outside = files.iter().filter(|(module, _, imported)| module != "apis" && imported.contains("apis"));
    let importers: BTreeSet<_> = outside.map(|(_, path, _)| path.to_str().unwrap()).collect();
    assert_eq!(importers, ["dispatch", "session"].into());
}

#[test]
fn no_connector_imports_another() {
    let files = imports("services/connectors");
    let modules = files.iter().map(|(module, ..)| module.as_str());
    let systems: BTreeSet<_> =
        modules.filter(|name| !["lib", "reference", "common"].contains(name)).collect();
    assert!(systems.contains("postgres_cdc") && systems.contains("cloud_storage"), "{systems:?}");
    for (module, path, imported) in
        files.iter().filter(|(module, ..)| module != "lib" && module != "reference")
    {
        let other = imported.iter().find(|name| *name != module && systems.contains(name.as_str()));
        assert_eq!(other, None, "{} imports another system; move the code to common", path.display());
    }
}

#[test]
fn a_forbidden_edge_is_found_wherever_it_stands() {
    let layers = Layers::parse(
        "[edges]\nlow = []\nmiddle = [\"low\"]\nroof = [\"all\"]\n[build-edges]\nlow = [\"tables\"]\n\
         [dev-edges]\nlow = [\"middle\"]\n[guarded]\ntokio = [\"roof\"]\n",
    )
    .expect("a table");
    let members = ["low", "middle", "roof", "tables"].map(str::to_owned).into();
    let check = |from: &str, to: &str, kind, expect: usize| {
        let dependency = Dependency { from: from.to_owned(), to: to.to_owned(), kind };
        // One sentence is always there: tables is not in [edges].
        let broken = layers.broken(&members, &[dependency]);
        assert_eq!(broken.len(), 1 + expect, "{from} → {to} {kind:?}: {broken:?}");
    };
    check("middle", "low", Kind::Normal, 0);
    check("low", "middle", Kind::Normal, 1);
    check("low", "middle", Kind::Dev, 0);
    check("low", "roof", Kind::Dev, 1);
    check("low", "tables", Kind::Build, 0);
    check("low", "tables", Kind::Normal, 1);
    check("middle", "tables", Kind::Build, 1);
    check("roof", "middle", Kind::Normal, 0);
    check("roof", "roof", Kind::Normal, 1);
    check("roof", "tokio", Kind::Normal, 0);
    check("low", "tokio", Kind::Normal, 1);
    check("low", "tokio", Kind::Dev, 1);
    check("low", "bytes", Kind::Normal, 0);
}

#[test]
fn a_table_that_is_not_understood_is_refused() {
    let check = |text: &str, expect: &str| assert_eq!(Layers::parse(text), Err(expect.to_owned()));
    check("[edge]\n", "layers.toml:1: no such section");
    check("[edges]\na = [\"b\"]\na = []\n", "layers.toml:3: named twice");
    check("a = []\n", "layers.toml:1: expected name = [\"a\", \"b\"] in a section");
    check("[edges]\na = [b]\n", "layers.toml:2: expected name = [\"a\", \"b\"] in a section");
    check("[edges]\na = \"b\"\n", "layers.toml:2: expected name = [\"a\", \"b\"] in a section");
}

#[test]
fn a_circle_of_edges_is_found() {
    let layers = Layers::parse("[edges]\na = [\"b\"]\nb = [\"c\"]\nc = [\"b\"]\n").expect("a table");
    assert_eq!(layers.cycle(), Some(vec!["b".to_owned(), "c".to_owned(), "b".to_owned()]));
}
