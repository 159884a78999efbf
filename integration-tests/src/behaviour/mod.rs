//! Contract tests for the client traits of `millstream::cluster`. Each test function is called a *scenario*. The
//! scenarios run against the in-memory cluster and against Kafka. Any difference is a bug in the in-memory cluster.
//!
//! A scenario uses only the cluster traits. It takes its topic, group and transactional names from [`TestNames`], so
//! that all scenarios can run concurrently on one cluster.
pub mod admin;
mod clients;
pub mod groups;
pub mod logs;
mod member;
pub mod offsets;
pub mod rebalance;
pub mod records;
pub mod transactions;

use std::time::Duration;

use millstream::cluster::{Cluster, TopicPartition};

/// The result of a scenario. Cluster errors are returned, and failed assertions panic.
pub type Outcome = Result<(), Box<dyn std::error::Error>>;

/// The signature of a test function.
pub type Scenario = fn(&dyn Cluster, &TestNames) -> Outcome;

/// Generates the topic names, group ID and transactional IDs of one scenario run. Also holds the session timeout.
#[derive(Clone, Debug)]
pub struct TestNames {
    prefix: String,
    session_timeout: Duration,
}

impl TestNames {
    /// Creates names that start with `prefix`, which must be unique on the cluster. `session_timeout` is the cluster's
    /// session timeout for streams groups.
    pub fn new(prefix: impl Into<String>, session_timeout: Duration) -> Self {
        TestNames {
            prefix: prefix.into(),
            session_timeout,
        }
    }

    /// Returns the full name of the scenario's topic `name`.
    pub fn topic(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    /// Returns a partition of the scenario's topic `name`.
    pub fn partition(&self, name: &str, partition: i32) -> TopicPartition {
        TopicPartition::new(self.topic(name), partition)
    }

    /// Returns the scenario's group ID.
    pub fn group(&self) -> String {
        format!("{}-group", self.prefix)
    }

    /// Returns the full transactional ID of the scenario's producer `name`.
    pub fn transactional_id(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    /// Returns the session timeout of streams groups.
    pub fn session_timeout(&self) -> Duration {
        self.session_timeout
    }
}

macro_rules! scenarios {
    ($($module:ident :: $name:ident),* $(,)?) => {
        /// Every scenario with its name.
        pub const ALL: &[(&str, Scenario)] = &[$((stringify!($name), $module::$name)),*];
    };
}

/// Scenarios that apply only to the Kafka clients, which retry failed fetches internally. The in-memory consumer does
/// not retry: it returns every failure to its caller.
pub const OVER_A_NETWORK: &[(&str, Scenario)] = &[(
    "an_unreadable_partition_is_reported",
    logs::an_unreadable_partition_is_reported,
)];

scenarios![
    records::records_arrive_in_order_with_their_offsets,
    records::an_offset_is_found_by_its_time,
    records::timestamps_headers_nulls_and_empty_bytes_are_kept,
    records::a_record_without_timestamp_gets_the_time_of_sending,
    records::the_end_is_reported_again_after_more_records,
    records::a_backlog_is_not_split_at_former_end_offsets,
    records::seek_reads_again,
    records::an_offset_that_does_not_exist_is_corrupted,
    records::deleted_records_are_gone,
    records::a_missing_topic_is_named,
    records::acknowledged_offsets_are_reported_once,
    records::a_waiting_consumer_is_woken,
    admin::a_topic_is_described_until_it_is_deleted,
    admin::topic_settings_are_changed_one_by_one,
    admin::a_producer_refreshes_a_partition_count,
    admin::members_and_their_endpoints_are_listed,
    admin::a_classic_member_gets_the_leaders_assignment,
    logs::a_consumer_knows_the_bounds_and_the_id_of_its_log,
    logs::a_recreated_topic_is_not_continued_at_the_old_position,
    logs::a_position_is_validated_by_its_leader_epoch,
    logs::a_record_that_the_broker_rejects_is_named,
    logs::a_record_is_measured_before_it_is_sent,
    logs::a_clean_commit_leaves_the_producer_settled,
    transactions::committed_records_are_visible_and_the_end_is_behind_the_marker,
    transactions::aborted_records_are_invisible,
    transactions::an_open_transaction_holds_readers_back,
    transactions::a_second_producer_fences_the_first,
    transactions::a_forgotten_transaction_is_aborted,
    transactions::an_empty_transaction_commits,
    transactions::interleaved_transactions_are_isolated,
    offsets::offsets_are_committed_with_their_metadata,
    offsets::offsets_of_a_committed_transaction_count_and_of_an_aborted_one_do_not,
    offsets::a_stable_read_never_sees_an_open_transaction,
    offsets::a_wrong_epoch_commits_nothing,
    offsets::an_unknown_member_commits_nothing,
    offsets::a_member_that_left_commits_nothing,
    offsets::an_old_epoch_commits_what_was_kept,
    groups::the_first_member_gets_every_task_once,
    groups::a_missing_source_topic_is_a_status_until_it_exists,
    groups::internal_topics_are_created_with_derived_partition_counts,
    groups::copartitioned_topics_of_different_size_are_a_status,
    groups::another_topology_is_rejected,
    groups::the_order_of_source_topics_is_part_of_the_topology,
    groups::an_empty_group_is_recreated_for_another_topology_and_keeps_its_offsets,
    groups::a_shutdown_request_reaches_every_member,
    groups::a_join_without_topology_is_rejected,
    groups::a_heartbeat_of_an_unknown_member_is_rejected,
    rebalance::a_second_member_gets_half_the_tasks_after_their_revocation,
    rebalance::tasks_of_a_leaving_member_are_reassigned,
    rebalance::a_silent_member_loses_its_tasks,
    rebalance::a_wrong_epoch_is_fenced_and_a_rejoin_gets_the_tasks_again,
    rebalance::a_revocation_that_is_not_acknowledged_removes_the_member,
    rebalance::a_lost_assignment_is_described_but_never_resent,
];
