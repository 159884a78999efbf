//! Tests async calls that take longer than a transaction, or are still pending when their instance stops.

use std::time::Duration;

use millstream::prelude::*;
use millstream_integration_tests::kafka::{KafkaServer, NewRecord};

use crate::support::{TIMEOUT, exactly_once, unique, until};

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Builds a topology with one async call per record. The call for the value 0 takes three times the transaction
/// timeout. Calls for values of `hangs_from` or more never return.
fn topology(input: &str, output: &str, hangs_from: u32) -> Topology {
    let call = move |call: Call<String, String>| async move {
        let number: u32 = call.value.parse()?;
        if number >= hangs_from {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(if number == 0 {
            3 * TRANSACTION_TIMEOUT
        } else {
            millis(1)
        })
        .await;
        Ok::<_, BoxError>(call.value)
    };
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<String, String>(input)
        .map_values_async(call, Async::named("slow").concurrency(500).timeout(hours(1)))
        .to(output);
    builder.build().unwrap()
}

#[test]
fn a_long_call_causes_no_abort_and_held_records_survive_a_restart() {
    let server = KafkaServer::shared().unwrap();
    let observer = server.observer().unwrap();
    let [id, input, output] = ["async", "async-in", "async-out"].map(unique);
    observer.create_topics(&[&input, &output], 4).unwrap();
    let records: Vec<_> = (0..400)
        .map(|n| NewRecord::new(format!("k{}", n % 20), n.to_string()))
        .collect();
    observer.produce(&input, &records[..300]).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let start = |dir: usize, hangs_from| {
        let app = exactly_once(server.access(), &id, dirs[dir].path()).transaction_timeout(TRANSACTION_TIMEOUT);
        let starting = app.start(topology(&input, &output, hangs_from));
        runtime.block_on(starting).unwrap()
    };

    let first = start(0, 200);
    until("only the hanging calls are left", || {
        runtime.block_on(first.lag()).unwrap() == 100
    });
    assert_eq!(first.metrics().aborts, 0);
    runtime.block_on(first.close(CloseOptions::default())).unwrap();

    observer.produce(&input, &records[300..]).unwrap();
    let second = start(1, u32::MAX);
    runtime.block_on(second.until_caught_up(TIMEOUT)).unwrap();
    assert_eq!(
        (
            second.metrics().records_processed,
            second.metrics_handle().report().calls[0].calls
        ),
        (100, 200)
    );
    runtime.block_on(second.close(CloseOptions::default())).unwrap();
    let [found, expected] = [&output, &input].map(|topic| {
        let mut records = observer.read_committed(topic).unwrap();
        records.sort_by_key(|record| record.key_text().to_owned());
        records.into_iter().map(|record| record.value).collect::<Vec<_>>()
    });
    assert_eq!(found, expected);
}
