//! Versions in which the same result is due at different times.
use super::*;

/// Writes the minute of each window, from the aggregation itself or through `suppress`.
pub(super) fn final_minutes(grace: u64, suppresses: bool) -> Topology {
    exact(|builder| {
        let cards = builder.stream::<String, i64>("payments").group_by_key();
        let windows = cards.windowed_by(TimeWindows::of(minutes(1)).grace(minutes(grace)));
        let counts = match suppresses {
            true => windows
                .count_with("counts")
                .suppress(Suppressed::until_window_closes(BufferConfig::unbounded())),
            false => windows.emit(EmitStrategy::OnWindowClose).count_with("counts"),
        };
        let minutes = counts
            .to_stream()
            .map(|w, _| (w.key.clone(), w.window.start % HOUR / MINUTE));
        minutes.to("decisions");
    })
}

fn reminders(delay: u64) -> Topology {
    exact(|builder| {
        let payments = builder.stream::<String, i64>("payments");
        let reminders = payments.process_keyed("open", move |_: &mut i64, event, out| match event {
            KeyedEvent::Record(n) => out.timer_in(&n.to_string(), minutes(delay)),
            KeyedEvent::Timer(name) => out.emit(name.parse::<i64>().unwrap()),
        });
        reminders.to("decisions");
    })
}

fn priced(grace: u64) -> Topology {
    exact(|builder| {
        let prices = builder.table_with::<String, i64>("labels", Materialized::named("prices").versioned(days(1)));
        let (payments, joined) = (builder.stream::<String, i64>("payments"), Joined::named("priced"));
        let priced = payments.left_join_with(&prices, |_, n, _| *n, joined.grace(minutes(grace)));
        priced.to("decisions");
    })
}

/// Writes each payment that has no label within this many minutes, and 100 more for one that has.
fn unlabelled(within: u64) -> Topology {
    exact(|builder| {
        let (payments, labels) = (
            builder.stream::<String, i64>("payments"),
            builder.stream::<String, i64>("labels"),
        );
        let joiner = |n: &i64, label: Option<&i64>| n + label.map_or(0, |_| 100);
        (payments.left_join_stream(&labels, joiner, JoinWindows::of(minutes(within)).grace(minutes(0))))
            .to("decisions");
    })
}

/// Writes the last payment of each card, and -1 when that expires.
fn expiring(ttl: u64) -> Topology {
    exact(|builder| {
        let cards = builder.stream::<String, i64>("payments").group_by_key();
        let last = cards.reduce_with(|_, n| *n, Materialized::named("last").ttl(minutes(ttl)));
        last.to_stream().map_values(|n| n.unwrap_or(-1)).to("decisions");
    })
}

fn counted(windows: TimeWindows, emit: EmitStrategy) -> Topology {
    exact(|builder| {
        let windows = builder
            .stream::<String, i64>("payments")
            .group_by_key()
            .windowed_by(windows);
        let counts = windows.emit(emit).count_with("counts").to_stream();
        (counts.map(|w, _| (w.key.clone(), w.window.start % HOUR / MINUTE))).to("decisions");
    })
}

/// Two versions that have got one record for each of the first ten minutes.
pub(super) struct Minutes {
    pub(super) site: Site,
    start: i64,
    pub(super) apps: Vec<KafkaStreams>,
}

impl Minutes {
    pub(super) async fn new(old: Topology, new: Topology) -> Self {
        let (site, start) = (Site::new(2), ago(5 * HOUR));
        site.write("payments", (0..10).map(|n| ("a", n, start + n * MINUTE)));
        let apps = vec![site.up(site.v(1), old).await, site.up(site.v(2), new).await];
        Self { site, start, apps }
    }

    /// Writes `(value, minute)`.
    pub(super) async fn process(&self, records: impl IntoIterator<Item = (i64, i64)>) {
        let records = records
            .into_iter()
            .map(|(n, minute)| ("a", n, self.start + minute * MINUTE));
        self.site.write("payments", records);
        for app in &self.apps {
            settle(app).await;
        }
    }

    /// Writes the minutes from `next` to 14, makes all results due, and returns them sorted.
    pub(super) async fn results(&self, next: i64) -> Vec<i64> {
        self.process((next..15).map(|n| (n, n))).await;
        self.site.write("payments", [("z", 0, self.start + HOUR)]);
        self.process([]).await;
        let mut numbers = self.site.values("decisions", "a");
        numbers.sort_unstable();
        numbers
    }
}

#[tokio::test]
async fn unchanged_delays_give_each_result_once() {
    for topology in [|grace| final_minutes(grace, false), reminders, priced] {
        let run = Minutes::new(topology(5), topology(5)).await;
        run.site.promote("v2").await;
        assert_eq!(run.results(10).await, Vec::from_iter(0..15));
    }
}

