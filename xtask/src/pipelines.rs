//! Tests the worked examples against PostgreSQL, Kafka Connect, RabbitMQ and Redis.
use std::process::Command;

use crate::prerequisites::{self, Need};
use crate::run::{self, Result};

/// Installs what is missing and runs the examples. `tests` is `cargo test` on the workspace.
pub(crate) fn run(mut tests: Command) -> Result {
    prerequisites::ensure(&[Need::Java, Need::Maven, Need::Postgres, Need::RabbitMq, Need::Redis])?;
    tests.args(["--features", "millstream-pipelines/servers", "--test", "pipelines"]);
    run::run(tests.args(["--", "--test-threads=1"]))
}
