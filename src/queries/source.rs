//! The queried store: which partitions a query needs, and whether this instance can read them completely.
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::{
    Queries,
    lookup::{KeyQuery, find},
    result::{Found, Freshness},
    search::Search,
};
use crate::{
    cluster::TaskId,
    config::KAFKA_SESSION_TIMEOUT,
    dsl::{
        internal::IntoOrdered,
        store::QueryKey,
        topology::{StoreOrigin, TopicRef},
    },
    error::{Error, ErrorKind, Result},
    hosting::views::Role,
    runtime::State,
    state::{
        StateError, StoreKind,
        internal::{CommittedStore, CommittedView},
    },
    task::partition_of,
};

/// With `max_staleness`, an active task counts as stale only if no heartbeat has succeeded for at least this long. The
/// time spans several heartbeat intervals.
const MIN_OWNERSHIP_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of keys in one query.
const MAX_KEYS: usize = 1_000;

/// Where the rows are stored.
#[derive(Clone, Debug)]
pub(super) enum StoreLocation {
    /// A global store, which is complete on every instance. Queries treat it as a single partition.
    Global,
    Tasks {
        subtopology: u32,
        /// The topics upstream of the store, or `None` if one of them is a pattern subscription.
        topics: Option<Vec<String>>,
        /// All topics that the sub-topology reads by name. Their highest partition count is the number of tasks.
        inputs: Vec<String>,
        /// Whether standby replicas have the store too.
        in_standbys: bool,
    },
}

/// One partition of a store, open for reading.
pub(super) struct OpenStore {
    pub(super) partition: i32,
    pub(super) store: CommittedStore,
    pub(super) freshness: Freshness,
    view: CommittedView,
    /// How often the task's stores had been emptied when this was opened. `check_intact` compares it.
    wipes: u64,
}

/// The store that a query reads, and the options of the query.
#[derive(Clone)]
pub(crate) struct Source {
    pub(super) queries: Arc<Queries>,
    pub(super) store: Arc<str>,
    pub(super) location: StoreLocation,
    /// Whether standby replicas may serve the query.
    pub(crate) allows_standbys: bool,
    pub(crate) max_staleness: Option<Duration>,
    /// The only partition to read, for example the one that a custom partitioner selects.
    pub(crate) partition: Option<i32>,
    /// Whether the caller guarantees that every key is in the partition that murmur2 selects.
    pub(super) default_partitioner: bool,
}

impl Source {
    pub(crate) fn for_store(queries: &Arc<Queries>, store: &str) -> Result<Self> {
        let topology = &queries.topology;
        let location = match topology.store_origin(store) {
            None => return Err(no_store_error(queries, store)),
            Some(StoreOrigin::Tasks { subtopology, topics }) => {
                let full_name = |topic: &TopicRef| topic.full_name(&queries.application_id);
                let by_name = !topics.iter().any(TopicRef::is_pattern);
                let subtopologies = topology.subtopologies().iter();
                let mut stores = subtopologies.flat_map(|s| &s.stores);
                let own = topology.subtopologies().iter().filter(|s| s.id == subtopology);
                let inputs = own.flat_map(|s| &s.sources).filter(|topic| !topic.is_pattern());
                StoreLocation::Tasks {
                    subtopology,
                    inputs: inputs.map(full_name).collect(),
                    topics: by_name.then(|| topics.iter().map(full_name).collect()),
                    in_standbys: stores.any(|known| {
                        *known.spec.name == *store && (known.changelog.is_some() || known.source_changelog.is_some())
                    }),
                }
            }
            Some(_) => StoreLocation::Global,
        };
        Ok(Self {
            queries: queries.clone(),
            store: store.into(),
            location,
            allows_standbys: false,
            max_staleness: None,
            partition: None,
            default_partitioner: false,
        })
    }

    /// Runs `serialize` with the thread-local application ID set. Schema registry serdes need the ID on first use, and
    /// that use may be a query instead of a task.
    pub(crate) fn in_application<T>(&self, serialize: impl FnOnce() -> T) -> T {
        crate::application_scope::within(Some(self.queries.application_id.clone()), serialize)
    }

    #[cfg(feature = "http")]
    pub(crate) fn kind(&self) -> Option<&StoreKind> {
        let mut all = self.queries.topology.all_stores();
        all.find(|known| known.spec.name == self.store)
            .map(|known| &known.spec.kind)
    }

    pub(crate) fn check_key_count(&self, count: usize) -> Result<()> {
        if count <= MAX_KEYS {
            return Ok(());
        }
        let what = format!(
            "a query of store `{}` has {count} keys, and the limit is {MAX_KEYS}",
            self.store
        );
        Err(Error::new(ErrorKind::Processing, what).advised("split the keys into several queries"))
    }

