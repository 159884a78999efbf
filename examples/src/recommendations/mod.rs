//! Item recommendations that are updated on every click and served by interactive queries.
//!
//! | topic | key | value |
//! |---|---|---|
//! | `clicks` | person | [`Click`] |
//! | `trending` | `all` | [`Trending`]: the ten most clicked items of the last hour |
//! | `quality` (out) | `all` | [`Quality`]: how often the next click was on the list |
//!
//! [`recommend`] learns which items are [`NEIGHBOURS`], and gives each click a list. The key of a click is its *visit*:
//! a session or a person. With `--http 8080`, any instance returns the latest list of a visit at
//! `http://127.0.0.1:8080/tables/lists/person-00007`. Given a file of clicks, the program back-tests the lists.
//!
//! The back-test keeps the file in memory. It skips and counts rows without a visit or an item; any other bad row ends
//! the run. A visit expires after 30 days without a click, and a pair after 365 days, also in the back-test.
mod algorithm;
mod back_test;
mod click_file;
mod generator;
mod hit_rate;
mod item;
mod model;
mod program;
mod reports;
mod topology;

pub use algorithm::{Context, Counts, Options, Recommended, Seen};
pub use click_file::FileArguments;
pub use generator::Generator;
pub use item::Item;
pub use model::{Click, Entry, List, Quality, Trending};
pub use program::{Arguments, run};
pub use topology::{recommend, topology};

/// `application.id` of the example.
pub const APPLICATION: &str = "recommendations";
/// The topic of clicks.
pub const CLICKS: &str = "clicks";
/// The topic of the most clicked items of the last hour, and the table of those of the last day.
pub const TRENDING: &str = "trending";
/// The topic of hit rates.
pub const QUALITY: &str = "quality";
/// The table that maps each item to the items that were viewed in the same visits.
pub const NEIGHBOURS: &str = "neighbours";
/// The table that maps each user to a list of recommendations.
pub const LISTS: &str = "lists";
/// The key of global aggregates.
pub const ALL: &str = "all";
/// The table of the last items of each visit.
pub const SEEN: &str = "seen";
/// The state of a visit expires after this many days without a click.
const IDLE_DAYS: u64 = 30;