#[tokio::test]
async fn another_grace_period_gives_each_final_result_once() {
    for (old, new) in [
        ((5, false), (0, false)),
        ((0, false), (5, false)),
        ((5, true), (1, false)),
        ((1, false), (5, true)),
    ] {
        let run = Minutes::new(final_minutes(old.0, old.1), final_minutes(new.0, new.1)).await;
        run.site.promote("v2").await;
        assert_eq!(run.results(10).await, Vec::from_iter(0..15), "{old:?} to {new:?}");
    }
}

#[tokio::test]
async fn a_rollback_within_the_longer_grace_period_gives_each_final_result_once() {
    for (old, new) in [(0, 5), (5, 0)] {
        let run = Minutes::new(final_minutes(old, false), final_minutes(new, false)).await;
        run.site.promote("v2").await;
        run.process([(10, 10), (11, 11)]).await;
        run.site.promote("v1").await;
        assert_eq!(run.results(12).await, Vec::from_iter(0..15), "{old} to {new}");
    }
}

#[tokio::test]
async fn a_shorter_grace_period_of_a_table_join_gives_each_record_one_result() {
    let run = Minutes::new(priced(5), priced(1)).await;
    // Both versions release the first at once, and only the new one the second.
    run.process([(15, 2), (16, 6)]).await;
    run.site.promote("v2").await;
    assert_eq!(run.results(10).await, Vec::from_iter(0..17));
}

#[tokio::test]
async fn a_longer_hold_of_a_join_gives_each_record_one_result_even_if_it_is_late() {
    for topology in [priced, unlabelled] {
        let run = Minutes::new(topology(1), topology(5)).await;
        run.process([(15, 6)]).await;
        run.site.promote("v2").await;
        // The old version has released this time, and the new one has not.
        run.process([(16, 6)]).await;
        assert_eq!(run.results(10).await, Vec::from_iter(0..17));
    }
}

#[tokio::test]
async fn a_shorter_join_window_gives_each_unmatched_record_one_result() {
    let run = Minutes::new(unlabelled(5), unlabelled(1)).await;
    run.process([(15, 2), (16, 6)]).await;
    run.site.promote("v2").await;
    assert_eq!(run.results(10).await, Vec::from_iter(0..17));
}

/// The old version holds the payment as unmatched, and the new one has matched it before the switch.
#[tokio::test]
async fn a_longer_join_window_writes_the_matches_of_records_that_were_still_held() {
    let run = Minutes::new(unlabelled(1), unlabelled(5)).await;
    run.site.write("labels", [("b", 0, run.start + 10 * MINUTE)]);
    run.site.write("payments", [("b", 7, run.start + 13 * MINUTE)]);
    run.process([]).await;
    run.site.promote("v2").await;
    run.results(14).await;
    assert_eq!(run.site.values("decisions", "b"), [107]);
}

#[tokio::test]
async fn another_ttl_expires_each_row_once_and_never_after_its_update() {
    for (old, new) in [(5, 1), (1, 5)] {
        let run = Minutes::new(expiring(old), expiring(new)).await;
        for (card, minute) in [("b", 10), ("c", 10), ("c", 12)] {
            run.site
                .write("payments", [(card, minute, run.start + minute * MINUTE)]);
            run.process([]).await;
        }
        run.site.promote("v2").await;
        run.site.write("payments", [("d", 10, run.start + 10 * MINUTE)]);
        run.results(13).await;
        assert_eq!(run.site.values("decisions", "b"), [10, -1], "{old} to {new}");
        let renewed: &[i64] = if old == 5 { &[10, 12, -1] } else { &[10, -1, 12, -1] };
        assert_eq!(run.site.values("decisions", "c"), renewed);
        assert_eq!(
            run.site.values("decisions", "d"),
            [0; 0],
            "one of the versions takes it for expired"
        );
    }
}

#[tokio::test]
async fn another_emit_strategy_gives_each_open_window_its_result() {
    use EmitStrategy::{OnWindowClose, OnWindowUpdate};
    let windows = || TimeWindows::of(minutes(1)).grace(minutes(3));
    // After the updates of the old version, the four open windows get their final results too.
    for (old, new, finals) in [
        (OnWindowClose, OnWindowUpdate, 0..0),
        (OnWindowUpdate, OnWindowClose, 6..10),
    ] {
        let run = Minutes::new(counted(windows(), old), counted(windows(), new)).await;
        run.site.promote("v2").await;
        let mut expected = Vec::from_iter((0..15).chain(finals));
        expected.sort_unstable();
        assert_eq!(run.results(10).await, expected);
    }
}