    /// Returns the partition in which a key is looked up first.
    pub(super) fn first_partition(&self, partition_bytes: &[u8]) -> Result<i32> {
        match (&self.location, self.partition) {
            (StoreLocation::Global, _) => Ok(0),
            (_, Some(partition)) => Ok(partition),
            (StoreLocation::Tasks { topics, .. }, None) => {
                let topics = topics.as_ref().ok_or_else(|| self.pattern_source_error())?;
                let count = self.queries.views.partitions(topics);
                Ok(partition_of(
                    partition_bytes,
                    count.ok_or_else(|| self.no_local_partition_error())?,
                ))
            }
        }
    }

    /// Returns the partitions to search if the key is not in the partition `first`.
    pub(super) fn other_partitions(&self, first: i32) -> Result<Vec<i32>> {
        if self.default_partitioner {
            return Ok(Vec::new());
        }
        let mut partitions = self.all_partitions()?;
        partitions.retain(|partition| *partition != first);
        Ok(partitions)
    }

    /// Returns every partition that the query covers, on any instance.
    pub(super) fn all_partitions(&self) -> Result<Vec<i32>> {
        match (&self.location, self.partition) {
            (StoreLocation::Global, _) => Ok(vec![0]),
            (_, Some(partition)) => Ok(vec![partition]),
            (StoreLocation::Tasks { topics: None, .. }, None) => Err(self.pattern_source_error()),
            (
                StoreLocation::Tasks {
                    subtopology, inputs, ..
                },
                None,
            ) => {
                let Queries { views, owners, .. } = &*self.queries;
                let count = views
                    .partitions(inputs)
                    .ok_or_else(|| self.no_local_partition_error())?;
                // The group may know of new partitions before the next metadata refresh.
                let assigned = owners.assignment().partitions(*subtopology, true).max();
                let last = assigned.max(owners.last_partition(inputs)).unwrap_or(0);
                Ok((0..=last.max(count - 1)).collect())
            }
        }
    }

    /// Looks a key up on this instance.
    pub(super) fn find_here(&self, partition_bytes: &[u8], key: &QueryKey, query: KeyQuery) -> Result<Found> {
        let first = self.first_partition(partition_bytes)?;
        let mut search = Search::new(&self.store);
        search.add(first, self.find_in(first, key, query))?;
        if !search.has_found() {
            for partition in self.other_partitions(first)? {
                search.add(partition, self.find_in(partition, key, query))?;
            }
        }
        search.finish()
    }

    /// Looks a key up in one partition on this instance.
    pub(crate) fn find_in(&self, partition: i32, key: &QueryKey, query: KeyQuery) -> Result<Found> {
        let open = self.open(partition)?;
        if let Some(assembled) = super::assembled::Assembled::for_store(self, &open.store) {
            let rows = assembled.find(&key.bytes, query);
            return self.check_intact(&open).and(rows).map(|rows| (rows, open.freshness));
        }
        let rows = find(&open.store, key, query).ok_or_else(|| self.unsupported_query_error(query))?;
        let mut rows = rows.map_err(|error| self.state_error(error))?;
        if let CommittedStore::Window(_) = open.store {
            let varying = self.queries.topology.plan().varying_windows(&self.store);
            rows.iter_mut()
                .for_each(|row| row.to_ms = varying(row.from_ms).map(|window| window.end).or(row.to_ms));
        }
        self.check_intact(&open)?;
        Ok((rows, open.freshness))
    }

    /// Fails if the store was closed or emptied since it was opened. Call this after a read, because the read may then
    /// have missed rows without returning an error.
    pub(super) fn check_intact(&self, open: &OpenStore) -> Result<()> {
        match open.view.is_open() && open.view.wipes() == open.wipes {
            true => Ok(()),
            false => Err(self.state_error(StateError::Closed)),
        }
    }

    fn open(&self, partition: i32) -> Result<OpenStore> {
        let (view, wipes, freshness) = match self.location {
            StoreLocation::Global => {
                let restoring = || self.retry_error(format!("the global store `{}` is being restored", self.store));
                let view = self.queries.views.globals().ok_or_else(restoring)?;
                (view.clone(), view.wipes(), Freshness::Current)
            }
            StoreLocation::Tasks { subtopology, .. } => {
                let task = TaskId { subtopology, partition };
                let rows = self
                    .queries
                    .views
                    .for_task(task)
                    .ok_or_else(|| self.unreadable_error(task))?;
                let freshness = self
                    .freshness(task, rows.role)
                    .ok_or_else(|| self.unreadable_error(task))?;
                match rows.role {
                    Role::Active(member) => self.check_ownership(partition, member)?,
                    Role::Standby(_) => self.check_staleness(partition, freshness)?,
                }
                (rows.view, rows.wipes, freshness)
            }
        };
        let store = view
            .store(&self.store)
            .ok_or_else(|| no_store_error(&self.queries, &self.store))?;
        Ok(OpenStore {
            partition,
            store,
            freshness,
            view,
            wipes,
        })
    }

