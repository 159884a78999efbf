//! The group admin client.
use std::time::Duration;

use millstream_cluster::{
    ErrorClass, GroupAdmin, GroupDescription, GroupIdentity, GroupKind, GroupMembers, OffsetToCommit, Result,
    codes::{GROUP_ID_NOT_FOUND, NON_EMPTY_GROUP},
};

use crate::{admin::admin_request, dispatch::MemoryCluster};

pub(crate) struct MemoryGroupAdmin {
    cluster: MemoryCluster,
}

impl MemoryGroupAdmin {
    pub(crate) fn new(cluster: MemoryCluster) -> Self {
        Self { cluster }
    }
}

impl GroupAdmin for MemoryGroupAdmin {
    fn describe(&mut self, group: &str, _timeout: Duration) -> Result<Option<GroupDescription>> {
        admin_request(&self.cluster, |broker| Ok(broker.groups.describe(group)))
    }

    fn members(&mut self, group: &str, _timeout: Duration) -> Result<Option<GroupMembers>> {
        admin_request(&self.cluster, |broker| Ok(broker.groups.members_of(group)))
    }

    fn protocol(&mut self, group: &str, _timeout: Duration) -> Result<Option<GroupKind>> {
        admin_request(&self.cluster, |broker| Ok(broker.groups.protocol_of(group)))
    }

    fn groups(&mut self, _timeout: Duration) -> Result<Vec<String>> {
        admin_request(&self.cluster, |broker| Ok(broker.groups.ids()))
    }

    fn committed(&mut self, group: &str, _timeout: Duration) -> Result<Vec<OffsetToCommit>> {
        admin_request(&self.cluster, |broker| broker.groups.all_committed(group))
    }

    fn commit(&mut self, group: &str, offsets: &[OffsetToCommit], _timeout: Duration) -> Result<()> {
        admin_request(&self.cluster, |broker| {
            broker.commit_offsets(&GroupIdentity::non_member(group), offsets)
        })
    }

    fn set_configs(&mut self, group: &str, configs: &[(String, String)], _timeout: Duration) -> Result<()> {
        admin_request(&self.cluster, |broker| broker.groups.configure(group, configs))
    }

    fn delete(&mut self, group: &str, _timeout: Duration) -> Result<()> {
        admin_request(&self.cluster, |broker| match broker.groups.delete(group) {
            Err(e) if e.code == GROUP_ID_NOT_FOUND => Ok(()),
            Err(e) if e.code == NON_EMPTY_GROUP => Err(e.of_class(ErrorClass::Migrated)),
            other => other,
        })
    }
}
