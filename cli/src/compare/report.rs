//! Pairs the results of one output topic, and counts their differences.
use std::collections::{BTreeMap, BTreeSet};

use millstream::{
    internal::dsl::request_headers::{CORRELATION_ID, REQUEST_ID},
    state::Headers,
};
use serde_json::{Value, json};

use super::spool::{Group, Item, SCHEMA_HEADER};
use crate::{
    escape::{self, escape},
    failure::Result,
    moment::format_time,
    read::{
        decode::{Decoder, Format, guess_value},
        window::Windows,
    },
    terminal::{row, table},
};

/// A value that is a map can have any number of fields. Further ones are counted together.
const MAX_FIELDS: usize = 1_000;

#[derive(Default)]
pub(super) struct Report {
    topic: String,
    is_table: bool,
    since: i64,
    max_examples: usize,
    pub(super) equal: u64,
    different: u64,
    only_live: u64,
    only_follower: u64,
    not_compared: u64,
    /// Those of `not_compared` that were written while the command ran.
    changing: u64,
    fields: BTreeMap<String, u64>,
    examples: Vec<Value>,
    /// The index of each example that is a reply, by its correlation ID.
    pub(super) reply_examples: BTreeMap<Vec<u8>, usize>,
}

/// For a row that keeps changing, returns the state that one side had reached, and the state of the other at that timestamp.
fn common_row(sides: [&[Item]; 2]) -> Option<[&Item; 2]> {
    let reached = |side: usize| sides[side].first().filter(|row| !row.is_tail).into_iter();
    let of_live = reached(0).flat_map(|live| sides[1].iter().map(move |follower| [live, follower]));
    let of_follower = reached(1).flat_map(|follower| sides[0].iter().map(move |live| [live, follower]));
    let is_changing = sides.iter().any(|rows| rows.last().is_some_and(|row| row.is_tail));
    let pairs = of_live
        .chain(of_follower)
        .filter(|[a, b]| is_changing && a.timestamp == b.timestamp);
    pairs.max_by_key(|[a, b]| (a.timestamp, a.value == b.value))
}

impl Report {
    pub(super) fn new(topic: &str, is_table: bool, since: i64, max_examples: usize) -> Self {
        Self {
            topic: topic.to_owned(),
            is_table,
            since,
            max_examples,
            ..Self::default()
        }
    }

    pub(super) fn differs(&self) -> bool {
        self.different + self.only_live + self.only_follower > 0
    }

    /// Returns the topic if it is a table whose rows all changed too fast to be compared.
    pub(super) fn uncompared_table(&self) -> Option<&str> {
        (self.is_table && self.changing > 0 && self.equal == 0 && !self.differs()).then_some(&self.topic)
    }

    /// Adds the key and the ID of a request to the example of its reply, which has neither.
    pub(super) fn name_request(&mut self, key: Option<&[u8]>, headers: &Headers, decoder: &Decoder<'_>) -> Result {
        let header = |name| headers.last(name).and_then(|header| header.value);
        if let Some(index) = header(CORRELATION_ID).and_then(|id| self.reply_examples.remove(&id[..])) {
            self.examples[index]["key"] = decoder.key(key, Format::Auto, headers)?;
            self.examples[index]["request_id"] = header(REQUEST_ID).map_or(Value::Null, |id| guess_value(&id));
        }
        Ok(())
    }

    /// Equal values are paired first, because the order in which several tasks write is not defined.
    pub(super) fn add(&mut self, [live, follower]: Group, decoder: &Decoder<'_>) -> Result {
        if self.is_table {
            let [live, follower] = match common_row([&live, &follower]) {
                Some(pair) => pair.map(|row| {
                    let mut row = row.clone();
                    row.is_tail = false;
                    Some(row)
                }),
                None => [live, follower].map(|mut rows| rows.pop()),
            };
            return self.add_pair(live.as_ref(), follower.as_ref(), decoder);
        }
        let mut unpaired = BTreeMap::<_, Vec<usize>>::new();
        for (index, item) in follower.iter().enumerate().rev() {
            unpaired.entry((&item.value, &item.error)).or_default().push(index);
        }
        let mut rest = Vec::<&Item>::new();
        for item in &live {
            match unpaired.get_mut(&(&item.value, &item.error)).and_then(Vec::pop) {
                Some(index) => self.add_pair(Some(item), follower.get(index), decoder)?,
                None => rest.push(item),
            }
        }
        rest.sort_by_key(|item| item.is_rejection);
        let mut others: Vec<usize> = unpaired.into_values().flatten().collect();
        others.sort_unstable();
        for n in 0..rest.len().max(others.len()) {
            self.add_pair(
                rest.get(n).copied(),
                others.get(n).map(|index| &follower[*index]),
                decoder,
            )?;
        }
        Ok(())
    }

