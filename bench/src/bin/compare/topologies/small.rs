//! The topologies on small text records.
use std::fmt::Write as _;

use millstream::prelude::*;

use super::App;

pub(super) fn build(app: &App<'_>) -> Result<(), String> {
    let input = |index: usize| app.job.inputs[index].as_str();
    let (stream, output) = (|index| app.builder.stream::<i64, String>(input(index)), app.output());
    let pair = |left: &String, right: &String| [left, "|", right].concat();
    match app.job.topology.as_str() {
        "relay" => stream(0).filter(|_, v| is_kept(v)).map_values(|v| triple(v)).to(output),
        "echo" => app.builder.stream::<i64, i64>(input(0)).to(output),
        "text-count" => stream(0).group_by_key().count().to_stream().to(output),
        "windowed-count" => {
            let windows = TimeWindows::of(seconds(10)).grace(seconds(1));
            stream(0)
                .group_by_key()
                .windowed_by(windows)
                .count()
                .to_stream()
                .to(output);
        }
        "stream-table-join" => stream(0)
            .join(&app.builder.table::<i64, String>(input(1)), pair)
            .to(output),
        "stream-stream-join" => {
            let within = JoinWindows::of(seconds(5)).grace(seconds(1));
            stream(0).join_stream(&stream(1), pair, within).to(output);
        }
        unknown => return Err(format!("unknown topology {unknown}")),
    }
    Ok(())
}

/// Splits a value around its second field, the amount: `17,1234,pad` becomes `("17,", 1234, ",pad")`.
fn split_at_amount(value: &str) -> Option<(&str, i32, &str)> {
    let commas = value.bytes().enumerate().filter(|(_, byte)| *byte == b',');
    let mut commas = commas.map(|(at, _)| at);
    let (from, to) = (commas.next()? + 1, commas.next()?);
    Some((value.get(..from)?, value.get(from..to)?.parse().ok()?, value.get(to..)?))
}

/// Returns whether the record passes the filter.
pub(crate) fn is_kept(value: &str) -> bool {
    split_at_amount(value).is_some_and(|(_, amount, _)| amount % 10 != 0)
}

/// The same text with the amount multiplied by three.
pub(crate) fn triple(value: &str) -> String {
    let Some((before, amount, after)) = split_at_amount(value) else {
        return String::new();
    };
    // The result has at most one more digit, so it is allocated once, as in Java.
    let mut tripled = String::with_capacity(value.len() + 1);
    tripled.push_str(before);
    // Writing to a string does not fail.
    let _ = write!(tripled, "{}", amount * 3);
    tripled.push_str(after);
    tripled
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_drops_a_tenth_and_map_triples_the_amount() {
        assert!(is_kept("17,1234,pad,ding"));
        assert!(!is_kept("17,1230,padding"));
        assert_eq!(triple("17,1234,pad,ding"), "17,3702,pad,ding");
        assert_eq!(triple("17,9999,"), "17,29997,");
        assert_eq!(triple("no numbers"), "");
    }
}
