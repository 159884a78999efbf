//! An exact topology that writes to its own input keeps its other checks and its clock.
use millstream::prelude::*;

use super::{
    backlog::{Input, cluster, count, on_cluster, on_driver, read, record, write},
    implied::exact,
    own_results::{decide, orders},
};
use crate::support::site::MINUTE;

#[tokio::test(flavor = "multi_thread")]
async fn accepting_a_cycle_does_not_accept_a_race() {
    let topology = exact(|b| {
        b.accept(Risk::Feedback);
        decide(b).to("in");
    });
    assert_eq!(count(&on_cluster(&topology, &orders(), "in").await, "accepted"), 300);
    assert!(topology.warnings().is_empty());
}

#[test]
fn a_race_that_no_topic_can_remove_is_rejected_beside_a_cycle() {
    let managers = |risks: &[Risk], is_copied: bool| {
        let builder = StreamsBuilder::exact();
        risks.iter().for_each(|risk| builder.accept(*risk));
        let staff = builder.table::<String, String>("in");
        let reports = staff
            .to_stream()
            .filter_map(|name, manager| Some((manager.clone()?, name.clone())));
        let staff = match is_copied {
            true => staff.to_stream().repartition().to_table_opt(),
            false => staff,
        };
        reports.join(&staff, |name, _| name.clone()).to("in");
        builder.build().map_err(|error| error.to_string())
    };
    let error = managers(&[Risk::Feedback], false).unwrap_err();
    let parts = ["meet in the store", "cycles.rs", "builder.accept(Risk::Race);"];
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    assert!(managers(&[Risk::Race], false).unwrap_err().contains("Risk::Feedback"));
    managers(&[Risk::Feedback, Risk::Race], false).unwrap();
    managers(&[Risk::Feedback], true).unwrap();
}

fn expired(cases: &KStream<String, String>) -> KStream<String, String> {
    let opened = cases.filter(|_, event| event == "opened");
    opened.process_keyed("open", |_: &mut bool, event, out| match event {
        KeyedEvent::Record(_) => out.timer_in("expire", hours(1)),
        KeyedEvent::Timer(_) => out.emit("expired".to_owned()),
    })
}

fn cases() -> Input {
    (0..30).map(|n| record("in", n, "opened", n)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_fire_in_every_partition_if_the_output_is_the_input_topic() {
    let topology = exact(|b| {
        b.accept(Risk::Feedback);
        expired(&b.stream("in")).to("in");
    });
    let input = [cases(), vec![record("in", "last", "opened", 120 * MINUTE)]].concat();
    assert_eq!(count(&on_cluster(&topology, &input, "in").await, "expired"), 30);
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_fire_without_input_if_the_output_is_the_input_topic() {
    let topology = exact(|b| {
        b.accept(Risk::Feedback);
        b.event_time(EventTime::default().max_delay(millis(50)).close_when_idle(millis(200)));
        expired(&b.stream("in")).to("in");
    });
    let env = cluster();
    write(&env, &cases());
    let app = env.start(env.app(), topology).await;
    env.until("all cases expire", || count(&read(&env, "in"), "expired") == 30)
        .await;
    env.close(app).await.unwrap();
}

#[test]
fn the_risk_of_a_cycle_says_what_is_lost() {
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::default().close_when_idle(minutes(1)));
    expired(&builder.stream("in")).to("in");
    let error = builder.build().unwrap_err();
    let [violation] = &error.violations[..] else {
        panic!("{error}")
    };
    assert!(
        violation.message.contains("the clock does not wait for those records"),
        "{error}"
    );
}

/// With the shared clock, the windows would close before the first task has filled `checks`.
#[tokio::test(flavor = "multi_thread")]
async fn windows_after_a_further_topic_of_a_cycle_wait_for_its_records() {
    let topology = exact(|b| {
        b.accept(Risk::Feedback);
        b.event_time(EventTime::default().max_delay(millis(1)));
        b.stream::<String, String>("in")
            .filter(|_, event| event == "opened")
            .to("checks");
        let windows = b
            .stream::<String, String>("checks")
            .group_by_key()
            .windowed_by(TimeWindows::of(minutes(1)).grace(seconds(0)));
        let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
        counts
            .map(|window, _| (window.key.clone(), "counted".to_owned()))
            .to("in");
    });
    let input = (0..200).map(|n| record("in", "case", "opened", n * MINUTE)).collect();
    assert_eq!(count(&on_cluster(&topology, &input, "in").await, "counted"), 199);
}

/// Writes `counted` to the input topic when a window of two hours closes.
fn count_into_input(builder: &StreamsBuilder) -> KStream<String, String> {
    builder.accept(Risk::Feedback);
    let input = builder.stream::<String, String>("in");
    let opened = input.filter(|_, event| event == "opened").group_by_key();
    let windows = opened.windowed_by(TimeWindows::of(hours(2)).grace(seconds(0)));
    let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
    counts
        .map(|window, _| (window.key.clone(), "counted".to_owned()))
        .to("in");
    input
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hold_of_a_cycle_does_not_delay_a_timer_beside_it() {
    let topology = exact(|b| expired(&count_into_input(b)).to("out"));
    let input = (0..5)
        .map(|n| record("in", "case", "opened", n * 90 * MINUTE))
        .collect();
    assert_eq!(count(&on_driver(&topology, &input), "expired"), 4);
    assert_eq!(count(&on_cluster(&topology, &input, "out").await, "expired"), 4);
}

#[test]
fn a_window_beside_a_cycle_waits_for_its_held_records() {
    let topology = exact(|b| {
        let counted = count_into_input(b).filter(|_, event| event == "counted").group_by_key();
        let windows = counted.windowed_by(TimeWindows::of(minutes(1)).grace(seconds(0)));
        let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
        counts
            .map(|window, _| (window.key.clone(), "seen".to_owned()))
            .to("out");
    });
    let ticks = (1..400).map(|n| record("in", "case", "tick", n * MINUTE));
    let input = [record("in", "case", "opened", 0)].into_iter().chain(ticks).collect();
    assert_eq!(count(&on_driver(&topology, &input), "seen"), 1);
}

struct Forward;

impl FixedKeyProcessor<String, String, String> for Forward {
    fn process(
        &mut self,
        cx: &FixedKeyContext<'_, '_, String, String>,
        record: FixedKeyRecord<'_, String, String>,
    ) -> Result<(), BoxError> {
        Ok(cx.forward(record)?)
    }
}

#[test]
fn a_processor_without_a_declared_hold_does_not_make_held_results_late() {
    let topology = exact(|b| {
        let count = |stream: KStream<String, String>, size, strategy| {
            let windows = stream
                .group_by_key()
                .windowed_by(TimeWindows::of(size).grace(seconds(0)));
            let counts = windows.emit(strategy).count().to_stream();
            counts.map(|window, _| (window.key.clone(), "counted".to_owned()))
        };
        let held = count(b.stream("in"), seconds(10), EmitStrategy::OnWindowClose);
        let direct = b.stream::<String, String>("other").process_values(|| Forward);
        count(held.merge(&direct), seconds(1), EmitStrategy::OnWindowUpdate).to("out");
    });
    let input = [("in", 1_000), ("other", 9_000), ("in", 11_000)].map(|(topic, at)| record(topic, "k", "", at));
    assert_eq!(count(&on_driver(&topology, &input.to_vec()), "counted"), 2);
}
