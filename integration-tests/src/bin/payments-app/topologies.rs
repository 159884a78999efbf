//! The topologies of `payments-app`. Each has an equivalent SQL query with the same name in
//! `tests/kafka/extended/ordered_topologies/queries.sql`.
use std::{path::PathBuf, time::Duration};

use millstream::prelude::*;
use serde::{Deserialize, Serialize};

/// A card payment. The record key is the card.
#[derive(Clone, Serialize, Deserialize)]
struct Payment {
    id: i64,
    /// The merchant's name, which starts with the country, as in `DE/shop-3`.
    merchant: String,
    cents: i64,
    declined: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Summary {
    count: i64,
    sum: i64,
    max: i64,
}
millstream::json_serde!(Payment, Summary);

type Payments = KStream<String, Payment>;
/// A stream of result rows. Each value is a list of columns separated by `|`.
type Rows = KStream<String, String>;

pub(crate) fn all(input: &str, output: &str, grace: Duration, outage_file: PathBuf) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::like_kafka_streams();
    // The default `max_delay` of one second is too short for the test's producer on a busy machine.
    builder.event_time(EventTime::ordered().max_delay(seconds(4)));
    let recent = Materialized::named("logins").ttl(minutes(10));
    let logins = builder.table_with::<String, String>(format!("{input}-logins"), recent);
    let payments = builder.stream::<String, Payment>(format!("{input}-payments"));
    let confirmations = builder.stream::<String, String>(format!("{input}-confirmations"));
    let results = [
        ("alerts", alerts(&payments)),
        ("online", online(&payments, &logins)),
        ("hourly", hourly(&payments)),
        ("timeouts", timeouts(&payments)),
        ("unconfirmed", unconfirmed(&payments, &confirmations, grace)),
        ("sessions", sessions(&payments)),
        ("features", features(&payments)),
        ("scores", scores(&payments, outage_file)),
    ];
    for (name, rows) in results {
        rows.to(format!("{output}-{name}"));
    }
    builder.build()
}

fn country(merchant: &str) -> String {
    merchant.chars().take(2).collect()
}

/// When a window closes, emits a row with the window's start and the count, sum and maximum of its values.
fn summarize(values: &KGroupedStream<String, i64>, windows: TimeWindows, name: &str) -> Rows {
    let add = |_: &String, value: &i64, so_far: Summary| Summary {
        count: so_far.count + 1,
        sum: so_far.sum + value,
        max: so_far.max.max(*value),
    };
    let windows = values.windowed_by(windows).emit(EmitStrategy::OnWindowClose);
    let summaries = windows.aggregate_with(Summary::default, add, Materialized::named(name));
    summaries.to_stream().map(|w, summary| {
        let Summary { count, sum, max } = summary.clone().unwrap_or_default();
        (w.key.clone(), format!("{}|{count}|{sum}|{max}", w.window.start))
    })
}

/// Flags a card that makes at least three small payments in one window.
fn alerts(payments: &Payments) -> Rows {
    payments
        .map_values(|payment| payment.cents)
        .filter(|_card, cents| *cents < 200)
        .group_by_key()
        .windowed_by(TimeWindows::of(minutes(5)).grace(seconds(30)))
        .count_with("small-payments")
        .to_stream()
        .map(|window, count| (window.key.clone(), count.unwrap_or(0)))
        .filter(|_card, count| *count >= 3)
        .map_values(i64::to_string)
}

/// Joins each payment with the number of cards that are logged in from the merchant's country.
fn online(payments: &Payments, logins: &KTable<String, String>) -> Rows {
    let counts = logins.group_by(|_, country| (country.clone(), 1_i64)).count();
    let by_country = payments.select_key(|_, payment| country(&payment.merchant));
    by_country.left_join(&counts, |payment, count| {
        format!("{}|{}", payment.id, count.unwrap_or(&0))
    })
}

