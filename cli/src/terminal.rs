//! The output and confirmation prompts of a command.
use std::{
    io::{BufRead, Write},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;

use crate::{
    escape,
    failure::{Exit, Failure, Result},
};

/// The input and output of a command.
pub struct Terminal<'a> {
    /// Receives the output.
    pub out: &'a mut dyn Write,
    /// Supplies the replies to prompts; `None` in non-interactive use.
    pub answers: Option<&'a mut dyn BufRead>,
    /// Whether to print JSON, one value per line, instead of text.
    pub json: bool,
    /// Whether the output is a terminal, so that the screen may be cleared and progress is shown on standard error.
    pub is_watched: bool,
}

impl<'a> Terminal<'a> {
    /// Creates a non-interactive terminal.
    pub fn unattended(out: &'a mut dyn Write, json: bool) -> Self {
        Self {
            out,
            answers: None,
            json,
            is_watched: false,
        }
    }

    /// Prints either the text or the JSON form.
    pub(crate) fn print(&mut self, text: impl FnOnce() -> String, json: impl FnOnce() -> Value) -> Result {
        let output = if self.json {
            escape::json(&json()) + "\n"
        } else {
            text()
        };
        self.out.write_all(output.as_bytes())?;
        Ok(self.out.flush()?)
    }

    /// Prints a line, except in JSON mode.
    pub(crate) fn line(&mut self, text: &str) -> Result {
        if !self.json {
            writeln!(self.out, "{text}")?;
            self.out.flush()?;
        }
        Ok(())
    }

    /// Prompts for confirmation unless `yes` is set, and fails without it.
    pub(crate) fn confirm(&mut self, yes: bool) -> Result {
        if yes {
            return Ok(());
        }
        let Some(answers) = &mut self.answers else {
            let message = "nothing was changed: there is no terminal for confirmation; add --yes, or --dry-run to \
                 only show the plan";
            return Err(Failure::new(Exit::Refused, message));
        };
        write!(self.out, "Do this? [y/N] ")?;
        self.out.flush()?;
        let mut reply = String::new();
        answers.read_line(&mut reply)?;
        match reply.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::new(Exit::Refused, "nothing was changed: not confirmed")),
        }
    }

    /// Returns a progress bar on standard error, hidden unless the output is a terminal.
    pub(crate) fn progress(&self, what: &'static str, length: u64) -> ProgressBar {
        if !self.is_watched {
            return ProgressBar::hidden();
        }
        let bar = ProgressBar::new(length).with_message(what);
        if let Ok(style) = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len} {eta}") {
            bar.set_style(style);
        }
        bar.enable_steady_tick(Duration::from_millis(200));
        bar
    }
}

/// Formats an escaped table. The first row is the header, and numbers are right-aligned.
pub(crate) fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let rows: Vec<[String; N]> = rows
        .iter()
        .map(|row| row.each_ref().map(|cell| escape::escape(cell)))
        .collect();
    let column = |n: usize| rows.iter().filter_map(move |row| row.get(n));
    let widths: [usize; N] = std::array::from_fn(|n| column(n).map(|cell| cell.chars().count()).max().unwrap_or(0));
    let is_number = |cell: &String| cell == "-" || cell == "total" || cell.parse::<i64>().is_ok();
    let numeric: [bool; N] = std::array::from_fn(|n| column(n).skip(1).all(is_number));
    let mut text = String::new();
    for row in &rows {
        let mut line = String::new();
        for ((cell, width), numeric) in row.iter().zip(widths).zip(numeric) {
            let padding = " ".repeat(width - cell.chars().count());
            line += "  ";
            line += &if numeric {
                padding + cell
            } else {
                cell.clone() + &padding
            };
        }
        text += line.trim_end();
        text.push('\n');
    }
    text
}

pub(crate) fn row<const N: usize>(cells: [&str; N]) -> [String; N] {
    cells.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_columns_are_aligned_and_escaped() {
        let text = table(&[row(["TOPIC", "LAG"]), row(["a\u{1b}[31m", "7"]), row(["b", "-"])]);
        assert_eq!(text, "  TOPIC        LAG\n  a\\u{1b}[31m    7\n  b              -\n");
    }
}
