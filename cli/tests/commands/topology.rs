//! Tests of `millstream topology diff`.

use std::fs;

use crate::support::{cluster, command};
use millstream::prelude::*;
use millstream_cli::{Exit, Failure};

fn describe(build: impl FnOnce(&StreamsBuilder)) -> String {
    let builder = StreamsBuilder::like_kafka_streams();
    build(&builder);
    builder.build().unwrap().describe()
}

fn diff(old: &(impl AsRef<[u8]> + ?Sized), new: &str) -> (Result<Exit, Failure>, String) {
    let dir = tempfile::tempdir().unwrap();
    let paths = ["old", "new"].map(|name| dir.path().join(name).to_str().unwrap().to_owned());
    fs::write(&paths[0], old).unwrap();
    fs::write(&paths[1], new).unwrap();
    command(&cluster(), &["topology", "diff", &paths[0], &paths[1]])
}

fn clicks(size: u64, grace: u64, retention: u64) -> String {
    let builder = StreamsBuilder::like_kafka_streams();
    let windows = TimeWindows::of(minutes(size)).grace(minutes(grace));
    let grouped = builder.stream::<String, String>("words").group_by_key();
    let store = Materialized::named("clicks").retention(hours(retention));
    let _ = grouped.windowed_by(windows).count_with(store);
    builder.build().unwrap().manifest()
}

#[test]
fn manifests_give_each_change_a_verdict() {
    let old = format!("a line of log output\n{}\n", clicks(1, 1, 1));
    for (new, exit, line) in [
        (clicks(1, 1, 1), Exit::Done, "compatible  the stores, their settings"),
        (clicks(1, 1, 2), Exit::Done, "compatible  the retention of"),
        (clicks(1, 2, 1), Exit::Done, "migrated    the grace period of"),
        (
            clicks(2, 1, 1),
            Exit::StateLost,
            "rejected    the window size of the windowed aggregation clicks was 60000 ms and is 120000 ms",
        ),
    ] {
        let (outcome, text) = diff(&old, &new);
        assert!(outcome == Ok(exit) && text.starts_with(line), "{text}");
    }
}

#[test]
fn feature_and_ranking_changes_get_the_verdict_migrated() {
    let version = |horizon: u64, n: Option<usize>| {
        let builder = StreamsBuilder::like_kafka_streams();
        let mut features = Rolling::<i64>::named("recent");
        let [count] = features.count("payments", [hours(horizon)]);
        let payments = builder.stream::<String, i64>("payments").group_by_key();
        payments.rolling(features, move |_, r| r[count]).to("out");
        let sold = builder.table_with::<String, i64>("sold", "sold");
        let _ = n.map(|n| sold.top_n("best", n, |key, _| key.clone(), |sold| *sold));
        builder.build().unwrap().manifest()
    };
    for (old, new, line) in [
        (
            version(1, None),
            version(2, None),
            "the feature list of the rolling operator recent was",
        ),
        (
            version(1, None),
            version(1, Some(3)),
            "the ranking best-ranks is added to the table sold",
        ),
        (
            version(1, Some(3)),
            version(1, Some(5)),
            "the n of the ranking best-lists was 3 and is 5",
        ),
    ] {
        let (outcome, text) = diff(&old, &new);
        let line = format!("migrated    {line}");
        assert!(outcome == Ok(Exit::Done) && text.contains(&line), "{text}");
    }
}

#[test]
fn a_manifest_is_compared_with_a_description_by_names_only() {
    let builder = StreamsBuilder::like_kafka_streams();
    count_words(&builder);
    let manifest = builder.build().unwrap().manifest();
    let (outcome, text) = diff(&describe(count_words), &manifest);
    assert!(outcome == Ok(Exit::Done) && text.contains("not compared"), "{text}");
    let (outcome, text) = diff(&manifest, &clicks(1, 1, 1));
    assert!(outcome == Ok(Exit::StateLost) && text.contains(OLD_NAME), "{text}");
}

