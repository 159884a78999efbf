//! Looks up several keys with one request per instance.
//!
//! A key that a batch leaves undecided is looked up alone, which retries and reports errors. That also covers an
//! instance of an earlier version, which rejects a batch.
//!
//! A batch is a request of `rpc.rs` without `partition`, and both bodies are lists of its rows. A key takes two rows:
//! one with its window and bytes, and one with whether it has a window and its partitions. The response has a row for
//! each key and partition, with a status and the rows that were found.
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures::{StreamExt, future::join_all, stream};

use super::{
    lookup::{FoundRow, KeyQuery, new_row},
    remote::CONCURRENT_REQUESTS,
    result::{Found, Freshness},
    routing::HEDGE_DELAY,
    rpc,
    search::{Search, is_unavailable},
    source::{Source, StoreLocation},
};
use crate::{
    dsl::{store::QueryKey, window::Window},
    error::{Error, ErrorKind, Result},
    hosting::owners::Address,
};

/// The statuses of a result. That of a standby replica is followed by its staleness in milliseconds, if it is known.
const FAILED: i64 = 0;
const ACTIVE: i64 = 1;
const STANDBY: i64 = 2;

/// How long a batch waits for a host if standby replicas must not serve it.
const OWNER_TIMEOUT: Duration = Duration::from_secs(1);

/// A key, after the bytes that select its partition.
type Key<'a> = (&'a [u8], &'a QueryKey);
/// The index of a key, and a partition to read.
type Probe = (usize, i32);

struct Batch<'a> {
    source: &'a Source,
    inputs: &'a [String],
    keys: &'a [Key<'a>],
    query: KeyQuery,
    deadline: Instant,
}

impl Source {
    pub(crate) async fn find_many(&self, keys: &[Key<'_>], query: KeyQuery, deadline: Instant) -> Result<Vec<Found>> {
        let mut results = vec![None; keys.len()];
        if let StoreLocation::Tasks { inputs, .. } = &self.location
            && !keys.is_empty()
        {
            self.count_partitions(inputs).await?;
            let batch = Batch {
                source: self,
                inputs,
                keys,
                query,
                deadline,
            };
            batch.search(&mut results).await?;
            if self.reads_standbys() {
                // A host that has failed is now the last choice.
                batch.search(&mut results).await?;
            }
        }
        let alone = |n: usize| async move { (n, self.find_anywhere(keys[n].0, keys[n].1, query, deadline).await) };
        let mut remaining = stream::iter(undecided(&results))
            .map(alone)
            .buffer_unordered(CONCURRENT_REQUESTS);
        while let Some((n, found)) = remaining.next().await {
            results[n] = Some(found?);
        }
        Ok(results.into_iter().flatten().collect())
    }

    /// Returns the response to a batch from another instance.
    pub(crate) fn serve_batch(&self, body: &[u8], query: KeyQuery) -> Result<Vec<u8>> {
        let invalid =
            |what: &str| Error::new(ErrorKind::Processing, format!("the batch {what}")).advised("query single keys");
        let request = rpc::decode(body).filter(|rows| rows.len().is_multiple_of(2));
        let (request, mut response) = (request.ok_or_else(|| invalid("is malformed"))?, Vec::new());
        self.check_key_count(request.len() / 2)?;
        for [key, partitions] in request.as_chunks::<2>().0 {
            let (start, end) = (key.from_ms, key.to_ms.unwrap_or(i64::MAX));
            let key = QueryKey {
                bytes: key.value.clone(),
                window: (partitions.from_ms == 1).then_some(Window { start, end }),
            };
            for partition in partitions.value.as_chunks::<4>().0 {
                let row = match self.find_in(i32::from_be_bytes(*partition), &key, query) {
                    Ok((rows, Freshness::Current)) => new_row(ACTIVE, None, rpc::encode(&rows)?),
                    Ok((rows, Freshness::Copy(age))) => {
                        new_row(STANDBY, age.map(|age| age.as_millis() as i64), rpc::encode(&rows)?)
                    }
                    Err(_) => new_row(FAILED, None, Vec::new()),
                };
                response.extend(rpc::encode(&[row])?);
                if response.len() > rpc::MAX_RESPONSE_BYTES {
                    return Err(invalid("has more than 256 MiB of rows"));
                }
            }
        }
        Ok(response)
    }
}

fn undecided(results: &[Option<Found>]) -> Vec<usize> {
    (0..results.len()).filter(|n| results[*n].is_none()).collect()
}

impl Batch<'_> {
    /// Reads the default partition of each undecided key, and then the others for the keys that are not there.
    async fn search(&self, results: &mut [Option<Found>]) -> Result<()> {
        let (source, mut searches, mut first, mut others) = (self.source, BTreeMap::new(), Vec::new(), Vec::new());
        for n in undecided(results) {
            searches.insert(n, Search::new(&source.store));
            first.push((n, source.first_partition(self.keys[n].0)?));
        }
        self.read(&first, &mut searches).await?;
        for (n, partition) in first {
            if searches.get(&n).is_some_and(|search| !search.has_found()) {
                others.extend(source.other_partitions(partition)?.into_iter().map(|other| (n, other)));
            }
        }
        self.read(&others, &mut searches).await?;
        for (n, search) in searches {
            results[n] = search.finish().ok();
        }
        Ok(())
    }

