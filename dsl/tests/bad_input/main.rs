//! Bad input: failing functions, undeserializable bytes, extreme timestamps and invalid definitions. Each must cause an
//! error that names the operator, or a dropped record, and never a panic.
mod arguments;
mod definitions;
mod functions;
mod serdes;
#[path = "../support/mod.rs"]
mod support;
mod tables;
mod times;

use std::error::Error;

use millstream_dsl::{engine::ProcessError, prelude::*};
use support::{TestResult, text};

/// Returns handlers that skip the failed record.
fn continuing() -> Handlers {
    Handlers {
        processing_of_global_tables: true,
        ..support::continuing()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FailureMode {
    Error,
    Panic,
}
use FailureMode::{Error as Failing, Panic as Panicking};

/// Fails for values that contain `bad`. User functions call this first.
fn check(mode: FailureMode, value: &str) -> Result<(), String> {
    match mode {
        Failing if value.contains("bad") => Err(text("it is bad")),
        Failing => Ok(()),
        Panicking => {
            check_or_panic(value);
            Ok(())
        }
    }
}

/// Like `check`, for functions that cannot return an error.
fn check_or_panic(value: &str) {
    assert!(!value.contains("bad"), "it is bad");
}

/// An aggregator that fails for bad values.
fn aggregator(mode: FailureMode) -> impl Fn(&String, &String, String) -> Result<Option<String>, String> {
    move |_, v, all| check(mode, v).map(|()| Some(all + v))
}

fn expect_error<T>(label: &str, result: Result<T, Box<ProcessError>>) -> Result<Box<ProcessError>, Box<dyn Error>> {
    match result {
        Ok(_) => Err(format!("{label}: expected an error").into()),
        Err(error) => Ok(error),
    }
}
