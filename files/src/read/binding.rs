//! Matches the fields of the row type with the columns of a file. A `Binding` says which columns a field is read from.
use super::{cell::Cell, nested, number::FieldKind, settings::Settings, shape::Shape, source::Source};
use crate::{VALUE_COLUMN, problem::Problem};

/// An error lists at most this many columns.
const LISTED_COLUMNS: usize = 40;

/// Lists the column names for an error message. In a file without a header, `names` is really the first row of data,
/// which must not be logged. Returns `None` if that may be the case.
pub fn list_columns(names: &[String], is_known: impl Fn(&str) -> bool) -> Option<String> {
    is_header(names, is_known).then(|| join_columns(names))
}

/// Returns whether `names` is certainly a header. No name may look like a number, a time or an ID. A data row can also
/// be all text, so `is_known` must accept at least one of the names.
pub(super) fn is_header(names: &[String], is_known: impl Fn(&str) -> bool) -> bool {
    names.iter().any(|name| is_known(name)) && names.iter().all(|name| FieldKind::classify(name) == FieldKind::Text)
}

pub(super) fn join_columns(names: &[String]) -> String {
    let listed = names[..names.len().min(LISTED_COLUMNS)].join(", ");
    listed.replace(char::is_control, " ")
}

/// Compares names without regard to case, spaces and punctuation.
pub(super) fn same_name(a: &str, b: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars()
            .filter(|c| c.is_alphanumeric())
            .flat_map(char::to_lowercase)
    }
    letters(a).eq(letters(b))
}

/// The column or columns from which a field is read. A column is identified by its index in the file.
#[derive(Debug)]
pub(super) enum Binding {
    Column(usize),
    /// A column that is always read as text.
    Text(usize),
    /// A nested struct that is stored in flattened columns, such as `field.a` and `field.b`, as the CSV writer does.
    Group(Vec<(String, Binding)>),
    /// A part of a column's value, such as `id` of the column `user`.
    Nested {
        index: usize,
        path: Vec<String>,
        may_be_omitted: bool,
    },
    /// A field of this name, which the current JSON row omits.
    Omitted(String),
}

impl Binding {
    pub(super) fn cell<'a>(&'a self, source: &'a dyn Source) -> Result<Cell<'a>, Problem> {
        match self {
            Self::Column(index) => source.cell(*index),
            Self::Text(index) => {
                let cell = source.cell(*index)?;
                let text = cell.to_text().filter(|_| !cell.is_null()).map(|text| text.into_owned());
                Ok(text.map_or(cell, |text| Cell::Text(text.into())))
            }
            Self::Omitted(_) => Ok(Cell::Null),
            Self::Nested {
                index,
                path,
                may_be_omitted,
            } => {
                let found = nested::lookup(source.cell(*index)?, path)?;
                found
                    .or(may_be_omitted.then_some(Cell::Null))
                    .ok_or_else(|| Problem::row("the field is missing"))
            }
            Self::Group(members) => {
                let mut entries = Vec::with_capacity(members.len());
                for (name, binding) in members {
                    entries.push((Cell::Text(name.into()), binding.cell(source)?));
                }
                let is_null = entries.iter().all(|(_, cell)| cell.is_null());
                Ok(if is_null { Cell::Null } else { Cell::Map(entries) })
            }
        }
    }

    /// Returns the name for an error message. The members of a group name themselves.
    pub(super) fn name(&self, names: &[String]) -> Option<String> {
        match self {
            Self::Column(index) | Self::Text(index) => names.get(*index).cloned(),
            Self::Nested { index, path, .. } => Some(format!("{}.{}", names.get(*index)?, path.join("."))),
            Self::Omitted(name) => Some(name.clone()),
            Self::Group(_) => None,
        }
    }

    /// Builds nested groups from `(name, index)` pairs: `a.x` and `a.y` form the group `a`. Nesting stops at depth 16.
    fn group(columns: &[(&str, usize)], depth: usize) -> Self {
        let split = |name| if depth < 16 { str::split_once(name, '.') } else { None };
        let mut members: Vec<(String, Binding)> = Vec::new();
        for &(name, index) in columns {
            match split(name) {
                None => members.push((name.to_owned(), Self::Column(index))),
                Some((first, _)) if members.iter().any(|(name, _)| name == first) => {}
                Some((first, _)) => {
                    let inner = columns_with_prefix(columns.iter().copied(), |prefix| prefix == first);
                    members.push((first.to_owned(), Self::group(&inner, depth + 1)));
                }
            }
        }
        Self::Group(members)
    }
}

/// Selects the columns named `prefix.rest` for which `is_match(prefix)` is true. Returns their `(rest, index)` pairs.
fn columns_with_prefix<'a>(
    columns: impl Iterator<Item = (&'a str, usize)>,
    is_match: impl Fn(&str) -> bool,
) -> Vec<(&'a str, usize)> {
    let inner = |(name, index): (&'a str, usize)| {
        let (first, rest) = name.split_once('.')?;
        is_match(first).then_some((rest, index))
    };
    columns.filter_map(inner).collect()
}

#[derive(Debug)]
pub(super) struct Bindings {
    /// The name of each field of the row type, and the columns from which the field is read.
    pub(super) fields: Vec<(String, Binding)>,
    pub(super) key: Option<Binding>,
    pub(super) time: Option<Binding>,
    pub(super) time_of_day: Option<Binding>,
    pub(super) tombstone: Option<Binding>,
}

