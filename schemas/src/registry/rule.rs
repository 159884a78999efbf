//! The rules of a schema, which Confluent's registry stores as its `ruleSet`.
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Write,
    Read,
    /// Reading a record of an earlier version of the subject.
    Upgrade,
    /// Reading a record of a later version.
    Downgrade,
}

/// An enabled rule. Its kind does not matter: a skipped condition admits records that it would have rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) name: String,
    /// The rule's type, such as `ENCRYPT` or `CEL`.
    pub(crate) executor: String,
    operations: &'static [Operation],
}

impl Rule {
    pub(crate) fn applies_to(&self, operation: Operation) -> bool {
        self.operations.contains(&operation)
    }

    /// Returns the rules that clients are meant to run: `domainRules`, `encodingRules`, `migrationRules` and those of
    /// any list that a later registry adds.
    pub(super) fn parse_all(rule_set: &Value) -> Vec<Self> {
        if matches!(rule_set["enableAt"].as_str(), Some("GATEWAY" | "SERVER" | "NONE")) {
            return Vec::new();
        }
        let lists = rule_set.as_object().into_iter().flat_map(|lists| lists.values());
        let rules = lists.filter_map(Value::as_array).flatten();
        let enabled = rules.filter(|rule| rule.is_object() && rule["disabled"] != true);
        let parse = |rule: &Value| Self {
            name: rule["name"].as_str().unwrap_or_default().to_owned(),
            executor: rule["type"].as_str().unwrap_or("no type").to_owned(),
            operations: match rule["mode"].as_str() {
                Some("WRITE") => &[Operation::Write],
                Some("READ") => &[Operation::Read],
                Some("UPGRADE") => &[Operation::Upgrade],
                Some("DOWNGRADE") => &[Operation::Downgrade],
                Some("UPDOWN") => &[Operation::Upgrade, Operation::Downgrade],
                // `WRITEREAD`, or a mode that is unknown.
                _ => &[Operation::Write, Operation::Read],
            },
        };
        enabled.map(parse).collect()
    }
}
