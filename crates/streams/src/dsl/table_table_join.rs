//! Primary-key table-table joins. An update on either side updates the result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::graph::{GraphNode, Role};
use super::store_request::StoreUse;
use super::table::{Getter, KTable, OpenView, TableNode, View};
use super::table_join_side::{Join, Side, ValueCodec};
use super::table_source::view_of;
use super::table_store::TableSpec;
use crate::processor_node::step;
use crate::serdes::{DefaultSerde, SerdeRef};
use crate::store::versioned::Put;
use crate::topology::NodeFactory;

/// The join type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Inner,
    Left,
    Outer,
}

impl<K: DefaultSerde, V: DefaultSerde> KTable<K, V> {
    /// Inner join on the primary key: the result has the keys that are in both tables.
    pub fn join<R: DefaultSerde, J: DefaultSerde>(
        &self,
        other: &KTable<K, R>,
        join: impl Fn(&V, &R) -> J + Send + Sync + 'static,
    ) -> KTable<K, J> {
        let join = move |left: Option<&V>, right: Option<&R>| Some(join(left?, right?));
        self.join_as(Kind::Inner, other, Arc::new(join))
    }

    /// Left join on the primary key: the result has the keys of this table.
    pub fn left_join<R: DefaultSerde, J: DefaultSerde>(
        &self,
        other: &KTable<K, R>,
        join: impl Fn(&V, Option<&R>) -> J + Send + Sync + 'static,
    ) -> KTable<K, J> {
        let join = move |left: Option<&V>, right: Option<&R>| Some(join(left?, right));
        self.join_as(Kind::Left, other, Arc::new(join))
    }

    /// Outer join on the primary key: the result has the keys that are in either table.
    pub fn outer_join<R: DefaultSerde, J: DefaultSerde>(
        &self,
        other: &KTable<K, R>,
        join: impl Fn(Option<&V>, Option<&R>) -> J + Send + Sync + 'static,
    ) -> KTable<K, J> {
        let join = move |left: Option<&V>, right: Option<&R>| {
            (left.is_some() || right.is_some()).then(|| join(left, right))
        };
        self.join_as(Kind::Outer, other, Arc::new(join))
    }

    /// Adds a node for each side of the join, and a node that merges their results.
    fn join_as<R: DefaultSerde, J: DefaultSerde>(
        &self,
        kind: Kind,
        other: &KTable<K, R>,
        join: Join<V, R, J>,
    ) -> KTable<K, J> {
        let next = &self.place.next;
        let sources = self.place.copartition(&other.place);
        let mut graph = self.place.graph.lock();
        let materialized = next.store(StoreUse::Table);
        let spec = materialized.as_ref().map(|materialized| {
            let store = graph.store_name(materialized, "KTABLE-MERGE-");
            TableSpec::new(store, materialized, self.keys.clone(), J::default_serde())
        });

        let given = next.name.as_deref();
        let name = graph.name(given, "KTABLE-MERGE-");

        // A side whose rows have a result without a match must send its old values. `true` materializes the table if
        // that is necessary.
        if kind != Kind::Inner {
            self.table.send_old_values(true);
        }
        if kind == Kind::Outer {
            other.table.send_old_values(true);
        }
        let this_name = graph.name_part(given, "-join-this", "KTABLE-JOINTHIS-");
        let other_name = graph.name_part(given, "-join-other", "KTABLE-JOINOTHER-");
        let table = Arc::new(Joined {
            kind,
            left: self.table.clone(),
            right: other.table.clone(),
            join: join.clone(),
            spec,
            sends_old_values: Arc::default(),
        });

        let reversed: Join<R, V, J> = Arc::new(move |right, left| join(left, right));

        // A side is required if a key has no result without a row on that side.
        let versions = [Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false))];
        let (left, right) = (self.table.view(), other.table.view());
        let this = Input {
            name: this_name.clone(),
            values: self.values.clone(),
            view: left.open,
            has_versioned_input: versions[0].clone(),
            is_required: kind != Kind::Outer,
        };
        let other_side = Input {
            name: other_name.clone(),
            values: other.values.clone(),
            view: right.open,
            has_versioned_input: versions[1].clone(),
            is_required: kind == Kind::Inner,
        };

        let common = Sides {
            name: name.clone(),
            keys: self.keys.clone(),
            sends_old_values: table.sends_old_values.clone(),
        };
        let common = Arc::new(common);
        let inputs = (Arc::new(this), Arc::new(other_side));
        let this = side(common.clone(), inputs.0.clone(), inputs.1.clone(), table.join.clone());
        let other_side = side(common, inputs.1, inputs.0, reversed);

        let merge = table.make();
        let (store, parents) = (table.spec.clone(), [self.place.name.clone(), other.place.name.clone()]);
        let (left_name, right_name) = (self.place.name.clone(), other.place.name.clone());
        let node = name.clone();
        let write = move |topology: &mut crate::topology::Topology, _: &super::graph::Placement| {
            topology.add_processor(&this_name, &parents[..1], this.clone())?;
            topology.add_processor(&other_name, &parents[1..], other_side.clone())?;
            topology.add_processor(&node, &[this_name.clone(), other_name.clone()], merge.clone())?;
            if let Some(spec) = &store {
                topology.add_store(&spec.store, &[&node])?;
            }

            // Each side looks its keys up in the other table, so it is connected to that table's stores.
            right.stores.iter().try_for_each(|store| topology.connect(&this_name, store))?;
            left.stores.iter().try_for_each(|store| topology.connect(&other_name, store))
        };

        let mut node = GraphNode::new(&name, Arc::new(write));
        node.is_versioned = Some(materialized.as_ref().is_some_and(|options| options.history.is_some()));

        // The graph calls this with the name of each parent table that is versioned.
        node.role = Role::Versioned(Arc::new(move |parent| {
            for (name, knows) in [&left_name, &right_name].into_iter().zip(&versions) {
                if name == parent {
                    knows.store(true, Ordering::Relaxed);
                }
            }
        }));

        let node = graph.add_below(&[self.place.node, other.place.node], node);
        drop(graph);
        let mut place = self.place.at(node, name);
        place.sources = sources;
        KTable::new(place, table, self.keys.clone(), J::default_serde())
    }
}

