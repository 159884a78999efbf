//! Lists the orders in which a streams group may have stored the copartition groups of a topology.
//!
//! The group coordinator admits a member only if its topology description equals the group's, including list order. It
//! does not reveal the stored copartition groups, so a rejected member tries the next order. Kafka Streams uses the
//! order of its hash sets, and Millstream 0.1 sorted them. Kafka Streams also omits some copartition groups, such as
//! that of a repartitioned cogroup. A new group is created with Kafka Streams' list only if that list omits nothing.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    cluster::internal::{
        CopartitionGroup, SubtopologyDescription, TopologyDescription,
        derivation::{inputs, members},
    },
    dsl::{internal::IntoOrdered, topology::Topology},
};

/// Returns one topology description for each order to try, the most likely order first.
pub(crate) fn arrangements(
    description: &Arc<TopologyDescription>,
    topology: &Topology,
    application_id: &str,
) -> Vec<Arc<TopologyDescription>> {
    let in_java_order = |turned: bool| {
        let mut arranged = (**description).clone();
        for s in &mut arranged.subtopologies {
            let sources: Vec<&str> = inputs(s).collect();
            let groups = topology
                .plan()
                .sent_copartition_groups(application_id, &sources, turned);
            s.copartition_groups = groups.iter().map(|names| group(s, names)).collect();
        }
        Arc::new(arranged)
    };
    let java = in_java_order(false);
    let mut all = Vec::from_iter((!covers(&java, description)).then(|| description.clone()));
    for other in [java, description.clone(), in_java_order(true)] {
        if !all.contains(&other) {
            all.push(other);
        }
    }
    all
}

/// Returns whether each copartition group of `required` is a subset of some copartition group of `arranged`.
fn covers(arranged: &TopologyDescription, required: &TopologyDescription) -> bool {
    fn groups(s: &SubtopologyDescription) -> impl Iterator<Item = BTreeSet<&str>> {
        s.copartition_groups
            .iter()
            .map(|group| members(s, group).into_iter().into_set())
    }
    let mut pairs = arranged.subtopologies.iter().zip(&required.subtopologies);
    pairs.all(|(arranged, required)| {
        groups(required).all(|group| groups(arranged).any(|other| other.is_superset(&group)))
    })
}

fn group(s: &SubtopologyDescription, names: &[String]) -> CopartitionGroup {
    let indexes_in = |topics: &mut dyn Iterator<Item = &str>| -> Vec<i16> {
        let topics: Vec<&str> = topics.collect();
        let index_of = |name: &String| topics.iter().position(|topic| topic == name);
        names
            .iter()
            .filter_map(index_of)
            .filter_map(|i| i16::try_from(i).ok())
            .collect()
    };
    CopartitionGroup {
        source_topics: indexes_in(&mut s.source_topics.iter().map(String::as_str)),
        repartition_source_topics: indexes_in(&mut s.repartition_source_topics.iter().map(|topic| topic.name.as_str())),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::{
        CloseOptions, KafkaStreams,
        cluster::{
            Cluster,
            internal::{GroupRequest, HeartbeatRequest, NoopWaker, TaskLists},
            memory::MemoryCluster,
        },
        config::StreamsConfig,
        dsl::prelude::*,
        runtime::shared::topology::describe,
    };

    fn orders(build: impl FnOnce(&StreamsBuilder)) -> Vec<Vec<Vec<i16>>> {
        let builder = StreamsBuilder::like_kafka_streams();
        build(&builder);
        let topology = builder.build().unwrap();
        let description = describe(&topology, &StreamsConfig::new("app"));
        let groups = |d: &Arc<TopologyDescription>| d.subtopologies[0].copartition_groups.clone();
        let all = arrangements(&description, &topology, "app");
        let sources = |d| groups(d).into_iter().map(|group| group.source_topics).collect();
        all.iter().map(sources).collect()
    }

    fn two_joins(builder: &StreamsBuilder) {
        let table = |name: &str| builder.table::<String, String>(name);
        let both = |left: &String, right: &String| format!("{left}{right}");
        let prices = table("prices").join(&table("names"), both).to_stream();
        let orders = builder
            .stream::<String, String>("orders")
            .join(&table("addresses"), both);
        let prices = prices.map_values(|v| v.clone().unwrap_or_default());
        prices.merge(&orders).to("out");
    }

    /// Millstream 0.1 sent sorted copartition groups.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn joins_group_with_sorted_copartition_groups() {
        let cluster = MemoryCluster::new();
        for topic in ["prices", "names", "orders", "addresses", "out"] {
            cluster.create_topic(topic, 1, &[]).unwrap();
        }
        let builder = StreamsBuilder::like_kafka_streams();
        two_joins(&builder);
        let topology = builder.build().unwrap();
        let mut group = cluster.group("former", "app", Arc::new(NoopWaker)).unwrap();
        let mut beat = |member_epoch, topology| {
            group.send(GroupRequest::Heartbeat(HeartbeatRequest {
                member_id: "former".into(),
                member_epoch,
                rebalance_timeout_ms: 1_000,
                topology,
                owned: (member_epoch == 0).then(TaskLists::default),
                process_id: Some("former".into()),
                ..HeartbeatRequest::default()
            }));
            group.poll().unwrap().1.unwrap();
        };
        beat(0, Some(describe(&topology, &StreamsConfig::new("app"))));
        beat(-1, None);
        let dir = tempfile::tempdir().unwrap();
        let app = KafkaStreams::builder("app").state_dir(dir.path());
        let app = app.start_on(cluster, topology).await.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
    }

    #[test]
    fn sorted_order_follows_kafka_streams_order() {
        let found = orders(two_joins);
        // Sources: addresses, names, orders, prices.
        assert_eq!(found.last().unwrap(), &[[0, 2], [1, 3]]);
        assert!(found.len() > 1, "the orders of this topology do not differ: {found:?}");
    }

    #[test]
    fn topology_without_joins_has_one_copartition_order() {
        let found = orders(|builder| builder.stream::<String, String>("in").to("out"));
        assert_eq!(found, [Vec::<Vec<i16>>::new()]);
    }
}
