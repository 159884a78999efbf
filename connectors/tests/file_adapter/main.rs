//! Tests the connector runtime and the harness on real Kafka, with a file adapter that needs no server.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod adapter;
#[macro_use]
#[path = "../harness/mod.rs"]
mod harness;

use std::{fs, io::Write, path::PathBuf};

use millstream::{
    connect::{Sink, Source},
    prelude::*,
};
use tempfile::TempDir;
use tokio::time::sleep;

use self::adapter::{Files, LOG};

/// A directory that acts as the external system. Renaming it simulates an outage.
struct Directory<const STORES_OFFSETS: bool = true>(TempDir);

impl<const STORES_OFFSETS: bool> Directory<STORES_OFFSETS> {
    fn path(&self, is_up: bool) -> PathBuf {
        self.0.path().join(if is_up { "up" } else { "down" })
    }

    fn set_available(&self, is_up: bool) {
        fs::rename(self.path(!is_up), self.path(is_up)).unwrap();
    }
}

impl<const STORES_OFFSETS: bool> harness::Server for Directory<STORES_OFFSETS> {
    async fn start() -> Self {
        let directory = Self(TempDir::new().unwrap());
        fs::create_dir(directory.path(true)).unwrap();
        fs::write(directory.path(true).join(LOG), "").unwrap();
        directory
    }

    fn url(&self) -> String {
        self.path(true).display().to_string()
    }

    async fn restart(&mut self) {
        self.set_available(false);
        sleep(millis(500)).await;
        self.set_available(true);
    }
}

impl harness::SourceSystem for Directory {
    fn source(url: String) -> impl Source {
        Files::new(url, true)
    }

    async fn publish(&mut self, values: Vec<String>) {
        let mut log = fs::File::options()
            .append(true)
            .open(self.path(true).join(LOG))
            .unwrap();
        log.write_all((values.join("\n") + "\n").as_bytes()).unwrap();
    }
}

impl<const STORES_OFFSETS: bool> harness::SinkSystem for Directory<STORES_OFFSETS> {
    const IS_EXACTLY_ONCE: bool = true;

    fn sink(url: String) -> impl Sink {
        Files::new(url, STORES_OFFSETS)
    }

    async fn read_back(&mut self) -> Vec<u64> {
        let files = fs::read_dir(self.path(true)).unwrap();
        let text: String = files
            .map(|file| fs::read_to_string(file.unwrap().path()).unwrap())
            .collect();
        let values = text.lines().filter_map(|line| line.split(' ').nth(2));
        let mut numbers: Vec<u64> = values.filter_map(harness::number_of).collect();
        numbers.sort_unstable();
        numbers
    }
}

mod extended {
    use std::time::Instant;

    use millstream_test_broker::ServerConfig;

    use super::*;
    use crate::harness::{
        Server, SinkSystem,
        instances::{Kafka, OUTPUT, TIMEOUT, serve_if_child},
    };

    source_tests!(file_source, Directory);
    sink_tests!(file_sink, Directory);

    #[tokio::test(flavor = "multi_thread")]
    #[should_panic(expected = "messages are duplicated")]
    async fn the_harness_finds_the_duplicates_of_a_sink_without_stored_offsets() {
        let test = concat!(
            module_path!(),
            "::the_harness_finds_the_duplicates_of_a_sink_without_stored_offsets"
        );
        harness::failures::sink::<Directory<false>>(test).await;
    }

    #[cfg(target_os = "linux")]
    #[tokio::test(flavor = "multi_thread")]
    async fn memory_stays_flat_while_the_target_is_down() {
        const RECORDS_PER_ROUND: u64 = 2_000;
        const ROUNDS: u64 = 10;
        serve_if_child(|builder, url| builder.sink(OUTPUT, Files::new(url, true))).await;
        let (kafka, mut target) = (Kafka::start(ServerConfig::new(1), 2), <Directory>::start().await);
        let test = concat!(module_path!(), "::memory_stays_flat_while_the_target_is_down");
        let mut instance = kafka.spawn(test, 0, &target.url(), None);
        // Pad the keys to 16 MB per round. The target does not store keys, so its files stay small.
        let write = |round: u64| {
            let records = (round * RECORDS_PER_ROUND..(round + 1) * RECORDS_PER_ROUND).map(harness::record);
            let records = records.map(|(key, value)| (format!("{key:8000}"), value));
            kafka.client.write(OUTPUT, StringSerde, StringSerde, records).unwrap();
        };
        let wait_until_published = async |target: &mut Directory, rounds: u64| {
            let start = Instant::now();
            while !target.read_back().await.into_iter().eq(0..rounds * RECORDS_PER_ROUND) {
                assert!(start.elapsed() < TIMEOUT, "records are missing or duplicated");
                sleep(millis(100)).await;
            }
        };
        write(0);
        wait_until_published(&mut target, 1).await;
        target.set_available(false);
        let mut sizes = Vec::new();
        for round in 1..=ROUNDS {
            write(round);
            sleep(millis(500)).await;
            instance.assert_running();
            sizes.push(instance.resident_bytes() >> 20);
        }
        eprintln!("resident MiB: {sizes:?}");
        assert!(sizes.iter().all(|size| *size < sizes[1] + 8), "resident MiB: {sizes:?}");
        target.set_available(true);
        wait_until_published(&mut target, ROUNDS + 1).await;
        instance.close().await;
    }
}
