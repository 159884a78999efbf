//! The recommendation logic of the Kafka Streams-compatible topologies, and the hit rate that all topologies report.
use std::collections::BTreeMap;

use super::model::{Entry, List, Neighbours, Quality, Suggestion, Trending, Visit};

/// The maximum number of items per visit.
const MAX_VISIT_ITEMS: usize = 30;
/// The maximum number of neighbours per item.
const MAX_NEIGHBOURS: usize = 120;
/// The maximum number of items counted per hour.
const MAX_TRENDING: usize = 60;
/// The number of neighbours that a click adds to a list.
const SUGGESTIONS_PER_CLICK: usize = 15;
/// The maximum length of a user's list of recommendations.
const MAX_ENTRIES: usize = 30;
/// The maximum number of seen items per user.
const MAX_SEEN: usize = 100;
/// On each click, the scores in the user's list are multiplied by this factor.
const DECAY: f64 = 0.8;
/// A click counts as predicted if its item is among this many top entries of a list.
pub(super) const EVALUATED_TOP_K: usize = 10;

impl Visit {
    /// Adds a click.
    #[must_use]
    pub fn add_click(mut self, item: &str) -> Self {
        if self.items.len() < MAX_VISIT_ITEMS && !self.items.iter().any(|known| known == item) {
            self.items.push(item.to_owned());
        }
        self
    }

    /// Merges two visits. This is the session merger, which runs when a click falls into the gap between two sessions.
    #[must_use]
    pub fn merge(self, later: &Self) -> Self {
        later.items.iter().fold(self, |visit, item| visit.add_click(item))
    }

    /// Pairs each item with the other items of the visit.
    pub fn co_viewed_by_item(&self) -> Vec<(String, Self)> {
        let others = |item: &String| Self {
            items: self.items.iter().filter(|other| *other != item).cloned().collect(),
        };
        self.items.iter().map(|item| (item.clone(), others(item))).collect()
    }
}

impl Neighbours {
    /// Counts the items of a visit. Above `MAX_NEIGHBOURS` items, the rarest items and their counts are forgotten.
    #[must_use]
    pub fn add_visit(mut self, visit: &Visit) -> Self {
        for item in &visit.items {
            *self.times.entry(item.clone()).or_default() += 1;
        }
        prune_rarest(&mut self.times, MAX_NEIGHBOURS);
        self
    }

    /// Returns the `SUGGESTIONS_PER_CLICK` most frequent neighbours, in descending order of frequency.
    pub fn most_frequent(&self) -> Vec<String> {
        most_frequent(&self.times, SUGGESTIONS_PER_CLICK)
    }
}

/// If `times` has more than `limit` items, keeps only the `limit / 2` items with the highest counts.
fn prune_rarest<N: Copy + Ord>(times: &mut BTreeMap<String, N>, limit: usize) {
    if times.len() > limit {
        let kept = most_frequent(times, limit / 2);
        times.retain(|item, _| kept.contains(item));
    }
}

fn most_frequent<N: Copy + Ord>(times: &BTreeMap<String, N>, count: usize) -> Vec<String> {
    let mut items: Vec<(&String, N)> = times.iter().map(|(item, times)| (item, *times)).collect();
    items.sort_by(|a, b| b.1.cmp(&a.1).then(a.0.cmp(b.0)));
    items.into_iter().take(count).map(|(item, _)| item.clone()).collect()
}

impl List {
    /// Applies a click: boosts the suggested items and decays the others.
    #[must_use]
    pub fn add_suggestion(mut self, suggestion: &Suggestion) -> Self {
        self.seen.retain(|item| *item != suggestion.because);
        self.seen.push(suggestion.because.clone());
        if self.seen.len() > MAX_SEEN {
            self.seen.remove(0);
        }
        for entry in &mut self.entries {
            entry.score *= DECAY;
        }
        for (rank, item) in (1_u32..).zip(&suggestion.items) {
            let score = 1.0 / f64::from(rank).sqrt();
            match self.entries.iter_mut().find(|entry| entry.item == *item) {
                Some(entry) => entry.score += score,
                None => self.entries.push(Entry {
                    item: item.clone(),
                    score,
                    because: suggestion.because.clone(),
                }),
            }
        }
        self.entries.retain(|entry| !self.seen.contains(&entry.item));
        self.entries
            .sort_by(|a, b| b.score.total_cmp(&a.score).then(a.item.cmp(&b.item)));
        self.entries.truncate(MAX_ENTRIES);
        self
    }
}

