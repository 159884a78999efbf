//! Finds the fields of the row type that no row has. An `Option` or a default would hide that their column has another name.
use std::{cell::RefCell, path::PathBuf};

use serde::de::DeserializeOwned;

use super::{binding::has_field, settings::Settings, shape::group_aliases, source};
use crate::problem::Problem;

/// The fields that must occur and have not occurred yet, each as its name and aliases.
#[derive(Default)]
pub(super) struct UnseenFields(RefCell<Vec<Vec<&'static str>>>);

impl UnseenFields {
    pub(super) fn of<V: DeserializeOwned>(settings: &Settings) -> Self {
        let mut fields = group_aliases::<V>(settings.shape);
        fields.retain(|names| {
            !settings
                .named_fields()
                .any(|(_, field)| names.contains(&field.as_str()))
        });
        Self(fields.into())
    }

    pub(super) fn note(&self, columns: &[String], settings: &Settings) {
        let is_present = |name: &&str| has_field(columns, name, settings.fields());
        self.0.borrow_mut().retain(|names| !names.iter().any(is_present));
    }

    /// Looks ahead in the files, so that no record with a wrong null is processed. It ends when all fields are seen.
    ///
    /// A pipe cannot be read twice, and the errors of a file are left to its reader. Both leave the verdict to `check`.
    pub(super) fn check_ahead(&self, paths: &[(PathBuf, u64)], settings: &Settings) -> Result<(), Problem> {
        let is_open = || !self.0.borrow().is_empty();
        for (path, _) in paths.iter().take_while(|_| is_open()) {
            let Some(Ok(mut source)) = path.is_file().then(|| source::open(path, settings)) else {
                return Ok(());
            };
            self.note(source.names(), settings);
            // Only in JSON does each row have its own names.
            let has_header = !source.names().is_empty();
            while !has_header && is_open() {
                match source.advance() {
                    Ok(true) if source.has_new_names() => self.note(source.names(), settings),
                    Ok(false) => break,
                    Err(problem) if !problem.is_row_error() => return Ok(()),
                    _ => {}
                }
            }
        }
        self.check()
    }

    pub(super) fn check(&self) -> Result<(), Problem> {
        match self.0.borrow().first() {
            Some(names) => Err(Problem::setting(
                format!("no row has the field `{}`", names.join("` or `")),
                "give the name of its column (`column`), or declare that it may be absent (`optional_column`)",
            )),
            None => Ok(()),
        }
    }
}
