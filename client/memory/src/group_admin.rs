//! The group admin client.
use std::time::Duration;

use millstream_cluster::{
    ErrorClass, GroupAdmin, GroupDescription, GroupKind, GroupMembers, OffsetToCommit, Result,
    internal::{
        GroupIdentity,
        codes::{GROUP_ID_NOT_FOUND, NON_EMPTY_GROUP},
    },
};

use crate::admin::MemoryAdmin;

impl GroupAdmin for MemoryAdmin {
    fn describe(&mut self, group: &str, _timeout: Duration) -> Result<Option<GroupDescription>> {
        self.request(|broker| Ok(broker.groups.describe(group)))
    }

    fn members(&mut self, group: &str, _timeout: Duration) -> Result<Option<GroupMembers>> {
        self.request(|broker| Ok(broker.groups.members_of(group)))
    }

    fn protocol(&mut self, group: &str, _timeout: Duration) -> Result<Option<GroupKind>> {
        self.request(|broker| Ok(broker.groups.protocol_of(group)))
    }

    fn groups(&mut self, _timeout: Duration) -> Result<Vec<String>> {
        self.request(|broker| Ok(broker.groups.ids()))
    }

    fn committed(&mut self, group: &str, _timeout: Duration) -> Result<Vec<OffsetToCommit>> {
        self.request(|broker| broker.groups.all_committed(group))
    }

    fn last_committed(&mut self, group: &str, _timeout: Duration) -> Result<Vec<OffsetToCommit>> {
        self.request(|broker| Ok(broker.groups.committed(group)))
    }

    fn has_open_transaction(&mut self, transactional_id: &str, _timeout: Duration) -> Result<bool> {
        self.request(|broker| Ok(broker.transactions.open_ids().iter().any(|id| id == transactional_id)))
    }

    fn commit(&mut self, group: &str, offsets: &[OffsetToCommit], _timeout: Duration) -> Result<()> {
        self.request(|broker| broker.commit_offsets(&GroupIdentity::non_member(group), offsets))
    }

    fn set_configs(&mut self, group: &str, configs: &[(String, String)], _timeout: Duration) -> Result<()> {
        self.request(|broker| broker.groups.configure(group, configs))
    }

    fn delete(&mut self, group: &str, _timeout: Duration) -> Result<()> {
        self.request(|broker| match broker.groups.delete(group) {
            Err(e) if e.code == GROUP_ID_NOT_FOUND => Ok(()),
            Err(e) if e.code == NON_EMPTY_GROUP => Err(e.of_class(ErrorClass::Migrated)),
            other => other,
        })
    }
}
