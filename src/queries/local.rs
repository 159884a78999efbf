//! Typed queries on the state that this instance hosts.
use std::time::Duration;

use super::{
    lookup::KeyQuery,
    result::{Found, QueryResult, unreadable},
    scan::{Order, Range, Scan},
    source::Source,
};
use crate::{
    dsl::{
        serde::SerdeError,
        store::{QueryKey, RowFormat, ValueAndTimestamp, VersionedRecord},
        window::{Window, Windowed},
    },
    error::{Error, ErrorKind, Result},
};

/// Interactive queries on the partitions that this instance hosts. Created by
/// [`KafkaStreams::local`](crate::KafkaStreams::local).
///
/// Queries read committed state from any thread and never block processing. A lookup takes microseconds for rows in
/// memory, and a disk read otherwise.
///
/// Window stores that retain duplicates cannot be queried.
///
/// ```
/// use millstream::prelude::*;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = StreamsBuilder::exact();
/// let orders = builder.stream::<String, i64>("orders").group_by_key();
/// let total = orders.reduce(|sum, cents| sum + cents).queryable();
///
/// let cluster = MemoryCluster::new();
/// cluster.create_topics(&["orders"], 3)?;
/// cluster.write("orders", StringSerde, I64Serde, [("ann", 700), ("ben", 50), ("ann", 200)])?;
/// let app = KafkaStreams::builder("shop").start_on(cluster, builder.build()?).await?;
/// app.until_caught_up(seconds(30)).await?;
///
/// let total = app.local(&total)?;
/// assert_eq!(*total.get(&"ann".to_owned())?, Some(900));
/// assert_eq!(*total.get(&"eve".to_owned())?, None);
/// let all = total.all().collect::<Result<Vec<_>, _>>()?;
/// assert_eq!(all.len(), 2);
/// # app.close(CloseOptions::default()).await?;
/// # Ok(())
/// # }
/// ```
pub struct Local<K, V> {
    pub(super) source: Source,
    pub(super) format: RowFormat<K, V>,
}

impl<K, V> Clone for Local<K, V> {
    fn clone(&self) -> Self {
        Self {
            source: self.source.clone(),
            format: self.format.clone(),
        }
    }
}

impl<K, V> std::fmt::Debug for Local<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Local").field(&self.source.store).finish()
    }
}

impl<K, V> Local<K, V> {
    /// Allows standby replicas to serve queries. [`QueryResult::freshness`] reports their staleness.
    ///
    /// A replica that has never caught up serves its rows, but no scans and no absent keys.
    #[doc(alias = "enableStaleStores")]
    #[must_use]
    pub fn with_standbys(mut self) -> Self {
        self.source.allows_standbys = true;
        self
    }

    /// Allows standby replicas that are at most `bound` stale to serve queries. If the replica is staler, the query
    /// fails with `Retry`. A healthy replica is less than a second stale. The bound also applies to an active task: it
    /// is too stale if no heartbeat has confirmed its assignment for `bound`, or for 5 s if that is longer.
    ///
    /// A staleness of 400 ms means that the result includes every update that could be read from the changelog 400 ms
    /// ago. Replicas are checked against the end offsets twice a second. The value grows while a replica lags or cannot
    /// reach the brokers. For an optimised source table, it also grows while a dead owner's transaction holds the
    /// committed offset. Global tables are not checked against the bound.
    ///
    /// Without a bound, an active task serves queries for 45 s after its last heartbeat, or for a longer session timeout.
    #[must_use]
    pub fn max_staleness(mut self, bound: Duration) -> Self {
        self.source.max_staleness = Some(bound);
        self.with_standbys()
    }

    /// Looks a key up only in the partition that Java's default partitioner (murmur2) selects, as Kafka Streams does.
    ///
    /// A key can then be reported as absent without searching the other partitions. Use this only if every producer of
    /// the input uses murmur2, as automatic repartitioning does. By default librdkafka and Sarama use other hash
    /// functions, so most of their keys would be reported as absent.
    #[must_use]
    pub fn assume_default_partitioner(mut self) -> Self {
        self.source.default_partitioner = true;
        self
    }

    /// Limits lookups and scans to one partition.
    #[doc(alias = "withPartition")]
    #[must_use]
    pub fn in_partition(mut self, partition: i32) -> Self {
        self.source.partition = Some(partition);
        self
    }

    pub(super) fn key(&self, key: &K) -> Result<QueryKey> {
        let key = self.source.in_application(|| self.format.key(key));
        key.map_err(|error| invalid_key(&self.source.store, &error))
    }

    fn find(&self, key: QueryKey, query: KeyQuery) -> Result<Found> {
        self.source
            .find_here(self.format.partition_bytes(&key.bytes), &key, query)
    }

    /// Returns the latest value of a key, or of a key and window in a windowed table.
    ///
    /// If the partition that murmur2 selects does not have the key, the other partitions are searched. `None` means
    /// that no partition has the key; see also [`assume_default_partitioner`](Self::assume_default_partitioner).
    ///
    /// # Errors
    /// `NotHere`: another instance may have the key. `Retry`: a task is moving or being restored. `Processing`: the
    /// search found different rows in two partitions. `State`: the disk cannot be read.
    pub fn get(&self, key: &K) -> Result<QueryResult<Option<V>>> {
        self.decode_value(self.find(self.key(key)?, KeyQuery::Latest)?)
    }

