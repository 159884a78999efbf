//! Deploys changed versions of an application: each change keeps the state, or is rejected with a remedy that works.

mod draining;
mod dry_run;
mod empty_groups;
mod guarantees;
mod key_fields;
mod key_fields_and_grace;
mod manifest_topic;
mod overlap;
mod partitions;
mod removals;
mod returns;
mod settings;
mod simulator;

use millstream::{
    ErrorKind,
    cluster::{Cluster, Isolation},
    prelude::*,
};

use crate::support::site::{self, TestEnv, topology, write_window_counts};

const PROTOCOLS: [GroupProtocol; 2] = [GroupProtocol::Streams, GroupProtocol::Classic];
const MANIFEST: &str = "shop-millstream-manifest";

/// Counts the topic `in` in tumbling windows, in the store `name`. The output keys count minutes from `origin`.
fn windowed(name: &'static str, size_minutes: u64, origin: i64) -> Topology {
    topology(|builder| {
        let clicks = builder.stream::<String, i64>("in").group_by_key();
        let windows = clicks.windowed_by(TimeWindows::of(minutes(size_minutes)));
        write_window_counts(&windows.count_with(name), origin);
    })
}

impl TestEnv {
    async fn run_with_protocol(&self, protocol: GroupProtocol, topology: Topology) {
        self.run_as(self.app().group_protocol(protocol), topology)
            .await
            .unwrap();
    }

    /// Checks that the start fails with an error that has all of `parts`, and that it writes nothing.
    async fn assert_rejected(&self, protocol: GroupProtocol, topology: Topology, parts: &[&str]) {
        let before = self.cluster_snapshot();
        let started = self
            .app()
            .group_protocol(protocol)
            .start_on(self.cluster.clone(), topology);
        let error = started.await.err().unwrap_or_else(|| panic!("accepted: {parts:?}"));
        assert_eq!(error.kind(), ErrorKind::TopologyChanged, "{error}");
        for part in parts {
            assert!(error.to_string().contains(part), "no `{part}` in: {error}");
        }
        assert_eq!(self.cluster_snapshot(), before);
    }

    /// Returns a snapshot for comparison: the offset range of every partition, the committed offsets and the group.
    fn cluster_snapshot(&self) -> String {
        let mut admin = self.cluster.admin("test").unwrap();
        let partitions = admin.partitions(&self.cluster.topics(), self.time_left()).unwrap();
        let ends = admin.offsets(&partitions, Isolation::ReadUncommitted, self.time_left());
        let mut groups = self.cluster.group_admin("test").unwrap();
        let group = groups.describe("shop", self.time_left()).unwrap();
        format!(
            "{:?}",
            (partitions, ends, self.cluster.committed_offsets("shop"), group)
        )
    }
}
