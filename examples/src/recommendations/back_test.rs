//! Replays a file of clicks through the recommender, and scores each list against the next click of its visit.
#![expect(clippy::print_stdout, reason = "the report is the program's output")]
use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use millstream::{
    prelude::*,
    replay::{Output, Replay, Row},
};
use millstream_files::FileOutput;
use serde::{Deserialize, Serialize};

use super::algorithm::{LENGTH, Options};
use super::click_file::{ClickFile, FileArguments};
use super::item::sort_key;
use super::{CLICKS, Click, LISTS, recommend};
use crate::{BoxError, setup::PARTITIONS};

const METHODS: [&str; 3] = ["recommended", "popularity", "trending"];
const SHOWN: &str = "shown";
const SAMPLES: usize = 3;

/// The lists of one click.
#[derive(Serialize, Deserialize)]
struct Shown {
    /// The last of these is the clicked item.
    seen: Vec<String>,
    items: Vec<String>,
    trending: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct OutputRow {
    items: Vec<String>,
}

millstream::json_serde!(Shown, OutputRow);

pub(super) fn run(
    file: &ClickFile,
    arguments: &FileArguments,
    options: Options,
    threads: usize,
) -> Result<(), BoxError> {
    println!("columns      {}", file.columns);
    println!(
        "clicks       {}, and {} skipped rows without a visit or an item",
        file.clicks.len(),
        file.skipped
    );
    let train = arguments.train_only.then(|| Arc::new(file.train.clone()));
    let teaches = move |visit: &str| train.as_ref().is_none_or(|train| train.contains(visit));
    let builder = StreamsBuilder::exact();
    let clicks = builder.stream::<String, Click>(CLICKS);
    let shown = recommend(&builder, &clicks, options, teaches).map_values(|recommended| Shown {
        seen: recommended.list.seen.clone(),
        items: recommended
            .list
            .entries
            .iter()
            .map(|entry| entry.item.clone())
            .collect(),
        trending: recommended.trending.clone(),
    });
    shown.to(SHOWN);
    if arguments.output.is_some() {
        shown
            .map_values(|shown| OutputRow {
                items: shown.items.clone(),
            })
            .to(LISTS);
    }
    let evaluation = Evaluation {
        test: file.test.clone(),
        ..Evaluation::default()
    };
    let mut replay = Replay::new(&builder.build()?).partitions(PARTITIONS).threads(threads);
    if let Some(path) = &arguments.output {
        replay = replay.output(
            LISTS,
            FileOutput::<OutputRow>::create(path)
                .key_column("visit")
                .time_column("time"),
        );
    }
    replay.input(CLICKS, file.input()).output(SHOWN, evaluation).run()?;
    Ok(())
}

/// The number of next clicks at each position of their lists. The last element counts the misses.
type Positions = [u32; LENGTH + 1];

#[derive(Default)]
struct Evaluation {
    test: HashSet<String>,
    clicks: HashMap<String, u32>,
    /// The items by their clicks so far.
    popular: BTreeSet<(Reverse<u32>, u8, String)>,
    /// The latest lists of each visit, one for each of `METHODS`.
    previous: HashMap<String, [Vec<String>; 3]>,
    /// For all visits, and for those of the part `test`.
    positions: [[Positions; 3]; 2],
    /// The visits that clicked last, with their items.
    samples: Vec<(String, String)>,
}

impl Evaluation {
    fn add(&mut self, visit: String, shown: Shown) -> Option<()> {
        let item = shown.seen.last()?;
        let (clicks, order) = (self.clicks.entry(item.clone()).or_default(), sort_key(item).0);
        self.popular.remove(&(Reverse(*clicks), order, item.clone()));
        *clicks += 1;
        self.popular.insert((Reverse(*clicks), order, item.clone()));
        let popular = self
            .popular
            .iter()
            .take(LENGTH)
            .map(|(.., item)| item)
            .filter(|item| !shown.seen.contains(item));
        let lists = [shown.items, popular.cloned().collect(), shown.trending];

        let is_test = self.test.contains(&visit);
        for (method, list) in self.previous.insert(visit.clone(), lists).iter().flatten().enumerate() {
            let position = list.iter().position(|listed| listed == item).unwrap_or(LENGTH);
            self.positions[0][method][position] += 1;
            self.positions[1][method][position] += u32::from(is_test);
        }
        self.samples.retain(|(other, _)| *other != visit);
        self.samples.insert(0, (visit, item.clone()));
        self.samples.truncate(SAMPLES);
        Some(())
    }
}

fn print_scores(visits: &str, methods: &[Positions; 3]) {
    let scored = f64::from(methods[0].iter().sum::<u32>());
    println!("\n{visits}: {scored} lists were followed by another click");
    for (method, positions) in METHODS.iter().zip(methods).filter(|_| scored > 0.0) {
        let [ten, all] = [10, LENGTH].map(|k| f64::from(positions[..k].iter().sum::<u32>()) / scored);
        let moment = |power: i32| {
            let terms = (1_u32..)
                .zip(&positions[..LENGTH])
                .map(|(rank, n)| f64::from(*n) / f64::from(rank).powi(power));
            terms.sum::<f64>() / scored
        };
        let error = |mean: f64, mean_square: f64| ((mean_square - mean * mean).max(0.0) / scored).sqrt();
        let (mrr, errors) = (moment(1), [error(all, all), error(moment(1), moment(2))]);
        println!(
            "{method:<12} hit rate@20 {all:.4}   MRR@20 {mrr:.4}   (standard errors {:.4}, {:.4})   hit rate@10 {ten:.4}",
            errors[0], errors[1]
        );
    }
}

impl Output for Evaluation {
    type Key = String;
    type Value = Shown;

    fn write(&mut self, row: Row<String, Shown>) -> millstream::Result<bool> {
        Ok(row
            .key
            .zip(row.value)
            .and_then(|(visit, shown)| self.add(visit, shown))
            .is_some())
    }

    fn flush(&mut self) -> millstream::Result<()> {
        Ok(())
    }

    fn commit(&mut self) -> millstream::Result<()> {
        println!("visits       {}, on {} items", self.previous.len(), self.clicks.len());
        print_scores("all visits", &self.positions[0]);
        if !self.test.is_empty() {
            print_scores("the part `test`", &self.positions[1]);
        }
        println!("\nthe last lists");
        for (visit, item) in &self.samples {
            println!("visit {visit:?} after {item:?}: {:?}", self.previous[visit][0]);
        }
        Ok(())
    }
}
