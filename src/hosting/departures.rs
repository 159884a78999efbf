//! Remembers the instances that have left the group, so that the web UI can tell a planned close from a failure.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use super::owners::Address;
use crate::{cluster::QueryEndpoint, dsl::internal::IntoOrdered};

/// As long as the history of the web UI.
const RETENTION: Duration = Duration::from_secs(300);

/// What an instance tells the others when it has stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    pub(crate) address: Address,
    /// `None` after a planned close.
    pub(crate) error: Option<String>,
    pub(crate) dead_letters: u64,
    pub(crate) dropped: BTreeMap<String, u64>,
}

/// What an instance has responded when it was asked for its status.
pub(crate) enum Contact {
    Running(Address),
    Stopped(Notice),
}

/// An instance that has left, how long ago, and its notice.
pub(crate) type Memory = (Address, Duration, Option<Notice>);
type ByAddress = BTreeMap<Address, (Instant, Option<Notice>)>;

#[derive(Debug, Default)]
pub(crate) struct Departures(Mutex<ByAddress>);

impl Departures {
    fn lock(&self, now: Instant) -> MutexGuard<'_, ByAddress> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, (at, _)| now < *at + RETENTION);
        all
    }

    pub(super) fn group_changed(&self, before: &[QueryEndpoint], after: &[QueryEndpoint], now: Instant) {
        let [before, after] = [before, after].map(|all| all.iter().map(|e| (e.host.clone(), e.port)).into_set());
        let mut all = self.lock(now);
        all.retain(|address, _| before.contains(address) || !after.contains(address));
        for address in before.difference(&after) {
            all.entry(address.clone()).or_insert((now, None));
        }
    }

    /// Ignores an address that the group has not listed, which bounds the memory.
    pub(crate) fn add(&self, notice: Notice, members: &BTreeSet<Address>, now: Instant) {
        let mut all = self.lock(now);
        if all.contains_key(&notice.address) || members.contains(&notice.address) {
            all.insert(notice.address.clone(), (now, Some(notice)));
        }
    }

    /// Returns what [`adopt`](Self::adopt) of another instance needs.
    pub(crate) fn memories(&self, now: Instant) -> Vec<Memory> {
        let memory = |(address, (at, notice)): (&Address, &(Instant, Option<Notice>))| {
            (address.clone(), now.saturating_duration_since(*at), notice.clone())
        };
        self.lock(now).iter().map(memory).collect()
    }

    /// Takes over the departures from before this instance has started. Their ages count from the time of the request, so that
    /// two instances cannot keep an entry alive by passing it back and forth.
    pub(crate) fn adopt(&self, memories: Vec<Memory>, members: &BTreeSet<Address>, asked_at: Instant) {
        let mut all = self.lock(asked_at);
        for (address, age, notice) in memories.into_iter().filter(|(address, ..)| !members.contains(address)) {
            if let Some(at) = asked_at.checked_sub(age) {
                let (_, known) = all.entry(address).or_insert((at, None));
                *known = known.take().or(notice);
            }
        }
    }

    /// Returns the instances that have left without a notice. One that has failed may still respond.
    pub(crate) fn unexplained(&self, now: Instant) -> BTreeSet<Address> {
        let all = self.lock(now);
        let unexplained = all.iter().filter(|(_, (_, notice))| notice.is_none());
        unexplained.map(|(address, _)| address.clone()).into_set()
    }

    /// Takes in what instances have responded. Returns those that are gone, with when each left and its notice.
    pub(crate) fn reconcile(&self, contacts: Vec<Contact>, members: &BTreeSet<Address>, now: Instant) -> ByAddress {
        let mut running = BTreeSet::new();
        for contact in contacts {
            match contact {
                Contact::Stopped(notice) => self.add(notice, members, now),
                Contact::Running(address) => running.extend([address]),
            }
        }
        let mut all = self.lock(now);
        // Such an instance has restarted without leaving the group.
        all.retain(|address, _| !running.contains(address) || !members.contains(address));
        let gone = all.iter().filter(|(address, _)| !running.contains(*address));
        gone.map(|(address, departure)| (address.clone(), departure.clone()))
            .into_map()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(ports: &[u16]) -> Vec<QueryEndpoint> {
        let endpoint = |port: &u16| QueryEndpoint {
            port: *port,
            ..QueryEndpoint::default()
        };
        ports.iter().map(endpoint).collect()
    }

    #[test]
    fn an_instance_that_starts_later_learns_of_a_departure_for_the_rest_of_its_time() {
        let ([old, new], now) = ([(); 2].map(|()| Departures::default()), Instant::now());
        old.group_changed(&group(&[1, 2, 3]), &group(&[1]), now);
        let (later, members) = (now + RETENTION / 2, [1, 3].map(|port| (String::new(), port)).into());
        new.adopt(old.memories(later), &members, later);
        assert_eq!(new.unexplained(later), [(String::new(), 2)].into());
        assert!(new.unexplained(now + RETENTION).is_empty());
    }

    #[test]
    fn an_instance_is_remembered_until_it_returns_or_its_time_is_over() {
        let (departures, now) = (Departures::default(), Instant::now());
        let notify = |port, members: &[u16]| {
            let (address, dropped) = ((String::new(), port), BTreeMap::new());
            departures.add(
                Notice {
                    address,
                    error: None,
                    dead_letters: 0,
                    dropped,
                },
                &members.iter().map(|port| (String::new(), *port)).into_set(),
                now,
            );
        };
        let recent = |at| {
            Vec::from_iter(
                departures
                    .reconcile(Vec::new(), &BTreeSet::new(), at)
                    .into_iter()
                    .map(|((_, port), (_, notice))| (port, notice.is_some())),
            )
        };
        notify(1, &[1, 2, 3]);
        departures.group_changed(&group(&[1, 2, 3]), &group(&[]), now);
        notify(2, &[]);
        notify(4, &[]);
        assert_eq!(recent(now), [(1, true), (2, true), (3, false)]);
        departures.group_changed(&group(&[]), &group(&[1]), now);
        assert_eq!(recent(now), [(2, true), (3, false)]);
        let address = |port| (String::new(), port);
        let running = Vec::from([2, 3].map(|port| Contact::Running(address(port))));
        assert!(departures.reconcile(running, &[address(2)].into(), now).is_empty());
        assert_eq!(
            recent(now),
            [(3, false)],
            "it runs outside the group, so it may still fail"
        );
        assert_eq!(recent(now + RETENTION), []);
    }
}
