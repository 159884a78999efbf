//! The fraud demo. It is the same program as `fraud_detection` in `millstream-examples`, but builds without RocksDB.
use clap::Parser;
use millstream_examples_common::{BoxError, log::log_to_terminal};
use millstream_examples_fraud::{Arguments, run};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    log_to_terminal();
    run(&Arguments::parse()).await?;
    Ok(())
}