    /// Returns the freshness of a task's rows, or `None` if this query must not read them.
    fn freshness(&self, task: TaskId, role: Role) -> Option<Freshness> {
        match role {
            // Check the assignment too, because a busy stream thread learns late that it has lost a task.
            Role::Active(member) => {
                let assignment = self.queries.owners.assignment();
                let age = assignment.unconfirmed_for(member, (self.queries.wall_ms)());
                assignment
                    .is_active_on(task, member)
                    .then_some(match age < self.queries.session_timeout {
                        true => Freshness::Current,
                        false => Freshness::Copy(Some(age)),
                    })
            }
            Role::Standby(caught_up_ms) => self.reads_standbys().then(|| {
                let behind = caught_up_ms.map(|at| (self.queries.wall_ms)().saturating_sub(at));
                // A negative age means that the clock was set back, so the staleness is unknown.
                Freshness::Copy(behind.and_then(|ms| u64::try_from(ms).ok()).map(Duration::from_millis))
            }),
        }
    }

    pub(super) fn check_staleness(&self, partition: i32, freshness: Freshness) -> Result<()> {
        match (self.max_staleness, freshness) {
            (Some(_), Freshness::Copy(None)) => Err(not_caught_up_error(&self.store, partition)),
            (Some(bound), Freshness::Copy(Some(age))) if age > bound => Err(self.retry_error(format!(
                "the standby replica of partition {partition} of store `{}` is up to {age:.1?} stale, and the query \
                 allows {bound:?}",
                self.store
            ))),
            _ => Ok(()),
        }
    }

    /// Limits how long an active task is served without a successful heartbeat. The instance cannot tell an outage of the
    /// coordinator from its own isolation, in which the task has moved on.
    fn check_ownership(&self, partition: i32, member: u64) -> Result<()> {
        let bound = match self.max_staleness {
            Some(bound) => bound.max(MIN_OWNERSHIP_TIMEOUT),
            None if self.allows_standbys || self.queries.owners.assignment().is_rebalancing => return Ok(()),
            None => KAFKA_SESSION_TIMEOUT.max(self.queries.session_timeout),
        };
        if self
            .queries
            .owners
            .assignment()
            .unconfirmed_for(member, (self.queries.wall_ms)())
            <= bound
        {
            return Ok(());
        }
        Err(self.retry_error(format!(
            "partition {partition} of store `{}` may be stale: the group has not confirmed its owner for {bound:?}",
            self.store
        )))
    }

    /// Fails if no instance could serve the query, because the store is not queryable or the partition does not exist.
    #[cfg(feature = "http")]
    pub(crate) fn check_exists(&self) -> Result<()> {
        if self.kind().is_some_and(retains_duplicates) {
            return Err(no_store_error(&self.queries, &self.store));
        }
        let Some(partition) = self
            .partition
            .filter(|_| !matches!(self.location, StoreLocation::Global))
        else {
            return Ok(());
        };
        let whole = Self {
            partition: None,
            ..self.clone()
        };
        if partition < 0 || whole.all_partitions().is_ok_and(|all| !all.contains(&partition)) {
            let what = format!("store `{}` has no partition {partition}", self.store);
            return Err(Error::new(ErrorKind::Topology, what).advised("select a partition of its source topics"));
        }
        Ok(())
    }

    pub(super) fn reads_standbys(&self) -> bool {
        self.allows_standbys && matches!(self.location, StoreLocation::Tasks { in_standbys: true, .. })
    }

    /// Opens the partitions for a scan, in ascending order. If every partition of the store is readable here, opens all
    /// of them. Otherwise opens the partitions assigned to this instance, which fails during a rebalance.
    pub(super) fn open_all(&self) -> Result<Vec<OpenStore>> {
        let open_for_scan = |partition| match self.open(partition)? {
            open if open.freshness == Freshness::Copy(None) => Err(not_caught_up_error(&self.store, partition)),
            open => self.check_intact(&open).map(|()| open),
        };
        let all: Result<Vec<_>> = self
            .all_partitions()
            .and_then(|all| all.into_iter().map(open_for_scan).collect());
        if all.is_ok() || self.partition.is_some() {
            return all;
        }
        match self.assigned_partitions()? {
            assigned if assigned.is_empty() => Err(self.no_local_partition_error()),
            assigned => assigned.into_iter().map(open_for_scan).collect(),
        }
    }

