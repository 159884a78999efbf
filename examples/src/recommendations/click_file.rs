//! Reads a file of clicks, whose columns are recognized by their names.
use std::{
    collections::HashSet,
    path::{Path, PathBuf},
};

use millstream::replay::{Input, InputError, MemoryInput};
use millstream_examples_common::files::{TIME, check_output, find_column, matches_candidate};
use millstream_files::flags::FileFlags;
use serde::Deserialize;

use super::Click;
use crate::BoxError;

// Each list is in order of preference.
const VISIT: &str =
    "session sessionid usersession visit visitid visitor visitorid user userid customer customerid person";
const ITEM: &str = "item itemid product productid sku article articleid aid movie movieid track trackid stockcode";

/// A file of clicks, and what to do with it.
#[derive(clap::Args, Debug)]
#[command(next_help_heading = "With a file")]
#[command(mut_group("FileFlags", |group| group.requires("file")))]
pub struct FileArguments {
    /// Back-test on this CSV, JSON Lines or Parquet file. With --http or --bootstrap, then start warm from it.
    #[arg(conflicts_with_all = ["generate", "visits", "people", "seed"])]
    pub(super) file: Option<PathBuf>,
    /// The column with the visit or the user (default: recognized by its name).
    #[arg(long, alias = "session", value_name = "COLUMN", requires = "file")]
    visit: Option<String>,
    /// The column with the item (default: recognized by its name).
    #[arg(long, value_name = "COLUMN", requires = "file")]
    item: Option<String>,
    /// The column with the time of the click (default: recognized by its name).
    #[arg(long, value_name = "COLUMN", requires = "file")]
    time: Option<String>,
    /// The column that assigns visits to `train` and `test` (default: part or split, if there is one).
    #[arg(long, value_name = "COLUMN", requires = "file")]
    part: Option<String>,
    /// In the back-test, learn only from the visits of the part `train`, as an offline recommender does.
    #[arg(long, requires = "file")]
    pub(super) train_only: bool,
    /// Write the visit, the time and the recommended items of each click to this file, in the format of its extension.
    #[arg(long, value_name = "FILE", requires = "file")]
    pub(super) output: Option<PathBuf>,
    #[command(flatten)]
    flags: FileFlags,
}

/// The names have a prefix, because a field would otherwise read a column of its name that was not chosen.
#[derive(Deserialize)]
struct Fields {
    chosen_item: Option<String>,
    chosen_part: Option<String>,
}

#[derive(Default)]
pub(super) struct ClickFile {
    /// The chosen columns, as flags.
    pub(super) columns: String,
    /// Visit, click and timestamp, in time order.
    pub(super) clicks: Vec<(String, Click, i64)>,
    /// The number of rows without a visit or an item.
    pub(super) skipped: u64,
    /// The visits of each part.
    pub(super) train: HashSet<String>,
    pub(super) test: HashSet<String>,
}

impl ClickFile {
    pub(super) fn read(path: &Path, arguments: &FileArguments) -> Result<Self, BoxError> {
        let mut input = arguments
            .flags
            .open::<Fields>(path)
            .optional_column("chosen_part")
            .sort();
        arguments
            .output
            .iter()
            .try_for_each(|output| check_output(&input, output))?;
        let names = input.columns()?;
        let [visits, items] = [VISIT, ITEM].map(|usual| Vec::from_iter(usual.split(' ')));
        let choose = |given: &Option<String>, usual: &[&str], flag: &str| {
            given.clone().or_else(|| find_column(&names, usual)).ok_or_else(|| {
                let is_known = |name: &str| matches_candidate(name, &[TIME, &visits[..], &items[..]].concat());
                let choices = millstream_files::list_columns(&names, is_known);
                let choices = choices.map_or(", or a header row".to_owned(), |names| format!(" with one of: {names}"));
                format!("no column has a usual name for the {flag}; add `--{flag} COLUMN`{choices}")
            })
        };
        let visit = choose(&arguments.visit, &visits, "visit")?;
        let (item, time) = (
            choose(&arguments.item, &items, "item")?,
            choose(&arguments.time, TIME, "time")?,
        );
        let mut file = Self {
            columns: format!("--visit {visit:?} --item {item:?} --time {time:?}"),
            ..Self::default()
        };
        input = input.key_column(&visit).column("chosen_item", &item).time_column(&time);
        if let Ok(part) = choose(&arguments.part, &["part", "split"], "part") {
            file.columns += &format!(" --part {part:?}");
            input = input.column("chosen_part", &part);
        }
        while let Some(row) = input
            .next_row()
            .map_err(|(InputError::BadRow(error) | InputError::Fatal(error))| error)?
        {
            let added = row
                .key
                .zip(row.value)
                .and_then(|(visit, fields)| file.add(visit, fields, row.timestamp));
            file.skipped += u64::from(added.is_none());
        }
        if file.clicks.is_empty() {
            return Err(format!(
                "{} has no row with a visit and an item; check {}",
                path.display(),
                file.columns
            )
            .into());
        }
        if arguments.train_only && !file.train.is_disjoint(&file.test) {
            return Err(
                "a visit is in both `train` and `test`; split the file by visit, or remove `--train-only`".into(),
            );
        }
        if arguments.train_only && file.train.is_empty() {
            return Err("no visit is in the part `train`; add `--part COLUMN`, or remove `--train-only`".into());
        }
        file.clicks.sort_by_key(|(.., time)| *time);
        Ok(file)
    }

    /// Returns `None` if the visit or the item is blank.
    fn add(&mut self, visit: String, fields: Fields, time: i64) -> Option<()> {
        let item = fields
            .chosen_item
            .filter(|item| !item.trim().is_empty() && !visit.trim().is_empty())?;
        for (part, visits) in [("train", &mut self.train), ("test", &mut self.test)] {
            visits.extend((fields.chosen_part.as_deref() == Some(part)).then(|| visit.clone()));
        }
        self.clicks.push((visit, Click { item }, time));
        Some(())
    }

    pub(super) fn input(&self) -> impl Input + use<> {
        MemoryInput::<_, String, Click>::new(self.clicks.clone())
    }
}
