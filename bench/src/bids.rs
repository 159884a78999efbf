//! Results that are computed from Nexmark bids. Their JSON equals that of `Model.java` byte for byte.
use nexmark::event::Bid;
use serde::{Deserialize, Serialize};

/// The condition of the workload `filter`.
pub fn is_high(bid: &Bid) -> bool {
    bid.price >= 100_000
}

/// A bid without its channel and URL.
#[derive(Clone, Serialize, Deserialize)]
pub struct Price {
    auction: usize,
    bidder: usize,
    price: usize,
    date_time: u64,
    extra: String,
}

impl Price {
    /// Projects a bid.
    pub fn of(bid: &Bid) -> Self {
        Self {
            auction: bid.auction,
            bidder: bid.bidder,
            price: bid.price,
            date_time: bid.date_time,
            extra: bid.extra.clone(),
        }
    }

    /// Projects a bid and converts its currency.
    pub fn in_euros(bid: &Bid) -> Self {
        Self {
            price: bid.price * 908 / 1000,
            ..Self::of(bid)
        }
    }

    /// Returns the higher bid, and breaks ties.
    pub fn higher(self, other: &Self) -> Self {
        let rank = |bid: &Self| (bid.price, bid.date_time, bid.auction, bid.bidder);
        if rank(other) > rank(&self) { other.clone() } else { self }
    }
}

/// An aggregate of bids that does not depend on their order.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Statistics {
    count: u64,
    sum: usize,
    min: usize,
    max: usize,
    latest: u64,
}

impl Statistics {
    /// Adds a bid.
    pub fn with(self, bid: &Bid) -> Self {
        Self {
            count: self.count + 1,
            sum: self.sum + bid.price,
            min: if self.count == 0 {
                bid.price
            } else {
                self.min.min(bid.price)
            },
            max: self.max.max(bid.price),
            latest: self.latest.max(bid.date_time),
        }
    }
}
