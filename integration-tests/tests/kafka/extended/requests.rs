//! Request and reply with Spring's client, with killed instances and callers, and across a restart of the broker.
use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::Path,
    process::Command,
    time::Instant,
};

use millstream::{Client, client::RequestError, prelude::*};
use millstream_integration_tests::kafka::KafkaServer;
use millstream_test_broker::spring_kafka_libs;

use crate::support::{Process, TIMEOUT, access_for, exactly_once, unique, until};

/// Replies with the sum of the numbers of a key.
async fn start_totals(server: &KafkaServer, name: &str, dir: &Path) -> KafkaStreams {
    let [input, shared, own] = ["in", "shared", "own"].map(|topic| format!("{name}-{topic}"));
    let cluster = server.access().connect().unwrap();
    cluster.create_topics(&[&input, &shared, &own], 3).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    let source = Consumed::<String, i64>::topic(input).value_serde(json());
    let numbers = builder.requests(source, Replies::to(shared).or_to(own));
    let totals = numbers.repartition().group_by_key().reduce(|a, b| a + b);
    totals.to_stream().reply_with(json());
    let starting = exactly_once(server.access(), name, dir);
    let app = starting.start(builder.build().unwrap()).await.unwrap();
    app.until_running(TIMEOUT).await.unwrap();
    app
}

#[test]
fn a_spring_client_gets_its_replies() {
    let (libs, server) = (spring_kafka_libs().unwrap(), KafkaServer::shared().unwrap());
    let (name, dir) = (unique("spring"), tempfile::tempdir().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let app = runtime.block_on(start_totals(&server, &name, dir.path()));
    let output = Command::new("java")
        .args(["-Xmx256m", "-cp"])
        .arg(libs.join("*"))
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("java/SpringCaller.java"))
        .args([server.bootstrap(), &name])
        .output()
        .unwrap();
    let [replies, log] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let rejected = "the value cannot be deserialized";
    let expected = ["1", "11", "11", rejected, "11", "111", "11", "211"];
    assert_eq!(replies.lines().collect::<Vec<_>>(), expected, "{log}");
    runtime.block_on(app.close(CloseOptions::default())).unwrap();
}

#[test]
fn a_request_that_was_not_sent_during_an_outage_is_never_processed() {
    let (mut server, dir) = (KafkaServer::start(1).unwrap(), tempfile::tempdir().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let app = runtime.block_on(start_totals(&server, "outage", dir.path()));
    let clients = [("native", Client::Native), ("librdkafka", Client::Rdkafka)].map(|(key, client)| {
        let cluster = access_for(client, &server).connect_with(client, &[]).unwrap();
        let client = cluster.requester_with("outage-in", "outage-own", StringSerde, json::<i64>(), json::<i64>());
        (key, client.unwrap().timeout(TIMEOUT))
    });
    for (key, client) in &clients {
        assert_eq!(runtime.block_on(client.request(*key, 1).into_future()), Ok(1));
        let too_large = runtime.block_on(client.request("k".repeat(2 << 20), 1).into_future());
        assert!(matches!(too_large, Err(RequestError::Rejected(_))), "{too_large:?}");
    }
    server.stop_broker(0).unwrap();
    for (key, client) in &clients {
        let unknown = runtime.block_on(client.request(*key, 10).id("a").timeout(seconds(1)).into_future());
        assert!(matches!(unknown, Err(RequestError::Unknown(_))), "{unknown:?}");
        let not_sent = runtime.block_on(client.request(*key, 100).timeout(millis(200)).into_future());
        assert!(matches!(not_sent, Err(RequestError::NotSent(_))), "{not_sent:?}");
    }
    server.start_broker(0).unwrap();
    for (key, client) in &clients {
        assert_eq!(runtime.block_on(client.request(*key, 10).id("a").into_future()), Ok(11));
        assert_eq!(runtime.block_on(client.request(*key, 1_000).into_future()), Ok(1_011));
    }
    runtime.block_on(app.close(CloseOptions::default())).unwrap();
}

const REQUESTS: i64 = 1_500;

/// Starts a process that appends its output to the file `role`.
fn spawn(server: &KafkaServer, dir: &Path, role: &str, arguments: &[&str]) -> Process {
    let output = File::options().create(true).append(true).open(dir.join(role));
    let mut command = Command::new(env!("CARGO_BIN_EXE_apps"));
    command.arg("requests");
    command.args(server.access().arguments()).args(arguments);
    command.args([
        "--exactly-once",
        "--threads",
        "1",
        "--instance-name",
        role,
        "--state-dir",
    ]);
    command.arg(dir.join(format!("{role}-state"))).stdout(output.unwrap());
    Process(command.spawn().unwrap())
}

/// Parses replies of the form `<request> <position>`, where the position is the count of the request's key after it was
/// processed. Returns the position of each request. All replies to one request must agree.
fn positions<'a>(replies: impl Iterator<Item = &'a str>) -> BTreeMap<i64, i64> {
    let mut positions = BTreeMap::new();
    for (request, position) in replies.filter_map(|reply| reply.split_once(' ')) {
        // Skip log lines, which are not pairs of numbers.
        if let (Ok(request), Ok(position)) = (request.parse(), position.parse()) {
            assert_eq!(
                *positions.entry(request).or_insert(position),
                position,
                "request {request}"
            );
        }
    }
    positions
}

