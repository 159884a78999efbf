//! Finds the fields of the row type that no row has. An `Option` or a default would hide that their column has another name.
use std::{
    cell::RefCell,
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use serde::de::DeserializeOwned;

use super::{
    binding::{has_field, same_name},
    settings::Settings,
    shape::group_aliases,
    source,
};
use crate::problem::Problem;

/// JSON rows can have any number of different names.
const MAX_NAMES: usize = 1_000;

/// The name of a field, and its aliases.
type Field = Vec<&'static str>;

#[derive(Default)]
pub(super) struct UnseenFields {
    /// The fields that must occur.
    all: Vec<Field>,
    unseen: RefCell<Vec<Field>>,
}

fn has(columns: &[String], field: &Field, settings: &Settings) -> bool {
    field.iter().any(|name| has_field(columns, name, settings.fields()))
}

impl UnseenFields {
    pub(super) fn of<V: DeserializeOwned>(settings: &Settings) -> Self {
        let mut fields = group_aliases::<V>(settings.shape);
        fields.retain(|names| {
            !settings
                .named_fields()
                .any(|(_, field)| names.contains(&field.as_str()))
        });
        Self {
            unseen: fields.clone().into(),
            all: fields,
        }
    }

    pub(super) fn note(&self, columns: &[String], settings: &Settings) {
        self.unseen.borrow_mut().retain(|field| !has(columns, field, settings));
    }

    /// Looks ahead in the files, so that no record with a wrong null is processed.
    ///
    /// A pipe cannot be read twice, and the errors of a file are left to its reader. Both leave the verdict to `check`.
    pub(super) fn check_ahead(&self, paths: &[(PathBuf, u64)], settings: &Settings) -> Result<(), Problem> {
        let mut files = Vec::new();
        for (path, _) in paths {
            let Some(names) = self.names_in(path, settings) else {
                return Ok(());
            };
            files.push((path, names));
        }
        files.iter().for_each(|(_, names)| self.note(names, settings));
        self.check()?;
        // A file can be older than a column. It has renamed one only if it has another column instead.
        let expected = settings.expected_names();
        for field in &self.all {
            let (with, without): (Vec<_>, Vec<_>) = files.iter().partition(|(_, names)| has(names, field, settings));
            let usual = BTreeSet::from_iter(with.iter().flat_map(|(_, names)| names));
            let is_other = |name: &String| !usual.contains(name) && !expected.iter().any(|own| same_name(own, name));
            if let Some((path, _)) = without.iter().find(|(_, names)| names.iter().any(is_other)) {
                return Err(Problem::setting(
                    format!(
                        "{} lacks the field `{}`, and may have it under another name",
                        path.display(),
                        field[0]
                    ),
                    "add that name as `#[serde(alias)]`, or declare that the field may be absent (`optional_column`)",
                ));
            }
        }
        Ok(())
    }

    /// Returns the names of a file's columns. In JSON each row has its own, so the search ends when all fields are seen.
    fn names_in(&self, path: &Path, settings: &Settings) -> Option<Vec<String>> {
        if self.all.is_empty() || !path.is_file() {
            return None;
        }
        let mut source = source::open(path, settings).ok()?;
        if !source.names().is_empty() {
            return Some(source.names().to_vec());
        }
        let (mut names, mut unseen) = (BTreeSet::new(), Vec::from_iter(&self.all));
        while !unseen.is_empty() {
            match source.advance() {
                Ok(true) if source.has_new_names() => {
                    let before = unseen.len();
                    unseen.retain(|field| !has(source.names(), field, settings));
                    if unseen.len() < before || names.len() < MAX_NAMES {
                        names.extend(source.names().iter().cloned());
                    }
                }
                Ok(false) => break,
                Err(problem) if !problem.is_row_error() => return None,
                _ => {}
            }
        }
        Some(names.into_iter().collect())
    }

    pub(super) fn check(&self) -> Result<(), Problem> {
        match self.unseen.borrow().first() {
            Some(names) => Err(Problem::setting(
                format!("no row has the field `{}`", names.join("` or `")),
                "give the name of its column (`column`), or declare that it may be absent (`optional_column`)",
            )),
            None => Ok(()),
        }
    }
}
