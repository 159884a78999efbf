//! A deployment in place and `finish` close windows at other times than the declared delays say.
use super::{
    delays::{Minutes, final_minutes},
    *,
};
use crate::support::close;

async fn with_graces(old: u64, new: u64) -> Minutes {
    Minutes::new(final_minutes(old, false), final_minutes(new, false)).await
}

#[tokio::test]
async fn a_redeployed_grace_period_is_in_doubt_until_event_time_has_passed_it() {
    // The follower has withheld windows that are open in the live version, or the live version has written those of the follower.
    for (graces, redeployed) in [((5, 0), 1), ((0, 5), 0)] {
        let mut run = with_graces(graces.0, graces.1).await;
        close(run.apps.remove(redeployed)).await;
        let app = run.site.v(redeployed as u32 + 1);
        run.apps.push(run.site.up(app, final_minutes(5, false)).await);
        let rejection = run.site.try_promote(Promotion::of("v2")).await.unwrap_err();
        assert_says(&rejection, "a deployment has changed its delay");
        run.process((10..23).map(|n| (n, n))).await;
        run.site.promote("v2").await;
        assert_eq!(run.results(23).await, Vec::from_iter(0..23));
    }
}

#[tokio::test]
async fn a_grace_period_cannot_change_while_the_results_of_the_previous_version_are_withheld() {
    let Minutes { site, mut apps, .. } = with_graces(0, 5).await;
    site.promote("v2").await;
    close(apps.remove(1)).await;
    for grace in [0, 6] {
        let rejection = site.rejection(site.v(2), final_minutes(grace, false)).await;
        assert_says(
            &rejection,
            "the delay of decisions cannot change before event time has passed",
        );
    }
    let new = site.up(site.v(2), final_minutes(5, false)).await;
    new.finish(TIMEOUT).await.unwrap();
    assert_eq!(site.values("decisions", "a"), Vec::from_iter(0..10));
}

#[tokio::test]
async fn windows_that_only_one_version_has_finished_are_in_doubt() {
    for (finished, id) in ["v1", "v2"].into_iter().enumerate() {
        let run = with_graces(5, 5).await;
        run.apps[finished].finish(TIMEOUT).await.unwrap();
        let rejection = run.site.try_promote(Promotion::of("v2")).await.unwrap_err();
        assert_says(&rejection, &format!("finish() has closed windows in {id}"));
    }
}

#[tokio::test]
async fn the_doubt_about_a_follower_lasts_while_the_live_version_holds_its_windows() {
    let run = with_graces(10, 5).await;
    run.apps[1].finish(TIMEOUT).await.unwrap();
    run.process((10..20).map(|n| (n, n))).await;
    let rejection = run.site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "finish() has closed windows in v2");
    run.process((20..30).map(|n| (n, n))).await;
    run.site.promote("v2").await;
    assert_eq!(run.results(30).await, Vec::from_iter(0..30));
}

#[tokio::test]
async fn a_follower_that_gains_an_output_and_its_store_in_place_is_not_exact() {
    let copy = exact(|builder| builder.stream::<String, i64>("payments").to("decisions2"));
    let mut run = Minutes::new(final_minutes(5, false), copy).await;
    close(run.apps.remove(1)).await;
    let _new = run.site.up(run.site.v(2), final_minutes(0, false)).await;
    let rejection = run.site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "decisions is in doubt: a deployment");
    assert_says(&rejection, "decisions is incomplete: a deployment has added a store");
}

#[tokio::test]
async fn an_output_that_returns_with_a_longer_delay_is_in_doubt_until_its_written_windows_have_closed() {
    for is_in_place in [false, true] {
        let copy = || exact(|builder| builder.stream::<String, i64>("payments").to("decisions2"));
        let mut run = Minutes::new(final_minutes(0, false), copy()).await;
        let live = if is_in_place {
            close(run.apps.remove(0)).await;
            let app = run.site.v(1).topology_changes(millstream::TopologyChanges::Always);
            run.apps.push(run.site.up(app, copy()).await);
            "v1"
        } else {
            run.site.promote("v2").await;
            "v2"
        };
        let third = run.site.follower("v3", live);
        run.apps.push(run.site.up(third, final_minutes(5, false)).await);
        let rejection = run.site.try_promote(Promotion::of("v3")).await.unwrap_err();
        assert_says(&rejection, "decisions is in doubt: an earlier version has written it");
        run.process((10..16).map(|n| (n, n))).await;
        run.site.promote("v3").await;
        let results = run.results(16).await;
        assert!(results.is_sorted_by(|a, b| a < b), "{results:?}");
    }
}
