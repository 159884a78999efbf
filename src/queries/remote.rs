//! Typed queries that are routed to the instance that hosts the key.
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};

use super::{
    deferred::{Deferred, Setting},
    local::Local,
    lookup::KeyQuery,
    result::{Found, QueryResult},
    search::Search,
    source::{Source, StoreLocation},
};
use crate::{
    dsl::{
        operators::Features,
        store::{QueryKey, ValueAndTimestamp, VersionedRecord},
        window::{Window, Windowed},
    },
    error::Result,
    runtime::instance::spawn::blocking,
};

/// The default query timeout, which exceeds the time that a task needs to move after a clean shutdown.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff while a task is moving.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// Limits the requests in flight for one lookup.
pub(super) const CONCURRENT_REQUESTS: usize = 16;

/// Interactive queries across all instances. Created by [`KafkaStreams::remote`](crate::KafkaStreams::remote).
///
/// Keys on this instance are read directly. Other queries go over HTTP to the instance that hosts the key. If the key's
/// task is moving between instances, the query is retried until it reaches the new owner.
///
/// A handle can create it before the application starts. Its queries fail with `Retry` until then.
pub struct Remote<K, V> {
    local: Deferred<K, V>,
    timeout: Duration,
}

impl<K, V> Clone for Remote<K, V> {
    fn clone(&self) -> Self {
        Self {
            local: self.local.clone(),
            timeout: self.timeout,
        }
    }
}

impl<K, V> std::fmt::Debug for Remote<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Remote").field(&self.local.store).finish()
    }
}

impl<K, V> Remote<K, V> {
    pub(crate) fn new(store: &str, open: impl Fn() -> Result<Local<K, V>> + Send + Sync + 'static) -> Self {
        Self {
            local: Deferred::new(store, std::sync::Arc::new(open)),
            timeout: DEFAULT_TIMEOUT,
        }
    }

    /// Sets the query timeout. Default: 5 s, enough for a task to move from an instance that is shutting down.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Like [`Local::with_standbys`]: a standby replica serves queries if it is on this instance, or if the owner
    /// fails or takes more than 100 ms.
    #[must_use]
    pub fn with_standbys(mut self) -> Self {
        self.local.set(Setting::Standbys);
        self
    }

    /// Like [`Local::max_staleness`].
    #[must_use]
    pub fn max_staleness(mut self, bound: Duration) -> Self {
        self.local.set(Setting::MaxStaleness(bound));
        self
    }

    /// Like [`Local::assume_default_partitioner`]: an absent key costs one request instead of one per partition, and
    /// needs only one instance to be available.
    #[must_use]
    pub fn assume_default_partitioner(mut self) -> Self {
        self.local.set(Setting::DefaultPartitioner);
        self
    }

    /// Like [`Local::in_partition`].
    #[must_use]
    pub fn in_partition(mut self, partition: i32) -> Self {
        self.local.set(Setting::Partition(partition));
        self
    }

    async fn find(&self, key: QueryKey, query: KeyQuery) -> Result<Found> {
        let (local, deadline) = (self.local.get()?, Instant::now() + self.timeout);
        let partition_bytes = local.format.partition_bytes(&key.bytes);
        local.source.find_anywhere(partition_bytes, &key, query, deadline).await
    }

    /// Returns the latest value of a key, or of a key and window in a windowed table.
    ///
    /// # Errors
    /// `Retry`, with the reason, if no instance responded in time; `State` if the host cannot read its disk.
    pub async fn get(&self, key: &K) -> Result<QueryResult<Option<V>>> {
        let local = self.local.get()?;
        local.decode_value(self.find(local.key(key)?, KeyQuery::Latest).await?)
    }

    /// Like [`Local::get_many`], with one concurrent request to each instance that hosts any of the keys. Absent keys
    /// cost one more, unless [`assume_default_partitioner`](Self::assume_default_partitioner) is set.
    ///
    /// With standby reads, the keys of an instance that fails or is slow go to its replicas. While a task moves, and on
    /// an instance of an earlier version, keys are looked up one by one.
    ///
    /// # Errors
    /// Same as [`get`](Self::get), if any key fails. `Processing`: more than 1,000 keys.
    pub async fn get_many(&self, keys: &[K]) -> Result<QueryResult<Vec<Option<V>>>> {
        let (local, deadline) = (self.local.get()?, Instant::now() + self.timeout);
        local.source.check_key_count(keys.len())?;
        let keys = keys.iter().map(|key| local.key(key)).collect::<Result<Vec<_>>>()?;
        let keys = Vec::from_iter(keys.iter().map(|key| (local.format.partition_bytes(&key.bytes), key)));
        local.decode_values(local.source.find_many(&keys, KeyQuery::Latest, deadline).await?)
    }

