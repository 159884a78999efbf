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
pub const KAFKA_CLIENT_ONLY: &[(&str, Scenario)] = &[(
    "an_unreadable_partition_is_reported",
    logs::an_unreadable_partition_is_reported,
)];

scenarios![
    records::records_arrive_in_order_with_their_offsets,
    records::offsets_are_looked_up_by_timestamp,
    records::timestamps_headers_nulls_and_empty_bytes_are_kept,
    records::a_record_without_timestamp_gets_the_time_of_sending,
    records::the_end_is_reported_again_after_more_records,
    records::a_backlog_is_not_split_at_former_end_offsets,
    records::seek_discards_prefetched_records,
    records::out_of_range_fetch_fails_as_corrupted,
    records::deleting_records_advances_the_log_start_offset,
    records::missing_topic_error_names_the_topic,
    records::acknowledged_offsets_are_reported_once,
    records::a_waiting_consumer_is_woken,
    records::a_held_consumer_delivers_once_it_fetches_again,
    admin::a_topic_is_described_until_it_is_deleted,
    admin::altering_one_topic_config_keeps_the_others,
    admin::a_producer_refreshes_a_partition_count,
    admin::members_and_their_endpoints_are_listed,
    admin::a_classic_member_gets_the_leaders_assignment,
    logs::consumer_reports_log_offsets_and_topic_id,
    logs::consumer_reports_append_time_and_no_gap_at_a_marker,
    logs::a_recreated_topic_is_not_continued_at_the_old_position,
    logs::a_position_is_validated_by_its_leader_epoch,
    logs::rejected_record_is_identified,
    logs::oversized_record_is_rejected_before_sending,
    logs::a_copy_may_exceed_the_request_size,
    logs::a_range_is_read_to_its_end_without_throttling,
    logs::producer_is_reusable_after_a_clean_commit,
    transactions::commit_exposes_records_and_appends_a_marker,
    transactions::aborted_records_are_invisible,
    transactions::open_transaction_blocks_read_committed,
    transactions::a_second_producer_fences_the_first,
    transactions::abandoned_transaction_times_out,
    transactions::an_empty_transaction_commits,
    transactions::interleaved_transactions_are_isolated,
    offsets::offsets_are_committed_with_their_metadata,
    offsets::offsets_commit_or_abort_with_their_transaction,
    offsets::stable_offset_fetch_ignores_open_transactions,
    offsets::commit_with_a_wrong_epoch_is_rejected,
    offsets::commit_by_an_unknown_member_is_rejected,
    offsets::commit_after_leaving_is_rejected,
    offsets::old_epoch_commits_only_retained_tasks,
    groups::first_member_is_assigned_all_tasks_once,
    groups::missing_source_topic_is_reported_until_created,
    groups::internal_topics_are_created_with_derived_partition_counts,
    groups::copartitioning_mismatch_is_reported_as_status,
    groups::another_topology_is_rejected,
    groups::the_order_of_source_topics_is_part_of_the_topology,
    groups::recreated_group_accepts_a_new_topology_and_offsets,
    groups::a_shutdown_request_reaches_every_member,
    groups::a_join_without_topology_is_rejected,
    groups::a_heartbeat_of_an_unknown_member_is_rejected,
    rebalance::a_second_member_gets_half_the_tasks_after_their_revocation,
    rebalance::tasks_of_a_leaving_member_are_reassigned,
    rebalance::session_expiry_reassigns_tasks,
    rebalance::a_wrong_epoch_is_fenced_and_a_rejoin_gets_the_tasks_again,
    rebalance::a_revocation_that_is_not_acknowledged_removes_the_member,
    rebalance::a_lost_assignment_is_described_but_never_resent,
];
