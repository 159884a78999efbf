//! Item recommendations that are updated on every click and served by interactive queries.
//!
//! | topic | key | value |
//! |---|---|---|
//! | `clicks` | person | [`Click`] |
//! | `trending` | `all` | [`Trending`]: the ten most clicked items of the last hour |
//! | `quality` (out) | `all` | [`Quality`]: how often the next click was on the list |
//!
//! Clicks are grouped into visits (session windows). Items of the same visit are [`NEIGHBOURS`]. Each click adds the
//! item's neighbours to the user's list in the table [`LISTS`]. With `--http 8080`, any instance returns a list at
//! `http://127.0.0.1:8080/tables/lists/person-00007`. Lists and neighbours expire after 30 days without a click.
mod generator;
mod legacy;
mod lists;
mod model;
mod program;
mod topology;

pub use generator::Generator;
pub use model::{Click, Entry, List, Neighbours, Quality, Trending, Visit};
pub use program::{Arguments, run};
pub use topology::{exact_topology, topology};

/// `application.id` of the example.
pub const APPLICATION: &str = "recommendations";
/// The topic of clicks.
pub const CLICKS: &str = "clicks";
/// The topic of the most clicked items.
pub const TRENDING: &str = "trending";
/// The topic of hit rates.
pub const QUALITY: &str = "quality";
/// The table that maps each item to the items that were viewed in the same visits.
pub const NEIGHBOURS: &str = "neighbours";
/// The table that maps each user to a list of recommendations.
pub const LISTS: &str = "lists";
/// The key of global aggregates.
pub const ALL: &str = "all";
