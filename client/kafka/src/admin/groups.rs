//! Blocking group administration: describes and deletes groups, and reads and writes their offsets.
use std::{collections::BTreeSet, time::Duration};

use futures::FutureExt;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, DescribeTransactionsRequest, GroupId, ListGroupsRequest,
    OffsetFetchRequest, TransactionalId,
};
use millstream_cluster::{
    ErrorClass, GroupAdmin, GroupDescription, GroupKind, GroupMember, GroupMembers, OffsetToCommit, Result,
    TopicPartition,
    internal::{
        GroupIdentity,
        codes::{GROUP_ID_NOT_FOUND, NON_EMPTY_GROUP, TRANSACTIONAL_ID_NOT_FOUND, UNSUPPORTED_VERSION},
    },
};

use super::{WireAdmin, topic_configs};
use crate::{
    connection::{Connection, errors::malformed},
    pool::{
        Pool,
        coordinator::{find_coordinator, find_transaction_coordinator},
        errors::{Call, broker_error, no_streams_groups},
    },
    protocol::{describe, offsets, text},
};

// The lowest and highest supported version of each API.
const DELETE_GROUPS: (i16, i16) = (0, 2);
const DESCRIBE_GROUPS: (i16, i16) = (0, 6);
const DESCRIBE_TRANSACTIONS: (i16, i16) = (0, 0);
const LIST_GROUPS: (i16, i16) = (0, 5);

/// Describes a streams group. Returns `None` if there is no streams group with this ID.
pub(crate) async fn describe_streams_group(
    connection: &mut Connection,
    group_id: &str,
) -> Result<Option<describe::Group>> {
    if connection.api_versions.version(describe::KEY, (0, 0)).is_none() {
        return Err(no_streams_groups("it does not support StreamsGroupDescribe"));
    }
    let mut response = connection
        .exchange(describe::FRAME, |body| describe::encode_request(group_id, body))
        .await?;
    let groups = describe::decode_response(&mut response).map_err(|_| malformed("StreamsGroupDescribe"))?;
    let group = groups
        .into_iter()
        .next()
        .ok_or_else(|| malformed("StreamsGroupDescribe"))?;
    match i32::from(group.error_code) {
        0 => Ok(Some(group)),
        GROUP_ID_NOT_FOUND => Ok(None),
        code => {
            let what = format!("description of group {group_id}");
            let detail = group.error_message.as_deref();
            Err(broker_error(Call::DescribeGroup, code, &what, detail))
        }
    }
}

async fn describe(pool: &mut Pool, group_id: &str) -> Result<Option<GroupDescription>> {
    let address = find_coordinator(pool, group_id).await?;
    let group = describe_streams_group(pool.connection_to(&address).await?, group_id).await;
    let group = group.inspect_err(|_| pool.close_connection(&address))?;
    Ok(group.map(|group| GroupDescription {
        members: group.members.len(),
        topology: group.topology,
    }))
}

/// A group's current members, and whether any member has ever joined it. `None` if the group does not exist.
type Membership = Option<(GroupMembers, bool)>;

async fn members(pool: &mut Pool, group_id: &str) -> Result<Membership> {
    let address = find_coordinator(pool, group_id).await?;
    let members = describe_members(pool.connection_to(&address).await?, group_id).await;
    members.inspect_err(|_| pool.close_connection(&address))
}

async fn describe_members(connection: &mut Connection, group_id: &str) -> Result<Membership> {
    match describe_streams_group(connection, group_id).await {
        Ok(Some(group)) => {
            let member = |member: describe::Member| GroupMember {
                id: member.id,
                host: member.host,
                tasks: member.description.assigned,
                assignment: Vec::new(),
            };
            let (kind, members) = (GroupKind::Streams, group.members.into_iter().map(member).collect());
            return Ok(Some((GroupMembers { kind, members }, true)));
        }
        Ok(None) => {}
        // A broker without streams groups still has classic groups.
        Err(error) if error.code == UNSUPPORTED_VERSION => {}
        Err(error) => return Err(error),
    }
    let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(text(group_id))]);
    let response = connection.request(&request, DESCRIBE_GROUPS).await?;
    let group = response.groups.into_iter().next();
    let group = group.ok_or_else(|| malformed("DescribeGroups"))?;
    match i32::from(group.error_code) {
        // Older brokers report a missing group as `Dead`.
        GROUP_ID_NOT_FOUND => Ok(None),
        0 if &*group.group_state == "Dead" => Ok(None),
        0 => {
            let members = group.members.iter().map(|member| GroupMember {
                id: member.member_id.to_string(),
                host: member.client_host.to_string(),
                assignment: member.member_assignment.to_vec(),
                ..GroupMember::default()
            });
            let (kind, members) = (GroupKind::Classic, members.collect());
            // A group has a protocol type from the time that its first member joins, even after all have left.
            Ok(Some((GroupMembers { kind, members }, !group.protocol_type.is_empty())))
        }
        code => {
            let what = format!("description of group {group_id}");
            let detail = group.error_message.as_deref();
            Err(broker_error(Call::DescribeGroup, code, &what, detail))
        }
    }
}

/// Lists all groups. It queries every broker, because each lists only the groups that it coordinates.
async fn all_groups(pool: &mut Pool) -> Result<Vec<String>> {
    let mut groups = BTreeSet::new();
    for broker in pool.metadata([]).await?.brokers {
        let address = pool.broker(broker.node_id.0)?;
        let request = ListGroupsRequest::default();
        let response = pool.request(&address, &request, LIST_GROUPS).await?;
        if response.error_code != 0 {
            return Err(broker_error(
                Call::DescribeGroup,
                response.error_code,
                "listing groups",
                None,
            ));
        }
        groups.extend(response.groups.iter().map(|group| group.group_id.to_string()));
    }
    Ok(groups.into_iter().collect())
}

