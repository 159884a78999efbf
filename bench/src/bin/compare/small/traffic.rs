//! Writes payments on a schedule that results cannot delay, and notes when a committed sum includes each.
use std::{
    collections::{HashMap, VecDeque},
    thread,
    time::{Duration, Instant},
};

use millstream::{cluster::StartOffset, prelude::*};

use crate::{
    broker::TIMEOUT,
    engine::Job,
    input::random,
    topologies::payments::{Merchant, Purchase},
};

const MERCHANTS: i64 = 1_000;
const CARDS: u64 = 100_000;
/// The writer sends at most one request in this time.
const LINGER: Duration = Duration::from_millis(2);

fn rate_of(merchant: i64) -> i64 {
    1 + merchant % 3
}

fn purchase(id: u64) -> Purchase {
    let bits = random(id);
    Purchase {
        id,
        merchant: (bits >> 32).cast_signed() % MERCHANTS,
        cents: 100 + (bits % 10_000).cast_signed(),
        currency: "EUR".to_owned(),
        terminal: format!("{bits:016x}"),
    }
}

pub(super) fn write_merchants(cluster: &KafkaCluster, job: &Job) -> Result<(), BoxError> {
    let row = |id| Merchant {
        name: format!("Merchant {id}"),
        country: "DE".to_owned(),
        rate: rate_of(id),
    };
    Ok(cluster.write(
        &job.inputs[1],
        I64Serde,
        json::<Merchant>(),
        (0..MERCHANTS).map(|id| (id, row(id))),
    )?)
}

/// Sends a payment at each of the `times`, which count from `start`.
pub(super) fn write_payments(
    cluster: &KafkaCluster,
    job: &Job,
    times: &[Duration],
    start: Instant,
) -> Result<(), BoxError> {
    let mut writer = cluster.writer::<i64, Purchase>(&job.inputs[0], I64Serde, json::<Purchase>())?;
    let mut sent_until = Duration::ZERO;
    for (id, &at) in (0..).zip(times) {
        if at > sent_until {
            writer.flush()?;
            thread::sleep(at.max(sent_until + LINGER).saturating_sub(start.elapsed()));
            sent_until = start.elapsed();
        }
        writer.send((random(!id) % CARDS).cast_signed(), purchase(id))?;
    }
    Ok(writer.flush()?)
}

/// Returns when the result of each payment arrived. Fails unless the sums of each merchant add up to its payments.
pub(super) fn read_sums(
    cluster: &KafkaCluster,
    job: &Job,
    payments: usize,
    start: Instant,
) -> Result<Vec<Duration>, BoxError> {
    // For each merchant, the amount that its sums have gained, and the payments that this does not cover yet.
    let mut merchants = HashMap::<i64, (i64, VecDeque<(usize, i64)>)>::new();
    for (index, Purchase { merchant, cents, .. }) in (0..payments as u64).map(purchase).enumerate() {
        let (_, pending) = merchants.entry(merchant).or_default();
        pending.push_back((index, cents * rate_of(merchant)));
    }
    let mut reader = cluster.reader::<String, i64>(&job.output, StringSerde, I64Serde, StartOffset::Earliest)?;
    let (mut sums, mut arrivals, mut missing) = (HashMap::new(), vec![Duration::MAX; payments], payments);
    let mut deadline = start + super::LONGEST_SILENCE;
    while missing > 0 {
        let Some(record) = reader.next(TIMEOUT)? else {
            match Instant::now() < deadline {
                true => continue,
                false => return Err(format!("{missing} payments are in no sum").into()),
            }
        };
        let (merchant, _) = record.key.split_once('@').ok_or("a key without a window")?;
        let (gained, pending) = merchants.get_mut(&merchant.parse()?).ok_or("an unknown merchant")?;
        *gained += record.value - sums.insert(record.key, record.value).unwrap_or(0);
        while let Some((index, amount)) = pending.pop_front_if(|(_, amount)| *amount <= *gained) {
            (arrivals[index], *gained, missing) = (start.elapsed(), *gained - amount, missing - 1);
        }
        deadline = Instant::now() + super::LONGEST_SILENCE;
    }
    match merchants.values().all(|(gained, _)| *gained == 0) {
        true => Ok(arrivals),
        false => Err("the sums exceed the payments".into()),
    }
}
