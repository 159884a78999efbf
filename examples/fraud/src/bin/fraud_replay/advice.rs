//! Rewrites an error of `millstream-files` for the command line, and adds the commands that may avoid it.
use millstream_examples_common::files::find_column;
use millstream_files::flags::FileFlags;

use crate::{columns::find_date, payments::Layout};

/// Advice that would require a code change, and its replacement.
const REWORDINGS: [(&str, &str); 6] = [
    (
        " or the field's type, or install a deserialization handler that skips the row",
        "",
    ),
    (
        "give the column's name (`column`), or make the field optional (`Option` and `optional_column`)",
        "correct the name",
    ),
    (" in `key_column`, `time_column` or `tombstone_column`", ""),
    (" in `date_and_time_columns`", ""),
    ("read the field as a `String`, or ", ""),
    ("(`column`", "(`--time`, `--card`, `--amount`"),
];
/// A part of an error, and flags that may help. Capitals stand for what only the user knows.
const REMEDIES: [(&str, &str); 15] = [
    ("`--file-format`", "--file-format FORMAT"),
    ("`--time COLUMN`", "--time COLUMN"),
    ("`--date COLUMN`", "--date COLUMN"),
    ("`--card COLUMN`", "--card COLUMN"),
    ("`--amount COLUMN`", "--amount COLUMN"),
    ("add a header", "--column-names NAME,NAME,..."),
    ("set `--quoting`", "--quoting backslash"),
    ("set `--quoting`", "--quoting none"),
    ("add `--windows-1252`", "--windows-1252"),
    ("set the decimal mark", "--decimal-mark ."),
    ("set the decimal mark", "--decimal-mark ,"),
    ("expected true, false", "--no-label"),
    ("other forms need", "--time-format FORMAT"),
    ("looks like a header", "--header-line NUMBER"),
    ("is above the header", "--header-line NUMBER"),
];
/// A column that identifies a public data set, and the unit of its times: PaySim, BankSim and IEEE-CIS.
const KNOWN_UNITS: [(&str, &str); 3] = [("nameorig", "h"), ("zipcodeori", "d"), ("transactiondt", "s")];

pub(crate) fn explain(error: &str, layout: Option<&Layout>) -> String {
    let mut error = REWORDINGS
        .iter()
        .fold(FileFlags::name_in(error), |error, (old, new)| error.replace(old, new));
    let remedies = REMEDIES.iter().filter(|(part, _)| error.contains(part));
    let mut choices = Vec::from_iter(remedies.map(|(_, flags)| (*flags).to_owned()));
    choices.extend(layout.into_iter().flat_map(|layout| time_flags(&error, layout)));
    for (index, flags) in choices.into_iter().enumerate() {
        error += &format!("\n{} {}", if index == 0 { "try:" } else { " or:" }, command_with(flags));
    }
    error
}

fn time_flags(error: &str, layout: &Layout) -> Vec<String> {
    let unit = |unit: &str| format!("--time-unit {unit}");
    let format = |format: &str| format!("--time-format {}", quote(format));
    if error.contains("the date is ambiguous") {
        date_formats(&layout.first_time).map(|text| format(&text)).into()
    } else if error.contains("or a date and an hour") {
        vec![unit("s"), format("%Y%m%d%H")]
    } else if !error.contains("the unit of the time is ambiguous") {
        Vec::new()
    } else if let Some((_, known)) = KNOWN_UNITS
        .iter()
        .find(|(name, _)| find_column(&layout.names, &[name]).is_some())
    {
        vec![unit(known)]
    } else {
        let mut choices = Vec::new();
        // A Parquet time of day looks like a number.
        if let [date] = &find_date(&layout.names)[..]
            && *date != layout.chosen.time
        {
            choices.push(format!("--date={}", quote(date)));
        } else if layout.first_time.len() == 8 {
            choices.push(format("%Y%m%d"));
        }
        choices.extend(["s", "h", "d"].map(unit));
        choices
    }
}

/// Returns the formats of a time such as `3/4/25 10:30`, with the day first and with the month first.
fn date_formats(sample: &str) -> [String; 2] {
    let (date, time) = sample.split_at(sample.find([' ', 'T', ',']).unwrap_or(sample.len()));
    let mark = date.chars().find(|c| "/-.".contains(*c)).unwrap_or('/');
    let year = if date.rsplit(mark).next().is_some_and(|year| year.len() == 4) {
        "%Y"
    } else {
        "%y"
    };
    let gap = String::from_iter(time.chars().take_while(|c| " T,".contains(*c)));
    let (hour, suffix) = if time.ends_with(['M', 'm']) {
        ("%I", " %p")
    } else {
        ("%H", "")
    };
    let fraction = if time.contains('.') { "%.f" } else { "" };
    let time = match time.matches(':').count() {
        0 => String::new(),
        1 => format!("{gap}{hour}:%M{suffix}"),
        _ => format!("{gap}{hour}:%M:%S{fraction}{suffix}"),
    };
    [("%d", "%m"), ("%m", "%d")].map(|(first, second)| format!("{first}{mark}{second}{mark}{year}{time}"))
}

/// Returns the command of this process with more flags, which are already quoted.
fn command_with(flags: String) -> String {
    let mut words = Vec::from_iter(std::env::args_os().map(|word| quote(&word.to_string_lossy())));
    let end_of_flags = words.iter().position(|word| word == "--").unwrap_or(words.len());
    words.insert(end_of_flags, flags);
    words.join(" ")
}

/// Quotes a word for a POSIX shell.
fn quote(word: &str) -> String {
    match !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./,".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
