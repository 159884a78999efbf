//! Validates the output with a strict OpenMetrics 1.0 parser.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::metrics::{PartitionReport, StoreReport, TaskReport, ThreadReport, histogram::Samples};

const PAGE: &str = include_str!("../../../docs/metrics.md");

struct Sample {
    name: String,
    labels: Vec<(String, String)>,
    value: f64,
}

struct Parsed {
    /// The type of each family.
    kinds: BTreeMap<String, String>,
    samples: Vec<Sample>,
}

fn is_name(name: &str) -> bool {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    name.starts_with(|c: char| c.is_ascii_lowercase()) && name.chars().all(word)
}

/// Parses labels, and returns them with the text after the closing brace.
fn labels(mut rest: &str) -> (Vec<(String, String)>, &str) {
    let mut labels = Vec::new();
    loop {
        let (name, after) = rest.split_once("=\"").expect("a label");
        assert!(is_name(name), "{name}");
        let (mut value, mut chars) = (String::new(), after.char_indices());
        let end = loop {
            match chars.next().expect("the end of a value") {
                (at, '"') => break at,
                (_, '\\') => match chars.next().expect("something escaped").1 {
                    'n' => value.push('\n'),
                    c @ ('\\' | '"') => value.push(c),
                    c => panic!("\\{c} means nothing"),
                },
                (_, c) => value.push(c),
            }
        };
        assert!(labels.iter().all(|(known, _)| known != name), "{name} twice");
        labels.push((name.to_owned(), value));
        rest = after[end + 1..].strip_prefix(',').unwrap_or_else(|| &after[end + 1..]);
        if let Some(rest) = rest.strip_prefix("} ") {
            return (labels, rest);
        }
    }
}

fn parse(text: &str) -> Parsed {
    let body = text.strip_suffix("# EOF\n").expect("the end");
    let mut parsed = Parsed {
        kinds: BTreeMap::new(),
        samples: Vec::new(),
    };
    let (mut family, mut described) = (String::new(), BTreeSet::new());
    for line in body.lines() {
        if let Some(descriptor) = line.strip_prefix("# ") {
            let mut words = descriptor.splitn(3, ' ');
            let [what, name, text] = [(); 3].map(|()| words.next().expect("three parts"));
            assert!(described.insert((what.to_owned(), name.to_owned())), "{line}: twice");
            match what {
                "TYPE" => {
                    assert!(is_name(name) && !name.ends_with("_total"), "{name}");
                    family = name.to_owned();
                    parsed.kinds.insert(family.clone(), text.to_owned());
                }
                "UNIT" => assert!(name == family && name.ends_with(&format!("_{text}")), "{line}"),
                "HELP" => assert!(name == family && text.ends_with('.'), "{line}"),
                _ => panic!("{line}"),
            }
            continue;
        }
        let at = line.find(['{', ' ']).expect("a value");
        let (name, rest) = line.split_at(at);
        let (labels, value) = match rest.strip_prefix('{') {
            Some(rest) => labels(rest),
            None => (Vec::new(), &rest[1..]),
        };
        let suffix = name.strip_prefix(&*family).expect("a sample of the family before it");
        let allowed: &[&str] = match &*parsed.kinds[&family] {
            "counter" => &["_total"],
            "gauge" => &[""],
            "histogram" => &["_bucket", "_count", "_sum"],
            kind => panic!("{kind}"),
        };
        assert!(allowed.contains(&suffix), "{line}");
        let value = value.parse().expect("a number");
        parsed.samples.push(Sample {
            name: name.to_owned(),
            labels,
            value,
        });
    }
    parsed
}

