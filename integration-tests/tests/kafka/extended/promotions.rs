//! Takes `apps cards` through its versions, with HTTP callers, a Redis sink and `kill -9`. DuckDB computes the decisions.
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    process::{Command, Stdio},
    thread,
};

use millstream::prelude::{millis, seconds};
use millstream_integration_tests::kafka::{Access, KafkaServer, Observer, View};
use millstream_test_broker::{RedisServer, free_ports};
use serde::Deserialize;
use serde_json::Value;

use crate::support::{Process, command, unique, until, wait_for};

/// Payments are sent in periods of this many days.
const PERIOD_DAYS: usize = 4;

#[derive(Deserialize)]
struct Data {
    erased: String,
    corrected: i64,
    payments: Vec<Payment>,
}

#[derive(Deserialize)]
struct Payment {
    card: String,
    day: usize,
    body: Value,
    /// The decision of each version.
    decisions: Vec<Value>,
}

fn data() -> Data {
    let run = |command: &mut Command| {
        let output = command.stderr(Stdio::inherit()).output().unwrap();
        assert!(output.status.success(), "{command:?} failed");
        output.stdout
    };
    let environment = Path::new(env!("CARGO_TARGET_TMPDIR")).join("duckdb");
    if !environment.join("bin/pip").exists() {
        run(Command::new("python3").args(["-m", "venv"]).arg(&environment));
    }
    let python = environment.join("bin/python");
    run(Command::new(&python).args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "duckdb==2.0.1",
    ]));
    let file = std::env::var_os("MILLSTREAM_TEST_CARD_TRANSACTIONS");
    serde_json::from_slice(&run(Command::new(&python)
        .args(["-c", include_str!("promotions.py")])
        .args(file)))
    .unwrap()
}

