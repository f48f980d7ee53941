//! The allowed dependencies between crates, as `layers.toml` lists them.
//!
//! This crate's tests compare the table with Cargo's view of the workspace, and check the import rules inside
//! `broker` and `connectors`. Invariant: a duplicate or unparsable line is an error, never a weaker rule.

mod imports;

use std::collections::{BTreeMap, BTreeSet};

pub use imports::top_level_imports;

/// Maps a crate to its allowed dependencies or, in `guarded`, to its allowed dependents.
pub type Section = BTreeMap<String, BTreeSet<String>>;

/// The whole of `layers.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layers {
    /// What a crate may depend on. Every crate of the workspace is named here.
    pub edges: Section,
    /// What a crate's build script may depend on.
    pub build_edges: Section,
    /// What a crate's tests may depend on beyond its edges.
    pub dev_edges: Section,
    /// External crates, and the workspace crates that may use them in code or in tests.
    pub guarded: Section,
}

/// The kind of a dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `[dependencies]`
    Normal,
    /// `[build-dependencies]`
    Build,
    /// `[dev-dependencies]`
    Dev,
}

/// One line of one Cargo.toml.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    /// The crate that depends.
    pub from: String,
    /// The crate depended on, of this workspace or from outside.
    pub to: String,
    /// The manifest table that lists it.
    pub kind: Kind,
}

impl Layers {
    /// Parses a subset of TOML: comments, `[section]`, and `name = ["a", "b"]` on one line.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut layers = Self::default();
        let mut section: Option<&mut Section> = None;
        for (index, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or("").trim();
            let fail = |what: &str| Err(format!("layers.toml:{}: {what}", index + 1));
            if line.is_empty() {
                continue;
            }
            if line.starts_with('[') {
                section = Some(match line {
                    "[edges]" => &mut layers.edges,
                    "[build-edges]" => &mut layers.build_edges,
                    "[dev-edges]" => &mut layers.dev_edges,
                    "[guarded]" => &mut layers.guarded,
                    _ => return fail("no such section"),
                });
                continue;
            }
            let (Some(section), Some((name, list))) = (section.as_deref_mut(), parse_line(line)) else {
                return fail("expected name = [\"a\", \"b\"] in a section");
            };
            if section.insert(name, list).is_some() {
                return fail("named twice");
            }
        }
        Ok(layers)
    }

    /// Returns a message for each violation of the table. `members` are the workspace's crates.
    pub fn broken(&self, members: &BTreeSet<String>, dependencies: &[Dependency]) -> Vec<String> {
        let mut broken = Vec::new();
        for member in members.iter().filter(|member| !self.edges.contains_key(*member)) {
            broken.push(format!("{member} is not in [edges]: add it to its layer"));
        }
        for dependency in dependencies {
            let Dependency { from, to, kind } = dependency;
            let allowed = if members.contains(to) {
                self.allows_edge(dependency)
            } else {
                self.allows_outside(from, to)
            };
            if !allowed {
                broken.push(format!("{from} may not depend on {to} ({kind:?})"));
            }
        }
        broken
    }

    /// Returns a dependency cycle in `[edges]`, if there is one.
    pub fn cycle(&self) -> Option<Vec<String>> {
        self.edges.keys().find_map(|start| {
            let mut ways = vec![vec![start.clone()]];
            let mut seen = BTreeSet::new();
            while let Some(way) = ways.pop() {
                for next in self.edges.get(&way[way.len() - 1]).into_iter().flatten() {
                    let mut longer = way.clone();
                    longer.push(next.clone());
                    if next == start {
                        return Some(longer);
                    }
                    if seen.insert(next.clone()) {
                        ways.push(longer);
                    }
                }
            }
            None
        })
    }

    fn allows_edge(&self, Dependency { from, to, kind }: &Dependency) -> bool {
        let names = |section: &Section| {
            section.get(from).is_some_and(|list| list.contains(to) || (list.contains("all") && from != to))
        };
        match kind {
            Kind::Normal => names(&self.edges),
            Kind::Build => names(&self.build_edges),
            Kind::Dev => names(&self.edges) || names(&self.dev_edges),
        }
    }

    fn allows_outside(&self, from: &str, to: &str) -> bool {
        self.guarded.get(to).is_none_or(|list| list.contains(from))
    }
}

fn parse_line(line: &str) -> Option<(String, BTreeSet<String>)> {
    let (name, list) = line.split_once('=')?;
    let list = list.trim().strip_prefix('[')?.strip_suffix(']')?.trim();
    let mut names = BTreeSet::new();
    for item in list.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let item = item.strip_prefix('"')?.strip_suffix('"')?;
        names.insert(item.to_owned());
    }
    Some((name.trim().to_owned(), names))
}
