//! Formats values in PostgreSQL's input syntax. This is for values that Connect's types or the JDBC sink cannot carry.
use crate::value::{Datum, Mismatch, Result, non_finite};

/// Formats a value as a PostgreSQL literal. Returns `None` for null. If `is_datetime` is set, strings are treated as
/// ISO 8601 dates or times.
pub(super) fn literal(datum: &Datum, is_datetime: bool) -> Result<Option<String>> {
    Ok(Some(match datum {
        Datum::Null(_) => return Ok(None),
        Datum::Some(inner) | Datum::Newtype(_, inner) => return literal(inner, is_datetime),
        Datum::Seq(items) => {
            let items: Result<Vec<String>> = items.iter().map(|item| element(item, is_datetime)).collect();
            format!("{{{}}}", items?.join(","))
        }
        Datum::Str(text) if is_datetime => with_era(text).unwrap_or_else(|| text.clone()),
        Datum::Str(text) => text.clone(),
        Datum::Variant(variant, None) => variant.name.to_owned(),
        Datum::Bool(value) => value.to_string(),
        Datum::Int(number, _) => number.to_string(),
        Datum::F32(number) => non_finite((*number).into()).map_or_else(|| format!("{number:?}"), Into::into),
        Datum::F64(number) => non_finite(*number).map_or_else(|| format!("{number:?}"), Into::into),
        _ => return Err(Mismatch::new("the value has no PostgreSQL literal")),
    }))
}

fn element(datum: &Datum, is_datetime: bool) -> Result<String> {
    if let Datum::Some(inner) | Datum::Newtype(_, inner) = datum {
        return element(inner, is_datetime);
    }
    Ok(match literal(datum, is_datetime)? {
        None => "NULL".to_owned(),
        Some(array) if matches!(datum, Datum::Seq(_)) => array,
        Some(text) => format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"")),
    })
}

/// Rewrites the year of an ISO 8601 date for PostgreSQL, which has no signed years and no year zero. For example,
/// `0000-01-01` becomes `0001-01-01 BC`. Returns `None` if the text has no year.
fn with_era(text: &str) -> Option<String> {
    let (year, rest) = text.split_at(text.get(4..)?.find('-')? + 4);
    Some(match i64::from(year.parse::<i32>().ok()?) {
        year @ 1.. => format!("{year:04}{rest}"),
        year => format!("{:04}{rest} BC", 1 - year),
    })
}