/// Returns the status and the body, or `None` if the instance is down.
fn http(port: u16, head: &str, body: &str) -> Option<(u16, String)> {
    let (mut stream, mut response) = (TcpStream::connect(("127.0.0.1", port)).ok()?, String::new());
    stream.set_read_timeout(Some(seconds(30))).ok()?;
    let headers = "Host: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/json";
    let request = format!("{head}\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok()?;
    Some((
        response.split(' ').nth(1)?.parse().ok()?,
        response.split_once("\r\n\r\n")?.1.to_owned(),
    ))
}

/// Retries a payment until it has a decision.
fn pay(port: u16, topic: &str, payment: &Payment) -> Value {
    let head = format!(
        "POST /requests/{topic}/{} HTTP/1.1\r\nIdempotency-Key: {}",
        payment.card, payment.body["id"]
    );
    wait_for("a payment is decided", || {
        match http(port, &head, &payment.body.to_string())? {
            (200, decision) => serde_json::from_str(&decision).ok(),
            (503 | 504, _) => None,
            (status, error) => panic!("{status}: {error}"),
        }
    })
}

struct Site<'a> {
    data: &'a Data,
    access: &'a Access,
    observer: Observer,
    redis: RedisServer,
    name: String,
    dir: &'a Path,
    /// The HTTP port of each version.
    ports: Vec<u16>,
    /// The process of each version, and the version that it first followed.
    processes: BTreeMap<usize, (Process, Option<usize>)>,
    live: usize,
    decided: Vec<(&'a Payment, Value)>,
    /// The end offsets of the payments after each period.
    ends: Vec<Vec<i64>>,
}

impl<'a> Site<'a> {
    fn named(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }

    /// Starts a version, after `kill -9` if it runs.
    fn start(&mut self, version: usize, follows: Option<usize>) {
        self.processes.remove(&version);
        let mut command = Command::new(env!("CARGO_BIN_EXE_apps"));
        command.arg("cards");
        command
            .args(self.access.arguments())
            .args(["--threads=1", "--instance-name=only", "--state-dir"])
            .arg(self.dir);
        command.args(follows.map(|live| format!("--follow={live}"))).args([
            format!("--name={}", self.name),
            format!("--number={version}"),
            format!("--http={}", self.ports[version]),
            format!("--redis=redis://127.0.0.1:{}", self.redis.port()),
            format!("--erase={}", self.data.erased),
            format!("--correct={}", self.data.corrected),
        ]);
        self.processes
            .insert(version, (Process(command.spawn().unwrap()), follows));
    }

    /// Repeats a command until it is accepted, since a follower may still lag.
    fn run(&self, verb: &str, version: usize, options: &[&str]) {
        let id = self.named(&format!("v{version}"));
        until(verb, || {
            let (outcome, text) = command(self.access, &[&[verb, id.as_str(), "--yes"][..], options].concat());
            println!("{verb} {version}: {outcome:?}\n{text}");
            outcome.inspect_err(|_| thread::sleep(seconds(1))).is_ok()
        });
    }

    /// Sends the payments of the next period, with one caller for each card, while `event` happens. They are decided by
    /// the live version and then by `next`.
    fn period(&mut self, next: usize, event: impl FnOnce(&mut Self)) {
        let (mut cards, period) = (BTreeMap::<&str, Vec<&'a Payment>>::new(), self.ends.len());
        for payment in self
            .data
            .payments
            .iter()
            .filter(|payment| payment.day / PERIOD_DAYS == period)
        {
            cards.entry(&payment.card).or_default().push(payment);
        }
        let (topic, port, live) = (&self.named("payments"), self.ports[next], self.live);
        let call = move |payments: Vec<&'a Payment>| {
            let mut version = live;
            Vec::from_iter(payments.into_iter().map(|payment| {
                thread::sleep(millis(200));
                let decision = pay(port, topic, payment);
                version = if decision["version"] == next { next } else { version };
                assert_eq!(decision, payment.decisions[version - 1]);
                (payment, decision)
            }))
        };
        thread::scope(|scope| {
            let callers = Vec::from_iter(cards.into_values().map(|payments| scope.spawn(move || call(payments))));
            thread::sleep(millis(500));
            event(self);
            self.decided
                .extend(callers.into_iter().flat_map(|caller| caller.join().unwrap()));
        });
        self.live = next;
        // The broker's retention follows arrival times, so this deletes what is older than one period.
        if let Some(ends) = self.ends.last() {
            self.observer.delete_records(topic, ends).unwrap();
        }
        self.ends.push(self.observer.end_offsets(topic).unwrap());
    }

    /// Promotes a version under traffic, and kills it in the next period. Retries must still get their first replies.
    fn promote(&mut self, version: usize, options: &[&str]) {
        self.run("promote", version, &[options, &["--dry-run"][..]].concat());
        self.period(version, |site| site.run("promote", version, options));
        self.period(version, |site| site.start(version, site.processes[&version].1));
        let kept = self
            .decided
            .iter()
            .filter(|(payment, _)| payment.card != self.data.erased);
        for (payment, first) in kept.step_by(self.decided.len() / 10) {
            assert_eq!(pay(self.ports[version], &self.named("payments"), payment), *first);
        }
    }

    fn retire(&mut self, version: usize) {
        self.run("retire", version, &["--state-dir", self.dir.to_str().unwrap()]);
        self.processes.remove(&version);
    }

    /// Returns the internal topics that mention a card, also in aborted records.
    fn topics_with(&self, card: &str) -> Vec<String> {
        let mut topics = self.observer.topics().unwrap();
        topics.retain(|topic| topic.starts_with(&self.named("v")) && *topic != self.named("verdicts"));
        topics.retain(|topic| {
            let records = self.observer.read_all(topic, View::Everything).unwrap().into_iter();
            let parts = records.flat_map(|r| r.headers.into_iter().map(|(_, value)| value).chain([r.key, r.value]));
            parts.flatten().any(|bytes| mentions(&bytes, card))
        });
        topics
    }

    fn check_outputs(&self) {
        let last = BTreeMap::from_iter(self.data.payments.iter().map(|payment| (&payment.card, payment)));
        for (card, payment) in last {
            let expected = (*card != self.data.erased).then_some(&payment.decisions[4]);
            until(&format!("Redis has {expected:?} for {card}"), || {
                let row = self.redis.cli(&format!("GET last:{card}")).unwrap();
                serde_json::from_str::<Value>(&row).ok().as_ref() == expected
            });
        }
        let given = BTreeSet::from_iter(self.decided.iter().map(|(_, decision)| decision.to_string()));
        assert_eq!(given.len(), self.data.payments.len());
        let replies = self.observer.read_committed(&self.named("verdicts")).unwrap();
        let replies = replies
            .iter()
            .map(|reply| serde_json::from_str::<Value>(reply.value_text()).unwrap().to_string());
        assert_eq!(
            BTreeSet::from_iter(replies),
            given,
            "no payment has two different replies"
        );
    }
}

fn mentions(bytes: &[u8], card: &str) -> bool {
    bytes.windows(card.len()).any(|part| part == card.as_bytes())
}

/// Searches all files, and the rows of each RocksDB, whose files are compressed.
fn is_on_disk(path: &Path, card: &str) -> bool {
    if path.is_file() {
        return mentions(&fs::read(path).unwrap(), card);
    }
    let has_row = || {
        let options = rocksdb::Options::default();
        let families = rocksdb::DB::list_cf(&options, path).unwrap();
        let db = rocksdb::DB::open_cf_for_read_only(&options, path, &families, false).unwrap();
        families.iter().any(|family| {
            let family = db.cf_handle(family).unwrap();
            let mut rows = db
                .iterator_cf(&family, rocksdb::IteratorMode::Start)
                .map(Result::unwrap);
            rows.any(|(key, value)| mentions(&key, card) || mentions(&value, card))
        })
    };
    (path.join("CURRENT").exists() && has_row())
        || fs::read_dir(path)
            .unwrap()
            .any(|entry| is_on_disk(&entry.unwrap().path(), card))
}

#[test]
fn every_decision_equals_duckdb_through_five_versions_and_an_erased_card_leaves_no_copy() {
    let (data, server, dir) = (data(), KafkaServer::shared().unwrap(), tempfile::tempdir().unwrap());
    let mut site = Site {
        data: &data,
        access: server.access(),
        observer: server.observer().unwrap(),
        redis: RedisServer::start(&[]).unwrap(),
        name: unique("cards"),
        dir: dir.path(),
        ports: free_ports(6).unwrap(),
        processes: BTreeMap::new(),
        live: 1,
        decided: Vec::new(),
        ends: Vec::new(),
    };
    let settings = [
        ("message.timestamp.type", "LogAppendTime"),
        ("retention.ms", "604800000"),
    ];
    site.observer
        .create_topic_with(&site.named("payments"), 2, &settings)
        .unwrap();
    site.observer
        .create_topics(&[site.named("verdicts"), site.named("decisions")], 2)
        .unwrap();
    site.start(1, None);
    site.period(1, |_| {});
    site.start(2, Some(1));
    site.promote(2, &[]);
    site.retire(1);

    site.start(3, Some(2));
    site.promote(3, &[]);
    site.promote(2, &[]);
    site.retire(3);

    site.observer.add_partitions(&site.named("payments"), 4).unwrap();
    site.processes.remove(&2);
    site.start(4, Some(2));
    site.promote(4, &["--force", "repeat"]);
    site.retire(2);

    site.start(5, Some(4));
    site.promote(5, &[]);
    site.retire(4);
    site.check_outputs();
    site.processes.clear();
    assert!(!site.topics_with("card-0002").is_empty() && is_on_disk(dir.path(), "card-0002"));
    assert_eq!(site.topics_with(&data.erased), [] as [String; 0]);
    assert!(!is_on_disk(dir.path(), &data.erased));
    println!("{} decisions equal DuckDB's", site.decided.len());
}
