//! Nexmark queries and other common work on Nexmark's data.
use std::time::Duration;

use millstream::prelude::*;
use millstream_bench::bids::{Price, Statistics, is_high};
use nexmark::event::{Auction, Bid, Person};

use super::{
    App,
    model::{Contact, ExpandedBid, HotItem, Seller, Visit},
};

/// Exceeds the time span of any input. With a shorter grace period, Kafka Streams drops records after a repartition.
const GRACE: Duration = Duration::from_secs(86_400);

fn ten_seconds() -> TimeWindows {
    TimeWindows::of(seconds(10)).grace(GRACE)
}

fn session_windows() -> SessionWindows {
    SessionWindows::of(seconds(10)).grace(GRACE)
}

/// A Nexmark event refers only to events of the last few seconds, so a one-minute window finds every match.
fn join_windows() -> JoinWindows {
    JoinWindows::of(minutes(1)).grace(GRACE)
}

pub(super) fn window_key(key: &Windowed<i64>) -> String {
    format!("{}@{}-{}", key.key, key.window.start, key.window.end)
}

pub(super) fn currency_conversion(app: &App<'_>) {
    app.use_json::<Price>();
    app.stream::<Bid>(0).map_values(Price::in_euros).to(app.output());
}

pub(super) fn local_items(app: &App<'_>) {
    app.use_json::<Contact>();
    let locals = app
        .stream::<Person>(0)
        .filter(|_, person| matches!(person.state.as_str(), "or" | "id" | "ca"));
    app.stream::<Auction>(1)
        .filter(|_, auction| auction.category == 10)
        .map(|id, auction| (auction.seller as i64, *id))
        .join_stream(&locals, |auction, person| Contact::of(*auction, person), join_windows())
        .to(app.output());
}

pub(super) fn hot_items(app: &App<'_>) {
    app.use_json::<HotItem>();
    app.stream::<Bid>(0)
        .group_by_key()
        .windowed_by(ten_seconds().advance_by(seconds(2)))
        .count()
        .to_stream()
        .flat_map(|key, bids| bids.map(|bids| (key.window.start, HotItem { bids, auction: key.key })))
        .group_by_key()
        .reduce(|hottest, item| hottest.max(*item))
        .to_stream()
        .to(app.output());
}

pub(super) fn highest_bid(app: &App<'_>) {
    app.use_json::<Price>();
    app.stream::<Bid>(0)
        .map_values(Price::of)
        .group_by_key()
        .windowed_by(ten_seconds())
        .reduce(Price::higher)
        .to_stream()
        .flat_map(|key, price| price.clone().map(|price| (key.window.start, price)))
        .group_by_key()
        .reduce(Price::higher)
        .to_stream()
        .to(app.output());
}

pub(super) fn new_sellers(app: &App<'_>) {
    app.use_json::<Seller>();
    let auctions = app
        .stream::<Auction>(1)
        .map(|_, auction| (auction.seller as i64, Seller::ONE_AUCTION));
    app.stream::<Person>(0)
        .map_values(Seller::of)
        .merge(&auctions)
        .group_by_key()
        .windowed_by(ten_seconds())
        .reduce(Seller::merge)
        .to_stream()
        .filter(|_, seller| seller.as_ref().is_some_and(Seller::is_new_and_selling))
        .to_keyed_by(app.output(), window_key);
}

pub(super) fn bids_per_session(app: &App<'_>) {
    app.stream::<Bid>(0)
        .map(|auction, bid| (bid.bidder as i64, *auction))
        .group_by_key()
        .windowed_by(session_windows())
        .count()
        .to_stream()
        .to_keyed_by(app.output(), window_key);
}

pub(super) fn expanded_bids(app: &App<'_>) {
    app.use_json::<ExpandedBid>();
    let auctions = app.stream::<Auction>(1).filter(|_, auction| auction.category == 10);
    app.stream::<Bid>(0)
        .join_stream(&auctions, ExpandedBid::of, join_windows())
        .to(app.output());
}

pub(super) fn filter(app: &App<'_>) {
    app.use_json::<Price>();
    app.stream::<Bid>(0)
        .filter(|_, bid| is_high(bid))
        .map_values(Price::of)
        .to(app.output());
}

pub(super) fn windows(app: &App<'_>, size: Duration) {
    app.use_json::<Statistics>();
    app.stream::<Bid>(0)
        .group_by(|_, bid| bid.bidder as i64)
        .windowed_by(TimeWindows::of(size).grace(GRACE))
        .aggregate(Statistics::default, |_, bid, statistics| statistics.with(bid))
        .to_stream()
        .to_keyed_by(app.output(), window_key);
}

pub(super) fn table(app: &App<'_>) {
    app.use_json::<Contact>();
    app.stream::<Bid>(1)
        .join(&app.table::<Person>(0), |bid, person| {
            Contact::of(bid.auction as i64, person)
        })
        .to(app.output());
}

pub(super) fn foreign_key(app: &App<'_>) {
    app.use_json::<Contact>();
    app.table::<Auction>(1)
        .join_on(
            &app.table::<Person>(0),
            |auction| auction.seller as i64,
            |auction, person| Contact::of(auction.id as i64, person),
        )
        .to_stream()
        .to(app.output());
}

pub(super) fn sessions(app: &App<'_>) {
    app.use_json::<Visit>();
    app.stream::<Bid>(0)
        .group_by_key()
        .windowed_by(session_windows())
        .aggregate(Visit::default, |_, bid, visit| visit.with(bid), |_, a, b| a.merge(b))
        .to_stream()
        .to_keyed_by(app.output(), window_key);
}
