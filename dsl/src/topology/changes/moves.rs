//! Plans a *move*: copying each store's rows to their new partitions when its sub-topology gets more partitions.
use std::{collections::BTreeMap, sync::Arc};

use millstream_state::{StoreKind, StoreSpec};

use crate::topology::{
    KeyRoute, StoreBuilder, Subtopology, TopicRef, Topology,
    analysis::routes::source_routes,
    keys::{Content, KeyCodec},
    manifest::Kind,
    node::{clock_users, depth_first_upstream, descendants, store_owner, store_users, timing, topics_read},
    operator::{State, TopicKind},
};
use crate::{
    engine::{murmur2, partition_of_hash},
    serde::SerdeError,
};

/// The partition counts of a sub-topology before and after a move.
#[derive(Clone, Copy, Debug)]
pub struct Growth {
    pub old: i32,
    pub new: i32,
    /// Whether keys are hashed to new partitions. If false, every row keeps its partition.
    pub rehashes: bool,
}

impl Growth {
    /// Returns the old partitions whose keys can move to the new `partition`. For example, when 4 partitions grow to
    /// 6, the keys of partition 5 come from the old partitions 1 and 3.
    pub fn predecessors(self, partition: i32) -> impl Iterator<Item = i32> {
        let step = self.gcd();
        (partition % step..self.old).step_by(step as usize)
    }

    /// Returns the new partitions to which the keys of an old one can go.
    pub fn successors(self, partition: i32) -> impl Iterator<Item = i32> {
        let step = self.gcd();
        (partition % step..self.new).step_by(step as usize)
    }

    /// Whether a new partition has several predecessors.
    pub fn merges(self) -> bool {
        self.gcd() < self.old
    }

    /// Returns the GCD of the partition counts. The old and new partition of a hash differ by a multiple of it.
    fn gcd(self) -> i32 {
        let (mut a, mut b) = (self.old, self.new);
        while self.rehashes && a > 0 {
            (a, b) = (b % a, a);
        }
        b.max(1)
    }
}

/// Why a move is rejected, and the remedy.
#[derive(Clone, Copy, Debug)]
pub struct Obstacle(pub &'static str, pub &'static str);

impl Obstacle {
    pub const UNFINISHED: Self = Self(
        "results or a migration are pending",
        "run the old application until it has caught up, and close it cleanly",
    );
    pub const NEEDS_MULTIPLE: &str = "choose a multiple of the old partition count";
    pub(crate) const CUSTOM_PARTITIONER: Self = Self(
        "its input has a custom partitioner, so a key does not determine the new partition of its rows",
        "keep the partition count of that topic, or rebuild the state from the input",
    );
}

/// What a move does with a changelog record.
pub enum Destination {
    Partition(i32),
    /// The record is copied to this partition with a new value.
    Rewritten(i32, Vec<u8>),
    /// The record is copied to every partition that `Growth::successors` returns for its old partition.
    Successors,
    /// The record is not needed, or a [derived](RowMover::derived) row replaces it.
    Omitted,
    /// The record's key does not hash to its old partition, so its new partition is unknown.
    Misplaced,
}
millstream_record::opaque_debug!(Destination);

/// Rows that a move computes instead of copying. Maps the new partition and the row's key to the row's value.
pub type DerivedRows = BTreeMap<(i32, Vec<u8>), Vec<u8>>;

/// Routes the changelog records of one store. Keys are changelog keys, without the window of a window or session store.
pub trait RowMover {
    fn route(&self, from: i32, key: &[u8], value: Option<&[u8]>) -> Result<Destination, SerdeError>;
    /// Returns another store whose changelog is read instead of this store's own.
    fn source(&self) -> Option<Arc<str>> {
        None
    }
    /// Receives each record once, one partition after another, before [`derived`](Self::derived) is called.
    fn observe(&mut self, _from: i32, _key: &[u8], _value: Option<&[u8]>) {}
    /// Returns the rows that describe a whole task, and so cannot be copied.
    fn derived(&mut self) -> Result<DerivedRows, Obstacle> {
        Ok(DerivedRows::new())
    }
}

/// Creates a `RowMover` from the router of its store and a function that returns the router of a named node.
pub(crate) type OpenMover =
    Arc<dyn Fn(Router, &dyn Fn(&str) -> Router) -> Result<Box<dyn RowMover>, Obstacle> + Send + Sync>;

/// Hashes keys as the input topic of a node does.
#[derive(Clone)]
pub(crate) struct Router {
    pub(crate) growth: Growth,
    route: Option<KeyRoute>,
}

