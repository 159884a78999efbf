//! `finish` in a chain of applications gives the results of a single topology, or fails.

use std::ops::Range;

use millstream::prelude::*;
use tempfile::{TempDir, tempdir};

use crate::support::{RawWriter, TIMEOUT, close, cluster_with, running_app, until, write_numbers};

type Numbers = KStream<i64, i64>;

struct Site {
    cluster: MemoryCluster,
    dir: TempDir,
}

impl Site {
    fn new() -> Self {
        Self {
            cluster: cluster_with(&["in", "first", "second", "third"], 4),
            dir: tempdir().unwrap(),
        }
    }

    /// Starts an application that writes the topic with its ID. It reads `in`, or a topic that the given application writes.
    async fn start(&self, id: &str, input: Option<(&str, &str)>, step: fn(&Numbers) -> Numbers) -> KafkaStreams {
        let builder = StreamsBuilder::exact();
        let consumed = match input {
            Some((topic, writer)) => Consumed::from(topic.to_owned()).written_by(writer),
            None => Consumed::from("in"),
        };
        step(&builder.stream(consumed)).to(id.to_owned());
        let app = KafkaStreams::builder(id).state_dir(self.dir.path().join(id));
        running_app(app, &self.cluster, builder.build().unwrap()).await
    }

    fn write(&self, numbers: Range<i64>) {
        write_numbers(&self.cluster, "in", numbers.map(|n| (n % 101, n, 1_000 + n)));
    }

    fn read(&self, topic: &str) -> Vec<i64> {
        let records = self.cluster.read::<i64, i64>(topic, I64Serde, I64Serde).unwrap();
        records.into_iter().map(|(_, n)| n).collect()
    }
}

fn drop_negative(numbers: &Numbers) -> Numbers {
    numbers.filter(|_, n| *n >= 0)
}

fn count_per_hour(numbers: &Numbers) -> Numbers {
    let windows = numbers.group_by(|_, _| 0_i64).windowed_by(TimeWindows::of(hours(1)));
    let counts = windows.emit(EmitStrategy::OnWindowClose).count().updates();
    counts.select_key(|window, _| window.key)
}

fn delay(numbers: &Numbers) -> Numbers {
    numbers.process_keyed("delay", |_: &mut i64, event, out| match event {
        KeyedEvent::Record(_) => out.timer_in("due", millis(500)),
        KeyedEvent::Timer(_) => out.emit(1),
    })
}

async fn assert_fails(app: &KafkaStreams, cause: &str) {
    let error = app.finish(seconds(2)).await.unwrap_err().to_string();
    assert!(error.contains(cause), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_finish_waits_for_the_input_of_all_earlier_applications() {
    let site = Site::new();
    site.write(0..100);
    let first = site.start("first", None, drop_negative).await;
    let second = site.start("second", Some(("first", "first")), drop_negative).await;
    let third = site.start("third", Some(("second", "second")), count_per_hour).await;
    assert_fails(&third, "second has not finished").await;
    tokio::try_join!(third.finish(TIMEOUT), second.finish(TIMEOUT), first.finish(TIMEOUT)).unwrap();
    assert_eq!(site.read("third"), [100]);

    close(first).await;
    site.write(36_000_000..36_000_200);
    assert_fails(&third, "in has changed since second finished").await;
    let first = site.start("first", None, drop_negative).await;
    tokio::try_join!(third.finish(TIMEOUT), second.finish(TIMEOUT), first.finish(TIMEOUT)).unwrap();
    assert_eq!(site.read("third"), [100, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timers_that_the_last_record_passes_fire_in_either_application() {
    for (first_step, second_step, expected) in [
        (delay as fn(&_) -> _, count_per_hour as fn(&_) -> _, vec![100]),
        (drop_negative, delay, vec![1; 100]),
    ] {
        let site = Site::new();
        site.write(0..100);
        write_numbers(&site.cluster, "in", [(7, -1, 10_000)]);
        let first = site.start("first", None, first_step).await;
        first.finish(TIMEOUT).await.unwrap();
        close(first).await;
        let second = site.start("second", Some(("first", "first")), second_step).await;
        second.finish(TIMEOUT).await.unwrap();
        assert_eq!(site.read("second"), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_finish_of_an_application_that_does_not_write_the_topic_releases_nothing() {
    let site = Site::new();
    site.write(0..100);
    for id in ["first", "second"] {
        site.start(id, None, drop_negative).await.finish(TIMEOUT).await.unwrap();
    }
    let third = site.start("third", Some(("first", "second")), count_per_hour).await;
    assert_fails(&third, "does not write the topic").await;
    assert_eq!(site.read("third"), [0; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn input_behind_an_open_transaction_is_awaited() {
    let site = Site::new();
    site.write(0..100);
    let mut open = RawWriter::in_transaction(&site.cluster, "in", TIMEOUT);
    open.send(0, None, None, Some(1_100));
    open.flush();
    site.write(100..200);
    let first = site.start("first", None, drop_negative).await;
    let second = site.start("second", Some(("first", "first")), count_per_hour).await;
    first.finish(TIMEOUT).await.unwrap();
    assert_fails(&second, "because").await;
    open.abort();
    first.finish(TIMEOUT).await.unwrap();
    second.finish(TIMEOUT).await.unwrap();
    assert_eq!(site.read("second"), [200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_withdraws_an_earlier_finish() {
    let site = Site::new();
    site.write(0..100);
    let first = site.start("first", None, drop_negative).await;
    first.finish(TIMEOUT).await.unwrap();
    close(first).await;
    let _first = site.start("first", None, drop_negative).await;
    let is_reported = || {
        let reports = (site.cluster).read::<String, String>("first-millstream-progress", StringSerde, StringSerde);
        let is_new = |(_, report): &(_, String)| report.contains("time_ms") && !report.contains("finished");
        reports.unwrap().last().is_some_and(is_new)
    };
    until("the new instance reports", is_reported).await;
    let second = site.start("second", Some(("first", "first")), count_per_hour).await;
    assert_fails(&second, "has not finished since its last start").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unrelated_topic_of_the_writer_does_not_advance_the_clock() {
    let site = Site::new();
    site.cluster.create_topics(&["other"], 4).unwrap();
    write_numbers(&site.cluster, "other", [(1, 1, 1_000_000_000)]);
    let builder = StreamsBuilder::exact();
    builder.stream::<i64, i64>("in").to("first");
    builder.stream::<i64, i64>("other").to("third");
    let app = KafkaStreams::builder("first").state_dir(site.dir.path().join("first"));
    let first = running_app(app, &site.cluster, builder.build().unwrap()).await;
    let second = site.start("second", Some(("first", "first")), count_per_hour).await;
    for numbers in [0..100, 36_000_000..36_000_200] {
        site.write(numbers);
        first.finish(TIMEOUT).await.unwrap();
        second.finish(TIMEOUT).await.unwrap();
    }
    assert_eq!(site.read("second"), [100, 200]);
}
