//! Maps generated names to those under which an earlier version has stored its data.
//!
//! The builder generates names such as `KSTREAM-AGGREGATE-STATE-STORE-0000000003`. The names of stores and topics contain
//! them, so the mapping applies where a name is generated, and all that is derived from it follows.
use std::{collections::HashMap, sync::Arc};

const DIGITS: usize = 10;

/// An entry of `StreamsBuilder::keep_names`: the name that a store or topic would get, and the one that it keeps.
#[derive(Clone)]
struct Entry {
    generated: Arc<str>,
    stored: String,
    is_used: bool,
}

#[derive(Clone, Default)]
pub(crate) struct KeptNames {
    entries: Vec<Entry>,
    /// Each name that has been handed out, with the name that was generated for it.
    given: HashMap<Arc<str>, String>,
}

impl KeptNames {
    pub(crate) fn add(&mut self, generated: &str, stored: &str) {
        self.entries.push(Entry {
            generated: generated.into(),
            stored: stored.to_owned(),
            is_used: false,
        });
    }

    /// Returns the name to use in place of a generated one.
    pub(super) fn give(&mut self, generated: String) -> Arc<str> {
        let mut kept = None;
        for entry in &mut self.entries {
            if let Some(name) = entry.translate(&generated) {
                entry.is_used |= *kept.get_or_insert_with(|| name.clone()) == name;
            }
        }
        let name: Arc<str> = kept.unwrap_or_else(|| self.avoiding_stored(&generated)).into();
        self.given.insert(name.clone(), generated);
        name
    }

    /// An added operator can get the number that another one keeps. It then takes one that the counter never reaches.
    fn avoiding_stored(&self, generated: &str) -> String {
        let is_stored = |name: &str| {
            let mut all = self.entries.iter().flat_map(|entry| segments(&entry.stored));
            all.any(|segment| before(segment, name).is_some())
        };
        let (mut name, first_digit) = (generated.to_owned(), generated.len() - DIGITS);
        for digit in 1..=9 {
            if is_stored(&name) {
                name.replace_range(first_digit..=first_digit, &digit.to_string());
            }
        }
        name
    }

    /// Returns the entries that have not applied to any name.
    pub(super) fn unused(&self) -> impl Iterator<Item = &Arc<str>> {
        let unused = self.entries.iter().filter(|entry| !entry.is_used);
        unused.map(|entry| &entry.generated)
    }

    /// Returns what a store or topic would be called without `keep_names`, or `None` if the program has named it.
    pub(super) fn as_generated(&self, name: &str) -> Option<String> {
        let (mut original, mut is_generated) = (String::new(), false);
        for segment in segments(name) {
            let starts = segment.match_indices('-').map(|(at, _)| at + 1);
            let mut splits = [0].into_iter().chain(starts).map(|at| segment.split_at(at));
            let found = splits.find_map(|(start, rest)| Some(format!("{start}{}", self.given.get(rest)?)));
            is_generated |= found.is_some();
            original += found.as_deref().unwrap_or(segment);
        }
        is_generated.then_some(original)
    }
}

impl Entry {
    /// Returns the part of the stored name that stands where the generated one has `name`.
    fn translate(&self, name: &str) -> Option<String> {
        let mut pairs = segments(&self.generated).zip(segments(&self.stored));
        pairs.find_map(|(generated, stored)| Some(stored.strip_prefix(before(generated, name)?)?.to_owned()))
    }
}

/// Returns what precedes `name` in a segment that ends with it.
fn before<'a>(segment: &'a str, name: &str) -> Option<&'a str> {
    (segment.strip_suffix(name)).filter(|start| start.is_empty() || start.ends_with('-'))
}

fn is_number(part: &str) -> bool {
    part.len() == DIGITS && part.bytes().all(|byte| byte.is_ascii_digit())
}