impl Router {
    fn hash(&self, codec: &dyn KeyCodec, key: &[u8]) -> Result<u32, SerdeError> {
        let bytes = match codec.partition_key(key, self.route.as_ref())? {
            None => codec.partition_key(key, None)?,
            routed => routed,
        };
        Ok(murmur2(bytes.as_deref().unwrap_or(key)))
    }

    pub(crate) fn new_partition(&self, codec: &dyn KeyCodec, key: &[u8]) -> Result<i32, SerdeError> {
        Ok(partition_of_hash(self.hash(codec, key)?, self.growth.new))
    }

    pub(crate) fn route(&self, codec: &dyn KeyCodec, from: i32, key: &[u8]) -> Result<Destination, SerdeError> {
        if !self.growth.rehashes {
            return Ok(Destination::Partition(from));
        }
        let hash = self.hash(codec, key)?;
        Ok(match partition_of_hash(hash, self.growth.old) == from {
            true => Destination::Partition(partition_of_hash(hash, self.growth.new)),
            false => Destination::Misplaced,
        })
    }
}

/// Returns a mover that needs only the partition and the key of a record.
pub(crate) fn by_key(route: impl Fn(i32, &[u8]) -> Result<Destination, SerdeError> + 'static) -> Box<dyn RowMover> {
    struct ByKey<F>(F);
    impl<F: Fn(i32, &[u8]) -> Result<Destination, SerdeError>> RowMover for ByKey<F> {
        fn route(&self, from: i32, key: &[u8], _: Option<&[u8]>) -> Result<Destination, SerdeError> {
            self.0(from, key)
        }
    }
    Box::new(ByKey(route))
}

/// The move of one store.
pub struct StoreMove {
    pub spec: StoreSpec,
    pub growth: Growth,
    pub rows: Box<dyn RowMover>,
    /// Whether the rows are deduplication IDs. They lack the record key, so they are copied to all successors.
    pub is_shared: bool,
    /// Whether the operator emits final window results. Emitted rows stay in the store, so the task commits an *emit
    /// position* that says which rows have been emitted.
    pub has_emit_position: bool,
}
millstream_record::opaque_debug!(StoreMove);

/// The clock of an operator that delays results. A move can merge several old tasks, which advances the clocks of the
/// slower tasks. If the clocks advance by more than `tolerance_ms`, the delayed results would be late, and so lost.
pub struct CoupledClock {
    pub store: Arc<str>,
    pub id: String,
    pub tolerance_ms: i64,
}
millstream_record::opaque_debug!(CoupledClock);

/// Plans the move of a store. Returns `None` if nothing has to be copied. `growths` has an entry for each sub-topology.
pub fn store_move(
    topology: &Topology,
    name: &str,
    application_id: &str,
    growths: &[Growth],
    accepts_loss: bool,
) -> Result<Option<StoreMove>, Obstacle> {
    let nodes = &topology.inner.nodes;
    let store = topology.store_named(name);
    // Skip indexes, which tasks rebuild, and the stores of async operators, which must be empty before a move.
    let store = store.filter(|store| !matches!(store.settings.kind(), Kind::Index | Kind::HeldRecords));
    let Some((store, owner)) = store.zip(store_owner(nodes, name)) else {
        return Ok(None);
    };
    let router = router_of(topology, owner, application_id, growths);
    check_movable(topology, store, &router, accepts_loss)?;
    if store.define().changelog.is_none() {
        return Ok(None);
    }
    let router_of_node = |name: &str| {
        let node = nodes.iter().position(|node| *node.name == *name);
        router_of(topology, node.unwrap_or(owner), application_id, growths)
    };
    let is_shared = matches!(&store.keys, Some(keys) if matches!(keys.content, Content::SeenIds));
    let mut timings = store_users(nodes, name).filter_map(|n| timing(&nodes[n]));
    Ok(Some(StoreMove {
        spec: store.spec.clone(),
        growth: router.growth,
        is_shared,
        has_emit_position: timings.any(|timing| timing.span.has_windows() && timing.holds),
        rows: match (&store.mover, store.keys.clone()) {
            (Some(open), _) => open(router, &router_of_node)?,
            _ if is_shared => by_key(|_, _| Ok(Destination::Successors)),
            (None, Some(keys)) => by_key(move |from, key| router.route(&*keys.codec, from, key)),
            (None, None) => return Err(Obstacle("its keys are unknown", "rebuild the state from the input")),
        },
    }))
}

fn router_of(topology: &Topology, node: usize, application_id: &str, growths: &[Growth]) -> Router {
    let part = topology
        .subtopologies()
        .iter()
        .position(|part| part.nodes.contains(&node));
    let upstream = depth_first_upstream(&topology.inner.nodes, vec![node]);
    let mut sources = source_routes(topology, &upstream, application_id).into_iter();
    Router {
        growth: growths[part.unwrap_or(0)],
        route: sources.find_map(|(_, route)| route),
    }
}

