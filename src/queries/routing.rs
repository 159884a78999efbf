//! Chooses the instance that serves one partition of a lookup.
//!
//! A frozen host neither responds nor rejects a connection. Requests are therefore hedged: after `HEDGE_DELAY` the next
//! replica is queried too, while the first request stays in flight. The first result wins.
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures::{StreamExt, stream::FuturesUnordered};

use super::{
    lookup::KeyQuery,
    result::Found,
    rpc,
    search::{is_unavailable, require_conclusive},
    source::Source,
};
use crate::{
    dsl::store::QueryKey,
    error::{Error, ErrorKind, Result},
    hosting::owners::Address,
};

/// How long a host may take before the next one is queried too.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(100);
/// How long a slow host stays at the end of the query order.
const SLOW_HOST_PENALTY: Duration = Duration::from_secs(2);

/// The hosts that recently exceeded `HEDGE_DELAY`, each with the last time that this happened.
#[derive(Default)]
pub(super) struct SlowHosts(Mutex<BTreeMap<Address, Instant>>);

impl SlowHosts {
    pub(super) fn add(&self, hosts: &[Address]) {
        let mut slow = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slow.extend(hosts.iter().map(|host| (host.clone(), Instant::now())));
    }

    fn move_to_end(&self, mut hosts: Vec<Address>) -> VecDeque<Address> {
        let mut slow = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slow.retain(|_, at| at.elapsed() < SLOW_HOST_PENALTY);
        hosts.sort_by_key(|host| slow.contains_key(host));
        hosts.into()
    }
}

impl Source {
    /// Returns the hosts of a partition, in the order in which they are queried.
    pub(super) fn hosts(&self, inputs: &[String], partition: i32) -> VecDeque<Address> {
        let hosts = self.queries.owners.hosts_for(inputs, partition, self.reads_standbys());
        self.queries.slow_hosts.move_to_end(hosts)
    }

    pub(super) fn call<'a>(&'a self, address: &'a Address) -> rpc::Call<'a> {
        rpc::Call {
            address,
            store: &self.store,
            allows_standbys: self.allows_standbys,
            max_staleness: self.max_staleness,
            token: self.queries.token.as_deref(),
        }
    }

    /// Queries one partition. Tries this instance first, then each host of the partition, until one succeeds.
    pub(super) async fn find_on_hosts(
        &self,
        inputs: &[String],
        partition: i32,
        key: &QueryKey,
        query: KeyQuery,
        deadline: Instant,
    ) -> Result<Found> {
        let local = || require_conclusive(&self.store, partition, self.find_in(partition, key, query));
        let mut last_error = match local() {
            Err(error) if error.kind() == ErrorKind::NotHere => no_host_error(self, partition),
            Err(error) if is_unavailable(&error) => error,
            result => return result,
        };
        let remote = |address: Address| async move {
            let limit = deadline.saturating_duration_since(Instant::now());
            let result = rpc::lookup(&self.call(&address), partition, key, query, limit).await;
            // Check the staleness again: the response has aged in transit, and an older peer ignores `max_staleness`.
            let result = result.and_then(|found| self.check_staleness(partition, found.1).map(|()| found));
            (address, require_conclusive(&self.store, partition, result))
        };
        let slow = &self.queries.slow_hosts;
        let hosts = || self.hosts(inputs, partition);
        let (mut untried, mut awaited, mut requests) = (hosts(), Vec::new(), FuturesUnordered::new());
        loop {
            if let Some(address) = untried.pop_front() {
                awaited.push(address.clone());
                requests.push(remote(address));
            }
            match tokio::time::timeout(HEDGE_DELAY, requests.next()).await {
                Ok(None) => return Err(last_error),
                Ok(Some((address, Err(error)))) if is_unavailable(&error) => {
                    awaited.retain(|other| *other != address);
                    last_error = error;
                }
                Ok(Some((_, result))) => return result,
                Err(_) => {
                    slow.add(&awaited);
                    // Meanwhile the task may have moved, or a replica may have caught up.
                    if let Ok(found) = local() {
                        return Ok(found);
                    }
                    if untried.is_empty() && Instant::now() + HEDGE_DELAY < deadline {
                        untried = hosts();
                        untried.retain(|host| !awaited.contains(host));
                    }
                }
            }
        }
    }
}

fn no_host_error(source: &Source, partition: i32) -> Error {
    if let Some(closed) = source.closed_error() {
        return Error::new(ErrorKind::Retry, closed.message()).advised("query a running instance");
    }
    let what = format!(
        "no instance is known to host partition {partition} of store `{}`",
        source.store
    );
    Error::new(ErrorKind::Retry, what).advised(
        "try again if a task is moving; otherwise set application_server(host, port) on every instance and run \
         HttpService at that address",
    )
}