/// Splits a name after each number.
fn segments(mut name: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let number = name.split('-').position(is_number);
        let end = number.and_then(|number| name.match_indices('-').nth(number));
        let segment;
        (segment, name) = name.split_at(end.map_or(name.len(), |(at, _)| at));
        (!segment.is_empty()).then_some(segment)
    })
}

/// Returns the name without its numbers, or `None` if it has none and so cannot be generated.
pub fn without_numbers(name: &str) -> Option<String> {
    let parts = name.split('-').map(|part| if is_number(part) { "" } else { part });
    Some(Vec::from_iter(parts).join("-")).filter(|stripped| stripped.len() < name.len())
}

/// Returns the Rust code that gives each generated name the stored name beside it.
pub fn keep_names_call<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = Vec::from_iter(pairs);
    // A name that is derived from another one follows it.
    let follows = |name: &str| {
        let has_no_further_number = |rest: String| without_numbers(&rest).is_none();
        let mut others = pairs.iter().filter(|(other, _)| *other != name && name.contains(other));
        others.any(|(other, _)| has_no_further_number(name.replace(other, "")))
    };
    let needed = pairs.iter().filter(|(generated, _)| !follows(generated));
    format!("builder.keep_names({:?});", Vec::from_iter(needed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(entries: &[(&str, &str)]) -> KeptNames {
        let mut names = KeptNames::default();
        (entries.iter()).for_each(|(generated, stored)| names.add(generated, stored));
        names
    }

    #[test]
    fn a_topic_stands_for_the_generated_name_within_it() {
        let (generated, stored) = (
            "shop-1767225600-ordered-KSTREAM-FLATMAP-0000000003-repartition",
            "shop-1767225600-ordered-KSTREAM-KEY-SELECT-0000000002-repartition",
        );
        let mut names = kept(&[(generated, stored)]);
        assert_eq!(names.unused().count(), 1);
        assert_eq!(&*names.give("KSTREAM-MAP-0000000003".into()), "KSTREAM-MAP-0000000003");
        assert_eq!(
            &*names.give("KSTREAM-FLATMAP-0000000003".into()),
            "KSTREAM-KEY-SELECT-0000000002"
        );
        assert_eq!(names.unused().count(), 0);
        assert_eq!(names.as_generated(stored).as_deref(), Some(generated));
        assert_eq!(names.as_generated("KSTREAM-SINK-0000000009-repartition"), None);
    }

    #[test]
    fn an_added_operator_takes_no_stored_name() {
        let mut names = kept(&[("S-0000000005", "S-0000000001"), ("S-0000000009", "S-1000000001")]);
        let given = ["S-0000000001", "S-0000000005", "S-0000000009"].map(|name| names.give(name.into()));
        assert_eq!(
            given.each_ref().map(|name| &**name),
            ["S-2000000001", "S-0000000001", "S-1000000001"]
        );
    }

    #[test]
    fn of_two_entries_that_contradict_each_other_one_is_unused() {
        let mut names = kept(&[
            ("S-0000000005", "S-0000000001"),
            ("a-S-0000000005-repartition", "a-S-0000000001-repartition"),
            ("S-0000000005-store", "S-0000000002-store"),
        ]);
        names.give("S-0000000005".into());
        assert_eq!(
            Vec::from_iter(names.unused().map(|name| &**name)),
            ["S-0000000005-store"]
        );
    }

    #[test]
    fn segments_make_up_any_name() {
        let parts = ["", "-", "é", "0000000001", "00000000012"];
        for code in 0..parts.len().pow(5) {
            let name: String = (0..5)
                .map(|at| parts[code / parts.len().pow(at) % parts.len()])
                .collect();
            assert_eq!(segments(&name).collect::<String>(), name);
        }
    }

    #[test]
    fn the_call_omits_derived_names() {
        let call = keep_names_call([
            ("S-0000000005", "S-0000000001"),
            ("a-S-0000000005-repartition", "a-S-0000000001-repartition"),
        ]);
        assert_eq!(call, r#"builder.keep_names([("S-0000000005", "S-0000000001")]);"#);
    }
}