    /// Like [`get`](Self::get), with the timestamp of the value, which is -1 in stores that keep none.
    ///
    /// # Errors
    /// Same as [`get`](Self::get).
    pub async fn get_with_timestamp(&self, key: &K) -> Result<QueryResult<Option<ValueAndTimestamp<V>>>> {
        let local = self.local.get()?;
        local.decode_timestamped(self.find(local.key(key)?, KeyQuery::Latest).await?)
    }

    /// Returns a key's value in a versioned table as of a timestamp, in milliseconds since the epoch.
    ///
    /// # Errors
    /// Same as [`get`](Self::get), and `Topology` if the table is not versioned.
    pub async fn get_as_of(&self, key: &K, time_ms: i64) -> Result<QueryResult<Option<VersionedRecord<V>>>> {
        let local = self.local.get()?;
        local.decode_version(self.find(local.key(key)?, KeyQuery::AsOf(time_ms)).await?)
    }

    /// Returns a key's versions in a versioned table within an inclusive time range, oldest first.
    ///
    /// # Errors
    /// Same as [`get_as_of`](Self::get_as_of).
    pub async fn history(&self, key: &K, from_ms: i64, to_ms: i64) -> Result<QueryResult<Vec<VersionedRecord<V>>>> {
        let local = self.local.get()?;
        local.decode_versions(self.find(local.key(key)?, KeyQuery::History(from_ms, to_ms)).await?)
    }
}

impl<K: 'static, V> Remote<Windowed<K>, V> {
    /// Like [`Local::fetch`].
    ///
    /// # Errors
    /// Same as [`get`](Self::get).
    pub async fn fetch(&self, key: &K, from_ms: i64, to_ms: i64) -> Result<QueryResult<Vec<(Window, V)>>> {
        let (local, query) = (self.local.get()?, KeyQuery::Windows(from_ms, to_ms));
        local.decode_windows(self.find(local.key_of_windows(key)?, query).await?)
    }
}

impl<K> Remote<K, Features> {
    /// Like [`Local::preview`].
    ///
    /// # Errors
    /// Same as [`get`](Self::get) and [`Local::preview`]. If another instance rejects the query, the error is
    /// `Topology` or `Processing`.
    pub async fn preview<V: 'static>(&self, key: &K, record: &V, time_ms: i64) -> Result<QueryResult<Features>> {
        let (local, deadline) = (self.local.get()?, Instant::now() + self.timeout);
        let (bytes, request) = local.preview_request(key, record)?;
        let [existing, new] = local.preview_steps(time_ms);
        let mut found = existing.0.find_anywhere(&bytes, &request, existing.1, deadline).await?;
        if found.0.is_empty() {
            found = new.0.find_anywhere(&bytes, &request, new.1, deadline).await?;
        }
        local.read_preview(found)
    }
}

impl Source {
    /// Looks a key up on all instances. Retries until the deadline, because a moving task briefly has no owner.
    pub(crate) async fn find_anywhere(
        &self,
        partition_bytes: &[u8],
        key: &QueryKey,
        query: KeyQuery,
        deadline: Instant,
    ) -> Result<Found> {
        let StoreLocation::Tasks { inputs, .. } = &self.location else {
            return self.find_here(partition_bytes, key, query);
        };
        self.count_partitions(inputs).await?;
        let query_partition = |partition: i32| async move {
            (
                partition,
                self.find_on_hosts(inputs, partition, key, query, deadline).await,
            )
        };
        let mut search = Search::new(&self.store);
        let (first, result) = query_partition(self.first_partition(partition_bytes)?).await;
        search.add(first, result)?;
        if search.has_found() {
            return search.finish();
        }
        let mut pending = self.other_partitions(first)?;
        loop {
            let mut results = stream::iter(pending)
                .map(query_partition)
                .buffer_unordered(CONCURRENT_REQUESTS);
            while let Some((partition, result)) = results.next().await {
                search.add(partition, result)?;
            }
            // Stop shortly before the deadline. Another attempt would time out and hide the real error.
            if search.is_decided() || Instant::now() + 3 * RETRY_BACKOFF >= deadline {
                return search
                    .finish()
                    .map_err(|error| error.after("no instance responded in time"));
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
            pending = search.take_unavailable();
        }
    }

    /// Fetches the partition counts of `inputs` if they are unknown, because no task of this instance has read them.
    pub(super) async fn count_partitions(&self, inputs: &[String]) -> Result<()> {
        if self.partition.is_none()
            && !inputs.is_empty()
            && self.queries.views.partitions(inputs).is_none()
            && let Some(progress) = self.queries.progress.clone()
        {
            let topics = inputs.to_vec();
            let counts = blocking(move || progress.partition_counts(&topics)).await?;
            self.queries.views.update_partition_counts(&counts);
        }
        Ok(())
    }
}