fn assert_counted_once(positions: &BTreeMap<i64, i64>, requests: i64, groups: i64) {
    let mut found: Vec<_> = positions.iter().map(|(n, position)| (n % groups, *position)).collect();
    let mut expected: Vec<_> = (0..requests).map(|n| (n % groups, n / groups + 1)).collect();
    found.sort_unstable();
    expected.sort_unstable();
    assert_eq!(found, expected);
}

fn survives_kills(groups: i64, options: &[&str]) {
    let (server, dir, name) = (
        KafkaServer::shared().unwrap(),
        tempfile::tempdir().unwrap(),
        unique("kill"),
    );
    let (observer, [input, output]) = (server.observer().unwrap(), ["in", "out"].map(|t| format!("{name}-{t}")));
    observer.create_topics(&[&input, &output], 4).unwrap();
    // A new caller starts again with the first request.
    let (roles, count) = (
        ["instance-a", "caller-a", "instance-b", "caller-b"],
        REQUESTS.to_string(),
    );
    let start = |role: &str| {
        let more = if role.starts_with("caller") {
            &["--call", &count]
        } else {
            options
        };
        Some(spawn(&server, dir.path(), role, &[&["--name", &name], more].concat()))
    };
    let received = || ["caller-a", "caller-b"].map(|role| fs::read_to_string(dir.path().join(role)).unwrap());
    let replied = || positions(received().iter().flat_map(|text| text.lines())).len() as i64;
    let mut processes = roles.map(start);
    for round in 0..12 {
        until("further requests have replies", || {
            replied() > (round + 1) * REQUESTS / 15
        });
        let victim = round as usize % roles.len();
        processes[victim] = None;
        processes[victim] = start(roles[victim]);
    }
    for Process(caller) in processes.iter_mut().skip(1).step_by(2).flatten() {
        until("a caller has all replies", || caller.try_wait().unwrap().is_some());
        assert!(caller.wait().unwrap().success());
    }

    let (received, written) = (received(), observer.read_committed(&output).unwrap());
    let replies = written.iter().map(|reply| reply.value_text());
    let positions = positions(replies.chain(received.iter().flat_map(|text| text.lines())));
    assert_counted_once(&positions, REQUESTS, groups);
    assert!(written.len() as i64 > 2 * REQUESTS, "most replies are repeated ones");
    println!("{REQUESTS} requests had {} replies", written.len());
}

#[test]
fn requests_are_processed_once_while_instances_and_callers_are_killed() {
    survives_kills(7, &["--group-protocol", "classic"]);
    survives_kills(3, &["--repartition"]);
}

/// With this option, nearly every transaction sends its offsets before its records, and many kills interrupt a commit.
#[test]
fn requests_are_processed_once_with_commit_when_idle() {
    survives_kills(3, &["--repartition", "--commit-when-idle"]);
}

/// Two instances get 200 requests a second, and one is killed without a replacement. Callers retry after five seconds.
#[test]
fn in_real_time_replies_resume_within_15_s_after_an_instance_is_killed() {
    const COUNT: u32 = 5_000;
    let (server, dir, name) = (
        KafkaServer::shared().unwrap(),
        tempfile::tempdir().unwrap(),
        unique("failover"),
    );
    let (observer, [input, output]) = (server.observer().unwrap(), ["in", "out"].map(|t| format!("{name}-{t}")));
    observer
        .create_topic_with(&input, 12, &[("message.timestamp.type", "LogAppendTime")])
        .unwrap();
    observer.create_topic(&output, 4).unwrap();
    let options = ["--name", &name, "--exact", "--repartition", "--standby-replicas", "1"];
    let [victim, _survivor] = ["a", "b"].map(|role| spawn(&server, dir.path(), role, &options));
    let client = server
        .access()
        .connect()
        .unwrap()
        .requester::<i64, i64, String>(&input, &output)
        .unwrap();
    let call = async |n: u32| {
        tokio::time::sleep(millis(5) * n).await;
        let (mut timeout, n) = (seconds(5), i64::from(n));
        loop {
            match client.request(n % 7, n).id(n.to_string()).timeout(timeout).await {
                Err(RequestError::NotSent(_) | RequestError::Unknown(_)) if timeout < TIMEOUT / 2 => timeout *= 2,
                reply => return (reply.unwrap(), Instant::now()),
            }
        }
    };
    let replies = tokio::runtime::Runtime::new().unwrap().block_on(async {
        call(0).await;
        let kill = async {
            tokio::time::sleep(seconds(10)).await;
            drop(victim);
        };
        tokio::join!(futures::future::join_all((0..COUNT).map(&call)), kill).0
    });
    assert_counted_once(&positions(replies.iter().map(|(reply, _)| &**reply)), COUNT.into(), 3);
    // Requests seven apart have the same key, so this is the longest pause of any partition.
    let pauses = replies
        .iter()
        .zip(&replies[7..])
        .map(|((_, before), (_, after))| *after - *before);
    let pause = pauses.max().unwrap();
    println!("replies paused for {pause:.1?}");
    assert!((seconds(5)..seconds(15)).contains(&pause));
}
