//! Joins the rustdoc JSON of several crates, so that a re-export from one of them reads like a local item.
use std::collections::HashMap;

use serde_json::{Map, Value};

/// Returns the JSON of `crates[root]`, extended with the items of all crates. Item IDs are renumbered to be unique.
pub(crate) fn link(crates: &[Value], root: usize) -> Value {
    let unique_id = |crate_index: usize, id: u64| id * crates.len() as u64 + crate_index as u64;
    let name = |summary: &Value| format!("{} {}", summary["kind"], summary["path"]);
    let mut definitions = HashMap::new();
    for (crate_index, json) in crates.iter().enumerate() {
        let own = entries(&json["paths"]).filter(|(_, summary)| summary["crate_id"] == 0);
        definitions.extend(own.map(|(id, summary)| (name(summary), unique_id(crate_index, id))));
    }
    let (mut index, mut paths) = (Map::new(), Map::new());
    for (crate_index, json) in crates.iter().enumerate() {
        let foreign: HashMap<u64, u64> = entries(&json["paths"])
            .filter(|(_, summary)| summary["crate_id"] != 0)
            .filter_map(|(id, summary)| Some((id, *definitions.get(&name(summary))?)))
            .collect();
        let resolve = |id| foreign.get(&id).copied().unwrap_or(unique_id(crate_index, id));
        paths.extend(
            entries(&json["paths"]).map(|(id, summary)| (unique_id(crate_index, id).to_string(), summary.clone())),
        );
        for (id, item) in entries(&json["index"]) {
            let mut item = item.clone();
            item["id"] = unique_id(crate_index, id).into();
            renumber(&mut item["inner"], &resolve);
            index.insert(unique_id(crate_index, id).to_string(), item);
        }
    }
    let mut linked = crates[root].clone();
    renumber(&mut linked["root"], &|id| unique_id(root, id));
    (linked["index"], linked["paths"]) = (index.into(), paths.into());
    linked
}

fn entries(by_id: &Value) -> impl Iterator<Item = (u64, &Value)> {
    let entries = by_id.as_object().into_iter().flatten();
    entries.filter_map(|(id, value)| Some((id.parse().ok()?, value)))
}

/// Replaces each item ID in `value` with `resolve(id)`. Every number in an item's `inner` JSON is an item ID.
fn renumber(value: &mut Value, resolve: &impl Fn(u64) -> u64) {
    match value {
        Value::Number(id) => *value = id.as_u64().map(resolve).into(),
        Value::Array(values) => values.iter_mut().for_each(|value| renumber(value, resolve)),
        Value::Object(values) => values.values_mut().for_each(|value| renumber(value, resolve)),
        _ => {}
    }
}
