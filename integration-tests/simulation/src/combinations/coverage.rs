//! Counts which pairs of consecutive operators the random topologies have covered.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::draw::{EXACT_OPERATORS, FOLLOW_FOREIGN_KEYS, OPERATORS};
use super::plan::Plan;

const FOREIGN_KEY: &str = "foreign-key join";

/// Counts, for each pair of operators, the passing seeds in which the second operator reads the output of the first.
/// Conversions and repartition topics may be between the two operators.
#[derive(Clone, Debug, Default)]
pub struct Pairs(BTreeMap<(&'static str, &'static str), u64>);

impl Pairs {
    pub(super) fn of(plan: &Plan) -> Self {
        let mut pairs = Self::default();
        for (node, name) in plan.nodes.iter().filter_map(|node| Some((node, node.name?))) {
            let mut upstream = node.inputs.clone();
            while let Some(input) = upstream.pop().map(|n| &plan.nodes[n]) {
                match input.name {
                    Some(first) => pairs.0.extend([((first, name), 1)]),
                    None => upstream.extend(&input.inputs),
                }
            }
        }
        pairs
    }

    pub(super) fn contains(&self, first: &str, second: &str) -> bool {
        self.0.keys().any(|pair| *pair == (first, second))
    }

    /// Adds the counts of other seeds.
    pub fn merge(&mut self, other: Self) {
        for (pair, count) in other.0 {
            *self.0.entry(pair).or_default() += count;
        }
    }

    /// Returns the pairs that an ordered topology may contain, but that no seed has covered.
    pub fn missing(&self) -> Vec<(&'static str, &'static str)> {
        let all = OPERATORS
            .iter()
            .flat_map(|(first, _)| OPERATORS.iter().map(|(second, _)| (*first, *second)));
        all.filter(|pair| is_allowed(*pair) && !self.0.contains_key(pair))
            .collect()
    }

    /// Returns a matrix of the counts. With `strict`, it is followed by the missing and the excluded pairs.
    pub fn report(&self, strict: bool) -> String {
        // Writing to a string does not fail.
        let mut text = String::from("pairs of operators (row, then column; digits of the number of seeds):\n");
        let mut names = Vec::from(OPERATORS.map(|(name, _)| name));
        for (name, _) in EXACT_OPERATORS {
            if !names.contains(&name) && self.0.keys().any(|pair| pair.1 == name) {
                names.push(name);
            }
        }
        let columns: String = (1..=names.len()).map(|n| format!("{n:>3}")).collect();
        let _ = writeln!(text, "{:29}{columns}", "");
        for (n, first) in (1..).zip(&names) {
            let cells = names.iter().map(|second| match self.0.get(&(*first, *second)) {
                Some(count) => format!("{:>3}", count.ilog10() + 1),
                None if !strict || is_allowed((first, second)) => "  .".to_owned(),
                None => "  x".to_owned(),
            });
            let _ = writeln!(text, "  {n:>2} {first:<24}{}", String::from_iter(cells));
        }
        let _ = write!(text, "{} pairs covered", self.0.len());
        if strict {
            let missing = self.missing();
            let _ = write!(text, ", {} allowed pairs missing (.)", missing.len());
            for (first, second) in missing.iter().filter(|_| missing.len() <= 40) {
                let _ = write!(text, "\n  missing: {first}, then {second}");
            }
            let _ = write!(
                text,
                "\nexcluded (x): a {FOREIGN_KEY} defines only its final table, so operators that depend on its updates or \
                 timestamps cannot follow it"
            );
        }
        text
    }
}

fn is_allowed((first, second): (&str, &str)) -> bool {
    first != FOREIGN_KEY || FOLLOW_FOREIGN_KEYS.contains(&second)
}
