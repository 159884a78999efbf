//! The foreign-key join. A row subscribes to its foreign key, and gets a response immediately and whenever the foreign
//! row changes. Responses to an outdated version of the row are ignored.
use std::collections::BTreeMap;

use super::{
    super::plan::{Text, foreign_key, joined},
    Message, Model,
};

#[derive(Debug)]
pub(super) struct ForeignJoin {
    pub(super) left: usize,
    pub(super) right: usize,
    /// Whether rows without a matching foreign row have a result.
    pub(super) outer: bool,
    /// The subscription and response topics.
    pub(super) registration: usize,
    pub(super) response: usize,
    pub(super) result: usize,
    /// The value of each row when it subscribed, by foreign key and key.
    pub(super) subscribers: BTreeMap<(Text, Text), Text>,
}

/// A message in the subscription or response topic.
#[derive(Clone, Debug)]
pub(super) enum Payload {
    /// A subscription request. `row` is the value that the row had when it subscribed.
    Subscription {
        instruction: Instruction,
        key: Text,
        row: Text,
    },
    Response {
        row: Text,
        foreign: Text,
    },
    /// The response to `Instruction::Recheck` if the row has no join result for this foreign key.
    Unmatched(Text),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Instruction {
    Unsubscribe,
    UnsubscribeAndRespond,
    SubscribeAndRespond,
    SubscribeAndRespondIfFound,
    /// Sent when an outdated response would have deleted the result. Checks whether the current foreign key matches.
    Recheck,
}

/// Returns the subscription requests that a changed row sends, with their foreign keys.
fn instructions(outer: bool, m: &Message) -> Vec<(Text, Instruction)> {
    let key_in = |row: &Text| row.as_deref().and_then(foreign_key);
    let (old, new) = (key_in(&m.old), key_in(&m.new));
    let has_moved = old.is_some() && old != new;
    if outer {
        let mut instructions = Vec::new();
        if has_moved {
            instructions.push((old, Instruction::Unsubscribe));
        }
        if m.old.is_some() || m.new.is_some() {
            instructions.push((new, Instruction::SubscribeAndRespond));
        }
        return instructions;
    }
    match (old, new) {
        (Some(old), None) => vec![(Some(old), Instruction::UnsubscribeAndRespond)],
        (Some(old), new) if has_moved => vec![
            (Some(old), Instruction::Unsubscribe),
            (new, Instruction::SubscribeAndRespond),
        ],
        (_, Some(new)) => vec![(Some(new), Instruction::SubscribeAndRespondIfFound)],
        (None, None) => Vec::new(),
    }
}

impl Model {
    pub(super) fn subscribe(&mut self, join: usize, m: &Message) {
        let ForeignJoin {
            left,
            outer,
            registration,
            ..
        } = self.foreign[join];
        if m.outdated && self.has_history(left) {
            self.dropped += 1;
            return;
        }
        if !outer && m.new.as_deref().is_some_and(|row| foreign_key(row).is_none()) {
            self.dropped += 1;
        }
        for (foreign, instruction) in instructions(outer, m) {
            let payload = Payload::Subscription {
                instruction,
                key: m.key.clone(),
                row: m.new.clone(),
            };
            self.sent
                .push((registration, join_message(m, foreign, m.time, payload)));
        }
    }

    /// Handles a subscription on the side of the foreign table.
    pub(super) fn store_subscription(&mut self, join: usize, m: &Message) {
        let Some(Payload::Subscription { instruction, key, row }) = &m.payload else {
            return;
        };
        let ForeignJoin { right, response, .. } = self.foreign[join];
        let subscription_key = (m.key.clone(), key.clone());
        let subscribers = &mut self.foreign[join].subscribers;
        match (&m.key, instruction) {
            (_, Instruction::Recheck) => {
                let (is_subscribed, found) = (subscribers.contains_key(&subscription_key), self.row(right, &m.key));
                if !is_subscribed || found.is_none() {
                    let time = found.map_or(m.time, |(_, time)| m.time.max(time));
                    self.sent.push((
                        response,
                        join_message(m, key.clone(), time, Payload::Unmatched(m.key.clone())),
                    ));
                }
                return;
            }
            (None, Instruction::SubscribeAndRespond) => {}
            (None, _) => {
                self.dropped += 1;
                return;
            }
            (_, Instruction::Unsubscribe | Instruction::UnsubscribeAndRespond) => {
                subscribers.remove(&subscription_key);
            }
            (_, Instruction::SubscribeAndRespond | Instruction::SubscribeAndRespondIfFound) => {
                subscribers.insert(subscription_key, row.clone());
            }
        }
        let found = m.key.as_ref().and_then(|_| self.row(right, &m.key));
        if *instruction == Instruction::Unsubscribe
            || (*instruction == Instruction::SubscribeAndRespondIfFound && found.is_none())
        {
            return;
        }
        let time = found.as_ref().map_or(m.time, |(_, time)| m.time.max(*time));
        let foreign = found
            .map(|(value, _)| value)
            .filter(|_| *instruction != Instruction::UnsubscribeAndRespond);
        let row = row.clone();
        self.sent.push((
            response,
            join_message(m, key.clone(), time, Payload::Response { row, foreign }),
        ));
    }

    pub(super) fn notify_subscribers(&mut self, join: usize, m: &Message) {
        let ForeignJoin { right, response, .. } = self.foreign[join];
        if m.outdated && self.has_history(right) {
            self.dropped += 1;
            return;
        }
        let subscribers = self.foreign[join].subscribers.iter();
        let subscribers = subscribers.filter(|((foreign, _), _)| *foreign == m.key);
        let responses = subscribers.map(|((_, key), row)| {
            let (row, foreign) = (row.clone(), m.new.clone());
            (
                response,
                join_message(m, key.clone(), m.time, Payload::Response { row, foreign }),
            )
        });
        self.sent.extend(responses);
    }

    pub(super) fn respond(&mut self, join: usize, m: &Message) {
        let ForeignJoin {
            left,
            outer,
            registration,
            result,
            ..
        } = self.foreign[join];
        let current = self.row(left, &m.key).map(|(value, _)| value);
        let current_foreign_key = current.as_deref().and_then(foreign_key);
        let (is_current, foreign) = match &m.payload {
            Some(Payload::Response { row, foreign }) => (current == *row, foreign),
            Some(Payload::Unmatched(rechecked)) => (current_foreign_key == *rechecked, &None),
            _ => return,
        };
        // A response cannot distinguish an empty foreign value from a missing one.
        let foreign = foreign.as_ref().filter(|value| !value.is_empty());
        let deletes = !outer && foreign.is_none();
        if !(is_current || (deletes && current_foreign_key.is_none())) {
            self.dropped += 1;
            if deletes {
                let payload = Payload::Subscription {
                    instruction: Instruction::Recheck,
                    key: m.key.clone(),
                    row: current,
                };
                self.sent
                    .push((registration, join_message(m, current_foreign_key, m.time, payload)));
            }
            return;
        }
        let has_result = foreign.is_some() || (outer && current.is_some());
        let new = has_result.then(|| joined(current.as_deref(), foreign.map(String::as_str)));
        let node = self.tables[result].node;
        let update = Message {
            payload: None,
            ..m.with_value(new)
        };
        self.update(node, result, &update);
    }
}

fn join_message(m: &Message, key: Text, time: i64, payload: Payload) -> Message {
    Message {
        key,
        time,
        header: m.header.clone(),
        payload: Some(payload),
        ..Message::default()
    }
}
