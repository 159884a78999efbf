//! Applications that the extended tests start as processes, and `bench scale`. They share a program, so that it is linked only once.
mod cards;
mod phones;
mod requests;
mod scale;
mod supervised;
mod warm_start;

use clap::Parser;
use millstream::prelude::BoxError;
use millstream_examples::log::log_to_terminal;

#[derive(Parser)]
enum App {
    Cards(cards::Arguments),
    Phones(phones::Arguments),
    Requests(requests::Arguments),
    Scale(scale::Options),
    ScaleInstance(scale::instance::Arguments),
    Supervised(supervised::Arguments),
    WarmStart(warm_start::Arguments),
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    log_to_terminal();
    match App::parse() {
        App::Cards(arguments) => cards::run(arguments).await,
        App::Phones(arguments) => phones::run(arguments).await,
        App::Requests(arguments) => requests::run(arguments).await,
        App::Scale(options) => tokio::task::spawn_blocking(move || scale::run(&options)).await?,
        App::ScaleInstance(arguments) => scale::instance::run(arguments).await,
        App::Supervised(arguments) => supervised::run(arguments).await,
        App::WarmStart(arguments) => warm_start::run(arguments).await,
    }
}
