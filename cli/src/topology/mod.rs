//! The `topology diff` command.
mod diff;
mod parse;
mod report;
mod shape;

use std::{fs, path::Path};

use self::{diff::Diff, parse::Operators};
use crate::{
    arguments::Topology,
    failure::{Exit, Failure, Result},
    terminal::Terminal,
};

pub(crate) fn run(command: &Topology, terminal: &mut Terminal<'_>) -> Result<Exit> {
    let Topology::Diff { old, new } = command;
    let diff = Diff::between(&read(old)?, &read(new)?);
    terminal.say(|| report::text(&diff), || report::json(&diff))?;
    Ok(if diff.loses_state() {
        Exit::StateLost
    } else {
        Exit::Done
    })
}

/// Windows PowerShell redirects output as UTF-16.
fn decode(bytes: &[u8]) -> Option<String> {
    let unit = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes.to_vec()).ok(),
    };
    let (pairs, []) = bytes.as_chunks::<2>() else {
        return None;
    };
    char::decode_utf16(pairs.iter().copied().map(unit))
        .map(|c| c.ok())
        .collect()
}

fn read(path: &Path) -> Result<Operators> {
    let wrong = |what: String| Failure::new(Exit::Usage, format!("{}: {what}", path.display()));
    let bytes = fs::read(path).map_err(|error| wrong(error.to_string()))?;
    let text = decode(&bytes).ok_or_else(|| wrong("the file is neither UTF-8 nor UTF-16".to_owned()))?;
    parse::operators(&text).map_err(|why| {
        wrong(format!(
            "invalid topology description: {why}. Expected the output of `Topology::describe()`"
        ))
    })
}
