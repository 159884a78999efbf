//! Finds the files of an input.
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};

use super::directory;
use crate::{format::Format, problem::Problem};

/// Wildcards do not match hidden files, such as an unfinished output.
const MATCHING: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: true,
};

/// Expands a file, a directory or a glob pattern into `(path, size)` pairs, sorted by name. Fails if no file matches.
pub(super) fn expand(pattern: &Path, format: Option<Format>) -> Result<Vec<(PathBuf, u64)>, Problem> {
    let text = pattern.to_string_lossy();
    let mut paths = if pattern.is_dir() {
        let files = glob_files(&format!("{}/**/*", Pattern::escape(&text)))?;
        directory::select_data_files(pattern, files, format)?
    } else if is_literal(pattern) {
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

fn is_literal(pattern: &Path) -> bool {
    pattern.exists() || !pattern.to_string_lossy().contains(['*', '?', '['])
}

/// Returns whether `file` is among the files of `pattern`, or would be once it exists.
pub(super) fn includes(pattern: &Path, format: Option<Format>, file: &Path) -> bool {
    let real = |path: &Path| Path::new(".").join(path).canonicalize().ok();
    let Some(file) = real(file).or_else(|| Some(real(file.parent()?)?.join(file.file_name()?))) else {
        return false;
    };
    let is_matched = || {
        let root = pattern.ancestors().find(|part| is_literal(part))?;
        let name = file.strip_prefix(real(root)?).ok()?;
        Some(match pattern.strip_prefix(root).ok()?.to_str()? {
            "" => root.is_dir() && directory::may_be_data(root, name, format),
            wildcards => Pattern::new(wildcards).ok()?.matches_path_with(name, MATCHING),
        })
    };
    // A file of the input may be a link to a file elsewhere.
    let mut existing = expand(pattern, format).into_iter().flatten();
    is_matched() == Some(true) || existing.any(|(path, _)| real(&path).as_ref() == Some(&file))
}

/// Spark writes a text part without rows as zero bytes. A Parquet or gzip file of that size is truncated.
fn is_empty_part(path: &Path, format: Option<Format>) -> bool {
    format.or_else(|| Format::from_extension(path).ok()) != Some(Format::Parquet)
        && path.extension().is_none_or(|last| !last.eq_ignore_ascii_case("gz"))
        && path.metadata().is_ok_and(|file| file.is_file() && file.len() == 0)
}

fn glob_files(pattern: &str) -> Result<Vec<PathBuf>, Problem> {
    let invalid = |error| Problem::setting(format!("invalid pattern: {error}"), "correct the pattern");
    let mut paths = Vec::new();
    for path in glob::glob_with(pattern, MATCHING).map_err(invalid)? {
        let path = path.map_err(|error| Problem::file(error.to_string(), "check the directory's permissions"))?;
        paths.extend((!path.is_dir()).then_some(path));
    }
    Ok(paths)
}
