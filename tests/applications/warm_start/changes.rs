//! Deployments that add, change or remove a warm start. A warm start loads *history* from an input such as a file.
//! The *cut-over* is the event time at which the source topic takes over from the history.

use millstream::{
    TopologyChanges,
    internal::dsl::manifest::{Manifest, compare},
};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn history_cannot_be_added_after_input_was_processed() {
    let env = TestEnv::new();
    env.write("payments", env.payments(0..10));
    close(env.run(env.app("a"), counting(None)).await).await;
    let app = || env.app("a").history("payments", rows(env.payments(-10..0)));
    let (topology, kind) = (counting(Some(env.cut_over)), ErrorKind::TopologyChanged);
    env.assert_fails(app(), topology.clone(), kind, "Remedy: use a new application ID")
        .await;
    assert!(!env.cluster.topics().contains(&HISTORY.to_owned()));
    let forced = app().topology_changes(TopologyChanges::Always);
    env.assert_fails(forced, topology, kind, "has already processed input")
        .await;

    close(env.run(env.app("a"), counting(None)).await).await;
    env.assert_counted(0..10);
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_over_cannot_change_but_can_be_removed_in_a_rolling_deployment() {
    for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
        let env = TestEnv::new();
        let app = |instance| env.app(instance).group_protocol(protocol);
        env.write("payments", env.payments(-10..10));
        let old = app("a").history("payments", rows(env.payments(-100..0)));
        let old = env.run(old, counting(Some(env.cut_over))).await;
        let moved = counting(Some(env.cut_over - 5));
        env.assert_fails(app("b"), moved, ErrorKind::TopologyChanged, "Remedy: keep the value")
            .await;

        let new = env.run(app("b"), counting(None)).await;
        close(old).await;
        env.write("payments", env.payments(10..20));
        new.until_caught_up(TIMEOUT).await.unwrap();
        // Roll back, then remove the history again.
        close(new).await;
        close(env.run(app("a"), counting(Some(env.cut_over))).await).await;
        delete_topic(&env.cluster, HISTORY);
        delete_topic(&env.cluster, "fraud-millstream-positions");
        env.write("payments", env.payments(20..30));
        close(env.run(app("b"), counting(None)).await).await;
        env.assert_counted(-100..30);
        assert_eq!(env.values("alerts"), Vec::from_iter(0..30));
    }
}

#[test]
fn manifest_rejects_adding_or_changing_a_cut_over_but_allows_removing_it() {
    let manifest = |cut_over| Manifest::decode(counting(cut_over).manifest().as_bytes()).unwrap();
    let verdicts = |old, new| {
        let changes = compare(&manifest(old), &manifest(new));
        Vec::from_iter(changes.iter().map(|change| change.verdict.name()))
    };
    assert!(verdicts(Some(5), Some(5)).is_empty());
    assert_eq!(verdicts(None, Some(5)), ["rejected"]);
    assert_eq!(verdicts(Some(5), Some(6)), ["rejected"]);
    assert_eq!(verdicts(Some(5), None), ["compatible"]);
}