#[test]
fn an_unreadable_manifest_is_a_usage_error() {
    let manifest = clicks(1, 1, 1);
    let newer = manifest.replacen(r#""version":1"#, r#""version":2"#, 1);
    for (old, why) in [(&manifest[..100], "corrupt"), (&newer, "format version 2")] {
        let failure = diff(old, &manifest).0.unwrap_err();
        assert!(
            failure.exit == Exit::Usage && failure.message.contains(why),
            "{failure}"
        );
    }
}

fn count_words(builder: &StreamsBuilder) {
    let words = builder.stream::<String, String>("words");
    words.group_by_key().count().to_stream().to("counts");
}

const OLD_NAME: &str = "KSTREAM-AGGREGATE-STATE-STORE-0000000001";

#[test]
fn identical_topologies_have_no_differences() {
    let (outcome, text) = diff(&describe(count_words), &describe(count_words));
    assert_eq!((outcome, text.as_str()), (Ok(Exit::Done), "both are the same\n"));
}

#[test]
fn a_changed_ttl_and_lost_timers_are_reported() {
    let keyed = |has_ttl: bool| {
        describe(move |builder| {
            let keyed = if has_ttl {
                Keyed::named("seen").ttl(days(1))
            } else {
                Keyed::named("seen")
            };
            builder
                .stream::<String, String>("words")
                .process_keyed(keyed, |n: &mut i64, _, out| out.emit(*n))
                .to("counts");
        })
    };
    let (outcome, text) = diff(&keyed(false), &keyed(true));
    assert!(
        outcome == Ok(Exit::Done) && text.contains("older than its new TTL"),
        "{text}"
    );
    let (outcome, text) = diff(&keyed(true), &keyed(false));
    assert!(outcome == Ok(Exit::Done) && text.contains("TTL"), "{text}");
    let (outcome, text) = diff(&keyed(true), &describe(count_words));
    assert!(
        outcome == Ok(Exit::StateLost) && text.contains("pending timers in seen-timers"),
        "{text}"
    );
}

#[test]
fn upstream_operator_renames_store_unless_it_is_named() {
    let filtered = |builder: &StreamsBuilder| {
        let words = builder
            .stream::<String, String>("words")
            .filter(|_, word| !word.is_empty());
        words.group_by_key().count().to_stream().to("counts");
    };
    let (outcome, text) = diff(&describe(count_words), &describe(filtered));
    assert_eq!(outcome, Ok(Exit::StateLost), "{text}");
    let advice = format!("builder.keep_names([(\"KSTREAM-AGGREGATE-STATE-STORE-0000000002\", \"{OLD_NAME}\")]);");
    assert!(text.contains(&advice) && text.contains("KSTREAM-FILTER-"), "{text}");

    let with_old_store_name = |builder: &StreamsBuilder| {
        let words = builder
            .stream::<String, String>("words")
            .filter(|_, word| !word.is_empty());
        words
            .group_by_key()
            .count_with(Materialized::named(OLD_NAME))
            .to_stream()
            .to("counts");
    };
    let (outcome, text) = diff(&describe(count_words), &describe(with_old_store_name));
    assert_eq!(outcome, Ok(Exit::Done), "{text}");
}

/// The users of a joined store are compared as a set, whichever of them has changed.
#[test]
fn another_stateless_operator_changes_no_store() {
    for topic in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let joined = |is_filter: bool| {
            describe(move |builder| {
                let words = builder.stream::<String, String>(topic);
                let words = match is_filter {
                    true => words.filter(|_, _| true),
                    false => words.map_values(Clone::clone),
                };
                let names = builder.table::<String, String>("names");
                words.join(&names, |word, _| word.clone()).to("out");
            })
        };
        let (outcome, text) = diff(&joined(true), &joined(false));
        assert_eq!(outcome, Ok(Exit::Done), "{text}");
    }
}

#[test]
fn swapped_generated_store_names_are_reported_as_state_loss() {
    let two = |first: &'static str, second: &'static str| {
        describe(move |builder| {
            for topic in [first, second] {
                let words = builder.stream::<String, String>(topic);
                words.group_by_key().count().to_stream().to("counts");
            }
        })
    };
    let (outcome, text) = diff(&two("words", "names"), &two("names", "words"));
    assert_eq!(outcome, Ok(Exit::StateLost), "{text}");
    assert!(text.contains("another operator than the one that wrote it"), "{text}");
}

#[test]
fn invalid_file_is_a_usage_error() {
    let (outcome, _) = diff(&describe(count_words), "[package]\nname = \"x\"\n");
    let failure = outcome.unwrap_err();
    assert_eq!(failure.exit, Exit::Usage);
    assert!(failure.message.contains("Topology::describe()"), "{failure}");
}