/// Fetches the committed offsets of `partitions`, or all offsets of the group if it is `None`.
pub(crate) async fn committed(
    connection: &mut Connection,
    group_id: &str,
    identity: Option<&GroupIdentity>,
    partitions: Option<&[TopicPartition]>,
    require_stable: bool,
) -> Result<Vec<OffsetToCommit>> {
    let version = connection.version::<OffsetFetchRequest>(offsets::VERSIONS)?;
    let request = offsets::fetch_request(version, group_id, identity, partitions, require_stable);
    let response = connection.request(&request, (version, version)).await?;
    match offsets::fetch_response(version, group_id, response) {
        // Apache Kafka returns no offsets for an unknown group, but the protocol also allows this error. For a member,
        // it means that the group is gone.
        Err(error) if error.code == GROUP_ID_NOT_FOUND && identity.is_none() => Ok(Vec::new()),
        offsets => offsets,
    }
}

async fn all_committed(pool: &mut Pool, group_id: &str, require_stable: bool) -> Result<Vec<OffsetToCommit>> {
    let address = find_coordinator(pool, group_id).await?;
    let offsets = committed(
        pool.connection_to(&address).await?,
        group_id,
        None,
        None,
        require_stable,
    )
    .await;
    offsets.inspect_err(|_| pool.close_connection(&address))
}

async fn has_open_transaction(pool: &mut Pool, id: &str) -> Result<bool> {
    let address = find_transaction_coordinator(pool, id).await?;
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(text(id))]);
    let response = pool.request(&address, &request, DESCRIBE_TRANSACTIONS).await?;
    let found = (response.transaction_states.first()).ok_or_else(|| malformed("DescribeTransactions"))?;
    match i32::from(found.error_code) {
        0 => Ok(&*found.transaction_state == "Ongoing"),
        TRANSACTIONAL_ID_NOT_FOUND => Ok(false),
        code => {
            let what = format!("description of the transaction of {id}");
            Err(broker_error(Call::DescribeGroup, code, &what, None))
        }
    }
}

async fn commit(pool: &mut Pool, group_id: &str, offsets: &[OffsetToCommit]) -> Result<()> {
    let address = find_coordinator(pool, group_id).await?;
    let request = offsets::commit_request(&GroupIdentity::non_member(group_id), offsets);
    let response = pool.request(&address, &request, offsets::VERSIONS).await?;
    offsets::commit_response(group_id, &response)
}

async fn delete(pool: &mut Pool, group_id: &str) -> Result<()> {
    let address = find_coordinator(pool, group_id).await?;
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group_id))]);
    let response = pool.request(&address, &request, DELETE_GROUPS).await?;
    let result = response.results.first().ok_or_else(|| malformed("DeleteGroups"))?;
    match i32::from(result.error_code) {
        0 | GROUP_ID_NOT_FOUND => Ok(()),
        code => {
            let mut error = broker_error(Call::DeleteGroup, code, &format!("deleting group {group_id}"), None);
            if code == NON_EMPTY_GROUP {
                error.class = ErrorClass::Migrated;
            }
            Err(error)
        }
    }
}

impl GroupAdmin for WireAdmin {
    fn describe(&mut self, group: &str, timeout: Duration) -> Result<Option<GroupDescription>> {
        self.run(timeout, group.to_owned(), |pool, group| describe(pool, group).boxed())
    }

    fn members(&mut self, group: &str, timeout: Duration) -> Result<Option<GroupMembers>> {
        let found = self.run(timeout, group.to_owned(), |pool, group| members(pool, group).boxed())?;
        Ok(found.map(|(members, _)| members))
    }

    fn protocol(&mut self, group: &str, timeout: Duration) -> Result<Option<GroupKind>> {
        let found = self.run(timeout, group.to_owned(), |pool, group| members(pool, group).boxed())?;
        Ok(found.and_then(|(members, was_joined)| was_joined.then_some(members.kind)))
    }

    fn groups(&mut self, timeout: Duration) -> Result<Vec<String>> {
        self.run(timeout, (), |pool, ()| all_groups(pool).boxed())
    }

    fn committed(&mut self, group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>> {
        self.run(timeout, group.to_owned(), |pool, group| {
            all_committed(pool, group, true).boxed()
        })
    }

    fn last_committed(&mut self, group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>> {
        self.run(timeout, group.to_owned(), |pool, group| {
            all_committed(pool, group, false).boxed()
        })
    }

    fn has_open_transaction(&mut self, transactional_id: &str, timeout: Duration) -> Result<bool> {
        self.run(timeout, transactional_id.to_owned(), |pool, id| {
            has_open_transaction(pool, id).boxed()
        })
    }

    fn commit(&mut self, group: &str, offsets: &[OffsetToCommit], timeout: Duration) -> Result<()> {
        let (group, offsets) = (group.to_owned(), offsets.to_vec());
        self.run(timeout, (group, offsets), move |pool, (group, offsets)| {
            commit(pool, group, offsets).boxed()
        })
    }

    fn set_configs(&mut self, group: &str, configs: &[(String, String)], timeout: Duration) -> Result<()> {
        let (group, configs) = (group.to_owned(), configs.to_vec());
        self.run(timeout, (group, configs), move |pool, (group, configs)| {
            topic_configs::set(pool, topic_configs::GROUP, group, configs).boxed()
        })
    }

    fn delete(&mut self, group: &str, timeout: Duration) -> Result<()> {
        self.run(timeout, group.to_owned(), |pool, group| delete(pool, group).boxed())
    }
}
