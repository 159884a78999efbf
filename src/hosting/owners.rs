//! Maps partitions to the instances that host them, as last reported by the group.
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use super::assignment::{Assignment, MemberStatus};
use crate::cluster::QueryEndpoint;
#[cfg(any(feature = "http", test))]
use crate::cluster::TopicPartition;

/// `host:port` of an instance.
#[cfg(any(feature = "http", test))]
pub(crate) type Address = (String, u16);

/// The partition owners and this instance's assignment. Written by the control thread and read by queries.
#[derive(Debug, Default)]
pub(crate) struct PartitionOwners {
    endpoints: RwLock<Vec<QueryEndpoint>>,
    assignment: RwLock<Assignment>,
    #[cfg(feature = "http")]
    pub(crate) departures: super::departures::Departures,
}

impl PartitionOwners {
    /// Records the current status of every group member of this instance.
    pub(crate) fn update_members<'a>(&self, members: impl Iterator<Item = MemberStatus<'a>>) {
        let members: Vec<_> = members.collect();
        self.assignment
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .update(&members);
    }

    pub(crate) fn assignment(&self) -> RwLockReadGuard<'_, Assignment> {
        self.assignment.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the highest partition of these topics that any instance is known to process.
    pub(crate) fn last_partition(&self, topics: &[String]) -> Option<i32> {
        let endpoints = self.endpoints.read().unwrap_or_else(PoisonError::into_inner);
        let active = endpoints.iter().flat_map(|endpoint| &endpoint.active);
        let wanted = active.filter(|known| topics.iter().any(|topic| **topic == *known.topic));
        wanted.map(|known| known.partition).max()
    }

    pub(crate) fn set_endpoints(&self, endpoints: Vec<QueryEndpoint>) {
        let mut known = self.endpoints.write().unwrap_or_else(PoisonError::into_inner);
        #[cfg(feature = "http")]
        self.departures
            .group_changed(&known, &endpoints, std::time::Instant::now());
        *known = endpoints;
    }

    /// Returns the addresses of all known instances.
    #[cfg(feature = "http")]
    pub(crate) fn addresses(&self) -> std::collections::BTreeSet<Address> {
        use crate::dsl::internal::IntoOrdered;
        self.all().into_iter().map(|e| (e.host, e.port)).into_set()
    }

    /// Returns all known endpoints.
    #[cfg(feature = "http")]
    pub(crate) fn all(&self) -> Vec<QueryEndpoint> {
        self.endpoints.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the instances that host `partition` of any of `topics`. The host of the active task comes first. If
    /// `standbys` is true, the hosts of standby replicas follow.
    #[cfg(any(feature = "http", test))]
    pub(crate) fn hosts_for(&self, topics: &[String], partition: i32, standbys: bool) -> Vec<Address> {
        let is_wanted =
            |known: &TopicPartition| known.partition == partition && topics.iter().any(|t| **t == *known.topic);
        let endpoints = self.endpoints.read().unwrap_or_else(PoisonError::into_inner);
        let address = |endpoint: &QueryEndpoint| (endpoint.host.clone(), endpoint.port);
        let active_hosts = endpoints.iter().filter(|e| e.active.iter().any(is_wanted));
        let mut found: Vec<Address> = active_hosts.map(address).collect();
        if standbys {
            let standby_hosts = endpoints.iter().filter(|e| e.standby.iter().any(is_wanted));
            found.extend(standby_hosts.map(address));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_host_precedes_standby_hosts() {
        let partition = |partition| TopicPartition::new("in", partition);
        let endpoint = |port, active, standby| QueryEndpoint {
            host: "h".into(),
            port,
            active,
            standby,
        };
        let owners = PartitionOwners::default();
        owners.set_endpoints(vec![
            endpoint(1, vec![partition(1)], vec![partition(0)]),
            endpoint(2, vec![partition(0)], vec![]),
        ]);
        let ports = |standbys| -> Vec<u16> {
            let found = owners.hosts_for(&["other".into(), "in".into()], 0, standbys);
            found.into_iter().map(|(_, port)| port).collect()
        };
        assert_eq!((ports(false), ports(true)), (vec![2], vec![2, 1]));
        assert!(owners.hosts_for(&["other".into()], 0, true).is_empty());
    }
}
