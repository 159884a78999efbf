//! Tests that a chargeback labels its own payment, and affects only the features of later payments.
use std::collections::{BTreeMap, BTreeSet};

use millstream::{prelude::*, replay::Input};
use millstream_examples_training::{Chargeback, Model, Payment, Row, history, scoring, steps, training};
use millstream_files::{FileInput, Timestamp};

const DAY: i64 = 86_400_000;

#[test]
fn a_chargeback_labels_its_payment_and_affects_only_later_features() -> Result<(), BoxError> {
    assert!(training()?.warnings().is_empty(), "{:?}", training()?.warnings());
    let driver = TopologyTestDriver::new(&training()?)?;
    let (card, terminal, amount) = (7, 9, 20.0);
    let pay = |id, day| {
        driver.pipe(
            "payments",
            card,
            Payment {
                id,
                at: Timestamp(day * DAY),
                card,
                terminal,
                amount,
            },
        )
    };
    let rows = || -> Result<Vec<_>, BoxError> {
        let rows = driver.read::<i64, Row>("training-set")?.into_iter();
        Ok(rows
            .map(|(id, row)| (id, row.fraud, row.features.get("terminal_chargebacks_14d")))
            .collect())
    };
    pay(1, 1)?;
    pay(2, 2)?;
    let (payment, known_at) = (1, Timestamp(3 * DAY));
    driver.pipe(
        "chargebacks",
        payment,
        Chargeback {
            payment,
            terminal,
            known_at,
        },
    )?;
    pay(3, 4)?;
    pay(4, 9)?;
    assert_eq!(
        rows()?,
        [(1, Some(true), Some(0.0))],
        "the others wait for their labels"
    );
    pay(5, 12)?;
    assert_eq!(rows()?, [(2, Some(false), Some(0.0)), (3, Some(false), Some(1.0))]);
    Ok(())
}

#[test]
fn a_model_for_other_features_is_rejected() -> Result<(), BoxError> {
    let model = |column: &str| serde_json::from_value(serde_json::json!({"intercept": 0.0, "weights": {column: 1.0}}));
    scoring(model("card_payments_1d")?, DAY)?;
    let error = scoring(model("card_payments_2d")?, DAY).err().ok_or("accepted")?;
    assert!(error.to_string().contains("`card_payments_2d`"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_scores_equal_those_of_the_training_set() -> Result<(), BoxError> {
    let dir = tempfile::tempdir()?;
    let (dir, now) = (dir.path(), std::time::UNIX_EPOCH.elapsed()?.as_millis().try_into()?);
    steps::generate(dir, 1_200, now)?;
    steps::replay(dir)?;
    let mut file = FileInput::<Row>::open(dir.join("train.parquet"))
        .time(|row| row.at)
        .arrival_order();
    let rows = std::iter::from_fn(|| file.next_row().ok()??.value);
    let rows: BTreeMap<_, _> = rows.map(|row| (row.id, row)).collect();
    let frauds = rows.values().filter(|row| row.fraud == Some(true));
    let reported = history::generate(1_200, now).1.into_iter().map(|c| c.payment);
    assert_eq!(BTreeSet::from_iter(frauds.map(|row| row.id)), reported.collect());
    assert_eq!(rows.len(), 1_200);

    let weight = |name: &str| if name.contains("gap") { 1e-9 } else { 1e-3 };
    let weights: BTreeMap<_, _> = rows[&0].features.iter().map(|(name, _)| (name, weight(name))).collect();
    let model = serde_json::json!({"intercept": -1.0, "weights": weights});
    std::fs::write(dir.join("model.json"), model.to_string())?;
    let (model, scores): (Model, _) = (serde_json::from_value(model)?, steps::live(dir).await?);
    assert_eq!(scores.len(), 21, "the last day");
    for (id, score) in scores {
        assert_eq!(score, model.score(&rows[&id].features), "payment {id}");
    }
    Ok(())
}