#[test]
fn enabling_ordering_keeps_the_state_and_asks_to_drain_the_repartition_topics() {
    let [old, new] = [EventTime::default(), EventTime::ordered()].map(|event_time| {
        describe(|builder| {
            builder.event_time(event_time);
            let _ = builder
                .stream::<String, String>("lines")
                .group_by(|_, word| word.clone())
                .count_with("words");
        })
    });
    let (outcome, text) = diff(&old, &new);
    assert_eq!(outcome, Ok(Exit::Done), "{text}");
    assert!(
        text.contains("millstream lag") && text.ends_with("  words-repartition\n"),
        "{text}"
    );
}

#[test]
fn log_prefixes_and_utf16_are_read() {
    let text = describe(count_words);
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let logged = format!("starting\n12:00:01 INFO shop: {text}").into_bytes();
    for old in [
        logged,
        marked.clone().into_bytes(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        assert_eq!(diff(&old, &text).0.unwrap(), Exit::Done);
    }
}

#[test]
fn malformed_text_is_rejected_with_its_line() {
    let text = describe(count_words);
    for (old, expected) in [
        (&b"a\n\xfc\n"[..], "line 2 is not UTF-8"),
        (b"\xff\xfe\x00\xd8", "line 1 is not UTF-16LE"),
    ] {
        let failure = diff(old, &text).0.unwrap_err();
        assert!(
            failure.exit == Exit::Usage && failure.message.contains(expected),
            "{failure}"
        );
    }
}

#[test]
fn rolling_and_top_n_are_safe_to_add_but_lose_state_when_removed() {
    let version = |with_features: bool| {
        describe(|builder| {
            let input = builder.stream::<i64, i64>("in");
            let (groups, scores) = (input.group_by(|_, n| *n), builder.table::<i64, i64>("scores"));
            if with_features {
                let mut features = Rolling::<i64>::named("velocity");
                let [count] = features.count("count", [hours(1)]);
                let _ = groups.rolling(features, move |_, r| r[count]);
                let _ = scores.top_n("best", 3, |key, _| key % 2, |score| *score);
            }
            input.group_by_key().count().to_stream().to("out");
        })
    };
    let (outcome, text) = diff(&version(false), &version(true));
    assert_eq!(outcome, Ok(Exit::Done), "{text}");
    let (outcome, text) = diff(&version(true), &version(false));
    assert_eq!(outcome, Ok(Exit::StateLost), "{text}");
    assert!(text.contains("velocity") && text.contains("best-ranks"), "{text}");
}

#[test]
fn truncated_description_is_rejected() {
    let text = describe(count_words);
    for length in 0..text.trim_end().len() {
        assert!(diff(&text[..length], &text).0.is_err(), "{}", &text[..length]);
    }
}

#[test]
fn removing_an_async_operator_drops_its_held_records() {
    let old = describe(|builder| {
        let call = |call: Call<i64, i64>| async move { Ok::<_, BoxError>(call.value) };
        builder
            .stream::<i64, i64>("in")
            .map_values_async(call, Async::named("score"))
            .to("out");
    });
    let (outcome, text) = diff(&old, &describe(|builder| builder.stream::<i64, i64>("in").to("out")));
    assert_eq!(outcome, Ok(Exit::StateLost), "{text}");
    assert!(
        text.contains("the async operator score holds would be dropped"),
        "{text}"
    );
}

#[test]
fn the_call_for_a_shifted_foreign_key_join_keeps_all_its_names() {
    let version = |is_shifted: bool, call: &str| {
        describe(|builder| {
            let names = Vec::from_iter(call.split('"').skip(1).step_by(2));
            builder.keep_names(names.chunks(2).map(|pair| (pair[0], pair[1])));
            let clicks = builder.stream::<String, String>("clicks");
            if is_shifted {
                clicks.filter(|_, _| true).to("copy");
            }
            let [orders, customers] = ["orders", "customers"].map(|topic| builder.table::<String, String>(topic));
            let joined = orders.join_on(&customers, String::clone, |_, name| name.clone());
            joined
                .group_by(|_, name| (name.clone(), 1_i64))
                .count()
                .to_stream()
                .to("counts");
        })
    };
    let (outcome, text) = diff(&version(false, ""), &version(true, ""));
    assert_eq!(outcome, Ok(Exit::StateLost), "{text}");
    let call = text.lines().find(|line| line.contains("builder.keep_names(")).unwrap();
    let (outcome, text) = diff(&version(false, ""), &version(true, call));
    assert_eq!(outcome, Ok(Exit::Done), "{text}");
}