    /// Returns the partitions that this instance hosts. Fails while they are changing.
    fn assigned_partitions(&self) -> Result<BTreeSet<i32>> {
        let StoreLocation::Tasks { subtopology, .. } = self.location else {
            return Ok([0].into_set());
        };
        // The state is not `Running` while a stream thread has yet to join the group.
        let running = self.queries.state.state() == State::Running;
        let assignment = self.queries.owners.assignment();
        if running && assignment.is_stable() {
            return Ok(assignment.partitions(subtopology, self.reads_standbys()).into_set());
        }
        drop(assignment);
        let store = &self.store;
        Err(self.retry_error(format!(
            "store `{store}` is incomplete while this instance rebalances or restores state"
        )))
    }

    fn unreadable_error(&self, task: TaskId) -> Error {
        let (store, partition) = (&self.store, task.partition);
        let assignment = self.queries.owners.assignment();
        let assigned = assignment
            .partitions(task.subtopology, self.reads_standbys())
            .any(|own| own == partition);
        drop(assignment);
        match assigned {
            true => self.retry_error(format!("partition {partition} of store `{store}` is being restored")),
            false => self.not_here_error(format!(
                "partition {partition} of store `{store}` is not on this instance"
            )),
        }
    }

    fn no_local_partition_error(&self) -> Error {
        self.not_here_error(format!("no partition of store `{}` is on this instance", self.store))
    }

    fn not_here_error(&self, what: String) -> Error {
        self.closed_error().unwrap_or_else(|| {
            Error::new(ErrorKind::NotHere, what).advised(
                "query the instance that hosts it, for example with remote(); in_partition and \
                 assume_default_partitioner limit a lookup to one partition",
            )
        })
    }

    fn retry_error(&self, what: String) -> Error {
        self.closed_error()
            .unwrap_or_else(|| Error::new(ErrorKind::Retry, what))
    }

    /// Returns a `NotHere` error if the instance is stopping or has stopped. It replaces any temporary error.
    pub(super) fn closed_error(&self) -> Option<Error> {
        let open = matches!(
            self.queries.state.state(),
            State::Created | State::Rebalancing | State::Running
        );
        (!open).then(|| {
            let what = format!(
                "store `{}` is closed: this instance is stopping or has stopped",
                self.store
            );
            Error::new(ErrorKind::NotHere, what).advised("query a running instance")
        })
    }

    fn pattern_source_error(&self) -> Error {
        let what = format!("the source topics of store `{}` are found by a pattern", self.store);
        Error::new(ErrorKind::Topology, what).advised("select a partition with in_partition")
    }

    pub(super) fn state_error(&self, error: StateError) -> Error {
        let store = self.store.clone();
        match error {
            StateError::Closed => {
                self.retry_error(format!("a partition of store `{store}` is moving or being restored"))
            }
            error => Error::new(ErrorKind::State, format!("store `{store}` cannot be read: {error}")).caused_by(error),
        }
    }

    fn unsupported_query_error(&self, query: KeyQuery) -> Error {
        let lacks = match query {
            KeyQuery::AsOf(_) | KeyQuery::History(..) => "keeps no history: make it with Materialized::versioned",
            KeyQuery::Windows(..) => "has no windows",
            KeyQuery::Preview { .. } => "has no rolling features",
            KeyQuery::Latest => "has rows by key and window: query the windows of a key",
        };
        let what = format!("store `{}` {lacks}", self.store);
        Error::new(ErrorKind::Topology, what).advised("use a query that this type of store supports")
    }
}

pub(super) fn not_caught_up_error(store: &str, partition: i32) -> Error {
    let what = format!("the standby replica of partition {partition} of store `{store}` has not caught up yet");
    Error::new(ErrorKind::Retry, what)
}

fn retains_duplicates(kind: &StoreKind) -> bool {
    matches!(kind, StoreKind::Window { retain_duplicates, .. } if *retain_duplicates)
}

fn no_store_error(queries: &Queries, store: &str) -> Error {
    let mut stores = queries.topology.all_stores();
    if stores.any(|known| *known.spec.name == *store && retains_duplicates(&known.spec.kind)) {
        let what = format!("store `{store}` cannot be queried: it is a window store that retains duplicates");
        return Error::new(ErrorKind::Topology, what).advised("aggregate the records into a table, and query that");
    }
    let names = queries.stores();
    let what = match names.is_empty() {
        true => format!("there is no store `{store}`: the topology has no queryable stores"),
        false => format!(
            "there is no store `{store}` that can be queried; there are: {}",
            names.join(", ")
        ),
    };
    Error::new(ErrorKind::Topology, what).advised("query one of these, or name the store in the topology")
}
