//! Tells a name that some rows omit from a misspelled one, by searching the input for a row that has it.
//!
//! The search precedes the first row, so that no record with a wrong null is processed. It usually ends at once.
use std::path::PathBuf;

use super::{
    binding::{Binding, find_named},
    settings::Settings,
    source::{self, Source},
};
use crate::{format::Format, problem::Problem};

/// Returns whether each name in the options is known to occur. Fails if there are rows, and all of them lack a name.
pub(super) fn confirm_names(paths: &[(PathBuf, u64)], settings: &Settings) -> Result<bool, Problem> {
    let mut unseen = Vec::from_iter(settings.named_columns().chain(&settings.text_columns));
    let has_json = paths
        .iter()
        .any(|(path, _)| settings.format.or_else(|| Format::from_extension(path).ok()) == Some(Format::JsonLines));
    let can_omit = unseen.iter().any(|name| has_json || name.contains('.'));
    // A pipe cannot be read twice.
    if !can_omit || !paths.iter().all(|(path, _)| path.is_file()) {
        return Ok(false);
    }
    let mut has_rows = false;
    // The errors of a file are left to the reader, which reports them in order and with their position.
    for (path, _) in paths {
        let Ok(mut source) = source::open(path, settings) else {
            return Ok(false);
        };
        loop {
            match source.advance() {
                Ok(true) => has_rows = true,
                Ok(false) => break,
                Err(problem) if problem.is_row_error() => continue,
                Err(_) => return Ok(false),
            }
            let is_missing = |name: &&String| matches!(find_named(source.names(), name, false), Ok(None));
            if source.json_line().is_none() && unseen.iter().any(is_missing) {
                return Ok(false);
            }
            unseen.retain(|name| !has_name(&*source, name));
            if unseen.is_empty() {
                return Ok(true);
            }
        }
    }
    match unseen.first().filter(|_| has_rows) {
        Some(name) => Err(Problem::setting(
            format!("no row has the field `{name}`"),
            "correct the name in the options of the input",
        )),
        None => Ok(false),
    }
}

fn has_name(source: &dyn Source, name: &str) -> bool {
    match find_named(source.names(), name, false) {
        Ok(Some(nested @ Binding::Nested { .. })) => !nested.cell(source).is_err_and(|problem| problem.is_row_error()),
        Ok(None) => false,
        _ => true,
    }
}
