//! Follows a dotted name, such as `user.id`, into a struct, a map or JSON text.
use super::{
    binding::{ambiguous, same_name},
    cell::Cell,
    json,
};
use crate::problem::Problem;

/// Returns `None` if the value has nothing at `path`.
pub(super) fn lookup<'a>(cell: Cell<'a>, path: &[String]) -> Result<Option<Cell<'a>>, Problem> {
    let Some((first, rest)) = path.split_first() else {
        return Ok(Some(cell));
    };
    if let Some(text) = cell.as_str().filter(|text| text.trim_start().starts_with('{')) {
        return Ok(lookup(json::parse(text)?, path)?.map(owned_json));
    }
    let mut entries = match cell {
        Cell::Map(entries) => entries,
        _ if cell.is_null() => return Ok(None),
        _ => return Err(cell.unexpected("an object")),
    };
    let has_exact = entries.iter().any(|(name, _)| name.as_str() == Some(first));
    let is_match = |name: &str| name == first || (!has_exact && same_name(name, first));
    entries.retain(|(name, _)| name.as_str().is_some_and(is_match));
    match entries.pop() {
        Some(_) if !entries.is_empty() => Err(ambiguous(first)),
        Some((_, value)) => lookup(value, rest),
        None => Ok(None),
    }
}

/// Copies a result of `json::parse`, so that it can outlive its text.
fn owned_json<'a>(cell: Cell<'_>) -> Cell<'a> {
    match cell {
        Cell::Bool(value) => Cell::Bool(value),
        Cell::Number(text) => Cell::Number(text.into_owned().into()),
        Cell::Text(text) => Cell::Text(text.into_owned().into()),
        Cell::List(items) => Cell::List(items.into_iter().map(owned_json).collect()),
        Cell::Map(entries) => Cell::Map(
            entries
                .into_iter()
                .map(|(k, v)| (owned_json(k), owned_json(v)))
                .collect(),
        ),
        _ => Cell::Null,
    }
}