fn check_movable(
    topology: &Topology,
    store: &StoreBuilder,
    router: &Router,
    accepts_loss: bool,
) -> Result<(), Obstacle> {
    let (nodes, growth, spec) = (&topology.inner.nodes, router.growth, &store.spec);
    let mut upstream = depth_first_upstream(nodes, store_users(nodes, &spec.name).collect()).into_iter();
    let may_hash_other_bytes = match &store.keys {
        Some(keys) => matches!(keys.content, Content::Custom) || (router.route.is_none() && !keys.codec.is_unique()),
        None => {
            store.settings.kind() == Kind::Processor
                && store_users(nodes, &spec.name)
                    .all(|n| !matches!(nodes[n].operator.state, State::Parts | State::Delayed))
        }
    };
    if !spec.logging && store.source_changelog.is_none() && spec.is_on_disk() && !accepts_loss {
        Err(Obstacle(
            "it has no changelog, so its rows would be lost",
            "accept the loss with topology_changes(TopologyChanges::Always) for the move",
        ))
    } else if !growth.rehashes {
        Ok(())
    } else if store.source_changelog.is_some() {
        Err(Obstacle(
            "it is restored from its source topic, whose records stay in the old partitions",
            "first run the old application without reuse_table_source_topics, which fills a changelog",
        ))
    } else if spec.logging && upstream.any(|n| nodes[n].topic_kind() == Some(TopicKind::CustomPartitioner)) {
        Err(Obstacle::CUSTOM_PARTITIONER)
    } else if spec.logging && growth.old == 1 && may_hash_other_bytes && !accepts_loss {
        Err(Obstacle(
            "a single partition cannot show whether its keys have the same bytes as the keys of its input records",
            "if they do, confirm that with topology_changes(TopologyChanges::Always) for the move",
        ))
    } else {
        Ok(())
    }
}

/// Returns the topics whose records reach an operator with a store in a sub-topology.
pub fn stateful_inputs(topology: &Topology, subtopology: &Subtopology) -> Vec<TopicRef> {
    let nodes = &topology.inner.nodes;
    let stores = topology.inner.stores.iter();
    let stores = stores.filter(|store| store.settings.kind() != Kind::HeldRecords);
    let operators = stores.flat_map(|store| store_users(nodes, &store.spec.name));
    let own = operators.filter(|n| subtopology.nodes.contains(n));
    topics_read(nodes, own.flat_map(|n| depth_first_upstream(nodes, vec![n])))
}

pub fn coupled_clocks(topology: &Topology, subtopology: &Subtopology) -> Vec<CoupledClock> {
    let (nodes, stores) = (&topology.inner.nodes, &topology.inner.stores);
    let mut clocks = Vec::new();
    let stores_of = |n: usize| stores.iter().filter(move |store| nodes[n].uses(store));
    let history_ms = |store: &StoreBuilder| match store.spec.kind {
        StoreKind::Versioned {
            history_retention_ms, ..
        } => Some(history_retention_ms),
        _ => None,
    };
    let expires = |store: &StoreBuilder| {
        let is_windowed = matches!(store.spec.kind, StoreKind::Window { .. } | StoreKind::Session { .. });
        is_windowed || store.has_deadlines() || history_ms(store).is_some()
    };
    for n in subtopology.nodes.iter().copied() {
        let mut downstream = descendants(nodes, n).into_iter();
        let feeds_clock = downstream.any(|n| timing(&nodes[n]).is_some() || stores_of(n).any(expires));
        let mut add = |store: &Arc<str>, suffix: String, tolerance_ms: Option<i64>| {
            let tolerance_ms = feeds_clock.then_some(0).or(tolerance_ms);
            let (store, id) = (store.clone(), format!("{store}/{suffix}"));
            clocks.extend(tolerance_ms.map(|tolerance_ms| CoupledClock {
                store,
                id,
                tolerance_ms,
            }));
        };
        if let Some(own) = timing(&nodes[n]).filter(|timing| timing.holds) {
            // In a stream-table join, the table version for a buffered record must stay within history retention.
            let history_ms = stores_of(n).filter_map(history_ms).min();
            let earlier_parts = clock_users(nodes, n).filter(|other| *other < n).count();
            let tolerance_ms = history_ms.map(|ms| ms.saturating_sub(own.span.ms().unwrap_or(0)).max(0));
            add(&own.store, earlier_parts.to_string(), tolerance_ms);
        }
        for store in topology.inner.analysis.time().deadline_stores_of(n) {
            if store.timer_keys.is_some() || store.forwards_expiry {
                add(&store.spec.name, "deadlines".to_owned(), None);
            }
        }
    }
    clocks
}
