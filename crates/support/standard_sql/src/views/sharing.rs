//! Turns a tree of operators into a graph that reads each input once, and computes equal parts once.

use std::collections::BTreeMap;

use super::{Expression, Operator, Step, Type};

#[derive(Default)]
struct Graph {
    operators: Vec<Operator>,
    /// The index of each operator, by the operator's JSON.
    ids: BTreeMap<String, usize>,
}

impl Graph {
    /// Adds an operator unless an equal one exists, and returns its index.
    fn add(&mut self, operator: Operator) -> usize {
        let identity = serde_json::to_string(&operator).expect("a plan is JSON");
        *self.ids.entry(identity).or_insert_with(|| {
            self.operators.push(operator);
            self.operators.len() - 1
        })
    }

    /// Adds a scan of `all` columns, and a projection of those that `scan` had.
    fn add_scan(&mut self, scan: Operator, all: &[(String, Type)]) -> usize {
        let Step::Scan { input, columns: wanted } = scan.step else { unreachable!("it is a scan") };
        let (columns, types): (Vec<String>, Vec<Type>) = all.iter().cloned().unzip();
        let position =
            |name| columns.iter().position(|known| known == name).expect("it has those of all scans");
        let selection =
            (wanted != columns).then(|| wanted.iter().map(position).map(Expression::column).collect());
        let shared =
            self.add(Operator::new(Step::Scan { input, columns }, Vec::new(), types, scan.only_appends));
        selection.map_or(shared, |selection| {
            self.add(Operator::new(Step::Project(selection), vec![shared], scan.types, scan.only_appends))
        })
    }
}

/// Returns, for each input, the columns that any of its scans reads.
fn scanned_columns(tree: &[Operator]) -> BTreeMap<usize, Vec<(String, Type)>> {
    let mut scanned = BTreeMap::<_, Vec<_>>::new();
    for operator in tree {
        let Step::Scan { input, columns } = &operator.step else { continue };
        let known = scanned.entry(*input).or_default();
        for column in columns.iter().cloned().zip(operator.types.iter().cloned()) {
            if !known.contains(&column) {
                known.push(column);
            }
        }
    }
    scanned
}

pub(super) fn share(tree: Vec<Operator>) -> Vec<Operator> {
    let scanned = scanned_columns(&tree);
    let mut graph = Graph::default();
    let mut new_ids: Vec<usize> = Vec::new();
    for mut operator in tree {
        for input in &mut operator.inputs {
            *input = new_ids[*input];
        }
        new_ids.push(match operator.step {
            Step::Scan { input, .. } => graph.add_scan(operator, &scanned[&input]),
            _ => graph.add(operator),
        });
    }
    assert_eq!(new_ids.last(), Some(&(graph.operators.len() - 1)), "the last operator gives the result");
    graph.operators
}