#[tokio::test]
async fn delays_that_cannot_be_matched_need_consent() {
    let hopping = |emit| {
        counted(
            TimeWindows::of(minutes(4)).advance_by(minutes(1)).grace(minutes(1)),
            emit,
        )
    };
    for (old, new, reason) in [
        (reminders(5), reminders(1), "4 timers are pending only in v1"),
        (reminders(1), reminders(5), "and 4 only in v2"),
        (
            hopping(EmitStrategy::OnWindowClose),
            hopping(EmitStrategy::OnWindowUpdate),
            "for up to 300000 ms in v1 and 0 ms in v2",
        ),
    ] {
        let run = Minutes::new(old, new).await;
        let rejection = run.site.try_promote(Promotion::of("v2")).await.unwrap_err();
        for part in ["decisions is in doubt", reason, "--accept-doubt"] {
            assert_says(&rejection, part);
        }
        let promoted = run.site.try_promote(Promotion::of("v2").accept_doubt()).await.unwrap();
        assert_says(&promoted.caveats[0], reason);
        assert!(promoted.in_doubt.unwrap().contains(&(run.start + 13 * MINUTE)));
    }
}

#[tokio::test]
async fn a_rejection_at_the_drain_leaves_the_old_version_exact() {
    let run = Minutes::new(reminders(5), reminders(1)).await;
    run.site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_eq!(run.results(10).await, Vec::from_iter(0..15));
}

#[tokio::test]
async fn another_event_time_needs_consent() {
    let counting = |source: Consumed<String, i64>| {
        exact(|builder| {
            let windows = builder
                .stream(source)
                .group_by_key()
                .windowed_by(TimeWindows::of(minutes(1)).grace(minutes(1)));
            unwindowed(&windows.count_with("counts")).to("decisions");
        })
    };
    let by_value = Consumed::topic("payments").event_time(|time: &i64| *time);
    let run = Minutes::new(counting(Consumed::topic("payments")), counting(by_value)).await;
    let rejection = run.site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "different event times for payments");
}

async fn assert_in_doubt(old: Topology, new: Topology, cause: &str) {
    let run = Minutes::new(old, new).await;
    assert_says(&run.site.try_promote(Promotion::of("v2")).await.unwrap_err(), cause);
}

#[tokio::test]
async fn two_branches_that_swap_their_grace_periods_are_in_doubt() {
    let branches = |graces: [u64; 2]| {
        exact(|builder| {
            let payments = builder.stream::<String, i64>("payments");
            for (card, grace) in ["a", "b"].into_iter().zip(graces) {
                let windows = TimeWindows::of(minutes(1)).grace(minutes(grace));
                let own = payments
                    .filter(move |key, _| key == card)
                    .group_by_key()
                    .windowed_by(windows);
                let counts = own.emit(EmitStrategy::OnWindowClose).count_with(card).to_stream();
                counts.map(|w, n| (w.key.clone(), n.unwrap_or(0))).to("decisions");
            }
        })
    };
    assert_in_doubt(branches([5, 0]), branches([0, 5]), "decisions is in doubt").await;
}

#[tokio::test]
async fn the_late_records_of_another_grace_period_are_in_doubt() {
    let with_late = |grace| {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            let windows = cards.windowed_by(TimeWindows::of(minutes(1)).grace(minutes(grace)));
            windows.late("too-late").to("decisions2");
            drop(windows.emit(EmitStrategy::OnWindowClose).count_with("counts"));
        })
    };
    assert_in_doubt(with_late(0), with_late(5), "decisions2 is in doubt").await;
    Minutes::new(with_late(5), with_late(5)).await.site.promote("v2").await;
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn days_of_another_time_zone_are_in_doubt() {
    let daily = |zone| {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            let days = cards.windowed_by(CalendarWindows::days(zone).grace(minutes(0)));
            let counts = days.emit(EmitStrategy::OnWindowClose).count_with("counts").to_stream();
            counts.map(|w, n| (w.key.clone(), n.unwrap_or(0))).to("decisions");
        })
    };
    assert_in_doubt(daily("UTC"), daily("Europe/London"), "decisions is in doubt").await;
}

#[tokio::test]
async fn timers_of_only_the_new_version_and_timers_with_other_due_times_are_reported() {
    let copy = exact(|builder| builder.stream::<String, i64>("payments").to("decisions"));
    assert_in_doubt(copy, reminders(5), "5 only in v2").await;
    assert_in_doubt(reminders(20), reminders(30), "10 have different due times").await;
}

#[tokio::test]
async fn a_version_with_updates_passes_on_which_final_results_were_written() {
    let windows = |grace| TimeWindows::of(minutes(1)).grace(minutes(grace));
    let finals = |grace| counted(windows(grace), EmitStrategy::OnWindowClose);
    let run = Minutes::new(finals(0), counted(windows(5), EmitStrategy::OnWindowUpdate)).await;
    run.site.promote("v2").await;
    let third = run.site.up(run.site.v(3), finals(5)).await;
    run.site.promote("v3").await;
    third.finish(TIMEOUT).await.unwrap();
    // The last window has had an update, too.
    assert_eq!(run.site.values("decisions", "a"), Vec::from_iter((0..10).chain([9])));
}
