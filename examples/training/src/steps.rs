//! The steps of the training example: `generate`, `replay` and `live`. All their files are in one directory.
use std::path::Path;

use millstream::{
    prelude::*,
    replay::{Input, Output, Replay, Report, Row as FileRow},
};
use millstream_files::{FileInput, FileOutput};

use crate::{Chargeback, Payment, Row, history, scoring, training};

const PARTITIONS: i32 = 4;

fn payments(dir: &Path) -> FileInput<Payment, i64> {
    FileInput::<Payment>::open(dir.join("payments.parquet"))
        .key(|p| p.card)
        .time(|p| p.at)
}

fn chargebacks(dir: &Path) -> FileInput<Chargeback, i64> {
    FileInput::<Chargeback>::open(dir.join("chargebacks.csv"))
        .key(|c| c.payment)
        .time(|c| c.known_at)
}

fn write_file<V: serde::Serialize + 'static>(path: &Path, values: Vec<V>) -> Result<(), BoxError> {
    let mut file = FileOutput::<V>::create(path);
    for value in values {
        file.write(FileRow::new(None, Some(value), 0))?;
    }
    file.flush()?;
    Ok(file.commit()?)
}

/// Writes made-up history to `payments.parquet` and `chargebacks.csv`.
///
/// # Errors
/// If a file cannot be written.
pub fn generate(dir: &Path, count: i64, end_ms: i64) -> Result<(), BoxError> {
    let (payments, chargebacks) = history::generate(count, end_ms);
    std::fs::create_dir_all(dir)?;
    write_file(&dir.join("payments.parquet"), payments)?;
    write_file(&dir.join("chargebacks.csv"), chargebacks)
}

/// Replays the history into `train.parquet`.
///
/// # Errors
/// If a file cannot be read or written.
pub fn replay(dir: &Path) -> Result<Report, BoxError> {
    let replay = Replay::new(&training()?)
        .partitions(PARTITIONS)
        .input("payments", payments(dir))
        .input("chargebacks", chargebacks(dir))
        .output(
            "training-set",
            FileOutput::<Row, i64>::create(dir.join("train.parquet")),
        );
    Ok(replay.run()?)
}

#[expect(clippy::type_complexity, reason = "a list of keys, values and timestamps")]
fn records<I: Input>(mut input: I) -> Result<Vec<(I::Key, I::Value, i64)>, BoxError> {
    let mut records = Vec::new();
    while let Some(row) = input.next_row().map_err(|error| format!("{error:?}"))? {
        records.extend(row.key.zip(row.value).map(|(key, value)| (key, value, row.timestamp)));
    }
    Ok(records)
}

/// Scores the last day's payments with `model.json` on an in-process cluster. The earlier days are read from the files
/// as a warm start. Returns `(payment ID, score)` pairs.
///
/// # Errors
/// If a file cannot be read, or the application fails.
pub async fn live(dir: &Path) -> Result<Vec<(i64, f64)>, BoxError> {
    let model = std::fs::read(dir.join("model.json")).map_err(|error| format!("model.json: {error}; run train.py"))?;
    let (paid, reported) = (records(payments(dir))?, records(chargebacks(dir))?);
    let cut_over = paid.last().ok_or("there are no payments")?.2 - 86_400_000;
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["payments", "chargebacks", "scores"], PARTITIONS)?;
    let paid = paid.into_iter().filter(|r| r.2 >= cut_over).map(|r| (r.0, r.1));
    cluster.write::<i64, Payment>("payments", I64Serde, json(), paid)?;
    let reported = reported.into_iter().filter(|r| r.2 >= cut_over).map(|r| (r.0, r.1));
    cluster.write::<i64, Chargeback>("chargebacks", I64Serde, json(), reported)?;

    let app = KafkaStreams::builder("scoring")
        .history("payments", payments(dir))
        .history("chargebacks", chargebacks(dir))
        .start_on(cluster.clone(), scoring(serde_json::from_slice(&model)?, cut_over)?)
        .await?;
    app.until_caught_up(minutes(10)).await?;
    app.close(CloseOptions::default()).await?;
    Ok(cluster.read("scores", I64Serde, F64Serde)?)
}
