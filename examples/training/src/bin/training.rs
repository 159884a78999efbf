//! From history in files to live scores: `training generate|replay|live DIR`.
#![expect(clippy::print_stdout, reason = "the results are the output of this program")]
use std::{path::Path, time::UNIX_EPOCH};

use millstream::prelude::BoxError;
use millstream_examples_training::steps;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["generate", dir] => steps::generate(Path::new(dir), 30_000, UNIX_EPOCH.elapsed()?.as_millis().try_into()?)?,
        ["replay", dir] => println!("{}", steps::replay(Path::new(dir))?),
        ["live", dir] => {
            let scores = steps::live(Path::new(dir)).await?;
            for (id, score) in scores.iter().filter(|(_, score)| *score > 0.5) {
                println!("payment {id}: {score:.3}");
            }
            println!("{} payments scored", scores.len());
        }
        _ => return Err("usage: training generate|replay|live DIR".into()),
    }
    Ok(())
}