/// Sums the revenue per merchant and minute, and then summarizes these sums per country and hour.
fn hourly(payments: &Payments) -> Rows {
    let per_minute = payments
        .map(|_, payment| (payment.merchant.clone(), payment.cents))
        .group_by_key()
        .windowed_by(TimeWindows::of(minutes(1)))
        .emit(EmitStrategy::OnWindowClose)
        .aggregate(|| 0_i64, |_, cents, sum| sum + cents);
    let by_country = per_minute.to_stream().map(|w, sum| (country(&w.key), sum.unwrap_or(0)));
    summarize(&by_country.group_by_key(), TimeWindows::of(hours(1)), "hourly")
}

/// Counts, per country, the declined payments that the card does not retry within two minutes.
fn timeouts(payments: &Payments) -> Rows {
    let abandoned = payments.process_keyed("declined", |last: &mut String, event, out| match event {
        KeyedEvent::Record(payment) if payment.declined => {
            *last = country(&payment.merchant);
            out.timer_in("retry", minutes(2));
        }
        KeyedEvent::Record(_) => {
            last.clear();
            out.cancel_timer("retry");
        }
        KeyedEvent::Timer(_) => out.emit(std::mem::take(last)),
    });
    let by_country = abandoned.map(|_, country: &String| (country.clone(), 1_i64));
    summarize(&by_country.group_by_key(), TimeWindows::of(minutes(5)), "timeouts")
}

/// Sums, per merchant, the payments that are not confirmed within two minutes. A confirmed payment counts as 0 cents.
fn unconfirmed(payments: &Payments, confirmations: &KStream<String, String>, grace: Duration) -> Rows {
    let outstanding = |payment: &Payment, confirmation: Option<&String>| Payment {
        cents: confirmation.map_or(payment.cents, |_| 0),
        ..payment.clone()
    };
    let by_merchant = payments
        .select_key(|_, payment| payment.id.to_string())
        .left_join_stream(confirmations, outstanding, JoinWindows::of(minutes(2)))
        .map(|_, payment| (payment.merchant.clone(), payment.cents));
    let windows = TimeWindows::of(minutes(5)).grace(grace);
    summarize(&by_merchant.group_by_key(), windows, "unconfirmed")
}

/// Counts the payments in each session of a card.
fn sessions(payments: &Payments) -> Rows {
    payments
        .group_by_key()
        .windowed_by(SessionWindows::of(seconds(95)))
        .count_with("sessions")
        .suppress(Suppressed::until_window_closes(BufferConfig::unbounded()))
        .to_stream()
        .map(|w, count| {
            let row = format!("{}|{}|{}", w.window.start, w.window.end, count.unwrap_or(0));
            (w.key.clone(), row)
        })
}

/// Adds two rolling features to each payment: its merchant's payment count in five minutes, and revenue in one hour.
fn features(payments: &Payments) -> Rows {
    let mut features = Rolling::<Payment>::named("features");
    let [count] = features.count("count", [minutes(5)]);
    let [revenue] = features.sum("revenue", [hours(1)], |payment| payment.cents);
    let by_merchant = payments.group_by(|_, payment| payment.merchant.clone());
    by_merchant.rolling(features, move |payment, all| {
        format!("{}|{}|{}", payment.id, all[count], all[revenue])
    })
}

/// Deduplicates the payments, scores each with a slow async call, and summarizes the scores of each card.
fn scores(payments: &Payments, outage_file: PathBuf) -> Rows {
    let score = move |call: Call<String, Payment>| {
        let outage_file = outage_file.clone();
        async move {
            tokio::time::sleep(millis(call.value.id.unsigned_abs() % 40)).await;
            while outage_file.exists() {
                tokio::time::sleep(millis(200)).await;
            }
            Ok::<_, BoxError>(call.value.cents % 100)
        }
    };
    let scores = payments
        .deduplicate_with(|_, payment| payment.id, minutes(10), "once")
        .map_values_async(score, Async::named("score").timeout(minutes(10)));
    summarize(&scores.group_by_key(), TimeWindows::of(minutes(10)), "scores")
}
