//! Tests of `millstream describe`, `lag` and `list`.

use std::{
    io::{self, Write},
    net::TcpListener,
    time::{Duration, Instant},
};

use crate::support::{self, APP, cluster, count, fail, faulty::Faulty, run_word_count, start, succeed, write};
use clap::Parser;
use millstream::prelude::*;
use millstream_cli::{Arguments, Exit, Terminal};
use serde_json::Value;

fn json(cluster: &MemoryCluster, arguments: &[&str]) -> Value {
    serde_json::from_str(&succeed(cluster, &[&["--json"], arguments].concat())).unwrap()
}

fn task_count(description: &Value) -> usize {
    let members = description["members"].as_array().unwrap().iter();
    members.map(|member| member["tasks"].as_array().unwrap().len()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_application_is_described_with_its_members_and_topics() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    write(&cluster, &["a b"]);
    let app = start(&cluster, dir.path()).await;
    app.until_caught_up(support::TIMEOUT).await.unwrap();
    let text = succeed(&cluster, &["describe", APP]);
    assert!(text.starts_with("count: streams group, members: "), "{text}");
    let found = json(&cluster, &["describe", APP]);
    assert_eq!(task_count(&found), 6, "{found}");
    let roles: Vec<&str> = found["topics"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|t| t["role"].as_str())
        .collect();
    assert_eq!(roles, ["changelog", "repartition", "input"], "{found}");
    app.close(CloseOptions::default()).await.unwrap();
    assert_eq!(json(&cluster, &["describe", APP])["members"], Value::Array(Vec::new()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn describe_lists_members_of_classic_group() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    write(&cluster, &["a b"]);
    let app = KafkaStreams::builder(APP)
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .group_protocol(GroupProtocol::Classic)
        .state_dir(dir.path())
        .start_on(cluster.clone(), support::topology())
        .await
        .unwrap();
    app.until_caught_up(support::TIMEOUT).await.unwrap();
    let found = json(&cluster, &["describe", APP]);
    assert_eq!(found["group"], "classic group");
    assert_eq!(task_count(&found), 6, "{found}");
    assert_eq!(fail(&cluster, &["reset", APP, "--yes"]).exit, Exit::Refused);
    app.close(CloseOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_that_always_has_an_open_transaction_is_described() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    write(&cluster, &["a b"]);
    let app = start(&cluster, dir.path()).await;
    app.until_caught_up(support::TIMEOUT).await.unwrap();
    let busy = Faulty {
        cluster: cluster.clone(),
        remaining_successes: Default::default(),
        takes_effect: false,
        is_committing: true,
    };
    for command in ["describe", "lag"] {
        assert_eq!(succeed(&busy, &[command, APP]), succeed(&cluster, &[command, APP]));
    }
    app.close(CloseOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_counts_records_after_committed_offset() {
    let (cluster, _dir) = run_word_count(&["a b"]).await;
    assert_eq!(json(&cluster, &["lag", APP])["lag"], 0);
    write(&cluster, &["a", "b", "c"]);
    let found = json(&cluster, &["lag", APP]);
    assert_eq!((&found["lag"], &found["topics"]["lines"]), (&3.into(), &3.into()));
    assert!(succeed(&cluster, &["lag", APP]).ends_with("lag of all topics: 3\n"));
    let text = succeed(&cluster, &["lag", APP]);
    let is_total = |line: &str| line.split_whitespace().eq(["lines", "total", "-", "-", "3"]);
    assert!(text.lines().any(is_total), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_shows_applications_but_no_plain_consumers() {
    use millstream::cluster::{Cluster, OffsetToCommit, TopicPartition};
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    assert_eq!(succeed(&cluster, &["list"]), "there are no applications\n");
    write(&cluster, &["a b"]);
    count(&cluster, dir.path()).await;
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<Option<String>, String>("lines").for_each(|_, _| ());
    let stateless = KafkaStreams::builder("stateless")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir.path());
    let stateless = stateless.group_protocol(GroupProtocol::Classic);
    let app = stateless
        .start_on(cluster.clone(), builder.build().unwrap())
        .await
        .unwrap();
    app.until_caught_up(support::TIMEOUT).await.unwrap();
    let offset = OffsetToCommit::new(TopicPartition::new("lines", 0), 0, "");
    let mut groups = cluster.group_admin("test").unwrap();
    groups.commit("plain", &[offset], support::TIMEOUT).unwrap();
    let text = succeed(&cluster, &["list"]);
    let words: Vec<&str> = text.split_whitespace().skip(4).collect();
    assert_eq!(words, ["count", "streams", "0", "0", "stateless", "classic", "1", "0"]);
    assert_eq!(succeed(&cluster, &["list", "--all", "--json"]).lines().count(), 3);
    app.close(CloseOptions::default()).await.unwrap();
}

/// An output that closes after a number of writes.
struct ClosingOutput(usize);

impl Write for ClosingOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(1).ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_repeats_until_output_is_closed() {
    let (cluster, _dir) = run_word_count(&["a b"]).await;
    let mut out = ClosingOutput(2);
    let mut terminal = Terminal::unattended(&mut out, false);
    let watch = Arguments::try_parse_from(["millstream", "lag", APP, "--watch"]).unwrap();
    assert_eq!(watch.run_on(&cluster, &mut terminal).unwrap_err().exit, Exit::Done);
    assert_eq!(out.0, 0, "the lag should be printed twice");
}

#[test]
fn a_group_that_does_not_exist_is_an_error() {
    for what in ["describe", "lag"] {
        let failure = fail(&cluster(), &[what, "cuont"]);
        assert_eq!(failure.exit, Exit::Missing);
        assert!(failure.message.contains("no group cuont"), "{failure}");
    }
}

#[test]
fn unresponsive_broker_times_out() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let arguments = Arguments::try_parse_from(["millstream", "--bootstrap", &address, "lag", APP]).unwrap();
    let mut out = Vec::new();
    let mut terminal = Terminal::unattended(&mut out, false);
    let start = Instant::now();
    let failure = arguments.run(&mut terminal).unwrap_err();
    assert_eq!(failure.exit, Exit::Unreachable, "{failure}");
    assert!(start.elapsed() < Duration::from_secs(15), "{:?}", start.elapsed());
}
