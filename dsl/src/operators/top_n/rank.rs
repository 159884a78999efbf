//! A *rank* is a row's `score(8) ++ key`, encoded so that byte order puts the highest score first. A *list* is a
//! sequence of ranks, each with a length prefix.
use crate::{
    engine::mutants::is_injected,
    operators::number::sealed::Number,
    serde::framing::{Malformed, Reader},
};

/// Converts between the bits of a score and their sortable form. It keeps the sign bit, so it is its own inverse.
pub(crate) fn toggle_sortable(bits: [u8; 8], is_float: bool) -> [u8; 8] {
    match i64::from_be_bytes(bits) {
        ..0 if is_float => bits,
        bits => (bits ^ i64::MAX).to_be_bytes(),
    }
}

/// Encodes a score so that higher scores sort first. Returns `None` for NaN and infinity.
pub(super) fn sortable(score: Number) -> Option<[u8; 8]> {
    match score {
        Number::Int(n) => Some(toggle_sortable(n.to_be_bytes(), false)),
        // Adding zero turns -0.0 into 0.0, so that they tie.
        Number::Float(x) => x.is_finite().then(|| toggle_sortable((x + 0.0).to_be_bytes(), true)),
    }
}

pub(super) fn ranks(list: &[u8]) -> Result<Vec<&[u8]>, Malformed> {
    let (mut list, mut ranks) = (Reader(list), Vec::new());
    while !list.is_empty() {
        ranks.push(list.bytes()?);
    }
    Ok(ranks)
}

/// Replaces the rank that `is_old` in a sorted list of the top `n` by `new`. If that leaves a gap at the end of a full
/// list, returns the previous last rank: the caller must append the best rank after it.
pub(crate) fn reposition<R: Ord + Copy>(
    ranks: &mut Vec<R>,
    n: usize,
    is_old: impl Fn(&R) -> bool,
    new: Option<R>,
) -> Option<R> {
    let last = ranks.get(n - 1).copied();
    ranks.retain(|rank| !is_old(rank));
    if let Some(new) = new.filter(|new| last.is_none_or(|last| *new <= last))
        && let Err(position) = ranks.binary_search(&new)
    {
        ranks.insert(position, new);
    }
    ranks.truncate(n);
    last.filter(|_| ranks.len() < n && !is_injected("TopNNotRefilled"))
}
