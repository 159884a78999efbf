//! Takes `accounts-app` through versions under traffic, with sinks in Redis and PostgreSQL.
mod model;
mod succession;
mod upgrade;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
};

use millstream::prelude::millis;
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, Observer};
use millstream_test_broker::{PostgresServer, RedisServer, ServerConfig};
use serde_json::json;
use tempfile::TempDir;

use crate::support::{Process, command, unique, wait_for};

const CURRENT: &str = env!("CARGO_BIN_EXE_accounts-app");
/// The limits of those with an odd number are written only once.
const ACCOUNTS: i64 = 40;

#[derive(Clone, Default)]
struct Program {
    follows: Option<u8>,
    factor: i64,
    grace_ms: u64,
    erases: Option<i64>,
}

struct Version {
    program: Program,
    /// The accounts that it or a predecessor has erased.
    erased: BTreeSet<i64>,
    process: Process,
}

/// Sends payments until it is dropped. Each card pays for a while, and then never again.
struct Traffic(Option<(mpsc::Sender<()>, thread::JoinHandle<()>)>);

impl Traffic {
    fn start(observer: Observer, topic: String) -> Self {
        let ((stop, stopped), mut id) = (mpsc::channel(), 0);
        let send = move || {
            for tick in 0.. {
                let payment = |card: i64| {
                    id += 1;
                    NewRecord::new(
                        format!("card-{card}"),
                        json!({"id": id, "cents": 1 + id * 37 % 100}).to_string(),
                    )
                };
                let cards = if tick == 0 { -5..0 } else { tick / 40..tick / 40 + 5 };
                observer.produce(&topic, &Vec::from_iter(cards.map(payment))).unwrap();
                if stopped.recv_timeout(millis(200)) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        };
        Self(Some((stop, thread::spawn(send))))
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            assert!(thread.join().is_ok() || thread::panicking());
        }
    }
}

struct Site {
    traffic: Option<Traffic>,
    versions: BTreeMap<u8, Version>,
    /// The versions that have been live, each with its factor.
    reigns: Vec<(u8, i64)>,
    limits: BTreeMap<i64, i64>,
    updates: i64,
    name: String,
    observer: Observer,
    redis: RedisServer,
    postgres: PostgresServer,
    server: KafkaServer,
    dir: TempDir,
}

impl Site {
    /// Starts the first version.
    fn new(binary: &Path) -> Self {
        let config = ServerConfig::new(1)
            .property("log.initial.task.delay.ms", 0)
            .property("log.retention.check.interval.ms", 500)
            .property("log.cleaner.backoff.ms", 500)
            .property("log.cleaner.min.cleanable.ratio", 0.01)
            .property("group.streams.min.heartbeat.interval.ms", 500)
            .property("group.streams.heartbeat.interval.ms", 500);
        let server = KafkaServer::start_with(&config).unwrap();
        let mut site = Self {
            traffic: None,
            versions: BTreeMap::new(),
            reigns: vec![(1, 1)],
            limits: BTreeMap::new(),
            updates: 0,
            name: unique("accounts"),
            observer: server.observer().unwrap(),
            redis: RedisServer::start(&[]).unwrap(),
            postgres: PostgresServer::start().unwrap(),
            server,
            dir: tempfile::tempdir().unwrap(),
        };
        let table = "CREATE TABLE limits (account text PRIMARY KEY, id bigint, cents bigint)";
        site.postgres.sql(table).unwrap();
        let (arrival, compact) = (
            ("message.timestamp.type", "LogAppendTime"),
            ("cleanup.policy", "compact"),
        );
        let segments = ("segment.ms", "1000");
        for (topic, settings) in [
            ("payments", &[arrival][..]),
            ("limits", &[arrival, compact, segments]),
            ("decisions", &[]),
            ("counts", &[]),
            ("totals", &[segments]),
            ("cached", &[segments]),
            ("stored", &[compact, segments]),
        ] {
            site.observer
                .create_topic_with(&site.named(topic), 2, settings)
                .unwrap();
        }
        site.update_limits();
        site.traffic = Some(Traffic::start(site.server.observer().unwrap(), site.named("payments")));
        let first = Program {
            factor: 1,
            ..Program::default()
        };
        site.start(1, first, binary);
        site.check_limits(None);
        site
    }

    fn named(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }

    fn live(&self) -> u8 {
        self.reigns.last().unwrap().0
    }

    /// Changes the even accounts, and deletes some of them.
    fn update_limits(&mut self) {
        let (round, mut records) = (self.updates, Vec::new());
        for account in (0..ACCOUNTS).filter(|account| round == 0 || account % 2 == 0) {
            let cents = 1_000 * round + account + 1;
            let mut record = NewRecord::new(account.to_string(), json!({"id": account, "cents": cents}).to_string());
            self.limits.insert(account, cents);
            if round > 0 && (account + round) % 7 == 0 {
                record.value = None;
                self.limits.remove(&account);
            }
            records.push(record);
        }
        self.observer.produce(&self.named("limits"), &records).unwrap();
        self.updates += 1;
    }

    /// Returns once a follower has caught up.
    fn start(&mut self, number: u8, program: Program, binary: &Path) {
        let mut command = Command::new(binary);
        command.args([self.server.bootstrap(), &self.name]).arg(self.dir.path());
        command.args([
            format!("redis://127.0.0.1:{}", self.redis.port()),
            format!("postgres://postgres@127.0.0.1:{}/postgres", self.postgres.port()),
            format!("--number={number}"),
            format!("--factor={}", program.factor),
            format!("--grace-ms={}", program.grace_ms),
        ]);
        command.args(program.follows.map(|live| format!("--follow={live}")));
        command.args(program.erases.map(|account| format!("--erase={account}")));
        let followed = program.follows.and_then(|live| self.versions.get(&live));
        let inherited = followed.iter().flat_map(|version| &version.erased);
        let version = Version {
            erased: inherited.copied().chain(program.erases).collect(),
            program,
            process: Process(command.stdin(Stdio::piped()).spawn().unwrap()),
        };
        self.versions.insert(number, version);
        if number != self.live() {
            self.run("lag", number, &[], "it has caught up");
        }
    }

    /// Repeats a command until it is accepted and its output has `expected`.
    fn run(&mut self, verb: &str, number: u8, options: &[&str], expected: &str) -> String {
        let id = self.named(&format!("v{number}"));
        wait_for(verb, || {
            for (number, version) in &mut self.versions {
                assert_eq!(
                    version.process.0.try_wait().unwrap(),
                    None,
                    "version {number} has stopped"
                );
            }
            let (outcome, text) = command(self.server.access(), &[&[verb, &id], options].concat());
            if verb != "lag" {
                println!("{verb} {number}: {outcome:?}\n{text}");
            }
            let is_done = outcome.is_ok() && text.contains(expected);
            is_done.then_some(text).or_else(|| {
                thread::sleep(millis(500));
                None
            })
        })
    }

    /// Returns the output of the command.
    fn promote(&mut self, number: u8) -> String {
        self.promote_by(number, |site| site.run("promote", number, &["--yes"], "is live"))
    }

    fn promote_by<T>(&mut self, number: u8, promotion: impl FnOnce(&mut Self) -> T) -> T {
        self.update_limits();
        let result = promotion(self);
        self.reigns.push((number, self.versions[&number].program.factor));
        result
    }

    fn retire(&mut self, number: u8) {
        let _running = self.versions.remove(&number);
        self.run("retire", number, &["--yes"], "is retired");
    }
}
