//! Finds the files of an input.
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};

use crate::{format::Format, problem::Problem};

/// Returns the files of a path, a directory or a glob pattern with their sizes, sorted by name. There is at least one.
pub(super) fn expand(pattern: &Path, format: Option<Format>) -> Result<Vec<(PathBuf, u64)>, Problem> {
    let text = pattern.to_string_lossy();
    let mut paths = if pattern.is_dir() {
        // Spark and Hive put markers, checksums and unfinished work next to the data.
        let is_data = |path: &PathBuf| {
            let mut inner = path.strip_prefix(pattern).unwrap_or(path).iter();
            let is_hidden = inner.any(|name| name.as_encoded_bytes().starts_with(b"_"));
            !is_hidden && Format::of(path).is_ok_and(|found| format.is_none_or(|wanted| wanted == found))
        };
        let all = matches(&format!("{}/**/*", Pattern::escape(&text)))?;
        all.into_iter().filter(is_data).collect()
    } else if pattern.exists() || !text.contains(['*', '?', '[']) {
        vec![pattern.to_owned()]
    } else {
        matches(&text)?
    };
    if paths.is_empty() {
        return Err(Problem::setting(
            "no file matches",
            "check the path and the working directory",
        ));
    }
    paths.sort();
    let sized = |path: PathBuf| {
        let size = path.metadata().map_err(Problem::reading)?.len();
        Ok((path, size))
    };
    paths.into_iter().map(sized).collect()
}

/// Leaves out hidden files, such as an unfinished output.
fn matches(pattern: &str) -> Result<Vec<PathBuf>, Problem> {
    let options = MatchOptions {
        require_literal_leading_dot: true,
        ..MatchOptions::new()
    };
    let invalid = |error| Problem::setting(format!("invalid pattern: {error}"), "correct the pattern");
    let mut paths = Vec::new();
    for path in glob::glob_with(pattern, options).map_err(invalid)? {
        let path = path.map_err(|error| Problem::file(error.to_string(), "check the directory's permissions"))?;
        paths.extend((!path.is_dir()).then_some(path));
    }
    Ok(paths)
}
