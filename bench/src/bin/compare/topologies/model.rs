//! The results and accumulators of the workloads. Their JSON equals that of `Model.java` byte for byte.
use nexmark::event::{Auction, Bid, Person};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Contact {
    auction: i64,
    name: String,
    city: String,
    state: String,
}

impl Contact {
    pub(super) fn of(auction: i64, person: &Person) -> Self {
        Self {
            auction,
            name: person.name.clone(),
            city: person.city.clone(),
            state: person.state.clone(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct HotItem {
    pub(super) bids: i64,
    pub(super) auction: i64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Seller {
    name: Option<String>,
    auctions: u64,
}

impl Seller {
    pub(super) const ONE_AUCTION: Self = Self {
        name: None,
        auctions: 1,
    };

    pub(super) fn of(person: &Person) -> Self {
        Self {
            name: Some(person.name.clone()),
            auctions: 0,
        }
    }

    pub(super) fn merge(self, other: &Self) -> Self {
        Self {
            name: self.name.or_else(|| other.name.clone()),
            auctions: self.auctions + other.auctions,
        }
    }

    pub(super) fn is_new_and_selling(&self) -> bool {
        self.name.is_some() && self.auctions > 0
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ExpandedBid {
    bid: Bid,
    auction: Auction,
}

impl ExpandedBid {
    pub(super) fn of(bid: &Bid, auction: &Auction) -> Self {
        Self {
            bid: bid.clone(),
            auction: auction.clone(),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Offer {
    auction: usize,
    price: usize,
    url: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Visit {
    offers: Vec<Offer>,
}

impl Visit {
    pub(super) fn with(mut self, bid: &Bid) -> Self {
        self.offers.push(Offer {
            auction: bid.auction,
            price: bid.price,
            url: bid.url.clone(),
        });
        self
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.offers.extend(other.offers);
        self
    }
}
