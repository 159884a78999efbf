//! Runs one workload on a backlog in the in-process cluster, with or without ordering, so that callgrind can count its cost.
//!
//! Usage: `ordering WORKLOAD ordered|unordered [RECORDS]`. It prints the number of output records.
use std::io::Write;

use millstream::prelude::*;

const PARTITIONS: i32 = 6;
const START_MS: i64 = 1_700_000_040_000;
const USAGE: &str =
    "usage: ordering count|rekeyed-windows|filtered-windows|final-windows|join|timers ordered|unordered [RECORDS]";

fn define(workload: &str, input: &KStream<i64, i64>) -> Option<()> {
    let minute = TimeWindows::of(minutes(1));
    let by_key = |counts: KTable<Windowed<i64>, i64>| counts.to_stream().map(|w, n| (w.key, n.unwrap_or(0)));
    match workload {
        "count" => input.group_by_key().count().to_stream().to("out"),
        "rekeyed-windows" => {
            // The grace period keeps the unordered run from dropping records.
            let windows = input.group_by(|_, n| n % 1_000).windowed_by(minute.grace(days(1)));
            windows.count().to_stream().to("out");
        }
        "filtered-windows" => {
            let counts = by_key(input.group_by_key().windowed_by(minute).count());
            counts.filter(|_, count| *count >= 3).to("out");
        }
        "final-windows" => {
            let windows = input.group_by_key().windowed_by(minute);
            by_key(windows.emit(EmitStrategy::OnWindowClose).count()).to("out");
        }
        "join" => {
            let left = input.filter(|_, n| n / 1_000 % 2 == 0);
            let right = input.filter(|_, n| n / 1_000 % 2 == 1);
            left.join_stream(&right, |a, b| a + b, JoinWindows::of(seconds(6)))
                .to("out");
        }
        "timers" => {
            let fired = input.process_keyed("timers", |count: &mut i64, event, out| match event {
                KeyedEvent::Record(_) if *count > 0 => *count += 1,
                KeyedEvent::Record(_) => {
                    *count = 1;
                    out.timer_in("flush", minutes(1));
                }
                KeyedEvent::Timer(_) => out.emit(std::mem::take(count)),
            });
            fired.to("out");
        }
        _ => return None,
    }
    Some(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [workload, order, rest @ ..] = &arguments[..] else {
        return Err(USAGE.into());
    };
    let records: i64 = rest.first().map_or(Ok(100_000), |text| text.parse())?;
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(match order.as_str() {
        "ordered" => EventTime::ordered(),
        "unordered" => EventTime::default(),
        _ => return Err(USAGE.into()),
    });
    define(workload, &builder.stream("in")).ok_or(USAGE)?;

    let cluster = MemoryCluster::new();
    cluster.create_topics(&["in", "out"], PARTITIONS)?;
    let mut writer = cluster.writer("in", I64Serde, I64Serde)?;
    // Each of 1,000 keys has about 12 records a minute.
    for n in 0..records {
        writer.send_at(n * 7_919 % 1_000, n, START_MS + n * 5)?;
    }
    writer.flush()?;

    let state = tempfile::tempdir()?;
    // The long commit interval prevents periodic commits, whose number would depend on the speed of the machine.
    let app = KafkaStreams::builder("ordering")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(state.path())
        .commit_interval(hours(1));
    let app = app.start_on(cluster.clone(), builder.build()?).await?;
    let expected = records.unsigned_abs() * if workload == "rekeyed-windows" { 2 } else { 1 };
    while app.metrics().records_processed < expected && app.error().is_none() {
        tokio::time::sleep(millis(200)).await;
    }
    app.until_caught_up(minutes(10)).await?;
    app.close(CloseOptions::default()).await?;
    let output = cluster.read("out", BytesSerde, BytesSerde)?;
    Ok(writeln!(std::io::stdout(), "{}", output.len())?)
}
