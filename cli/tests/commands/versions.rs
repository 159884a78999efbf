//! Tests of the commands for the versions of a service: `fraud`, and its follower `fraud-2`.
use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
};

use millstream::{
    cluster::{Cluster, Isolation},
    prelude::*,
    versions::Correction,
};
use millstream_cli::Exit;
use serde_json::{Value, json};

use crate::support::{TIMEOUT, command, fail, succeed};

const COMPARE: [&str; 3] = ["compare", "fraud", "fraud-2"];

fn exact(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::ordered().max_delay(millis(100)));
    define(&builder);
    builder.build().unwrap()
}

/// Decides on each payment, except those of the `ignored` card.
fn decisions(limit: i64, ignored: &'static str) -> Topology {
    exact(|builder| {
        builder
            .stream::<String, i64>("payments")
            .filter(move |card, _| card.as_str() != ignored)
            .map_values(move |cents| json!({"cents": cents, "risk": {"high": *cents > limit}}).to_string())
            .to("decisions");
    })
}

/// Counts the payments of each card in the table `counts`, with a correction that drops the card `erased`.
fn counts(erases: bool) -> Topology {
    let mut source = Consumed::<String, i64>::topic("payments");
    if erases {
        source = source.correct(|card: &String, _, _| match card.as_str() {
            "erased" => Correction::Drop,
            _ => Correction::Keep,
        });
    }
    exact(|builder| builder.stream(source).group_by_key().count().to_stream().to("counts"))
}

struct Site {
    cluster: MemoryCluster,
    dir: tempfile::TempDir,
}

impl Site {
    fn new(payments: &[(&str, i64)]) -> Self {
        let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
        cluster.create_request_topics(&["payments", "verdicts"], 2).unwrap();
        cluster.create_topics(&["decisions"], 1).unwrap();
        cluster
            .create_topic("counts", 2, &[("cleanup.policy", "compact")])
            .unwrap();
        let site = Self { cluster, dir };
        site.pay(payments);
        site
    }

    fn pay(&self, payments: &[(&str, i64)]) {
        // Ranges are in milliseconds.
        thread::sleep(millis(2));
        self.cluster
            .write("payments", StringSerde, I64Serde, payments.iter().copied())
            .unwrap();
    }

    fn app(&self, id: &str) -> KafkaStreamsBuilder {
        let app = KafkaStreams::builder(id)
            .state_dir(self.dir.path())
            .journal(days(35))
            .commit_when_idle(true);
        if id == "fraud" { app } else { app.follow("fraud") }
    }

    async fn start(&self, id: &str, topology: Topology) -> KafkaStreams {
        self.run(self.app(id), topology).await
    }

    async fn run(&self, app: KafkaStreamsBuilder, topology: Topology) -> KafkaStreams {
        let app = app.start_on(self.cluster.clone(), topology).await.unwrap();
        app.until_caught_up(TIMEOUT).await.unwrap();
        app
    }

    async fn both(&self, live: Topology, follower: Topology) -> (KafkaStreams, KafkaStreams) {
        (self.start("fraud", live).await, self.start("fraud-2", follower).await)
    }

    /// Returns the exit code and the last line.
    fn json(&self, arguments: &[&str]) -> (Exit, Value) {
        let (outcome, text) = command(&self.cluster, &[arguments, &["--json"][..]].concat());
        (
            outcome.unwrap(),
            serde_json::from_str(text.lines().next_back().unwrap()).unwrap(),
        )
    }

    /// Compares the only output, and checks the exit code and the counts.
    #[track_caller]
    fn expect(&self, arguments: &[&str], counts: [u64; 4]) -> Value {
        let (exit, json) = self.json(arguments);
        let report = json["topics"][0].clone();
        let found = ["equal", "different", "only_live", "only_follower"].map(|name| report[name].as_u64().unwrap());
        assert_eq!(found, counts, "{json}");
        assert_eq!(exit as u8, u8::from(counts[1..].iter().any(|count| *count > 0)));
        report
    }

    #[track_caller]
    fn refuses(&self, arguments: &[&str], cause: &str) {
        let failure = fail(&self.cluster, arguments);
        assert!(
            failure.exit == Exit::Refused && failure.message.contains(cause),
            "{failure}"
        );
    }

    #[track_caller]
    fn says(&self, arguments: &[&str], part: &str) {
        let text = succeed(&self.cluster, arguments);
        assert!(text.contains(part), "{text}");
    }

