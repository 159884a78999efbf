//! The functions of the recommender. Its topology and its queries call the same ones.
use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::item::{Item, sort_key};
use super::model::{Entry, List};

/// The maximum length of a list, of the neighbours of an item, and of the seen items of a visit.
pub(super) const LENGTH: usize = 20;
/// A new item is paired with this many earlier ones.
const PAIRED: usize = 5;
/// The weights of the neighbours of the newest items.
const WEIGHTS: [i64; 3] = [4, 2, 1];
/// With `--revisits`, a list starts with this many earlier items.
const REVISITS: usize = 4;

/// Items with their counts, highest first.
pub type Counts = Vec<(Item, i64)>;

/// What a list may contain beside the neighbours of the newest items.
#[derive(clap::Args, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Do not fill short lists with trending items.
    #[arg(long)]
    pub no_fallback: bool,
    /// Start each list with the four items that the visit saw before its current one.
    #[arg(long)]
    pub revisits: bool,
}

/// The last distinct items of a visit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Seen {
    /// Newest first.
    items: Vec<String>,
    /// Whether the last click added its item.
    is_new: bool,
}

/// All that a list depends on, except the neighbours.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Context {
    seen: Vec<String>,
    trending: Vec<String>,
}

/// A list, and the baseline with which it is compared.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Recommended {
    /// The list. Revisits and trending items have the score 0.
    pub list: List,
    /// The most clicked items of the last day that the visit has not seen.
    pub trending: Vec<String>,
}

millstream::json_serde!(Seen, Context, Recommended);

impl Seen {
    pub(super) fn click(mut self, item: &str) -> Self {
        self.is_new = self.items.iter().all(|seen| seen != item);
        self.items.retain(|seen| seen != item);
        self.items.insert(0, item.to_owned());
        self.items.truncate(LENGTH);
        self
    }

    /// Pairs a new item with the previous ones, in both directions.
    pub(super) fn pairs(&self) -> Vec<(String, Item)> {
        let Some((item, earlier)) = self.items.split_first().filter(|_| self.is_new) else {
            return Vec::new();
        };
        let pairs = earlier
            .iter()
            .take(PAIRED)
            .flat_map(|other| [(item, other), (other, item)]);
        pairs.map(|(from, to)| (from.clone(), Item(to.clone()))).collect()
    }

    /// Adds the trending items that the visit has not seen.
    pub fn with_trending(&self, rows: &[Option<Counts>]) -> Context {
        let trending = rows.iter().flatten().flatten().map(|(item, _)| &item.0);
        Context {
            seen: self.items.clone(),
            trending: trending
                .filter(|item| !self.items.contains(item))
                .take(LENGTH)
                .cloned()
                .collect(),
        }
    }
}

impl Context {
    /// Returns the items whose neighbours make up the list.
    pub fn seeds(&self) -> Vec<String> {
        self.seen.iter().take(WEIGHTS.len()).cloned().collect()
    }

    /// Builds the list from the neighbours of the [seeds](Self::seeds).
    pub fn rank(&self, neighbours: &[Option<Counts>], options: Options) -> Recommended {
        let mut sums = BTreeMap::new();
        for ((seed, weight), counts) in self.seen.iter().zip(WEIGHTS).zip(neighbours) {
            for (Item(item), count) in counts.iter().flatten().filter(|(item, _)| !self.seen.contains(&item.0)) {
                sums.entry(item).or_insert((0, seed.as_str())).0 += weight * count;
            }
        }
        let mut ranked = Vec::from_iter(sums.iter().map(|(item, (sum, seed))| (*item, *sum, *seed)));
        ranked.sort_by_cached_key(|&(item, sum, _)| (Reverse(sum), sort_key(item)));

        let revisits = self.seen.iter().skip(1).take(REVISITS).filter(|_| options.revisits);
        let fallback = self
            .trending
            .iter()
            .filter(|item| !options.no_fallback && !sums.contains_key(item));
        let entries = (revisits.map(|item| (item, 0, item.as_str())))
            .chain(ranked)
            .chain(fallback.map(|item| (item, 0, "")))
            .map(|(item, sum, because)| Entry {
                item: item.clone(),
                score: sum as f64,
                because: because.to_owned(),
            });
        let list = List {
            entries: entries.take(LENGTH).collect(),
            seen: self.seen.iter().rev().cloned().collect(),
        };
        Recommended {
            list,
            trending: self.trending.clone(),
        }
    }
}
