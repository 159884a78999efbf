//! A *preview* computes the features (aggregates over a key's recent records) that the `rolling` operator would attach
//! to a hypothetical record.
use std::any::Any;

use super::{
    local::Local,
    lookup::KeyQuery,
    result::{Found, QueryResult, unreadable},
    source::Source,
};
use crate::{
    dsl::{internal::AssembleError, operators::Features, serde::SerdeError, store::QueryKey},
    error::Result,
};

impl<K> Local<K, Features> {
    /// Returns the features that `rolling` would compute if `record` were the key's next record. Nothing is written.
    /// `record` must have the value type of the `Rolling` definition. `time_ms` is its timestamp, since the epoch.
    ///
    /// A preview sees only committed records. Request it before you send the record, or the record could count twice.
    ///
    /// It can lack a request for a few milliseconds after its reply, until the instance has applied that commit. If the
    /// key's instance is down, only a standby replica can serve it: set `standby_replicas(1)`, and query with
    /// `app.remote(&query)?.with_standbys()` and a short `timeout`.
    ///
    /// # Errors
    /// Same as [`get`](Self::get). `Processing`: the operator would reject the record. `Topology`: the record has another
    /// type, or is more than the grace period behind the key's newest record.
    pub fn preview<V: 'static>(&self, key: &K, record: &V, time_ms: i64) -> Result<QueryResult<Features>> {
        let (partition_bytes, request) = self.preview_request(key, record)?;
        let [existing, new] = self.preview_steps(time_ms);
        let mut found = existing.0.find_here(&partition_bytes, &request, existing.1)?;
        if found.0.is_empty() {
            found = new.0.find_here(&partition_bytes, &request, new.1)?;
        }
        self.read_preview(found)
    }

    /// Returns the key bytes for the partitioner, and the `QueryKey`, which contains both the key and the record.
    pub(super) fn preview_request(&self, key: &K, record: &dyn Any) -> Result<(Vec<u8>, QueryKey)> {
        let source = &self.source;
        let key = self.key(key)?;
        let assembler = source.queries.topology.plan().assembler(&source.store);
        let bytes = source.in_application(|| {
            assembler
                .ok_or(AssembleError::NO_PREVIEW)?
                .preview_request(&key.bytes, record)
        });
        let bytes = bytes.map_err(|error| source.assemble_error(error))?;
        let partition_bytes = self.format.partition_bytes(&key.bytes).to_vec();
        Ok((partition_bytes, QueryKey { bytes, window: None }))
    }

    /// Returns the two lookups of a preview. The first searches all partitions, because any of them may hold the key.
    /// The second runs only if the key has no rows. It queries the key's murmur2 partition, whose task knows which
    /// features have a complete history.
    pub(super) fn preview_steps(&self, time: i64) -> [(Source, KeyQuery); 2] {
        [false, true].map(|or_new| {
            let mut source = self.source.clone();
            source.default_partitioner |= or_new;
            (source, KeyQuery::Preview { time, or_new })
        })
    }

    pub(super) fn read_preview(&self, (rows, freshness): Found) -> Result<QueryResult<Features>> {
        let row = rows
            .first()
            .ok_or_else(|| SerdeError::new("the response has no preview"));
        let value = row.and_then(|row| self.format.read_value(&row.value));
        let value = value.map_err(|error| unreadable(&self.source.store, &error))?;
        Ok(QueryResult { value, freshness })
    }
}
