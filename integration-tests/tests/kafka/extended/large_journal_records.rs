//! A journal takes the records that their producers have compressed into its source.

use std::sync::Arc;

use millstream::{
    Client,
    dsl::engine::{Handlers, LogAndContinue},
    prelude::*,
    versions::Promotion,
};
use millstream_integration_tests::kafka::KafkaServer;

use crate::support::{TIMEOUT, unique};

/// Returns text that LZ4 cannot shrink, and no codec by more than a quarter.
fn noise(bytes: usize) -> String {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let letter = |_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        char::from(b'!' + (state % 90) as u8)
    };
    (0..bytes).map(letter).collect()
}

/// Runs a live version on the documents, and promotes a follower. Returns the running totals of their lengths, including
/// one more from the follower. `journal_limit` replaces the `max.message.bytes` of the first journal.
fn totals(client: Client, source_limit: &str, journal_limit: Option<&str>, documents: &[String]) -> Vec<i64> {
    let server = KafkaServer::shared().unwrap();
    let observer = server.observer().unwrap();
    let [input, output, v1, v2] = ["documents", "lengths", "v1", "v2"].map(unique);
    (observer.create_topic_with(&input, 1, &[("max.message.bytes", source_limit)])).unwrap();
    observer.create_topic(&output, 1).unwrap();
    let compressing = [("compression.type", "lz4"), ("max.request.size", "4000000")];
    let producer = server.access().connect_with(Client::Native, &compressing).unwrap();
    let write = |text: &str| producer.write(&input, StringSerde, StringSerde, [("a", text)]).unwrap();
    let cluster = KafkaCluster::connect_with(client, server.bootstrap(), &[]).unwrap();
    let (dir, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let start = |app: KafkaStreamsBuilder| {
        let builder = StreamsBuilder::exact();
        let lengths = (builder.stream::<String, String>(input.as_str())).map_values(|text| text.len() as i64);
        let store = Materialized::named("totals").caching(false);
        let totals = lengths.group_by_key().reduce_with(|sum, length| sum + length, store);
        totals.to_stream().to(output.as_str());
        let handlers = Handlers {
            deserialization: Arc::new(LogAndContinue),
            ..Handlers::default()
        };
        let app = app.journal(days(1)).state_dir(dir.path()).handlers(handlers);
        let app = runtime.block_on(app.start_on(cluster.clone(), builder.build().unwrap()));
        app.unwrap()
    };
    let catch_up = |app: &KafkaStreams| runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
    let live = start(KafkaStreams::builder(&v1));
    if let Some(limit) = journal_limit {
        let journal = format!("{v1}-millstream-journal-{input}");
        observer
            .configure_topic(&journal, &[("max.message.bytes", limit)])
            .unwrap();
    }
    documents.iter().for_each(|text| write(text));
    catch_up(&live);
    let follower = start(KafkaStreams::builder(&v2).follow(&v1));
    catch_up(&follower);
    Promotion::of(&v2).timeout(TIMEOUT).run(&cluster).unwrap();
    write("!");
    catch_up(&follower);
    for app in [live, follower] {
        runtime.block_on(app.close(CloseOptions::default())).unwrap();
    }
    let results = cluster.read::<String, i64>(&output, StringSerde, I64Serde).unwrap();
    results.into_iter().map(|(_, total)| total).collect()
}

#[test]
fn a_compressed_record_above_max_request_size_reaches_a_follower() {
    for client in [Client::Native, Client::Rdkafka] {
        let totals = totals(client, "1048588", None, &["word ".repeat(400_000)]);
        assert_eq!(totals, [2_000_000, 2_000_001], "{client:?}");
    }
}

#[test]
fn a_record_that_fits_its_source_only_compressed_or_only_just_reaches_a_follower() {
    for client in [Client::Native, Client::Rdkafka] {
        let totals = totals(client, "20000", None, &["word ".repeat(20_000), noise(19_900)]);
        assert_eq!(totals, [100_000, 119_900, 119_901], "{client:?}");
    }
}

#[test]
fn a_journal_with_a_lower_limit_than_its_source_is_raised_and_takes_the_record() {
    for client in [Client::Native, Client::Rdkafka] {
        let totals = totals(
            client,
            "100000",
            Some("20000"),
            &[noise(10), noise(90_000), noise(1_000)],
        );
        assert_eq!(totals, [10, 90_010, 91_010, 91_011], "{client:?}");
    }
}
