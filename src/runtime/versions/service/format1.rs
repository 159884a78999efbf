//! Converts the record of releases 06cfba37 and 8dcc7d3c. No other code knows what those have left out.
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Caveat, Effect, Rows, Service, Side, Version};

/// The properties that format 2 lacks, or requires.
#[derive(Deserialize)]
struct Record {
    versions: BTreeMap<String, OldVersion>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct OldVersion {
    follows: Option<OldFollows>,
    redeployed_until: BTreeMap<String, i64>,
    incomplete_until: BTreeMap<String, i64>,
    dropped: BTreeMap<String, i64>,
}

#[derive(Deserialize)]
struct OldFollows {
    /// The outputs whose rows it has kept since it began to follow.
    tables: Vec<String>,
}

/// The result keeps its format number until it is written.
pub(super) fn convert(mut json: Value) -> Option<Service> {
    let old = Record::deserialize(&json).ok()?;
    for version in json.get_mut("versions")?.as_object_mut()?.values_mut() {
        // 06cfba37 keeps neither the input of calls nor the distances of withheld results.
        let calls_after = version.as_object_mut()?.entry("calls_after").or_insert(Value::Null);
        if calls_after.is_null() {
            *calls_after = i64::MAX.into();
        }
    }
    for path in ["/outcome/findings", "/switch/plan/findings"] {
        let findings = json
            .pointer_mut(path)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten();
        let verdicts = findings.filter_map(|finding| finding.get_mut("verdict"));
        verdicts
            .filter(|verdict| *verdict == "unchecked")
            .for_each(|verdict| *verdict = json!({ "in-doubt": 0 }));
    }
    let mut service = Service::deserialize(json).ok()?;
    for (id, old) in old.versions {
        add_to(service.versions.get_mut(&id)?, &id, old);
    }
    Some(service)
}

fn add_to(version: &mut Version, id: &str, old: OldVersion) {
    let is_new = version.follows.is_some() && !version.has_been_live();
    // 06cfba37 keeps rows only while it follows. When it replaces a version, it gives it those of the output topic.
    for table in old.follows.into_iter().flat_map(|follows| follows.tables) {
        (version.rows.entry(table)).or_insert(if is_new { Rows::All } else { Rows::Saved });
    }
    // Both releases have one `max_delay` for all sources.
    let program = &mut version.program;
    if let Some(paths) = &mut program.paths {
        for topic in &program.sources {
            let bound_ms = program.sort_bounds_ms.get(topic).copied().unwrap_or(0);
            (paths.waits_ms).insert(topic.clone(), bound_ms.max(program.max_delay_ms.cast_signed()));
        }
    }
    let caveats = &mut version.caveats;
    caveats.extend((old.redeployed_until.iter()).flat_map(|(output, until)| Caveat::changed_delay(id, output, *until)));
    caveats.extend((old.dropped.iter()).map(|(output, released)| Caveat::dropped_output(output, *released)));
    let incomplete = old.incomplete_until.iter().filter(|_| is_new);
    caveats.extend(incomplete.map(|(output, until)| Caveat::added_store(id, output, *until)));
    if version.program.paths.is_none() && version.retired.is_none() {
        caveats.extend([Side::Old, Side::New].map(|side| Caveat {
            output: None,
            side,
            until: i64::MAX,
            adds_other_hold: false,
            effect: Effect::InDoubt,
            reason: format!("an earlier release has recorded {id}, so the delays of the versions are not compared"),
        }));
    }
}