impl Trending {
    /// Sets an item's click count. A later `hour` first discards all counts, and an earlier `hour` is ignored.
    #[must_use]
    pub fn set_count(mut self, hour: i64, item: &str, clicks: u64) -> Self {
        if hour > self.hour {
            self = Self {
                hour,
                times: BTreeMap::new(),
            };
        }
        if hour == self.hour {
            self.times.insert(item.to_owned(), clicks);
            prune_rarest(&mut self.times, MAX_TRENDING);
        }
        self
    }
}

/// Evaluates whether `list`, the user's list from before the click, predicted the clicked item.
pub(super) fn evaluate_click(item: &str, list: Option<&List>) -> Quality {
    let is_new = list.is_none_or(|list| !list.seen.iter().any(|seen| seen == item));
    let entries = list
        .into_iter()
        .flat_map(|list| list.entries.iter().take(EVALUATED_TOP_K));
    let is_foreseen = is_new && entries.into_iter().any(|entry| entry.item == item);
    Quality {
        clicks: 1,
        new: is_new.into(),
        foreseen: is_foreseen.into(),
        popular: 0,
    }
}

/// Sets `quality.popular` if the clicked item is new to the user and is one of the top trending items.
pub(super) fn evaluate_against_trending(item: &str, quality: Quality, trending: Option<&Trending>) -> Quality {
    let is_popular = trending.is_some_and(|trending| {
        most_frequent(&trending.times, EVALUATED_TOP_K)
            .iter()
            .any(|known| known == item)
    });
    Quality {
        popular: quality.new * u64::from(is_popular),
        ..quality
    }
}

impl Quality {
    /// Adds the counts of `other`.
    #[must_use]
    pub fn merge(self, other: &Self) -> Self {
        Self {
            clicks: self.clicks + other.clicks,
            new: self.new + other.new,
            foreseen: self.foreseen + other.foreseen,
            popular: self.popular + other.popular,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suggestion(because: &str, items: &[&str]) -> Suggestion {
        Suggestion {
            person: "ann".to_owned(),
            because: because.to_owned(),
            items: items.iter().map(|item| (*item).to_owned()).collect(),
        }
    }

    fn items(list: &List) -> Vec<&str> {
        list.entries.iter().map(|entry| entry.item.as_str()).collect()
    }

    #[test]
    fn repeated_suggestions_rank_first_and_seen_items_are_removed() {
        let list = List::default().add_suggestion(&suggestion("tea", &["cup", "pot"]));
        assert_eq!(items(&list), ["cup", "pot"]);
        let list = list.add_suggestion(&suggestion("cup", &["pot", "tea", "spoon"]));
        assert_eq!(items(&list), ["pot", "spoon"]);
        assert_eq!(evaluate_click("pot", Some(&list)).foreseen, 1);
        assert_eq!(
            (
                evaluate_click("tea", Some(&list)).new,
                evaluate_click("milk", Some(&list)).foreseen
            ),
            (0, 0)
        );
    }

    #[test]
    fn the_rarest_neighbours_are_forgotten() {
        let visit = |n: usize| Visit {
            items: vec!["often".to_owned(), format!("item {n}")],
        };
        let all = (0..2 * MAX_NEIGHBOURS).fold(Neighbours::default(), |all, n| all.add_visit(&visit(n)));
        assert!(all.times.len() <= MAX_NEIGHBOURS);
        assert_eq!(all.most_frequent()[0], "often");
    }
}
