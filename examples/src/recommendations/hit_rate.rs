//! Measures how often a list has predicted the next click.
use super::model::{List, Quality};

/// A click counts as predicted if its item is among this many top entries of a list.
pub(super) const EVALUATED_TOP_K: usize = 10;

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
    use super::{super::model::Entry, *};

    #[test]
    fn only_a_new_item_on_the_list_is_foreseen() {
        let entry = |item: &str| Entry {
            item: item.to_owned(),
            score: 1.0,
            because: "tea".to_owned(),
        };
        let list = List {
            entries: vec![entry("pot"), entry("tea")],
            seen: vec!["tea".to_owned()],
        };
        let found = ["pot", "tea", "milk"].map(|item| evaluate_click(item, Some(&list)));
        assert_eq!(found.map(|one| (one.new, one.foreseen)), [(1, 1), (0, 0), (1, 0)]);
    }
}
