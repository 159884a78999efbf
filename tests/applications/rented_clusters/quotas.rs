//! A quota delays the clients of one instance. A blocked stream thread stands for the delay.

mod extended {
    use std::time::Instant;

    use crate::rented_clusters::*;

    fn gated_totals(gate: &Gate) -> Topology {
        let gate = gate.clone();
        exact(|builder| {
            let cents = builder.stream::<String, i64>("in").peek(move |_, _| gate.pass());
            let totals = cents.group_by_key().reduce_with(|sum, cents| sum + cents, "totals");
            totals.to_stream().to("out");
        })
    }

    /// Imposes one delay of two seconds after another, and then opens the gate.
    async fn delay(throttling: &Throttling, closed: RwLockWriteGuard<'_, ()>, count: usize) {
        for _ in 0..count {
            throttling.record("its produce quota", Instant::now(), seconds(2));
            tokio::time::sleep(seconds(2)).await;
        }
        drop(closed);
    }

    #[tokio::test]
    async fn throttled_time_does_not_count_in_until_caught_up() {
        let (site, gate) = (Site::new(FREE, &["in", "out"]), Gate::default());
        let app = site.up(site.app("v1"), gated_totals(&gate)).await.unwrap();
        let closed = gate.catch(|| site.write("in", &[("a", 1, ago(0))])).await;
        let (caught_up, ()) = tokio::join!(app.until_caught_up(seconds(4)), delay(&site.throttling, closed, 3));
        caught_up.unwrap();
    }

    #[tokio::test]
    async fn a_promotion_waits_for_a_live_version_that_is_throttled() {
        let (mut site, gate) = (Site::new(FREE, &["in", "out"]), Gate::default());
        site.write("in", &[("a", 100, ago(HOUR))]);
        let live = site.app("v1").journal(days(35)).transaction_timeout(seconds(60));
        let _old = site.up(live, gated_totals(&gate)).await.unwrap();
        let throttling = std::mem::take(&mut site.throttling);
        let follower = site.app("v2").journal(days(35)).follow("v1");
        let new = site.up(follower, totals()).await.unwrap();
        let closed = gate.catch(|| site.write("in", &[("a", 1, ago(0))])).await;
        tokio::join!(site.promote("v2"), delay(&throttling, closed, 6))
            .0
            .unwrap();
        stop(new).await.unwrap();
        assert_eq!(site.values("out"), [100, 101]);
    }
}
