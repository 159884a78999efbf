//! Finds the files of an input.
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};

use crate::{format::Format, problem::Problem};

/// Expands a file, a directory or a glob pattern into `(path, size)` pairs, sorted by name. Fails if no file matches.
pub(super) fn expand(pattern: &Path, format: Option<Format>) -> Result<Vec<(PathBuf, u64)>, Problem> {
    let text = pattern.to_string_lossy();
    let mut paths = if pattern.is_dir() {
        list_data_files(pattern, format)?
    } else if pattern.exists() || !text.contains(['*', '?', '[']) {
        vec![pattern.to_owned()]
    } else {
        glob_files(&text)?
    };
    if paths.is_empty() {
        return Err(Problem::setting(
            "no file matches",
            "check the path and the working directory",
        ));
    }
    paths.sort();
    let with_size = |path: PathBuf| {
        let size = path.metadata().map_err(Problem::read_error)?.len();
        Ok((path, size))
    };
    paths.into_iter().map(with_size).collect()
}

/// Returns the data files in a directory. Ignores the auxiliary files of Spark and Hive, such as `_SUCCESS` and
/// `_temporary/x.csv`. Fails on a name such as `_b.csv` or `b.csv.1`, because ignoring that file might lose data.
fn list_data_files(directory: &Path, format: Option<Format>) -> Result<Vec<PathBuf>, Problem> {
    let has_format =
        |path: &Path| Format::from_extension(path).is_ok_and(|found| format.is_none_or(|wanted| wanted == found));
    let has_underscore_component = |path: &Path| path.iter().any(|name| name.as_encoded_bytes().starts_with(b"_"));
    let mut paths = Vec::new();
    for path in glob_files(&format!("{}/**/*", Pattern::escape(&directory.to_string_lossy())))? {
        let inner = path.strip_prefix(directory).unwrap_or(&path);
        let strip_extension = |name: &PathBuf| name.extension().map(|_| name.with_extension(""));
        let mut names = std::iter::successors(Some(inner.to_owned()), strip_extension);
        if has_format(inner) && !has_underscore_component(inner) {
            paths.push(path);
        } else if !inner.parent().is_some_and(has_underscore_component) && names.any(|name| has_format(&name)) {
            return Err(Problem::setting(
                format!("it is unclear whether {} belongs to the data", inner.display()),
                "rename or move it, or select the files with a pattern such as `**/*.csv`",
            ));
        }
    }
    Ok(paths)
}

/// Returns the files that match a glob pattern. Wildcards do not match hidden files, such as an unfinished output.
fn glob_files(pattern: &str) -> Result<Vec<PathBuf>, Problem> {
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