/// Returns a report with one thread, task, partition and store. The store's name needs escaping.
fn report() -> MetricsReport {
    let mut samples = Samples::default();
    samples.add(std::time::Duration::from_millis(7));
    let partition = PartitionReport {
        topic: "lines".into(),
        partition: 3,
        records_processed: 5,
        position: Some(5),
        committed: Some(4),
        end: Some(9),
        lag_records: Some(4),
        lag_seconds: Some(1.5),
        delay_seconds: Some(0.02),
        end_to_end_latency: samples.histogram(),
    };
    let task = TaskReport {
        unmatched: vec![("join".into(), 2)],
        holdup: Some({
            let mut wait = crate::metrics::BlockedTask::default();
            wait.task = "1_3".into();
            wait.topic = "words".into();
            wait.writer = Some("0_2".into());
            wait.records = 4;
            wait.lasting = std::time::Duration::from_secs(2);
            wait
        }),
        task: "0_3".into(),
        thread: 1,
        is_running: true,
        stream_time_ms: Some(1_500),
        dropped: Default::default(),
        uncommitted_bytes: 12,
        paused_seconds: 0.5,
        partitions: vec![partition],
    };
    let store = StoreReport {
        task: "0_3".into(),
        store: "a \"b\" \\ c\nd".into(),
        topic: "changelog".into(),
        partition: 3,
        is_copy: false,
        rows: Some(3),
        disk_bytes: Some(4_096),
        restored_records: 2,
        remaining_records: Some(1),
        remaining_seconds: Some(0.25),
    };
    let thread = ThreadReport {
        thread: 1,
        records_processed: 5,
        commits: 1,
        last_commit_ms: Some(1_500),
        commit_latency: samples.histogram(),
        seconds: vec![("processing", 0.25), ("input", 2.0)],
    };
    MetricsReport {
        threads: vec![thread],
        tasks: vec![task],
        stores: vec![store],
        ..MetricsReport::default()
    }
}

#[test]
fn output_is_valid_and_matches_the_report() {
    let parsed = parse(&report().openmetrics());
    let value = |name: &str| parsed.samples.iter().find(|s| s.name == name).map(|s| s.value);
    assert_eq!(value("millstream_task_lag_records"), Some(4.0));
    assert_eq!(value("millstream_task_lag_seconds"), Some(1.5));
    assert_eq!(value("millstream_thread_last_commit_timestamp_seconds"), Some(1.5));
    assert_eq!(value("millstream_thread_processed_records_total"), Some(5.0));
    assert_eq!(value("millstream_thread_time_seconds_total"), Some(0.25));
    let store = parsed
        .samples
        .iter()
        .find(|s| s.name == "millstream_store_remaining_records");
    let labels = &store.expect("the store").labels;
    assert!(
        labels.contains(&("store".to_owned(), "a \"b\" \\ c\nd".to_owned())),
        "{labels:?}"
    );
}

#[test]
fn samples_are_unique_and_buckets_cumulative() {
    let parsed = parse(&report().openmetrics());
    let mut seen = BTreeSet::new();
    for sample in &parsed.samples {
        assert!(seen.insert((&sample.name, &sample.labels)), "{} twice", sample.name);
        assert!(sample.value >= 0.0);
    }
    let buckets = parsed
        .samples
        .iter()
        .filter(|s| s.name == "millstream_thread_commit_latency_seconds_bucket");
    let buckets: Vec<(f64, f64)> = buckets
        .map(|s| (s.labels.last().expect("le").1.parse().expect("a bound"), s.value))
        .collect();
    assert!(buckets.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1), "{buckets:?}");
    assert_eq!(buckets.last(), Some(&(f64::INFINITY, 1.0)));
}

#[test]
fn documentation_lists_exactly_the_exported_metrics() {
    let parsed = parse(&report().openmetrics());
    let total = |(name, kind): (&String, &String)| match &**kind {
        "counter" => format!("{name}_total"),
        _ => name.clone(),
    };
    let written: BTreeSet<String> = parsed.kinds.iter().map(total).collect();
    let rows = PAGE
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    let names = rows
        .map(|(name, _)| name)
        .filter(|name| is_name(name) && name.starts_with("millstream_"));
    let listed: BTreeSet<String> = names.map(str::to_owned).collect();
    assert_eq!(listed, written);
}
