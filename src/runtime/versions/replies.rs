//! Gives the new version the replies that callers have got, so that a retry gets its first reply from any version.
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use super::{
    comparison::Comparison,
    log::Log,
    records::{Key, LastRecords, Writes, identify},
    scratch::{Scratch, Space},
    service::Switch,
};
use crate::{
    dsl::{
        internal::{
            IntoOrdered,
            request_headers::{adopted_token, has_result, is_reply},
        },
        topology::Topology,
    },
    runtime::io::{retry::AttemptResult, scan::Ranges, writer::SourceRecord},
    task::order::unstamped,
};

const OLD: usize = 0;
const NEW: usize = 1;

pub(super) fn changelog(application_id: &str, store: &str) -> String {
    format!("{application_id}-{store}-changelog")
}

/// The stores of one topic of requests, in both versions.
struct Stores {
    /// The token of each request. It selects those whose reply may have to be copied.
    ids: Comparison<2>,
    /// By token.
    replies: LastRecords<2>,
    /// The replies that a dead version has sent but not stored, by token.
    unstored: BTreeMap<Vec<u8>, SourceRecord>,
}

/// Returns whether the new version may lack the first reply to a request that both have. A stored reply never changes, so
/// once this is false, it stays false until a token changes.
fn may_differ(id: &Key<2>, replies: &LastRecords<2>) -> bool {
    let Some((first_token, token)) = id.value(OLD).zip(id.value(NEW)) else {
        return false;
    };
    let own = replies.get(token);
    let other = (first_token != token).then(|| replies.get(first_token));
    let first = other.as_ref().unwrap_or(&own).value(OLD);
    adopted_token(first_token, token, 0) != token || !first.is_some_and(has_result) || first != own.value(NEW)
}

impl Stores {
    fn first_reply(&self, token: &[u8]) -> Option<SourceRecord> {
        let [stored, _] = self.replies.get(token).records;
        let stored = stored.filter(|row| row.value.as_deref().is_some_and(is_reply));
        stored.or_else(|| self.unstored.get(token).cloned())
    }

    /// Returns the selected rows of the new version's IDs, with the token and the row of the reply that the old version has
    /// given. A request that the new version has dropped is not among them.
    fn first_replies(&self) -> impl Iterator<Item = (SourceRecord, Vec<u8>, SourceRecord)> {
        self.ids.keys().filter_map(
            |Key {
                 records: [old, own], ..
             }| {
                let token = old?.value?;
                let reply = self.first_reply(&token)?;
                Some((own?, token, reply))
            },
        )
    }
}

pub(super) struct Replies {
    space: Rc<Space>,
    stores: Vec<Stores>,
}

impl Replies {
    pub(super) fn new(space: &Rc<Space>, topology: &Topology, switch: &Switch) -> Self {
        let of_both = |store: &str| [&switch.from, &switch.to].map(|id| changelog(id, store));
        let open = |[ids, replies]: &[Arc<str>; 2]| Stores {
            ids: Comparison::new(space, of_both(ids)),
            replies: LastRecords::new(space, of_both(replies)),
            unstored: BTreeMap::new(),
        };
        let names = topology.plan().history_plan().journal.request_stores.iter();
        Self {
            space: space.clone(),
            stores: names.filter(|_| switch.copies_replies).map(open).collect(),
        }
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = String> {
        let pairs = self.stores.iter();
        (pairs.flat_map(|stores| stores.ids.all.topics.iter().chain(&stores.replies.topics))).cloned()
    }

    pub(super) async fn read_on(&mut self, log: &mut Log<'_>) -> AttemptResult {
        for Stores { ids, replies, .. } in &mut self.stores {
            replies.read_on(log, drop).await?;
            ids.read_on(log, |id| may_differ(id, replies)).await?;
        }
        Ok(())
    }

    /// Adds the replies that a dead version has sent but not stored. They are among the `unread` records of its repartition topics.
    pub(super) async fn read_unstored(&mut self, log: &Log<'_>, unread: Ranges) -> AttemptResult {
        for stores in &mut self.stores {
            let tokens = stores.ids.keys().filter_map(|id| id.value(OLD).map(<[u8]>::to_vec));
            let mut open = tokens.filter(|token| stores.first_reply(token).is_none()).into_set();
            log.scan(unread.clone(), |partition, record| {
                if let Some((token, row)) = record.key.zip(record.value.and_then(unstamped))
                    && is_reply(row)
                    && open.remove(token)
                {
                    let row = SourceRecord::new(partition, token.to_vec(), Some(row.to_vec()), record.timestamp);
                    stores.unstored.insert(token.to_vec(), row);
                }
            })
            .await?;
        }
        Ok(())
    }

    /// Returns a row of the new version's replies, with its changelog.
    pub(super) fn own(&self, token: &[u8]) -> Option<(&str, SourceRecord)> {
        self.stores.iter().find_map(|Stores { replies, .. }| {
            let [_, own] = replies.get(token).records;
            Some((&*replies.topics[NEW], own.filter(|row| row.value.is_some())?))
        })
    }

    /// Returns a function from the new version's token to the row of the reply that the request has had, or else of its own result.
    pub(super) fn by_token(&self) -> impl Fn(&[u8]) -> Option<Vec<u8>> {
        let mut rows = Scratch::new(&self.space);
        for (own, _, first) in self.stores.iter().flat_map(Stores::first_replies) {
            let token = own.value.unwrap_or_default();
            rows.insert((identify(&token), 0), first.value.unwrap_or_default());
        }
        move |token| {
            // An interrupted attempt may have copied the first reply already.
            let own = || self.own(token)?.1.value.filter(|row| has_result(row));
            Some(rows.get(identify(token)))
                .filter(|row| !row.is_empty())
                .or_else(own)
        }
    }

    /// Adds what replaces the new version's replies with the first ones.
    pub(super) fn publish(&self, writes: &mut Writes) {
        for stores @ Stores { ids, replies, .. } in &self.stores {
            let [ids_topic, replies_topic] = [&ids.all, replies].map(|store| Arc::<str>::from(&*store.topics[NEW]));
            for (own, first_token, first) in stores.first_replies() {
                let token = adopted_token(&first_token, own.value.as_deref().unwrap_or_default(), own.partition);
                let [_, computed] = replies.get(&token).records;
                let computed = computed.filter(|row| row.value.is_some());
                let partition = computed.as_ref().unwrap_or(&own).partition;
                if own.value.as_ref() != Some(&token) {
                    let value = Some(token.clone());
                    writes.push((ids_topic.clone(), SourceRecord { value, ..own }));
                }
                if computed.is_none_or(|computed| computed.value != first.value) {
                    let key = Some(token);
                    writes.push((
                        replies_topic.clone(),
                        SourceRecord {
                            partition,
                            key,
                            ..first
                        },
                    ));
                }
            }
        }
    }
}
