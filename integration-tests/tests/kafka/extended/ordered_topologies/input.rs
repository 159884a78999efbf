//! Generates logins, card payments and confirmations.
use std::{ops::Range, time::UNIX_EPOCH};

use millstream::partition_of;
use millstream_simulation::random::Lcg;

pub(super) const PARTITIONS: i32 = 6;
/// The source topics, in the order in which the application declares them.
pub(super) const SOURCES: [&str; 3] = ["logins", "payments", "confirmations"];
const COUNTRIES: [&str; 5] = ["DE", "FR", "US", "BR", "JP"];
const CARDS_PER_PARTITION: usize = 40;

#[derive(Clone)]
pub(super) enum Event {
    /// A login from this country, or a logout if it is `None`.
    Login(Option<&'static str>),
    Payment {
        id: usize,
        merchant: String,
        cents: usize,
        declined: bool,
    },
    Confirmation,
}

#[derive(Clone)]
pub(super) struct Record {
    /// The event time, in seconds since the start of the input.
    pub(super) second: i64,
    pub(super) key: String,
    pub(super) event: Event,
}

impl Record {
    /// Returns the index of the record's topic in `SOURCES`.
    pub(super) fn source(&self) -> usize {
        match self.event {
            Event::Login(_) => 0,
            Event::Payment { .. } => 1,
            Event::Confirmation => 2,
        }
    }

    pub(super) fn value(&self) -> Option<String> {
        match &self.event {
            Event::Login(country) => country.map(str::to_owned),
            Event::Payment {
                id,
                merchant,
                cents,
                declined,
            } => Some(
                serde_json::json!({"id": id, "merchant": merchant, "cents": cents, "declined": declined}).to_string(),
            ),
            Event::Confirmation => Some("settled".to_owned()),
        }
    }
}

pub(super) struct Input {
    /// The start of the input: a full hour, recent enough that retention deletes no record.
    start_ms: i64,
    /// The records in the order in which an ordered topology processes them: by time, source and partition.
    pub(super) records: Vec<Record>,
}

impl Input {
    /// Generates even traffic before the second `skewed.start`, and skewed traffic from then on.
    pub(super) fn generate(skewed: Range<i64>) -> Self {
        let cards = (0..PARTITIONS).map(|partition| {
            let all = (0..).map(|n| format!("card-{n}"));
            let own = all.filter(|card| partition_of(card.as_bytes(), PARTITIONS) == partition);
            own.take(CARDS_PER_PARTITION).collect()
        });
        let mut generator = Generator {
            random: Lcg::new(47, 1),
            cards: cards.collect(),
            records: Vec::new(),
        };
        (0..skewed.start).step_by(10).for_each(|second| generator.even(second));
        for second in skewed.clone().step_by(5) {
            generator.skewed(second, second < skewed.start.midpoint(skewed.end));
        }
        let mut records = generator.records;
        records.retain(|record| record.second < skewed.end);
        records.sort_by_key(|r| (r.second, r.source(), partition_of(r.key.as_bytes(), PARTITIONS)));
        let hour = UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 / 3600;
        Self {
            start_ms: (hour - 8) * 3_600_000,
            records,
        }
    }

    pub(super) fn timestamp(&self, record: &Record) -> i64 {
        self.start_ms + record.second * 1000
    }
}

struct Generator {
    random: Lcg,
    /// The card keys of each partition.
    cards: Vec<Vec<String>>,
    records: Vec<Record>,
}

impl Generator {
    /// Generates evenly distributed traffic, which the old release in `upgrade.rs` also processes correctly. Every
    /// partition receives a record whenever a timer fires or a row expires. No two payments of a card are exactly one
    /// session gap apart. No login or payment has the timestamp of a payment in another partition.
    fn even(&mut self, second: i64) {
        for partition in 0..self.cards.len() {
            self.login(second, partition);
            let merchant = (second as usize / 10 + partition) % self.cards.len();
            self.payment(second + 1 + partition as i64, partition, merchant);
        }
    }

    /// Generates skewed traffic: partition 0 is hot, 2 ends halfway, 3 and 4 are quiet, and 5 is empty. Timestamps are
    /// multiples of five seconds, so they often equal each other, the due time of a timer or the end of a session gap.
    fn skewed(&mut self, second: i64, is_first_half: bool) {
        let per_mille = [1000, 1000, 400, if is_first_half { 300 } else { 0 }, 20, 4];
        for (partition, chance) in [0, 0, 1, 2, 3, 4].into_iter().zip(per_mille) {
            if self.next_below(4000) < chance {
                self.login(second, partition);
            }
            if self.next_below(1000) < chance {
                let merchant = self.mostly_low(12);
                let mut payment = self.payment(second, partition, merchant);
                // The terminal delivers some payments twice.
                if self.next_below(20) == 0 {
                    payment.second += 5 * self.next_below(60) as i64;
                    self.records.push(payment);
                }
            }
        }
    }

    fn login(&mut self, second: i64, partition: usize) {
        let country = COUNTRIES[self.mostly_low(COUNTRIES.len())];
        let event = Event::Login((self.next_below(10) > 0).then_some(country));
        self.of_card(second, partition, event);
    }

    fn payment(&mut self, second: i64, partition: usize, merchant: usize) -> Record {
        let (id, limit) = (self.records.len(), [200, 5_000, 80_000][self.next_below(3)]);
        let event = Event::Payment {
            id,
            merchant: format!("{}/shop-{merchant}", COUNTRIES[merchant % COUNTRIES.len()]),
            cents: 1 + self.next_below(limit),
            declined: self.next_below(5) == 0,
        };
        // Some confirmations are missing, and some miss the join window.
        if self.next_below(10) < 8 {
            let second = second + 5 * self.next_below(28) as i64;
            let (key, event) = (id.to_string(), Event::Confirmation);
            self.records.push(Record { second, key, event });
        }
        self.of_card(second, partition, event)
    }

    fn of_card(&mut self, second: i64, partition: usize, event: Event) -> Record {
        let card = self.mostly_low(CARDS_PER_PARTITION);
        let key = self.cards[partition][card].clone();
        let record = Record { second, key, event };
        self.records.push(record.clone());
        record
    }

    fn mostly_low(&mut self, limit: usize) -> usize {
        let limit = 1 + self.next_below(limit);
        let limit = 1 + self.next_below(limit);
        self.next_below(limit)
    }

    fn next_below(&mut self, limit: usize) -> usize {
        self.random.next_below(limit as u64) as usize
    }
}
