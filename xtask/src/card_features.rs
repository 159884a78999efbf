//! `cargo xtask card-features TRANSACTIONS PUBLISHED`: runs the example and checks its output.
use std::path::PathBuf;

use clap::Args;

use crate::paths;
use crate::run::{self, Result};

/// Options of `card-features`.
#[derive(Args)]
pub(crate) struct Options {
    /// The transactions, as Parquet.
    transactions: PathBuf,
    /// The published features of all or some of them. It may be the same file.
    published: PathBuf,
}

pub(crate) fn run(options: &Options) -> Result {
    // The programs run in the repository.
    let absolute = |path: &PathBuf| path.canonicalize().map_err(|e| format!("{}: {e}", path.display()));
    let (transactions, published) = (absolute(&options.transactions)?, absolute(&options.published)?);
    let features = paths::target().join("card-features.parquet");
    run::run(run::program("card_features")?.args([&transactions, &features]))?;
    run::run(run::program("check_card_features")?.args([&transactions, &features, &published]))
}