impl Bindings {
    pub(super) fn new(names: &[String], settings: &Settings, is_json: bool) -> Result<Self, Problem> {
        let required = |name: &String| match find_named(names, name, settings.are_names_confirmed)? {
            Some(binding) => Ok(binding),
            None if is_json && settings.are_names_confirmed => Ok(Binding::Omitted(name.clone())),
            None => Err(Problem::missing(name)),
        };
        let mut fields = Vec::new();
        for (field, column) in &settings.column_by_field {
            fields.push((field.clone(), required(column)?));
        }
        let is_renamed = |name: &str| settings.column_by_field.iter().any(|(field, _)| field == name);
        let wanted = settings.fields();
        for field in wanted.iter().filter(|field| !is_renamed(field)) {
            fields.extend(find(names, field, wanted)?.map(|binding| ((*field).to_owned(), binding)));
        }
        if settings.shape == Shape::Map {
            let bound_columns: Vec<_> = fields.iter().filter_map(|(_, binding)| index_of(binding)).collect();
            let mut seen = std::collections::BTreeSet::new();
            for (index, name) in names.iter().enumerate() {
                if name.is_empty() && settings.column_names.is_some() {
                    continue;
                }
                if !seen.insert(name) {
                    return Err(ambiguous(name));
                }
                if !bound_columns.contains(&index) && !is_renamed(name) {
                    fields.push((name.clone(), Binding::Column(index)));
                }
            }
        }
        for name in &settings.text_columns {
            let index = match required(name)? {
                Binding::Nested { .. } => {
                    return Err(Problem::setting(
                        format!("`text_column` cannot apply to the nested field `{name}`"),
                        "read it into a `String` field instead",
                    ));
                }
                binding => index_of(&binding),
            };
            for (_, binding) in fields.iter_mut().filter(|(_, binding)| index_of(binding) == index) {
                if let Binding::Column(index) = *binding {
                    *binding = Binding::Text(index);
                }
            }
        }
        Ok(Self {
            fields,
            key: settings.key_column.as_ref().map(required).transpose()?,
            time: settings.time_column.as_ref().map(required).transpose()?,
            time_of_day: settings.time_of_day_column.as_ref().map(required).transpose()?,
            tombstone: settings.tombstone_column.as_ref().map(required).transpose()?,
        })
    }

    /// Returns the columns to read, in ascending order.
    #[cfg(feature = "parquet")]
    pub(super) fn columns(&self) -> Vec<usize> {
        let fields = self.fields.iter().map(|(_, binding)| binding);
        let mut pending: Vec<_> = fields
            .chain(&self.key)
            .chain(&self.time)
            .chain(&self.time_of_day)
            .chain(&self.tombstone)
            .collect();
        let mut columns = std::collections::BTreeSet::new();
        while let Some(binding) = pending.pop() {
            columns.extend(index_of(binding));
            if let Binding::Nested { index, .. } = binding {
                columns.insert(*index);
            }
            if let Binding::Group(members) = binding {
                pending.extend(members.iter().map(|(_, member)| member));
            }
        }
        columns.into_iter().collect()
    }

    pub(super) fn single_value(&self) -> Result<&Binding, Problem> {
        let first = self.fields.first().map(|(_, binding)| binding);
        first.ok_or_else(|| Problem::missing(VALUE_COLUMN))
    }
}

fn index_of(binding: &Binding) -> Option<usize> {
    match binding {
        Binding::Column(index) | Binding::Text(index) => Some(*index),
        _ => None,
    }
}

/// Finds what an option names: a column or, failing that, a part of one.
pub(super) fn find_named(names: &[String], name: &str, may_be_omitted: bool) -> Result<Option<Binding>, Problem> {
    if let Some(binding) = find(names, name, &[])? {
        return Ok(Some(binding));
    }
    for (dot, _) in name.rmatch_indices('.') {
        if let Some(Binding::Column(index)) = find(names, &name[..dot], &[])? {
            let path = name[dot + 1..].split('.').map(str::to_owned).collect();
            return Ok(Some(Binding::Nested {
                index,
                path,
                may_be_omitted,
            }));
        }
    }
    Ok(None)
}

pub(super) fn has_field(names: &[String], field: &str, all_fields: &[&str]) -> bool {
    !matches!(find(names, field, all_fields), Ok(None))
}

/// Finds the column for the field `wanted`. An exact match is preferred, then a `same_name` match, then a nested group.
/// A column whose exact name is in `all_fields` belongs to that field, so it is never a `same_name` match.
fn find(names: &[String], wanted: &str, all_fields: &[&str]) -> Result<Option<Binding>, Problem> {
    let columns = || names.iter().map(String::as_str).zip(0_usize..);
    let mut found: Vec<_> = columns().filter(|(name, _)| *name == wanted).collect();
    if found.is_empty() {
        found.extend(columns().filter(|(name, _)| same_name(name, wanted) && !all_fields.contains(name)));
    }
    match found[..] {
        [(_, index)] => Ok(Some(Binding::Column(index))),
        [] => {
            let members = columns_with_prefix(columns(), |first| same_name(first, wanted));
            Ok((!members.is_empty()).then(|| Binding::group(&members, 0)))
        }
        _ => Err(ambiguous(wanted)),
    }
}

pub(super) fn ambiguous(name: &str) -> Problem {
    Problem::setting(
        format!("several columns match the name `{name}`"),
        "rename one in the file, or give the exact name (`column`)",
    )
}