    /// Adds the result of each probe to the search for its key. A probe that fails removes that search.
    async fn read(&self, probes: &[Probe], searches: &mut BTreeMap<usize, Search<'_>>) -> Result<()> {
        let mut add = |(n, partition): Probe, found: Option<Found>| match searches.get_mut(&n).zip(found) {
            Some((search, found)) => search.add(partition, Ok(found)),
            None => {
                searches.remove(&n);
                Ok(())
            }
        };
        let (mut hosts, mut by_host) = (BTreeMap::new(), BTreeMap::<Address, Vec<Probe>>::new());
        for probe @ (n, partition) in probes.iter().copied() {
            if !hosts.contains_key(&partition)
                && let Ok(found) = self.source.find_in(partition, self.keys[n].1, self.query)
            {
                add(probe, Some(found))?;
                continue;
            }
            match hosts
                .entry(partition)
                .or_insert_with(|| self.source.hosts(self.inputs, partition).pop_front())
            {
                Some(host) => by_host.entry(host.clone()).or_default().push(probe),
                None => add(probe, None)?,
            }
        }
        let sent = Instant::now();
        let requests = Vec::from_iter(by_host.iter().map(|(host, probes)| self.request(host, probes)));
        let responses = join_all(requests).await;
        for ((host, probes), response) in by_host.iter().zip(responses) {
            if response.as_ref().is_err_and(is_unavailable) {
                self.source.queries.slow_hosts.add(std::slice::from_ref(host));
            }
            let mut rows = response.unwrap_or_default().into_iter();
            for probe in probes {
                let found = rows.next().and_then(|row| result_of(&row, sent.elapsed()));
                add(
                    *probe,
                    found.filter(|found| self.source.check_staleness(probe.1, found.1).is_ok()),
                )?;
            }
        }
        Ok(())
    }

    async fn request(&self, host: &Address, probes: &[Probe]) -> Result<Vec<FoundRow>> {
        let mut rows = Vec::new();
        for of_key in probes.chunk_by(|a, b| a.0 == b.0) {
            let QueryKey { bytes, window } = self.keys[of_key[0].0].1;
            let partitions = of_key.iter().flat_map(|(_, partition)| partition.to_be_bytes());
            rows.push(new_row(
                window.map_or(0, |w| w.start),
                window.map(|w| w.end),
                bytes.clone(),
            ));
            rows.push(new_row(window.is_some().into(), None, partitions.collect()));
        }
        // Allow for a disk read per probe, and leave time for single lookups.
        let base = if self.source.reads_standbys() {
            HEDGE_DELAY
        } else {
            OWNER_TIMEOUT
        };
        let limit = base + Duration::from_millis(probes.len() as u64);
        let limit = limit.min(self.deadline.saturating_duration_since(Instant::now()) / 2);
        let (call, parameters) = (self.source.call(host), rpc::query_string(self.query, None));
        Ok(rpc::post(&call, &parameters, rpc::encode(&rows)?, limit).await?.0)
    }
}

fn result_of(row: &FoundRow, in_transit: Duration) -> Option<Found> {
    let freshness = match row.from_ms {
        ACTIVE => Freshness::Current,
        STANDBY => Freshness::Copy(
            row.to_ms
                .map(|ms| Duration::from_millis(ms.unsigned_abs()) + in_transit),
        ),
        _ => return None,
    };
    Some((rpc::decode(&row.value)?, freshness))
}
