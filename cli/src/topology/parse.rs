//! Parses a topology description.
use std::collections::BTreeMap;

/// A store with a TTL or with timers has an index by time. The index's name is the store's name plus one of these.
pub(super) const TTL_INDEX: &str = ".ttl-index";
pub(super) const TIMER_INDEX: &str = ".timer-index";
const SCORE_INDEX: &str = ".score-index";

/// The operators of a topology, by name.
pub(super) type Operators = BTreeMap<String, Operator>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Operator {
    /// The topics read or written. A pattern counts as one topic.
    pub(super) topics: Vec<String>,
    pub(super) stores: Vec<String>,
    /// The time indexes of its stores. They are rebuilt locally, so they are not state that could be lost.
    pub(super) indexes: Vec<String>,
    pub(super) parents: Vec<String>,
    pub(super) is_sink: bool,
    /// Whether the operator belongs to a global store. Such a store is reloaded from its topic, so its name does not
    /// matter.
    pub(super) is_global: bool,
}

/// Parses the description. An error names the invalid line.
pub(super) fn operators(text: &str) -> Result<Operators, String> {
    let mut lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    // A byte order mark or log output may precede the description.
    if !lines.any(|(_, line)| line.trim().ends_with("Topologies:")) {
        return Err("it does not begin with `Topologies:`".to_owned());
    }
    let mut operators = Operators::new();
    let (mut current, mut is_global): (Option<String>, bool) = (None, false);
    let (mut children, mut last) = (Vec::new(), "");
    for (number, line) in lines {
        let line = line.trim();
        last = line;
        let invalid_line_error = || format!("line {} is neither a sub-topology nor a part of one", number + 1);
        if line.starts_with("Sub-topology: ") {
            is_global = line.contains(" for global store");
            continue;
        }
        if let Some(names) = line.strip_prefix("-->") {
            children.extend(list(names).into_iter().filter(|name| name != "none"));
            continue;
        }
        if let Some(parents) = line.strip_prefix("<--") {
            let operator = current.as_ref().and_then(|name| operators.get_mut(name));
            let operator = operator.ok_or_else(invalid_line_error)?;
            operator.parents = list(parents).into_iter().filter(|name| name != "none").collect();
            continue;
        }
        let (name, mut operator) = operator(line).ok_or_else(invalid_line_error)?;
        operator.is_global = is_global;
        current = Some(name.clone());
        if operators.insert(name, operator).is_some() {
            return Err(format!("line {} names an operator for the second time", number + 1));
        }
    }
    if operators.is_empty() {
        return Err("it has no operators".to_owned());
    }
    // Reject a truncated description, because missing operators would hide their state.
    let parents = operators.values().flat_map(|operator| &operator.parents);
    if let Some(name) = children
        .iter()
        .chain(parents)
        .find(|name| !operators.contains_key(*name))
    {
        return Err(format!("it is cut off: the operator `{name}` is missing"));
    }
    let is_linked = |name: &String| operators.get(name).is_some_and(|child| !child.parents.is_empty());
    if !(last.starts_with("--> ") || last.starts_with("<-- ")) || !children.iter().all(is_linked) {
        return Err("it is cut off: its last sub-topology is incomplete".to_owned());
    }
    Ok(operators)
}

/// Parses a line such as `Source: NAME (topics: [a, b])`.
fn operator(line: &str) -> Option<(String, Operator)> {
    let (kind, rest) = line.split_once(": ")?;
    let (name, details) = rest.strip_suffix(')')?.split_once(" (")?;
    let (what, names) = details.split_once(": ")?;
    let names = names
        .strip_prefix('[')
        .and_then(|names| names.strip_suffix(']'))
        .unwrap_or(names);
    let mut operator = Operator::default();
    match (kind, what) {
        ("Source", "topics") => operator.topics = list(names),
        ("Processor", "stores") => {
            let is_index = |name: &String| {
                [TTL_INDEX, TIMER_INDEX, SCORE_INDEX]
                    .iter()
                    .any(|suffix| name.ends_with(suffix))
            };
            (operator.indexes, operator.stores) = list(names).into_iter().partition(is_index);
        }
        ("Sink", "topic") => operator.topics = vec![names.to_owned()],
        ("Sink", "extractor class") => {}
        _ => return None,
    }
    operator.is_sink = kind == "Sink";
    Some((name.to_owned(), operator))
}

fn list(names: &str) -> Vec<String> {
    let names = names.split(", ").map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::operators;

    #[test]
    fn parse_error_names_the_line() {
        let head = "Topologies:\n   Sub-topology: 0\n";
        let good = format!(
            "{head}    Source: S (topics: [a, b])\n      --> P\n    Processor: P (stores: [])\n      --> none\n      <-- S\n"
        );
        let found = operators(&good).unwrap();
        assert_eq!(
            (found["S"].topics.len(), &*found["P"].parents),
            (2, &["S".to_owned()][..])
        );
        for (text, expected) in [
            ("", "begin"),
            ("{\"a\": 1}", "begin"),
            (head, "no operators"),
            (&format!("{head}    <-- x"), "line 3"),
            (&format!("{head}    Source: S topics"), "line 3"),
            (&format!("{good}    Sink: S (topic: c)"), "second time"),
        ] {
            let why = operators(text).unwrap_err();
            assert!(why.contains(expected), "{text}: {why}");
        }
    }
}
