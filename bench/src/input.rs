//! Generates input in timestamp order. Apart from the start time, it is the same on every run.
use std::{
    collections::HashSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use nexmark::{
    EventGenerator,
    config::NexmarkConfig,
    event::{Bid, Event, EventType},
};
use serde::{Deserialize, Serialize};

use crate::BoxError;

/// The approximate size of a Nexmark person as JSON.
pub const PROFILE_BYTES: u64 = 312;
const MINUTE: u64 = 60_000;
/// An hour in milliseconds.
pub const HOUR: u64 = 60 * MINUTE;

/// A kind of input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Data {
    /// Nexmark persons by ID.
    Persons,
    /// Nexmark auctions by ID.
    Auctions,
    /// Nexmark bids by auction.
    Bids,
    /// Bids by auction, from this number of equally active bidders.
    Bidders(u64),
    /// Persons with random keys.
    Profiles,
    /// Bids whose keys are drawn from the keys of `Profiles`, with a skewed distribution.
    Lookups,
    /// Like `Lookups`, with two bids for three profiles.
    FewerLookups,
    /// Bids keyed by visitor. Keys are drawn with skew from a set of `visitors`, which changes every `bids` records.
    Visits { bids: u64, visitors: u64 },
    /// Two days of payments, with this average number per card.
    Payments(u64),
    /// Ten minutes of orders with ascending IDs. The value is a deadline, which is earlier for odd IDs.
    Orders,
    /// Orders whose timestamp is the earlier deadline. They advance stream time in every partition, which fires timers.
    Ticks,
    /// An hour of small records with timestamps in whole minutes. Each five minutes have 10,000 new keys.
    Clicks,
    /// The items of a [file of clicks](crate::recommendations::load_clicks) by visit, with `copies` times the visits and
    /// `shops` times the items.
    Shop { copies: u64, shops: u64 },
    /// 1,024 random bytes, which are written without their key.
    Random,
}

/// The value of [`Data::Payments`].
#[derive(Clone, Serialize, Deserialize)]
pub struct Payment {
    /// The sequence number.
    pub id: i64,
    /// The amount.
    pub cents: i64,
}

/// Key, value and timestamp.
type Record = (u64, Vec<u8>, u64);

impl Data {
    /// Returns the weight of this input among the records of a workload.
    pub fn proportion(self) -> u64 {
        match self {
            Self::Auctions => 3,
            Self::Bids => 46,
            _ => 1,
        }
    }

    /// Returns keys, values and timestamps. The timestamps are relative to `start`, in milliseconds since the epoch.
    pub fn generate(self, records: u64, start: u64) -> impl Iterator<Item = Result<Record, BoxError>> {
        let config = NexmarkConfig {
            base_time: start,
            ..NexmarkConfig::default()
        };
        let mut events = EventGenerator::new(config).with_type_filter(match self {
            Self::Persons | Self::Profiles => EventType::Person,
            Self::Auctions => EventType::Auction,
            _ => EventType::Bid,
        });
        let number = |value: u64| value.to_be_bytes().to_vec();
        (0..records).map(move |n| {
            Ok(match self {
                Self::Persons | Self::Auctions | Self::Bids => next(&mut events)?,
                Self::Profiles => (random(n), next(&mut events)?.1, start + n / 100),
                Self::Bidders(bidders) => {
                    let (auction, bid, time) = next(&mut events)?;
                    let bid = Bid {
                        bidder: usize::try_from(random(n) % bidders)?,
                        ..serde_json::from_slice(&bid)?
                    };
                    (auction, serde_json::to_vec(&bid)?, time)
                }
                Self::Lookups | Self::FewerLookups => {
                    let rows = if self == Self::Lookups {
                        records
                    } else {
                        records * 3 / 2
                    };
                    (random(skewed(n, rows)), next(&mut events)?.1, start + HOUR + n / 100)
                }
                Self::Visits { bids, visitors } => (
                    n / bids * visitors + skewed(n, visitors),
                    next(&mut events)?.1,
                    start + n / 10,
                ),
                Self::Payments(per_card) => {
                    let payment = Payment {
                        id: n.cast_signed(),
                        cents: 1 + skewed(n, 100_000).cast_signed(),
                    };
                    let time = start - 48 * HOUR + n * 48 * HOUR / records;
                    (
                        random(n) % records.div_ceil(per_card),
                        serde_json::to_vec(&payment)?,
                        time,
                    )
                }
                Self::Orders => (n, number(start + (2 - n % 2) * HOUR), start + n * 10 * MINUTE / records),
                Self::Ticks => (!n, number(start + 2 * HOUR), start + HOUR),
                Self::Random => (n, random_bytes(n), start),
                Self::Shop { copies, shops } => {
                    let (visit, item) = crate::recommendations::click(n, copies, shops)?;
                    (visit, number(item), start + n)
                }
                Self::Clicks => {
                    let (key, minute) = click(n, records);
                    (key, number(n), start + minute * MINUTE)
                }
            })
        })
    }
}

fn next(events: &mut EventGenerator) -> Result<Record, BoxError> {
    let event = events.next().ok_or("the Nexmark generator has ended")?;
    let (key, value) = match &event {
        Event::Person(person) => (person.id, serde_json::to_vec(person)?),
        Event::Auction(auction) => (auction.id, serde_json::to_vec(auction)?),
        Event::Bid(bid) => (bid.auction, serde_json::to_vec(bid)?),
    };
    Ok((key as u64, value, event.timestamp()))
}

fn random_bytes(n: u64) -> Vec<u8> {
    let seed = random(n);
    (0..128)
        .flat_map(|word| mix(seed.wrapping_add(word)).to_be_bytes())
        .collect()
}

/// A fast hash of a number, which `bench/compare/streams/Shuffle.java` also has.
pub fn mix(n: u64) -> u64 {
    let n = (n ^ n >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let n = (n ^ n >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ n >> 31
}

fn click(n: u64, records: u64) -> (u64, u64) {
    let minute = n * 60 / records;
    (minute / 5 * 10_000 + random(n) % 10_000, minute)
}

/// Counts the distinct keys of `Clicks` that occur in or after minute `since_minute`.
pub fn clicked_keys(records: u64, since_minute: u64) -> u64 {
    let clicks = (0..records).map(|n| click(n, records));
    let keys: HashSet<_> = clicks
        .filter_map(|(key, minute)| (minute >= since_minute).then_some(key))
        .collect();
    keys.len() as u64
}

/// Returns the `n`-th number of a fixed pseudo-random sequence.
pub fn random(n: u64) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(n)
}

/// Draws a number below `limit`. The lowest 1 % get 10 % of the draws.
fn skewed(n: u64, limit: u64) -> u64 {
    let uniform = (random(!n) >> 32) as f64 / 2_f64.powi(32);
    (uniform * uniform * limit as f64) as u64
}

/// Returns each record's number and send time. The intervals are random (a Poisson process), because constant
/// intervals could synchronise with the commits.
pub fn schedule(rate: u32, length: Duration) -> impl Iterator<Item = (u64, Duration)> {
    let times = (0..).scan(Duration::ZERO, move |at, n: u64| {
        let uniform = (random(!n) >> 11) as f64 / 2_f64.powi(53);
        *at += Duration::try_from_secs_f64(-(1.0 - uniform).ln() / f64::from(rate)).ok()?;
        Some((n, *at))
    });
    times.take_while(move |(_, at)| *at < length)
}