    fn add_pair(&mut self, live: Option<&Item>, follower: Option<&Item>, decoder: &Decoder<'_>) -> Result {
        let Some(item) = follower.or(live) else { return Ok(()) };
        let both = || live.into_iter().chain(follower);
        let is_outside = match self.is_table {
            true => both().any(|row| row.is_tail) || both().all(|row| row.timestamp < self.since),
            false => both().all(|result| result.is_tail) || item.timestamp < self.since,
        };
        if is_outside || (follower.is_none() && item.is_rejection) {
            self.not_compared += 1;
            self.changing += u64::from(both().any(|result| result.is_tail));
            return Ok(());
        }
        let [live, follower] = [live, follower].map(|side| side.filter(|row| !self.is_table || row.value.is_some()));
        match (live, follower) {
            (None, None) => return Ok(()),
            (Some(_), None) => self.only_live += 1,
            (None, Some(_)) => self.only_follower += 1,
            (Some(live), Some(follower)) => {
                let fields = differing_fields(live, follower, decoder)?;
                if fields.is_empty() {
                    self.equal += 1;
                    return Ok(());
                }
                self.different += 1;
                for field in fields {
                    let has_room = self.fields.len() < MAX_FIELDS || self.fields.contains_key(&field);
                    *self
                        .fields
                        .entry(if has_room { field } else { "others".to_owned() })
                        .or_default() += 1;
                }
            }
        }
        if self.examples.len() < self.max_examples {
            let mut example = self.identify(item, decoder)?;
            for (name, side) in [("live", live), ("follower", follower)] {
                if let Some(side) = side {
                    example[name] = decode(side, decoder)?;
                }
            }
            let correlation_id = item.key.clone().filter(|_| item.is_reply);
            self.reply_examples
                .extend(correlation_id.map(|id| (id, self.examples.len())));
            self.examples.push(example);
        }
        Ok(())
    }

    fn identify(&self, item: &Item, decoder: &Decoder<'_>) -> Result<Value> {
        let (key, headers) = (item.key.as_deref(), Headers::new());
        let mut example = json!({"timestamp": item.timestamp});
        match key.and_then(|key| Windows::Auto.split(&self.topic, key, Format::Auto)) {
            _ if item.is_reply => example["correlation_id"] = key.map_or(Value::Null, guess_value),
            Some((key, window)) => {
                example["key"] = decoder.key(Some(key), Format::Auto, &headers)?;
                example["window"] = window;
            }
            None => example["key"] = decoder.key(key, Format::Auto, &headers)?,
        }
        Ok(example)
    }

    pub(super) fn text(&self) -> String {
        let what = if self.is_table { "last values" } else { "results" };
        let since = if self.since > 0 {
            format_time(self.since)
        } else {
            "the beginning".to_owned()
        };
        let mut text = format!("\n{}: {what} since {since}\n", escape(&self.topic));
        let counts = [
            self.equal,
            self.different,
            self.only_live,
            self.only_follower,
            self.not_compared,
        ];
        let names = row(["EQUAL", "DIFFERENT", "ONLY LIVE", "ONLY FOLLOWER", "NOT COMPARED"]);
        text += &table(&[names, counts.map(|count| count.to_string())]);
        if self.not_compared > 0 {
            let (changing, others) = (self.changing, self.not_compared - self.changing);
            text += &format!("  not compared: {changing} written during the comparison, {others} older or rejected\n");
        }
        for (field, count) in &self.fields {
            text += &format!("  {} differs in {count}\n", escape(field));
        }
        if !self.is_table && self.only_live + self.only_follower > 0 {
            text += "  if a table writes this topic, its record cache skips updates; compare it with --table\n";
        }
        for example in &self.examples {
            text += &format!("  example: {}\n", escape::json(example));
        }
        text
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "topic": self.topic,
            "table": self.is_table,
            "since": self.since,
            "equal": self.equal,
            "different": self.different,
            "only_live": self.only_live,
            "only_follower": self.only_follower,
            "not_compared": self.not_compared,
            "fields": self.fields,
            "examples": self.examples,
        })
    }
}

fn decode(item: &Item, decoder: &Decoder<'_>) -> Result<Value> {
    let headers = Headers::new();
    if item.schema.is_some() {
        headers.add(SCHEMA_HEADER, item.schema.as_deref());
    }
    match (&item.error, &item.value) {
        (Some(error), _) => Ok(format!("error: {}", String::from_utf8_lossy(error)).into()),
        (None, Some(value)) => decoder.value(value, Format::Auto, &headers),
        (None, None) => Ok(Value::Null),
    }
}

/// The encoding is a guess, so different bytes count as equal only if they are objects with equal fields.
fn differing_fields(live: &Item, follower: &Item, decoder: &Decoder<'_>) -> Result<Vec<String>> {
    if live.value == follower.value && live.error == follower.error {
        return Ok(Vec::new());
    }
    let (live, follower) = (decode(live, decoder)?, decode(follower, decoder)?);
    Ok(match live.is_object() {
        true => differing_paths("value", Some(&live), Some(&follower)),
        false => vec!["value".to_owned()],
    })
}

fn differing_paths(path: &str, live: Option<&Value>, follower: Option<&Value>) -> Vec<String> {
    match (live, follower) {
        _ if live == follower => Vec::new(),
        (Some(Value::Object(live)), Some(Value::Object(follower))) => {
            let names: BTreeSet<&String> = live.keys().chain(follower.keys()).collect();
            let within = |name: &String| differing_paths(&format!("{path}.{name}"), live.get(name), follower.get(name));
            names.into_iter().flat_map(within).collect()
        }
        _ => vec![path.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_uncompared_until_one_row_has_stayed_unchanged() {
        let (mut report, decoder) = (Report::new("totals", true, 0, 3), Decoder::new("totals", None));
        assert_eq!(report.uncompared_table(), None);
        for (is_tail, expected) in [(true, Some("totals")), (false, None)] {
            let mut row = Item::default();
            (row.is_tail, row.value) = (is_tail, Some(b"1".to_vec()));
            report.add([vec![row.clone()], vec![row]], &decoder).unwrap();
            assert_eq!(report.uncompared_table(), expected);
        }
    }
}
