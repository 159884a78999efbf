//! A replay `Output` that counts verdicts, passes alerts on to a file, and sends the totals to a channel at the end.
use std::{collections::HashSet, hash::BuildHasher, sync::mpsc::Sender};

use millstream::{
    prelude::Topology,
    replay::{Output, Row},
};
use millstream_files::{FileOutput, Timestamp};

use crate::rules::Verdict;

const SHOWN_ALERTS: usize = 5;
/// Steps of time that are too long for the rule about one minute, in milliseconds. The longest is first.
const COARSE_STEPS: [(i64, &str); 4] = [
    (86_400_000, "a day"),
    (3_600_000, "an hour"),
    (900_000, "15 minutes"),
    (300_000, "5 minutes"),
];

#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) checked: u64,
    /// Hashes, because a file may have millions of cards.
    pub(crate) cards: HashSet<u64>,
    pub(crate) span: Option<(Timestamp, Timestamp)>,
    /// The index of the first of `COARSE_STEPS` that divides all times.
    step: usize,
    pub(crate) without_history: u64,
    pub(crate) alerts: u64,
    pub(crate) large_amounts: u64,
    pub(crate) many_payments: u64,
    pub(crate) first_alerts: Vec<(Timestamp, String, Verdict)>,
    pub(crate) labelled_alerts: u64,
    pub(crate) blank_labels: u64,
    pub(crate) frauds: u64,
    pub(crate) caught: u64,
}

impl Tally {
    fn add(&mut self, time: Timestamp, card: &str, verdict: &Verdict) {
        let (is_alert, label) = (verdict.is_alert(), verdict.label);
        self.checked += 1;
        self.cards.insert(self.cards.hasher().hash_one(card));
        let (first, last) = self.span.unwrap_or((time, time));
        self.span = Some((first.min(time), last.max(time)));
        while COARSE_STEPS.get(self.step).is_some_and(|(ms, _)| time.0 % ms != 0) {
            self.step += 1;
        }
        self.without_history += u64::from(verdict.mean_amount.is_none());
        self.alerts += u64::from(is_alert);
        self.large_amounts += u64::from(verdict.large_amount);
        self.many_payments += u64::from(verdict.many_payments);
        if is_alert && self.first_alerts.len() < SHOWN_ALERTS {
            self.first_alerts.push((time, card.to_owned(), verdict.clone()));
        }
        self.labelled_alerts += u64::from(is_alert && label.is_some());
        self.blank_labels += u64::from(label.is_none());
        self.frauds += u64::from(label == Some(true));
        self.caught += u64::from(is_alert && label == Some(true));
    }

    pub(crate) fn coarse_step(&self) -> Option<&'static str> {
        COARSE_STEPS
            .get(self.step)
            .filter(|_| self.checked > 1)
            .map(|(_, name)| *name)
    }
}

pub(crate) struct TallyOutput {
    tally: Tally,
    result: Sender<Tally>,
    file: Option<FileOutput<Verdict>>,
}

impl TallyOutput {
    pub(crate) fn new(result: Sender<Tally>, file: Option<FileOutput<Verdict>>) -> Self {
        Self {
            tally: Tally::default(),
            result,
            file,
        }
    }
}

impl Output for TallyOutput {
    type Key = String;
    type Value = Verdict;

    fn prepare(&mut self, topology: &Topology) -> millstream::Result<()> {
        self.file.as_mut().map_or(Ok(()), |file| file.prepare(topology))
    }

    fn write(&mut self, row: Row<String, Verdict>) -> millstream::Result<bool> {
        let (Some(card), Some(verdict)) = (&row.key, &row.value) else {
            return Ok(false);
        };
        self.tally.add(Timestamp(row.timestamp), card, verdict);
        match &mut self.file {
            Some(file) if verdict.is_alert() => file.write(row),
            _ => Ok(true),
        }
    }

    fn flush(&mut self) -> millstream::Result<()> {
        self.file.as_mut().map_or(Ok(()), Output::flush)
    }

    fn commit(&mut self) -> millstream::Result<()> {
        let _ = self.result.send(std::mem::take(&mut self.tally));
        self.file.as_mut().map_or(Ok(()), Output::commit)
    }
}