/// One of the joined tables.
struct Input<K, V> {
    /// The name of the node that receives this table's changes.
    name: String,
    values: SerdeRef<V>,
    view: OpenView<K, V>,
    has_versioned_input: Arc<AtomicBool>,
    /// Whether a key has no result unless this table has a row for the key.
    is_required: bool,
}

/// What the nodes of both sides have in common.
struct Sides<K> {
    /// The name of the node that merges both sides.
    name: String,
    keys: SerdeRef<K>,
    sends_old_values: Arc<AtomicBool>,
}

/// Builds the node that receives the changes of `this`.
fn side<K: 'static, T: 'static, O: 'static, J: 'static>(
    common: Arc<Sides<K>>,
    this: Arc<Input<K, T>>,
    other: Arc<Input<K, O>>,
    join: Join<T, O, J>,
) -> NodeFactory {
    Arc::new(move |setup| {
        Ok(Box::new(Side {
            join: join.clone(),
            other: (other.view)(setup)?,
            needs_other: other.is_required,
            sends_old_values: common.sends_old_values.load(Ordering::Relaxed),
            has_versioned_input: this.has_versioned_input.load(Ordering::Relaxed),
            keys: common.keys.clone(),
            key_topic: setup.changelog(&common.name),
            values: ValueCodec { serde: this.values.clone(), topic: setup.changelog(&this.name) },
            other_values: ValueCodec { serde: other.values.clone(), topic: setup.changelog(&other.name) },
            origins: Vec::new(),
        }))
    })
}

/// The result table of a join.
struct Joined<K, L, R, J> {
    kind: Kind,
    left: Arc<dyn TableNode<K, L>>,
    right: Arc<dyn TableNode<K, R>>,
    join: Join<L, R, J>,
    /// If not materialized, each lookup recomputes the join.
    spec: Option<TableSpec<K, J>>,
    sends_old_values: Arc<AtomicBool>,
}

impl<K: 'static, L: 'static, R: 'static, J: 'static> Joined<K, L, R, J> {
    /// Builds the node that merges both sides.
    fn make(&self) -> NodeFactory {
        let spec = self.spec.clone();
        Arc::new(move |setup| {
            let store = spec.as_ref().map(|spec| spec.open(setup)).transpose()?;
            Ok(step(move |context, flow| {
                let (Some(store), Some(key)) = (&store, flow.key::<K>()) else {
                    return context.forward(flow);
                };
                let key = store.key(key)?;
                match store.put(context, &key, flow.value::<J>(), flow.timestamp)? {
                    Put::Expired => Ok(()),
                    put => {
                        let mut change = *flow;
                        change.is_latest = put == Put::Latest;
                        context.forward(&change)
                    }
                }
            }))
        })
    }
}

impl<K: 'static, L: 'static, R: 'static, J: 'static> TableNode<K, J> for Joined<K, L, R, J> {
    fn send_old_values(&self, _force: bool) -> bool {
        self.left.send_old_values(true);
        self.right.send_old_values(true);
        self.sends_old_values.store(true, Ordering::Relaxed);
        true
    }

    fn view(&self) -> View<K, J> {
        if let Some(spec) = &self.spec {
            return view_of(spec.clone());
        }
        let (left, right) = (self.left.view(), self.right.view());
        let mut stores = left.stores;
        stores.extend(right.stores.into_iter().filter(|store| !stores.contains(store)).collect::<Vec<_>>());

        let (kind, join) = (self.kind, self.join.clone());
        let open: OpenView<K, J> = Arc::new(move |setup| {
            let (mut left, mut right, join) = ((left.open)(setup)?, (right.open)(setup)?, join.clone());
            let getter: Getter<K, J> = Box::new(move |context, key, _| {
                let left = left(context, key, None)?;
                if left.is_none() && kind != Kind::Outer {
                    return Ok(None);
                }

                let right = right(context, key, None)?;
                let times = [left.as_ref().map(|(_, time)| *time), right.as_ref().map(|(_, time)| *time)];
                let joined =
                    join(left.as_ref().map(|(value, _)| value), right.as_ref().map(|(value, _)| value));
                Ok(joined.zip(times.into_iter().flatten().max()))
            });
            Ok(getter)
        });
        View { stores, open }
    }
}
