//! Finds the time, card, amount and label columns of a payments file by comparing the header with commonly used names.
use std::fmt;

use clap::Args;
use millstream_examples_common::files::{TIME, find_column, matches_candidate};

// Each list is in order of preference.
const CARD: &[&str] = &[
    "card",
    "cardid",
    "cardnumber",
    "cardno",
    "ccnum",
    "pan",
    "customerid",
    "customer",
    "accountid",
    "account",
    "accountnumber",
    "userid",
    "user",
    "clientid",
    "nameorig",
    "card1",
];
const AMOUNT: &[&str] = &[
    "amount",
    "amt",
    "amountcents",
    "amountusd",
    "amounteur",
    "value",
    "total",
    "price",
];
const LABEL: &[&str] = &[
    "label",
    "isfraud",
    "fraud",
    "fraudulent",
    "isfraudulent",
    "class",
    "chargeback",
];

#[derive(Args, Default)]
pub(crate) struct Columns {
    /// The column with the time of the payment (default: recognized by its name).
    #[arg(long, value_name = "COLUMN")]
    time: Option<String>,
    /// The column with the date, if --time has only the time of day. Give it three times for a year, a month and a day.
    #[arg(long, value_name = "COLUMN")]
    date: Vec<String>,
    /// The column with the owner of the card, if the cards of different users have the same numbers.
    #[arg(long, value_name = "COLUMN")]
    user: Option<String>,
    /// The column with the card or the customer (default: recognized by its name).
    #[arg(long, value_name = "COLUMN")]
    card: Option<String>,
    /// The column with the amount (default: recognized by its name).
    #[arg(long, value_name = "COLUMN")]
    amount: Option<String>,
    /// The column that marks fraud with 1, true or yes (default: recognized by its name, if there is one).
    #[arg(long, value_name = "COLUMN")]
    label: Option<String>,
    /// Use no column as the label, whatever its name.
    #[arg(long, overrides_with = "label")]
    no_label: bool,
}

pub(crate) struct ChosenColumns {
    pub(crate) time: String,
    /// No column, a date, or a year, a month and a day.
    pub(crate) date: Vec<String>,
    pub(crate) user: Option<String>,
    pub(crate) card: String,
    pub(crate) amount: String,
    pub(crate) label: Option<String>,
}

impl Columns {
    pub(crate) fn choose(&self, names: &[String]) -> Result<ChosenColumns, String> {
        // A payment has digits in its time and amount, so a full row without any is a header, in whatever language.
        let is_header = names.len() >= 3
            && names
                .iter()
                .all(|name| !name.is_empty() && !name.contains(char::is_numeric));
        let required = |from_flag: &Option<String>, candidates, flag: &str| {
            from_flag
                .clone()
                .or_else(|| find_column(names, candidates))
                .ok_or_else(|| {
                    let is_known = |name: &str| {
                        is_header
                            || [TIME, CARD, AMOUNT]
                                .iter()
                                .any(|candidates| matches_candidate(name, candidates))
                    };
                    let advice = match millstream_files::list_columns(names, is_known) {
                        Some(names) => format!("add `--{flag} COLUMN` with one of: {names}"),
                        None => format!("add `--{flag} COLUMN`, or add a header row if there is none"),
                    };
                    format!("no column has a usual name for the {flag}; {advice}")
                })
        };
        // TabFormer numbers the cards of each user from 0, so `Card` alone would merge all users.
        let is_tabformer = names
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .windows(5)
            .any(|names| names.join(",").eq_ignore_ascii_case("user,card,year,month,day"));
        let usual_user = find_column(names, &["user"]).filter(|_| is_tabformer && self.card.is_none());
        Ok(ChosenColumns {
            date: self.date.clone(),
            user: self.user.clone().or(usual_user),
            time: required(&self.time, TIME, "time")?,
            card: required(&self.card, CARD, "card")?,
            amount: required(&self.amount, AMOUNT, "amount")?,
            label: self
                .label
                .clone()
                .or_else(|| find_column(names, LABEL))
                .filter(|_| !self.no_label),
        })
    }
}

/// Returns the columns that can complete a time of day.
pub(crate) fn find_date(names: &[String]) -> Vec<String> {
    let all = |parts: &[&str]| {
        parts
            .iter()
            .map(|part| find_column(names, &[part]))
            .collect::<Option<Vec<_>>>()
    };
    all(&["date"])
        .or_else(|| all(&["invoicedate"]))
        .or_else(|| all(&["year", "month", "day"]))
        .unwrap_or_default()
}

impl fmt::Display for ChosenColumns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for date in &self.date {
            write!(f, "--date {date:?} ")?;
        }
        write!(
            f,
            "--time {:?} --card {:?} --amount {:?}",
            self.time, self.card, self.amount
        )?;
        if let Some(user) = &self.user {
            write!(f, " --user {user:?}")?;
        }
        match &self.label {
            Some(label) => write!(f, " --label {label:?}"),
            None => write!(f, " (add --label COLUMN for precision and recall)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_lists_a_header_but_not_a_payment() {
        let columns = Columns::default();
        let error = |second: &str| columns.choose(&["ann".to_owned(), second.to_owned()]).err().unwrap();
        assert!(error("Amount").contains("ann, Amount"));
        for value in ["Bob Lee", "7.5", "7,50", "$1,200", "2025-03-04T10:00:00Z"] {
            assert!(!error(value).contains("ann"), "{value}");
        }
    }
}