    /// Like [`get`](Self::get) for each of at most 1,000 keys, in their order. The freshness is that of the stalest
    /// value. The values are not a snapshot: a commit can fall between two of them.
    ///
    /// # Errors
    /// Same as [`get`](Self::get), if any key fails. `Processing`: too many keys.
    pub fn get_many(&self, keys: &[K]) -> Result<QueryResult<Vec<Option<V>>>> {
        self.source.check_key_count(keys.len())?;
        let results = keys.iter().map(|key| self.find(self.key(key)?, KeyQuery::Latest));
        self.decode_values(results.collect::<Result<_>>()?)
    }

    /// Returns the latest value of a key with its timestamp, which is -1 in stores that keep none.
    ///
    /// # Errors
    /// Same as [`get`](Self::get).
    pub fn get_with_timestamp(&self, key: &K) -> Result<QueryResult<Option<ValueAndTimestamp<V>>>> {
        self.decode_timestamped(self.find(self.key(key)?, KeyQuery::Latest)?)
    }

    /// Returns a key's value at `time_ms` (since the epoch), in a versioned table or a table of `rolling` features.
    ///
    /// # Errors
    /// Same as [`get`](Self::get), and `Topology` if the table is not versioned.
    pub fn get_as_of(&self, key: &K, time_ms: i64) -> Result<QueryResult<Option<VersionedRecord<V>>>> {
        let found = self.find(self.key(key)?, KeyQuery::AsOf(time_ms))?;
        self.decode_version(found)
    }

    /// Returns a key's versions in a versioned table within an inclusive time range, oldest first.
    ///
    /// # Errors
    /// Same as [`get_as_of`](Self::get_as_of).
    pub fn history(&self, key: &K, from_ms: i64, to_ms: i64) -> Result<QueryResult<Vec<VersionedRecord<V>>>> {
        let found = self.find(self.key(key)?, KeyQuery::History(from_ms, to_ms))?;
        self.decode_versions(found)
    }

    /// Scans all local rows, partition by partition, in key byte order. Rows are read in pages, so a slow reader never
    /// blocks processing, but it may see updates that were committed after the scan began.
    pub fn all(&self) -> Scan<K, V> {
        self.scan(Range::default(), Order::Forward)
    }

    /// Like [`all`](Self::all), in descending key order within each partition.
    #[doc(alias = "reverseAll")]
    pub fn reverse_all(&self) -> Scan<K, V> {
        self.scan(Range::default(), Order::Backward)
    }

    /// Scans rows with `lo <= key <= hi` in key byte order (`None` is unbounded). Not for windowed tables.
    ///
    /// # Errors
    /// Fails if a bound cannot be serialized.
    pub fn range(&self, lo: Option<&K>, hi: Option<&K>) -> Result<Scan<K, V>> {
        Ok(self.scan(self.bounds(lo, hi)?, Order::Forward))
    }

    /// Like [`range`](Self::range), in descending key order within each partition.
    ///
    /// # Errors
    /// Same as [`range`](Self::range).
    #[doc(alias = "reverseRange")]
    pub fn reverse_range(&self, lo: Option<&K>, hi: Option<&K>) -> Result<Scan<K, V>> {
        Ok(self.scan(self.bounds(lo, hi)?, Order::Backward))
    }

    /// Scans rows whose key bytes start with `prefix`. Not for windowed tables.
    #[doc(alias = "prefixScan")]
    pub fn prefix(&self, prefix: &[u8]) -> Scan<K, V> {
        self.scan(Range::Prefix(prefix.to_vec()), Order::Forward)
    }

    fn bounds(&self, lo: Option<&K>, hi: Option<&K>) -> Result<Range> {
        let bytes = |key: Option<&K>| key.map(|key| self.key(key).map(|key| key.bytes)).transpose();
        Ok(Range::Between(bytes(lo)?, bytes(hi)?))
    }

    fn scan(&self, range: Range, order: Order) -> Scan<K, V> {
        Scan::new(self.clone(), range, order)
    }

    pub(super) fn read(&self, key: &[u8], window: Option<Window>, value: &[u8]) -> Result<(K, V)> {
        let decode_error = |error| unreadable(&self.source.store, &error);
        Ok((
            self.format.read_key(key, window).map_err(decode_error)?,
            self.format.read_value(value).map_err(decode_error)?,
        ))
    }
}

impl<K: 'static, V> Local<Windowed<K>, V> {
    pub(super) fn key_of_windows(&self, key: &K) -> Result<QueryKey> {
        let key = self.source.in_application(|| self.format.key_of_windows(key));
        key.map_err(|error| invalid_key(&self.source.store, &error))
    }

    /// Returns a key's windows that start between `from_ms` and `to_ms` inclusive, oldest first. In a session store,
    /// returns the sessions that overlap this range. Times are milliseconds since the epoch.
    ///
    /// # Errors
    /// Same as [`get`](Self::get).
    pub fn fetch(&self, key: &K, from_ms: i64, to_ms: i64) -> Result<QueryResult<Vec<(Window, V)>>> {
        let found = self.find(self.key_of_windows(key)?, KeyQuery::Windows(from_ms, to_ms))?;
        self.decode_windows(found)
    }
}

fn invalid_key(store: &str, error: &SerdeError) -> Error {
    let what = format!("invalid key for store `{store}`: {error}");
    Error::new(ErrorKind::Processing, what).advised("use a key that the store's serde can serialize")
}
