//! Prints the results of a replay.
use std::{path::Path, time::Duration};

use crate::{rules::MIN_EARLIER_PAYMENTS, tally::Tally};

pub(crate) fn print_payments(tally: &Tally, replayed: u64, skipped: u64, elapsed: Duration) {
    let (read, checked, seconds) = (replayed + skipped, tally.checked, elapsed.as_secs_f64());
    println!("payments   {read} read and {checked} checked in {seconds:.1} s");
    if skipped > 0 {
        println!("skipped    {skipped} with a blank card, time or amount");
    }
    println!("cards      {}", tally.cards.len());
    if let Some((first, last)) = tally.span {
        let days = last.0.abs_diff(first.0) as f64 / 86_400_000.0;
        println!("span       {days:.1} days, from {first} to {last}");
    }
    println!(
        "history    {} payments follow fewer than {MIN_EARLIER_PAYMENTS} of their card, too few for the amount rule",
        tally.without_history
    );
}

pub(crate) fn print_alerts(tally: &Tally, output: Option<&Path>) {
    println!("alerts     {}", tally.alerts);
    println!(
        "by rule    {} for a large amount, {} for many payments",
        tally.large_amounts, tally.many_payments
    );
    for (time, card, verdict) in &tally.first_alerts {
        let mut line = format!("{time}  card {card:?}  amount {}", verdict.amount);
        if let Some(mean) = verdict.mean_amount.filter(|_| verdict.large_amount) {
            line += &format!(", after a mean of {mean:.2}");
        }
        if verdict.many_payments {
            line += &format!(", {} payments in a minute", verdict.payments_in_minute);
        }
        println!("alert      {line}");
    }
    match output {
        Some(path) => println!("output     all alerts are in {}", path.display()),
        None if tally.alerts > tally.first_alerts.len() as u64 => {
            println!("output     add --output FILE for all alerts")
        }
        None => {}
    }
}

/// Prints the fraud rate, precision and recall. Payments with a blank label are normally left out. But if every label
/// in the file is either "fraud" or blank, a blank label means "not fraud".
pub(crate) fn print_quality(tally: &Tally) {
    let (caught, blank, frauds) = (tally.caught, tally.blank_labels, tally.frauds);
    let (payments, alerts, meaning) = match frauds > 0 && frauds + blank == tally.checked {
        true => (tally.checked, tally.alerts, "count as no fraud"),
        false => (tally.checked - blank, tally.labelled_alerts, "are left out"),
    };
    if blank > 0 {
        println!("labels     {blank} are blank and {meaning}");
    }
    let rate = percentage(frauds, payments, 2);
    let (precision, recall) = (percentage(caught, alerts, 1), percentage(caught, frauds, 1));
    println!("fraud rate {rate} ({frauds} of {payments} payments)");
    println!("precision  {precision} ({caught} of {alerts} alerts are fraud)");
    println!("recall     {recall} ({caught} of {frauds} frauds have an alert)");
}

pub(crate) fn print_warnings(tally: &Tally) {
    if let Some(step) = tally.coarse_step() {
        eprintln!(
            "warning: the times are too coarse: all are multiples of {step}, so the rule for a minute counts the \
             payments of {step}; if the file has finer times, choose them with `--time` and `--date`"
        );
    }
}

fn percentage(part: u64, whole: u64, decimals: usize) -> String {
    match whole {
        0 => "undefined".to_owned(),
        _ => format!("{:.decimals$} %", 100.0 * part as f64 / whole as f64),
    }
}
