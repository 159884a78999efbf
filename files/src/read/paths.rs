//! Finds the files of an input.
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};

use super::directory;
use crate::{format::Format, problem::Problem};

/// Expands a file, a directory or a glob pattern into `(path, size)` pairs, sorted by name. Fails if no file matches.
pub(super) fn expand(pattern: &Path, format: Option<Format>) -> Result<Vec<(PathBuf, u64)>, Problem> {
    let text = pattern.to_string_lossy();
    let mut paths = if pattern.is_dir() {
        let files = glob_files(&format!("{}/**/*", Pattern::escape(&text)))?;
        directory::select_data_files(pattern, files, format)?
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
    if !paths.iter().all(|path| is_empty_part(path, format)) {
        paths.retain(|path| !is_empty_part(path, format));
    }
    paths.sort();
    let with_size = |path: PathBuf| {
        let size = path.metadata().map_err(Problem::read_error)?.len();
        Ok((path, size))
    };
    paths.into_iter().map(with_size).collect()
}

/// Spark writes a text part without rows as zero bytes. A Parquet or gzip file of that size is truncated.
fn is_empty_part(path: &Path, format: Option<Format>) -> bool {
    format.or_else(|| Format::from_extension(path).ok()) != Some(Format::Parquet)
        && path.extension().is_none_or(|last| !last.eq_ignore_ascii_case("gz"))
        && path.metadata().is_ok_and(|file| file.is_file() && file.len() == 0)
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
