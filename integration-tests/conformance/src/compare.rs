//! Compares Millstream's result for a test case with the result that was recorded from Kafka Streams.
//!
//! A *section* is a top-level field of the result object. `README.md`, section 7, gives the comparison rule for each.
use serde_json::Value as Json;

pub(crate) const SECTIONS: [&str; 11] = [
    "error",
    "outputs",
    "dropped",
    "peeks",
    "branches",
    "reads",
    "stores",
    "describe",
    "subtopologies",
    "copartition",
    "internal",
];

/// Returns the sections that differ, each with a description of the difference.
pub(crate) fn compare(case: &Json, result: &Json) -> Vec<(&'static str, String)> {
    let expected = &case["expected"];
    SECTIONS
        .into_iter()
        .filter_map(|section| {
            let (want, got) = (&expected[section], &result[section]);
            difference(section, want, got, case).map(|text| (section, text))
        })
        .collect()
}

fn difference(section: &str, want: &Json, got: &Json, case: &Json) -> Option<String> {
    match section {
        "error" => {
            let summary =
                |e: &Json| (!e.is_null()).then(|| (e["phase"].clone(), e["at"].clone(), e["category"].clone()));
            (summary(want) != summary(got)).then(|| format!("expected {} but got {}", excerpt(want), excerpt(got)))
        }
        "outputs" => records_difference(list(want), list(got)),
        "internal" => internal(want, got, case),
        _ => values_difference("", want, got),
    }
}

fn list(json: &Json) -> Vec<&Json> {
    json.as_array().map(|items| items.iter().collect()).unwrap_or_default()
}

fn internal(want: &Json, got: &Json, case: &Json) -> Option<String> {
    let names = |json: &Json| {
        json.as_object()
            .map(|o| o.keys().cloned().collect::<Vec<_>>())
            .unwrap_or_default()
    };
    let (mut want_names, mut got_names) = (names(want), names(got));
    want_names.sort();
    got_names.sort();
    if want_names != got_names {
        return Some(format!("expected topics {want_names:?} but got {got_names:?}"));
    }
    want_names.iter().find_map(|topic| {
        let (mut w, mut g) = (list(&want[topic]), list(&got[topic]));
        if is_suppress_changelog(topic, case) {
            let order = |r: &&Json| (r["at"].as_i64(), r["key64"].as_str().unwrap_or_default().to_owned());
            w.sort_by_key(order);
            g.sort_by_key(order);
        }
        records_difference(w, g).map(|text| format!("{topic}: {text}"))
    })
}

fn is_suppress_changelog(topic: &str, case: &Json) -> bool {
    topic.contains("SUPPRESS-STATE-STORE")
        || list(&case["topology"]).iter().any(|step| {
            step["op"] == "suppress"
                && step["name"]
                    .as_str()
                    .is_some_and(|name| topic.ends_with(&format!("-{name}-store-changelog")))
        })
}

fn records_difference(want: Vec<&Json>, got: Vec<&Json>) -> Option<String> {
    for i in 0..want.len().max(got.len()) {
        match (want.get(i), got.get(i)) {
            (Some(w), Some(g)) if is_same_record(w, g) => {}
            (Some(w), Some(g)) => return Some(format!("record {i}: expected {} but got {}", excerpt(w), excerpt(g))),
            (Some(w), None) => return Some(format!("record {i} is missing: {}", excerpt(w))),
            (None, Some(g)) => return Some(format!("record {i} is unexpected: {}", excerpt(g))),
            (None, None) => {}
        }
    }
    None
}

fn is_same_record(want: &Json, got: &Json) -> bool {
    let (w, g) = (list(&want["headers"]), list(&got["headers"]));
    ["at", "topic", "ts", "key64", "value64"]
        .iter()
        .all(|field| want[field] == got[field])
        && w.len() == g.len()
        && w.iter()
            .zip(&g)
            .all(|(w, g)| w[0] == g[0] && (w[1] == "*" || w[1] == g[1]))
}

fn is_empty_json(json: &Json) -> bool {
    match json {
        Json::Null => true,
        Json::Array(items) => items.is_empty(),
        Json::Object(fields) => fields.is_empty(),
        Json::Bool(_) | Json::Number(_) | Json::String(_) => false,
    }
}

/// Describes the first difference between two JSON values at `path`. Numbers are compared numerically.
fn values_difference(path: &str, want: &Json, got: &Json) -> Option<String> {
    match (want, got) {
        _ if path.is_empty() && is_empty_json(want) && is_empty_json(got) => None,
        (Json::Object(w), Json::Object(g)) => {
            let missing = w.iter().find_map(|(name, value)| {
                values_difference(&format!("{path}/{name}"), value, g.get(name).unwrap_or(&Json::Null))
            });
            missing.or_else(|| {
                g.iter()
                    .find(|(name, _)| !w.contains_key(*name))
                    .map(|(name, v)| format!("{path}/{name} is unexpected: {}", excerpt(v)))
            })
        }
        (Json::Array(w), Json::Array(g)) => (0..w.len().max(g.len())).find_map(|i| match (w.get(i), g.get(i)) {
            (Some(w), Some(g)) => values_difference(&format!("{path}/{i}"), w, g),
            (Some(w), None) => Some(format!("{path}/{i} is missing: {}", excerpt(w))),
            (None, Some(g)) => Some(format!("{path}/{i} is unexpected: {}", excerpt(g))),
            (None, None) => None,
        }),
        (Json::Number(w), Json::Number(g)) if w.as_f64() == g.as_f64() && w.as_i64() == g.as_i64() => None,
        _ if want == got => None,
        _ => Some(format!("{path}: expected {} but got {}", excerpt(want), excerpt(got))),
    }
}

fn excerpt(json: &Json) -> String {
    let text = json.to_string();
    match text.char_indices().nth(400) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
