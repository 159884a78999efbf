//! A replay `Output` that counts alerts and fraud labels, and sends the totals to a channel when the replay commits.
use std::sync::mpsc::Sender;

use millstream::replay::{Output, Row};

use crate::rules::Verdict;

#[derive(Clone, Copy, Default)]
pub(crate) struct Tally {
    pub(crate) checked: u64,
    pub(crate) alerts: u64,
    labelled_alerts: u64,
    blank_labels: u64,
    frauds: u64,
    caught: u64,
}

impl Tally {
    /// Formats precision and recall. Payments with a blank label are normally left out. But if every label in the file
    /// is either "fraud" or blank, a blank label means "not fraud".
    pub(crate) fn quality(&self) -> String {
        let percentage_of = |whole: u64| match whole {
            0 => "undefined".to_owned(),
            _ => format!("{:.1} %", 100.0 * self.caught as f64 / whole as f64),
        };
        let (caught, blank, frauds) = (self.caught, self.blank_labels, self.frauds);
        let (alerts, meaning) = match frauds > 0 && frauds + blank == self.checked {
            true => (self.alerts, "count as no fraud"),
            false => (self.labelled_alerts, "are left out"),
        };
        let labels = match blank {
            0 => String::new(),
            _ => format!("labels     {blank} are blank and {meaning}\n"),
        };
        format!(
            "{labels}precision  {} ({caught} of {alerts} alerts are fraud)\nrecall     {} ({caught} of {frauds} frauds have an alert)",
            percentage_of(alerts),
            percentage_of(frauds)
        )
    }
}

pub(crate) struct TallyOutput(Tally, Sender<Tally>);

impl TallyOutput {
    pub(crate) fn new(result: Sender<Tally>) -> Self {
        Self(Tally::default(), result)
    }
}

impl Output for TallyOutput {
    type Key = String;
    type Value = Verdict;

    fn write(&mut self, row: Row<String, Verdict>) -> millstream::Result<bool> {
        let Some(Verdict { is_alert, label }) = row.value else {
            return Ok(false);
        };
        self.0.checked += 1;
        self.0.alerts += u64::from(is_alert);
        self.0.labelled_alerts += u64::from(is_alert && label.is_some());
        self.0.blank_labels += u64::from(label.is_none());
        self.0.frauds += u64::from(label == Some(true));
        self.0.caught += u64::from(is_alert && label == Some(true));
        Ok(true)
    }

    fn flush(&mut self) -> millstream::Result<()> {
        Ok(())
    }

    fn commit(&mut self) -> millstream::Result<()> {
        let _ = self.1.send(self.0);
        Ok(())
    }
}