    fn expire(&self, topic: &str) {
        let mut admin = self.cluster.admin("retention").unwrap();
        let partitions = admin.partitions(&[topic.to_owned()], TIMEOUT).unwrap();
        let bounds = admin.offsets(&partitions, Isolation::ReadCommitted, TIMEOUT).unwrap();
        let ends = Vec::from_iter(partitions.into_iter().zip(bounds.into_iter().map(|(_, end)| end)));
        admin.delete_records(&ends, TIMEOUT).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compare_counts_differences_by_field_and_only_since_the_last_switch() {
    let site = Site::new(&[("a", 100), ("a", 700), ("b", 2_000), ("c", 1), ("d", 1), ("d", 1)]);
    let (_old, new) = site.both(decisions(1_000, "c"), decisions(500, "d")).await;
    let report = site.expect(&COMPARE, [2, 1, 2, 1]);
    assert_eq!(report["fields"], json!({"value.risk.high": 1}));
    assert_eq!(report["examples"].as_array().unwrap().len(), 3);
    let text = command(&site.cluster, &["compare", "fraud", "fraud-2", "--examples", "9"]).1;
    for part in [
        "value.risk.high differs in 1",
        r#""follower":{"cents":700,"risk":{"high":true}}"#,
    ] {
        assert!(text.contains(part), "{text}");
    }
    site.refuses(
        &["compare", "fraud", "fraud-2", "--since", "0s"],
        "nothing was compared",
    );
    site.refuses(&["compare", "fraud", "fraud"], "does not follow");
    assert_eq!(
        fail(&site.cluster, &["compare", "fraud", "fraud-3"]).exit,
        Exit::Missing
    );
    assert_eq!(
        fail(&site.cluster, &["compare", "fraud", "fraud-2", "--topic", "typo"]).exit,
        Exit::Missing
    );

    site.says(&["promote", "fraud-2", "--yes"], "no result is repeated or missing");
    site.refuses(&COMPARE, "the live version is fraud-2");
    let reversed = ["compare", "fraud-2", "fraud", "--topic", "decisions"];
    site.refuses(&reversed, "nothing was compared");
    site.pay(&[("a", 5)]);
    new.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(site.expect(&reversed, [1, 0, 0, 0])["not_compared"], 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_versions_do_not_differ_under_traffic_or_after_retention() {
    let regrouped = || {
        exact(|builder| {
            let amounts = builder.stream::<String, i64>("payments").group_by(|_, cents| *cents);
            amounts
                .count_with(Materialized::named("amounts").caching(false))
                .to_stream()
                .to("decisions");
        })
    };
    let (site, is_done) = (Site::new(&[("a", 1)]), AtomicBool::new(false));
    let (live, _follower) = site.both(regrouped(), regrouped()).await;
    let outcomes = thread::scope(|scope| {
        scope.spawn(|| {
            for n in (0..2_000).take_while(|_| !is_done.load(SeqCst)) {
                site.pay(&[("a", n % 3), ("d", n % 5)]);
            }
        });
        let outcomes = [150, 30, 70].map(|pause| {
            thread::sleep(millis(pause));
            command(&site.cluster, &COMPARE)
        });
        is_done.store(true, SeqCst);
        outcomes
    });
    for (outcome, text) in outcomes {
        assert_eq!(outcome, Ok(Exit::Done), "{text}");
    }
    live.until_caught_up(TIMEOUT).await.unwrap();
    site.expire("decisions");
    site.pay(&[("a", 1)]);
    site.pay(&[("a", 1), ("a", 1)]);
    live.until_caught_up(TIMEOUT).await.unwrap();
    site.expect(&COMPARE, [2, 0, 0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replies_are_matched_by_correlation_id_without_rejected_requests() {
    let capped = |cap: i64| {
        exact(|builder| {
            let requests = builder.requests::<String, i64>("payments", "verdicts");
            requests.map_values(move |cents| cap.min(*cents)).reply();
        })
    };
    let site = Site::new(&[]);
    let _apps = site.both(capped(1_000), capped(500)).await;
    let client = site
        .cluster
        .requester::<String, i64, i64>("payments", "verdicts")
        .unwrap();
    for (id, cents) in [("p1", 100_i64), ("p2", 700), ("p1", 100)] {
        client.request("a", cents).id(id).timeout(TIMEOUT).await.unwrap();
    }
    let mistyped = site
        .cluster
        .requester::<String, String, i64>("payments", "verdicts")
        .unwrap();
    mistyped
        .request("a", "x".to_owned())
        .timeout(TIMEOUT)
        .await
        .unwrap_err();
    let report = site.expect(&["compare", "fraud", "fraud-2", "--topic", "verdicts"], [2, 1, 0, 0]);
    let example = &report["examples"][0];
    assert!(
        report["not_compared"] == 1 && example["live"] == 700 && example["follower"] == 500,
        "{report}"
    );
    assert!(example["key"] == "a" && example["request_id"] == "p2", "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_follower_lags_by_records_that_only_the_journal_has() {
    let site = Site::new(&[("a", 1)]);
    let (live, follower) = site.both(counts(false), counts(false)).await;
    follower.close(CloseOptions::default()).await.unwrap();
    site.pay(&[("a", 2), ("a", 3)]);
    live.until_caught_up(TIMEOUT).await.unwrap();
    site.expire("payments");
    let (_, lag) = site.json(&["lag", "fraud-2"]);
    assert!(lag["lag"] == 2 && lag["version"]["follows"] == "fraud", "{lag}");
    site.says(&["lag", "fraud-2"], "fraud-2 follows fraud\n");
    site.says(&["lag", "fraud-2"], "it lags, or is not running\n");
    site.says(&["describe", "fraud"], "fraud is live\n");
    site.refuses(
        &["compare", "fraud", "fraud-2", "--timeout", "0"],
        "fraud-2 lags in payments",
    );
    site.refuses(&["promote", "fraud-2", "--yes"], "no running instance");
    site.refuses(&["reset", "fraud-2", "--yes"], "cannot be reset");

    let journal = succeed(&site.cluster, &["read", "fraud-millstream-journal-payments"]);
    let records = Vec::from_iter(journal.lines().map(|line| line.split_once("Z  ").unwrap().1));
    assert_eq!(records, ["a  1", "a  2", "a  3"]);
    site.says(&["read", "fraud-2-millstream-results"], "Z  counts  a  1\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_card_is_erased_by_promoting_a_correction_and_retiring_the_first_version() {
    let site = Site::new(&[("a", 1), ("a", 2), ("erased", 3)]);
    let (_old, new) = site.both(counts(false), counts(true)).await;
    assert_eq!(site.expect(&COMPARE, [1, 0, 1, 0])["examples"][0]["key"], "erased");
    site.says(&["promote", "fraud-2", "--dry-run"], "to the table counts");
    site.refuses(&["promote", "fraud-2"], "add --yes");
    site.refuses(&["retire", "fraud", "--yes"], "fraud is live");
    site.says(&["promote", "fraud-2", "--yes"], "fraud-2 is live;");
    site.says(&["promote", "fraud-2"], "live already");
    site.says(&["promote", "fraud", "--dry-run"], "undo the corrections of fraud-2");
    site.expect(&["compare", "fraud-2", "fraud"], [1, 0, 0, 1]);

    let mut topics = site.cluster.topics();
    site.says(&["retire", "fraud", "--dry-run"], "nothing was changed");
    assert_eq!(site.cluster.topics(), topics);
    let kept = ["fraud-2-", "fraud-millstream-versions", "fraud-millstream-positions"];
    topics.retain(|topic| !topic.starts_with("fraud-") || kept.iter().any(|prefix| topic.starts_with(*prefix)));
    for _ in 0..2 {
        site.says(&["retire", "fraud", "--yes"], "fraud is retired");
        assert_eq!(site.cluster.topics(), topics);
    }
    site.refuses(&["promote", "fraud", "--yes"], "retired");
    site.pay(&[("a", 4)]);
    new.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(site.json(&["read", "counts", "--key", "a"]).1["value"], 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_live_version_is_replaced_only_by_force() {
    let site = Site::new(&[("a", 1)]);
    let (old, new) = site.both(decisions(1, ""), decisions(1, "")).await;
    old.close(CloseOptions::default()).await.unwrap();
    site.pay(&[("a", 2)]);
    site.refuses(&["promote", "fraud-2", "--yes"], "force the promotion");
    site.says(
        &["promote", "fraud-2", "--force", "repeat", "--yes"],
        "retire fraud for good",
    );
    new.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(succeed(&site.cluster, &["read", "decisions"]).lines().count(), 2);
    site.says(&["describe", "fraud"], "fraud is retired");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_output_that_the_follower_never_writes_differs_unless_it_skips_a_call() {
    let calling = |has_output: bool| {
        exact(|builder| {
            let payments = builder.stream::<String, i64>("payments");
            let call = |call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value) };
            payments.map_values_async(call, Async::named("echo")).to("counts");
            if has_output {
                payments.to("decisions");
            }
        })
    };
    let site = Site::new(&[("a", 1)]);
    let _apps = site.both(calling(true), calling(false)).await;
    assert_eq!(site.expect(&COMPARE, [0, 0, 1, 0])["topic"], "decisions");
    assert_eq!(site.json(&COMPARE).1["skipped"], json!(["counts"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_table_in_an_ordinary_topic_is_compared_by_its_last_values() {
    let cached = || {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            cards.count().to_stream().to("decisions");
        })
    };
    let site = Site::new(&[("a", 1), ("b", 1)]);
    let live = site.start("fraud", cached()).await;
    site.pay(&[("a", 1)]);
    live.until_caught_up(TIMEOUT).await.unwrap();
    let _follower = site.start("fraud-2", cached()).await;
    site.expect(&["compare", "fraud", "fraud-2", "--table", "decisions"], [2, 0, 0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promote_prints_a_verdict_for_each_output_and_what_it_has_done() {
    let closing = |size: u64, factor: i64| {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            cards
                .count()
                .to_stream()
                .map_values(move |n| n.map(|n| n * factor))
                .to("counts");
            let windows = cards.windowed_by(TimeWindows::of(minutes(size)).grace(minutes(0)));
            let counts = windows
                .emit(EmitStrategy::OnWindowClose)
                .count_with("closed")
                .to_stream();
            counts.map(|window, n| (window.key.clone(), *n)).to("decisions");
        })
    };
    let site = Site::new(&[("a", 1), ("b", 1)]);
    let _apps = site.both(closing(5, 1), closing(1, 10)).await;
    for part in [
        "counts is exact\n",
        "decisions is in doubt: ",
        "anyway, accept results in doubt (--accept-doubt)",
    ] {
        site.says(&["promote", "fraud-2", "--dry-run"], part);
    }
    site.refuses(
        &["promote", "fraud-2", "--yes"],
        "300000 ms in fraud and 60000 ms in fraud-2",
    );
    let text = succeed(&site.cluster, &["promote", "fraud-2", "--accept-doubt", "--yes"]);
    let (_, report) = text.split_once("fraud-2 is live; it has taken over").unwrap();
    for part in [
        "decisions is in doubt: ",
        "rows of counts: 2 written, 0 deleted, 0 left",
    ] {
        assert!(report.contains(part), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replayed_dead_letter_counts_once_in_a_follower_with_or_without_the_bug() {
    let failing_on = |bad: i64| {
        exact(|builder| {
            let payments = builder.stream::<String, i64>("payments");
            let checked = payments.try_map_values(move |n| (*n != bad).then_some(*n).ok_or("a bug"));
            let store = Materialized::named("sums").caching(false);
            (checked.group_by_key().reduce_with(|sum, n| sum + n, store).to_stream()).to("decisions");
        })
    };
    for has_had_the_bug in [false, true] {
        let site = Site::new(&[("a", 100), ("a", 13)]);
        site.cluster.create_topics(&["dead"], 1).unwrap();
        let start = async |id: &str, bad: i64| {
            let app = site.app(id).handlers(Handlers {
                processing: std::sync::Arc::new(LogAndContinue),
                dead_letter_topic: Some("dead".into()),
                ..Handlers::default()
            });
            site.run(app, failing_on(bad)).await
        };
        for id in &["fraud", "fraud-2"][..=usize::from(has_had_the_bug)] {
            start(id, 13).await.close(CloseOptions::default()).await.unwrap();
        }
        site.says(&["dead-letters", "replay", "dead", "--yes"], "written: 1");
        let (_old, new) = (start("fraud", 0).await, start("fraud-2", 0).await);
        site.says(&["promote", "fraud-2", "--yes"], "no result is repeated or missing");
        site.pay(&[("a", 1_000)]);
        new.until_caught_up(TIMEOUT).await.unwrap();
        let sums = site
            .cluster
            .read::<String, i64>("decisions", StringSerde, I64Serde)
            .unwrap();
        assert_eq!(Vec::from_iter(sums.into_iter().map(|(_, sum)| sum)), [100, 113, 1_113]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_and_compare_give_a_result_while_every_row_of_a_table_changes() {
    let scaled = |factor: i64| {
        exact(|builder| {
            let payments = builder.stream::<String, i64>("payments");
            payments.map_values(move |n| n * factor).to("counts");
        })
    };
    for (factor, counts) in [(1, [2, 0, 0, 0]), (10, [0, 2, 0, 0])] {
        let (site, is_done) = (Site::new(&[("a", 1), ("d", 1)]), AtomicBool::new(false));
        let _apps = site.both(scaled(1), scaled(factor)).await;
        let (lag, compared) = thread::scope(|scope| {
            scope.spawn(|| {
                for n in (1..5_000).take_while(|_| !is_done.load(SeqCst)) {
                    site.pay(&[("a", n), ("d", n)]);
                }
            });
            thread::sleep(millis(300));
            let outcomes = (site.json(&["lag", "fraud-2"]).1, site.json(&COMPARE).1);
            is_done.store(true, SeqCst);
            outcomes
        });
        assert_eq!(lag["version"]["caught_up"], true, "{lag}");
        let found = ["equal", "different", "only_live", "only_follower"].map(|name| &compared["topics"][0][name]);
        assert_eq!(found.map(Value::as_u64), counts.map(Some), "{compared}");
    }
}
