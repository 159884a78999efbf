//! Decides which files of a directory are its data. Fails if rows might be left out or read twice.
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    path::{Path, PathBuf},
};

use crate::{
    format::{Format, extension},
    problem::Problem,
};

/// The extensions of documents, scripts and checksums. A file with any other extension may have rows.
const OTHER_EXTENSIONS: &str = "md rst pdf htm html doc docx png jpg jpeg gif svg py pyc ipynb r rs sh sql toml \
    yaml yml ini cfg conf properties lock avsc proto schema crc md5 sha1 sha256 sha512 sig asc";
const OTHER_NAMES: &str = "readme license licence copying notice changelog makefile dockerfile manifest md5sums \
    sha256sums thumbs.db";
const TABLE_LOGS: [(&str, &str); 3] = [
    ("_delta_log", "a Delta table"),
    (".hoodie", "a Hudi table"),
    ("_spark_metadata", "the output of a Spark stream"),
];

/// Selects from `files`, which are all visible files below `directory`.
pub(super) fn select_data_files(
    directory: &Path,
    files: Vec<PathBuf>,
    format: Option<Format>,
) -> Result<Vec<PathBuf>, Problem> {
    // The results of a glob pattern may lack its leading `./`.
    let prefix = directory.strip_prefix(".").unwrap_or(directory);
    let names = files.iter().map(|path| {
        path.strip_prefix(directory)
            .or_else(|_| path.strip_prefix(prefix))
            .unwrap_or(path)
    });
    let names =
        Vec::from_iter(names.filter(|name| !name.parent().is_some_and(|parent| parent.iter().any(is_auxiliary))));
    reject_tables(directory, &names)?;
    let mut selected = Vec::new();
    for name in names {
        if is_data(directory, name, format)? {
            selected.push(name);
        }
    }
    reject_copies(&selected)?;
    Ok(selected.iter().map(|name| directory.join(name)).collect())
}

/// Returns whether a file with this relative name would be read, or would make the directory unclear.
pub(super) fn may_be_data(directory: &Path, name: &Path, format: Option<Format>) -> bool {
    let is_ignored = name.iter().any(|part| part.as_encoded_bytes().starts_with(b"."))
        || name.parent().is_some_and(|parent| parent.iter().any(is_auxiliary));
    !is_ignored && is_data(directory, name, format).unwrap_or(true)
}

/// Follows Spark, which ignores `_SUCCESS` and `_temporary`, but not a partition such as `_day=1`.
fn is_auxiliary(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b"_") && !name.as_encoded_bytes().contains(&b'=')
}

fn is_data(directory: &Path, name: &Path, format: Option<Format>) -> Result<bool, Problem> {
    let file_name = name.file_name().unwrap_or_default();
    let is_listed = |list: &str, word: &str| list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word));
    let strip_extension = |name: &PathBuf| name.extension().map(|_| name.with_extension(""));
    let mut stems = std::iter::successors(Some(name.to_owned()), strip_extension);
    match stems.find_map(|stem| Format::from_extension(&stem).ok()) {
        Some(found) if format.is_some_and(|wanted| wanted != found) => return Ok(false),
        Some(_) if Format::from_extension(name).is_ok() && !is_auxiliary(file_name) => return Ok(true),
        None if is_auxiliary(file_name)
            || is_listed(OTHER_EXTENSIONS, &extension(name))
            || is_listed(OTHER_NAMES, &file_name.to_string_lossy())
            || directory.join(name).metadata().is_ok_and(|file| file.len() == 0) =>
        {
            return Ok(false);
        }
        None if format.is_some() && extension(name).is_empty() => return Ok(true),
        _ => {}
    }
    Err(Problem::setting(
        format!("it is unclear whether {} belongs to the data", name.display()),
        "rename or move it, or select the files with a pattern such as `**/*.csv`; for parts without an extension, \
         name the format: Csv, JsonLines or Parquet",
    ))
}

/// A table with a log keeps removed and uncommitted files beside the current ones.
fn reject_tables(directory: &Path, names: &[&Path]) -> Result<(), Problem> {
    let root = directory.canonicalize().map_err(Problem::read_error)?;
    let inner = BTreeSet::from_iter(names.iter().flat_map(|name| name.ancestors().skip(1)));
    // The directory may be one partition of a table, or the `data` of Iceberg.
    let is_part = |path: &&Path| {
        path.file_name()
            .is_some_and(|name| name == "data" || name.as_encoded_bytes().contains(&b'='))
    };
    let outer = root.ancestors().take_while(is_part).filter_map(Path::parent);
    for path in inner
        .iter()
        .map(|name| root.join(name))
        .chain(outer.map(Path::to_owned))
    {
        if let Some(kind) = table_kind(&path) {
            return Err(Problem::setting(
                format!(
                    "{} is {kind}, and only its log says which files are current",
                    path.display()
                ),
                "export the table to plain files or, if all its files are current, select them with a pattern",
            ));
        }
    }
    Ok(())
}

fn table_kind(directory: &Path) -> Option<&'static str> {
    if let Some((_, kind)) = TABLE_LOGS.iter().find(|(log, _)| directory.join(log).is_dir()) {
        return Some(kind);
    }
    let mut files = directory.join("metadata").read_dir().ok()?.flatten();
    files
        .any(|file| file.file_name().to_string_lossy().contains(".metadata.json"))
        .then_some("an Iceberg table")
}

/// Rejects what a conversion leaves behind: Parquet beside text, or one name with two extensions.
fn reject_copies(names: &[&Path]) -> Result<(), Problem> {
    let copies = |a: &Path, b: &Path| {
        Problem::setting(
            format!(
                "{} and {} differ in format, and may have the same rows",
                a.display(),
                b.display()
            ),
            "select the files with a pattern such as `**/*.csv`, or `**/*.*` for all of them",
        )
    };
    let format = |name: &Path| Format::from_extension(name).ok();
    let first = |is_parquet: bool| {
        names
            .iter()
            .find(|name| format(name).is_some_and(|found| (found == Format::Parquet) == is_parquet))
    };
    if let Some((text, parquet)) = first(false).zip(first(true)) {
        return Err(copies(text, parquet));
    }
    let mut by_stem = BTreeMap::new();
    for &name in names {
        let file_name = name.file_name().unwrap_or_default().to_string_lossy();
        let stem = Path::new(file_name.trim_end_matches(".gz")).with_extension("");
        if let Some(other) = by_stem.insert(stem, name)
            && (other.parent() == name.parent() || format(other) != format(name))
        {
            return Err(copies(other, name));
        }
    }
    Ok(())
}
