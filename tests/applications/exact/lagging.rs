//! A partition that is behind, or a producer with a fast clock, makes no record late.
use millstream::prelude::*;
use tokio::time::sleep;

use crate::support::site::*;

fn environment(partitions: i32) -> TestEnv {
    let mut env = TestEnv::new(&["in", "other", "middle", "out"], partitions);
    env.deadline += minutes(2);
    env
}

fn input(builder: &StreamsBuilder, topic: &str) -> KStream<String, i64> {
    builder.stream(topic)
}

fn both(builder: &StreamsBuilder) -> KStream<String, i64> {
    input(builder, "in").merge(&input(builder, "other"))
}

async fn start(env: &TestEnv, id: &str, define: impl FnOnce(&StreamsBuilder)) -> KafkaStreams {
    let builder = StreamsBuilder::exact();
    define(&builder);
    let app = KafkaStreams::builder(id).state_dir(env.dir.path());
    let app = env.start(app, builder.build().unwrap()).await;
    app.until_running(env.time_left()).await.unwrap();
    app
}

fn final_counts(stream: &KStream<String, i64>) {
    let windows = stream
        .group_by(|_, _| 0_i64)
        .windowed_by(TimeWindows::of(seconds(1)).grace(seconds(0)));
    let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
    counts.map(|_, count| ("all".to_owned(), count.unwrap_or(0))).to("out");
}

/// Closes all windows of `final_counts`, and returns the number of records in them.
async fn counted(env: &TestEnv, app: &KafkaStreams) -> i64 {
    app.finish(env.time_left()).await.unwrap();
    env.values("out", "all").iter().sum()
}

#[tokio::test]
async fn a_second_application_counts_all_while_the_first_catches_up() {
    let (env, first) = (environment(3), ago(2 * HOUR));
    let key = |n: i64| format!("card-{}", if n % 5 == 0 { n } else { 0 });
    env.write("in", (0..4_000).map(|n| (key(n), n, first + 450 * n)));
    let score = |n: &i64| {
        std::thread::sleep(millis(1));
        *n
    };
    let counter = start(&env, "second", |b| final_counts(&input(b, "middle"))).await;
    let scorer = start(&env, "first", |b| input(b, "in").map_values(score).to("middle")).await;
    scorer.until_caught_up(env.time_left()).await.unwrap();
    assert_eq!(counted(&env, &counter).await, 4_000);
}

#[tokio::test]
async fn a_mirror_that_catches_up_loses_nothing_across_a_restart() {
    let (env, first) = (environment(1), ago(2 * HOUR));
    let mut app = start(&env, "regions", |b| final_counts(&both(b))).await;
    let mirror = async {
        for n in 0..240 {
            env.write("other", [("b", n, first + 15_000 * n)]);
            if n == 0 {
                env.write("in", (0..60).map(|n| ("a", n, first + MINUTE * n)));
            }
            sleep(millis(25)).await;
        }
    };
    let restart = async {
        sleep(seconds(2)).await;
        env.close(app).await.unwrap();
        start(&env, "regions", |b| final_counts(&both(b))).await
    };
    ((), app) = tokio::join!(mirror, restart);
    assert_eq!(counted(&env, &app).await, 300);
}

/// Writes a record to `other` every 25 ms, until one in `in` has reached the output.
async fn waits_only_briefly_for(env: &TestEnv, time_of: impl Fn(i64) -> i64) {
    let (marker, mut n) = (now_ms(), 0);
    env.write("in", [("a", marker, marker)]);
    let has_arrived = || {
        n += 1;
        env.write("other", [("b", n, time_of(n))]);
        env.values("out", "a").contains(&marker)
    };
    env.until("the record has passed", has_arrived).await;
}

#[tokio::test]
async fn old_records_do_not_hold_the_clock() {
    let (env, created) = (environment(1), ago(DAY));
    let app = start(&env, "shop", |b| both(b).to("out")).await;
    waits_only_briefly_for(&env, |n| created - n % 7).await;
    // The clock has passed the partition, which then keeps its distance. A restart does not forget that.
    waits_only_briefly_for(&env, |_| ago(3 * HOUR)).await;
    env.close(app).await.unwrap();
    let app = start(&env, "shop", |b| both(b).to("out")).await;
    waits_only_briefly_for(&env, |_| ago(3 * HOUR)).await;
    assert!(app.metrics().records_out_of_order > 0);
}

#[tokio::test]
async fn timestamps_in_seconds_do_not_hold_the_clock() {
    let env = environment(1);
    let _app = start(&env, "shop", |b| both(b).to("out")).await;
    waits_only_briefly_for(&env, |n| ago(DAY) / 1_000 + n).await;
}

#[tokio::test]
async fn a_source_that_is_steadily_behind_recovers_from_a_pause() {
    let env = environment(1);
    let app = start(&env, "shop", |b| both(b).to("out")).await;
    let write_for = async |steps, is_paused: bool| {
        for n in 0..steps {
            env.write("in", [("a", n, now_ms())]);
            env.write("other", (!is_paused).then_some(("b", n, now_ms() - 3_000)));
            sleep(millis(50)).await;
        }
        app.metrics().records_out_of_order
    };
    write_for(20, false).await;
    write_for(50, true).await;
    let late = write_for(80, false).await;
    assert!(late > 0);
    assert_eq!(write_for(40, false).await, late);
}

#[tokio::test]
async fn a_table_row_from_a_fast_clock_makes_no_payment_late() {
    let env = environment(3);
    let enrich = |builder: &StreamsBuilder| {
        let shops = builder.table::<String, i64>("other");
        final_counts(&input(builder, "in").left_join(&shops, |cents, _| *cents));
    };
    let app = start(&env, "sales", enrich).await;
    env.write("other", [("unrelated", 0, now_ms() + 50_000)]);
    sleep(seconds(3)).await;
    // No record has reached the time of these, although the wall clock has.
    env.write("in", (0..20).map(|n| (n.to_string(), n, now_ms() - 10_000)));
    assert_eq!(counted(&env, &app).await, 20);
}

#[tokio::test]
async fn an_order_from_a_fast_clock_fires_no_other_timer() {
    const ORDERED: i64 = 0;
    let env = environment(3);
    let cancel_unpaid = |builder: &StreamsBuilder| {
        let commands = both(builder).process_keyed("orders", |_: &mut i64, event, out| match event {
            KeyedEvent::Record(&ORDERED) => out.timer_in("unpaid", seconds(30)),
            KeyedEvent::Record(cents) => {
                out.cancel_timer("unpaid");
                out.emit(*cents);
            }
            KeyedEvent::Timer(_) => out.emit(-1),
        });
        commands.to("out");
    };
    let app = start(&env, "orders", cancel_unpaid).await;
    env.write("in", [("ann", ORDERED, now_ms()), ("bob", ORDERED, now_ms() + 50_000)]);
    sleep(seconds(3)).await;
    env.write("other", [("ann", 99, now_ms())]);
    app.finish(env.time_left()).await.unwrap();
    assert_eq!(env.read("out"), [("ann".to_owned(), 99)]);
}
