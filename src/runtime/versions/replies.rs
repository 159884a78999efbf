//! Gives the new version the replies that callers have got, so that a retry gets its first reply from any version.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{log::Log, service::Switch, tables::Writes};
use crate::{
    dsl::{
        engine::Topology,
        operators::request_headers::{adopted_token, is_reply},
    },
    runtime::io::{retry::AttemptResult, scan::Ranges, writer::SourceRecord},
    task::order::unstamped,
};

/// The last record of each key of a changelog.
#[derive(Default)]
struct Store {
    topic: String,
    read_to: Vec<i64>,
    rows: BTreeMap<Vec<u8>, SourceRecord>,
}

/// For each topic of requests, the stores of its IDs and its replies, in the old and in the new version.
pub(super) struct Replies(Vec<[[Store; 2]; 2]>);

/// Returns each row of the new version's IDs, with the token and the row of the reply that the old version has given.
/// A request that the new version has dropped is not among them.
fn first_replies(
    [[old_ids, old_replies], [ids, _]]: &[[Store; 2]; 2],
) -> impl Iterator<Item = (&SourceRecord, &[u8], &SourceRecord)> {
    ids.rows.iter().filter_map(move |(id, own)| {
        let token = old_ids.rows.get(id)?.value.as_deref()?;
        let reply = old_replies.rows.get(token)?;
        is_reply(reply.value.as_deref()?).then_some((own, token, reply))
    })
}

impl Replies {
    pub(super) fn new(topology: &Topology, switch: &Switch) -> Self {
        let store = |id: &String, name: &Arc<str>| Store {
            topic: format!("{id}-{name}-changelog"),
            ..Store::default()
        };
        let of_both =
            |names: &[Arc<str>; 2]| [&switch.from, &switch.to].map(|id| names.each_ref().map(|name| store(id, name)));
        let stores = topology.history_plan().journal.request_stores.iter();
        Self(stores.filter(|_| switch.copies_replies).map(of_both).collect())
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = String> {
        self.0.iter().flatten().flatten().map(|store| store.topic.clone())
    }

    pub(super) async fn read_on(&mut self, log: &mut Log<'_>) -> AttemptResult {
        for Store { topic, read_to, rows } in self.0.iter_mut().flatten().flatten() {
            log.read_on(topic, read_to, |partition, record| match (record.key, record.value) {
                (Some(key), Some(_)) => drop(rows.insert(key.to_vec(), SourceRecord::copy_of(partition, &record))),
                (Some(key), None) => drop(rows.remove(key)),
                (None, _) => {}
            })
            .await?;
        }
        Ok(())
    }

    /// Adds the replies that a dead version has sent but not stored. They are among the `unread` records of its repartition topics.
    pub(super) async fn read_unstored(&mut self, log: &Log<'_>, unread: Ranges) -> AttemptResult {
        for [[ids, replies], _] in &mut self.0 {
            let is_stored = |token: &[u8]| {
                replies
                    .rows
                    .get(token)
                    .and_then(|row| row.value.as_deref())
                    .is_some_and(is_reply)
            };
            let tokens = ids.rows.values().filter_map(|row| row.value.as_deref());
            let mut open = BTreeSet::from_iter(tokens.filter(|token| !is_stored(token)));
            log.scan(unread.clone(), |partition, record| {
                if let Some((token, row)) = record.key.zip(record.value.and_then(unstamped))
                    && is_reply(row)
                    && open.remove(token)
                {
                    let row = SourceRecord::new(partition, token.to_vec(), Some(row.to_vec()), record.timestamp);
                    replies.rows.insert(token.to_vec(), row);
                }
            })
            .await?;
        }
        Ok(())
    }

    /// Returns a row of the new version's replies, with its changelog.
    pub(super) fn own(&self, token: &[u8]) -> Option<(&str, &SourceRecord)> {
        self.0
            .iter()
            .find_map(|[_, [_, replies]]| Some((&*replies.topic, replies.rows.get(token)?)))
    }

    /// Returns the rows of the first replies, by the new version's tokens.
    pub(super) fn by_token(&self) -> BTreeMap<&[u8], &[u8]> {
        let all = self.0.iter().flat_map(first_replies);
        BTreeMap::from_iter(all.filter_map(|(own, _, first)| own.value.as_deref().zip(first.value.as_deref())))
    }

    /// Adds what replaces the new version's replies with the first ones.
    pub(super) fn publish(&self, writes: &mut Writes) {
        for stores @ [_, [ids, replies]] in &self.0 {
            let [ids_topic, replies_topic] = [ids, replies].map(|store| Arc::<str>::from(store.topic.as_str()));
            for (own, first_token, first) in first_replies(stores) {
                let token = adopted_token(first_token, own.value.as_deref().unwrap_or_default(), own.partition);
                if own.value.as_ref() != Some(&token) {
                    let value = Some(token.clone());
                    writes.push((ids_topic.clone(), SourceRecord { value, ..own.clone() }));
                }
                let computed = replies.rows.get(&token);
                if computed.is_none_or(|computed| computed.value != first.value) {
                    let reply = SourceRecord {
                        partition: computed.unwrap_or(own).partition,
                        key: Some(token),
                        ..first.clone()
                    };
                    writes.push((replies_topic.clone(), reply));
                }
            }
        }
    }
}
