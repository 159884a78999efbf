//! Request and reply while instances and callers are killed.
use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::Path,
    process::{Child, Command},
};

use millstream_integration_tests::kafka::KafkaServer;

use crate::support::{unique, until};

/// Dropping it is `kill -9`.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

const REQUESTS: i64 = 1_500;

/// Starts a process that appends its output to the file `role`.
fn spawn(server: &KafkaServer, dir: &Path, role: &str, arguments: &[&str]) -> Process {
    let output = File::options().create(true).append(true).open(dir.join(role));
    let mut command = Command::new(env!("CARGO_BIN_EXE_requests-app"));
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

/// Returns the position of each request in its group. All replies to a request must agree.
fn positions<'a>(replies: impl Iterator<Item = &'a str>) -> BTreeMap<i64, i64> {
    let mut positions = BTreeMap::new();
    for (request, position) in replies.filter_map(|reply| reply.split_once(' ')) {
        // The lines of a log are not numbers.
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

fn survives_kills(groups: i64, options: &[&str]) {
    let (server, dir, name) = (
        KafkaServer::shared().unwrap(),
        tempfile::tempdir().unwrap(),
        unique("kill"),
    );
    let (observer, [input, output]) = (server.observer().unwrap(), ["in", "out"].map(|t| format!("{name}-{t}")));
    for topic in [&input, &output] {
        observer.create_topic(topic, 4).unwrap();
    }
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
    let answered = || positions(received().iter().flat_map(|text| text.lines())).len() as i64;
    let mut processes = roles.map(start);
    for round in 0..12 {
        until("further requests are answered", || {
            answered() > (round + 1) * REQUESTS / 15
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
    let mut found: Vec<_> = positions.iter().map(|(n, position)| (n % groups, *position)).collect();
    let mut expected: Vec<_> = (0..REQUESTS).map(|n| (n % groups, n / groups + 1)).collect();
    found.sort_unstable();
    expected.sort_unstable();
    assert_eq!(found, expected);
    assert!(written.len() as i64 > 2 * REQUESTS, "most replies are repeated ones");
    println!("{REQUESTS} requests had {} replies", written.len());
}

#[test]
fn each_id_counts_once_while_instances_and_callers_are_killed() {
    survives_kills(7, &["--group-protocol", "classic"]);
    survives_kills(3, &["--repartition"]);
}
