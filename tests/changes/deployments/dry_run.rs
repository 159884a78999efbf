//! A dry run reports what a start would do, and writes nothing.
use millstream::{DeploymentPlan, ErrorKind, prelude::*};

use super::{PROTOCOLS, site::*, windowed};

impl TestEnv {
    async fn dry_run(&self, protocol: GroupProtocol, topology: Topology, parts: &[&str]) -> DeploymentPlan {
        let (before, app) = (self.cluster_snapshot(), self.app().group_protocol(protocol));
        let plan = app.dry_run_on(self.cluster.clone(), topology).await.unwrap();
        assert_eq!(self.cluster_snapshot(), before);
        for part in parts {
            assert!(plan.to_string().contains(part), "no `{part}` in: {plan}");
        }
        plan
    }
}

/// Has two windowed counts with these sizes in minutes, and a count for all time. `is_extended` adds two stores.
fn shop(sizes: [u64; 2], is_extended: bool) -> Topology {
    topology(|builder| {
        let clicks = builder.stream::<String, i64>("in").group_by_key();
        for (name, size) in ["short", "long"].into_iter().zip(sizes) {
            let _ = clicks.windowed_by(TimeWindows::of(minutes(size))).count_with(name);
        }
        let totals = clicks.count_with("totals");
        if is_extended {
            let _ = clicks.count_with("fresh");
            let all = totals.group_by_with(|_, n| ("all".to_owned(), *n), Grouped::named("all"));
            all.count_with("users").to_stream().to("out");
        }
    })
}

async fn deployed(protocol: GroupProtocol) -> TestEnv {
    let env = TestEnv::new(&["in", "out"], 3);
    env.write("in", [("ann", 1, ago(HOUR)), ("bob", 1, ago(HOUR))]);
    env.run_with_protocol(protocol, shop([1, 60], false)).await;
    env
}

#[tokio::test]
async fn the_plan_of_a_first_start_lists_exactly_the_topics_that_it_creates() {
    for protocol in PROTOCOLS {
        let env = TestEnv::new(&["in", "out"], 3);
        let parts = [
            "can start.",
            "shop-all-repartition: 3 partitions",
            "totals: starts empty",
        ];
        let plan = env.dry_run(protocol, shop([1, 60], true), &parts).await.to_string();
        assert_eq!(env.dir.path().read_dir().unwrap().count(), 0);
        env.run_with_protocol(protocol, shop([1, 60], true)).await;
        let section = plan.split("\n\n").find(|text| text.starts_with("Topics")).unwrap();
        let listed = section
            .lines()
            .filter_map(|line| line.strip_prefix("- ")?.split(':').next());
        assert_eq!(Vec::from_iter(listed), env.cluster.topics()[2..]);
    }
}

#[tokio::test]
async fn stores_are_kept_or_migrated_or_start_empty() {
    for protocol in PROTOCOLS {
        let env = deployed(protocol).await;
        let parts = [
            "totals: kept",
            "users: migrated",
            "fresh: starts empty",
            "record manifest 2",
        ];
        let plan = env.dry_run(protocol, shop([1, 60], true), &parts).await;
        assert!(plan.rejections().is_empty() && !plan.requires_stop(), "{plan}");
        env.run_with_protocol(protocol, shop([1, 60], true)).await;
        assert_eq!(env.values("out", "all").last(), Some(&2));
    }
}

#[tokio::test]
async fn all_reasons_for_a_rejection_are_reported_together() {
    for protocol in PROTOCOLS {
        let env = deployed(protocol).await;
        env.cluster.add_partitions("in", 4).unwrap();
        let parts = ["is rejected", "short was 60000 ms", "long was 3600000 ms", "asks for 4"];
        let plan = env.dry_run(protocol, shop([2, 120], false), &parts).await;
        let kinds = Vec::from_iter(plan.rejections().iter().map(millstream::Error::kind));
        assert_eq!(
            kinds,
            [
                ErrorKind::TopologyChanged,
                ErrorKind::TopologyChanged,
                ErrorKind::PartitionsAdded
            ]
        );
        env.assert_rejected(protocol, shop([2, 120], false), &parts).await;
    }
}

#[tokio::test]
async fn a_running_application_is_inspected_without_waiting_for_it() {
    for protocol in PROTOCOLS {
        let env = deployed(protocol).await;
        let app = || env.app().group_protocol(protocol);
        let running = env.start(app(), shop([1, 60], false)).await;
        running.until_running(env.time_left()).await.unwrap();
        for (size, is_extended, expected) in [(1, false, (0, false)), (1, true, (0, true)), (2, false, (1, true))] {
            let plan = app().dry_run_on(env.cluster.clone(), shop([size, 60], is_extended));
            let plan = plan.await.unwrap();
            assert_eq!((plan.rejections().len(), plan.requires_stop()), expected, "{plan}");
        }
        env.close(running).await.unwrap();
    }
}

#[tokio::test]
async fn lost_offsets_are_a_rejection() {
    let env = TestEnv::new(&["in", "out"], 1);
    env.write("in", [("ann", 1, ago(HOUR))]);
    env.run(windowed("clicks", 1, 0)).await.unwrap();
    env.cluster.delete_group("shop").unwrap();
    let plan = env.dry_run(GroupProtocol::Streams, windowed("clicks", 1, 0), &[]).await;
    assert_eq!(plan.rejections()[0].kind(), ErrorKind::OffsetsLost);
}
