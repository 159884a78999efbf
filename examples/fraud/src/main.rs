//! `fraud_detection` of `millstream-examples`, without RocksDB and the other examples.
use clap::Parser;
use millstream_examples_common::{BoxError, log::log_to_terminal};
use millstream_examples_fraud::{Arguments, run};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    log_to_terminal();
    run(&Arguments::parse()).await?;
    Ok(())
}
