//! Avro schema resolution. Compares the writer's and the reader's schema once, and builds a `Plan` to rewrite payloads.
//!
//! As in Java, a mismatch fails only the records that it affects, such as records with an unknown union branch.
use std::collections::HashMap;
use std::mem::discriminant;

use super::convert::is_convertible;
use super::defaults::put_default;
use super::logical::Logical;
use super::rewrite::{FieldSource, Plan, RecordStep, Step, StepId};
use super::schema::{Field, Id, Kind, Node, Types, unqualified};
use crate::value::{Mismatch, Result};

pub(super) fn resolve(writer: Types, reader: &Types) -> Plan {
    let mut resolver = Resolver {
        writer: &writer,
        reader,
        steps: Vec::new(),
        known: HashMap::new(),
    };
    let root = resolver.step(writer.root, reader.root);
    Plan {
        steps: resolver.steps,
        root,
        other_types: other_types(&writer, reader),
        writer,
    }
}

fn other_types(writer: &Types, reader: &Types) -> Vec<Id> {
    let wanted = reader
        .alternatives()
        .iter()
        .map(|id| &reader[*id])
        .filter(|node| node.is_named());
    let names = Vec::from_iter(wanted.flat_map(Node::names));
    let is_other = |node: &Node| {
        node.is_named() && !names.is_empty() && names.iter().all(|name| unqualified(name) != unqualified(&node.name))
    };
    writer
        .alternatives()
        .iter()
        .copied()
        .filter(|id| is_other(&writer[*id]))
        .collect()
}

struct Resolver<'a> {
    writer: &'a Types,
    reader: &'a Types,
    steps: Vec<Step>,
    /// The step for each `(writer type, reader type)` that is resolved or in progress. This ends recursion in schemas.
    known: HashMap<(Id, Id), StepId>,
}

impl Resolver<'_> {
    fn push(&mut self, step: Step) -> StepId {
        self.steps.push(step);
        self.steps.len() - 1
    }

    fn is_copy(&self, step: StepId) -> bool {
        matches!(self.steps[step], Step::Copy(_))
    }

    fn step(&mut self, from: Id, to: Id) -> StepId {
        if let Some(known) = self.known.get(&(from, to)) {
            return *known;
        }
        // Reserve the step with a placeholder, so that a recursive type can refer to it.
        let id = self.push(Step::Union(Vec::new()));
        self.known.insert((from, to), id);
        self.steps[id] = self.compare(from, to).unwrap_or_else(Step::Fail);
        id
    }

    fn compare(&mut self, from: Id, to: Id) -> Result<Step> {
        let (written, wanted) = (&self.writer[from], &self.reader[to]);
        Ok(match (&written.kind, &wanted.kind) {
            (Kind::Union(branches), _) => {
                let steps: Vec<StepId> = branches
                    .iter()
                    .map(|branch| self.branch(*branch, branches, to))
                    .collect();
                let unchanged = |(position, step): (usize, &StepId)| match self.steps[*step] {
                    Step::Branch(index, inner) => index == position && self.is_copy(inner),
                    _ => false,
                };
                if !steps.is_empty() && steps.iter().enumerate().all(unchanged) {
                    Step::Copy(from)
                } else {
                    Step::Union(steps)
                }
            }
            (_, Kind::Union(branches)) => {
                let index = self.find_reader_branch(from, &[], branches)?;
                Step::Branch(index, self.step(from, branches[index]))
            }
            (Kind::Record(written), Kind::Record(wanted)) => self.record(from, written, wanted)?,
            (Kind::Array(old), Kind::Array(new)) | (Kind::Map(old), Kind::Map(new)) => match self.step(*old, *new) {
                item if self.is_copy(item) => Step::Copy(from),
                item => Step::Items {
                    item,
                    keyed: matches!(written.kind, Kind::Map(_)),
                },
            },
            (Kind::Enum(old), Kind::Enum(new)) if old == new => Step::Copy(from),
            (Kind::Enum(old), Kind::Enum(new)) => {
                let index = |symbol: &str| new.iter().position(|known| known == symbol);
                let default = wanted.attributes["default"].as_str().and_then(index);
                Step::Symbols(old.iter().map(|symbol| index(symbol).or(default)).collect())
            }
            _ if self.scalar(from, to).is_none() && is_convertible(written, wanted) => Step::Convert(from, to),
            _ => self.scalar(from, to).ok_or_else(|| {
                Mismatch::new(format!(
                    "written as `{}`, which cannot be read as `{}`",
                    describe(written),
                    describe(wanted)
                ))
            })?,
        })
    }

    fn scalar(&self, from: Id, to: Id) -> Option<Step> {
        let (written, wanted) = (&self.writer[from], &self.reader[to]);
        let plain = match (&written.kind, &wanted.kind) {
            (Kind::Null, Kind::Null)
            | (Kind::Boolean, Kind::Boolean)
            | (Kind::Int, Kind::Int | Kind::Long)
            | (Kind::Long, Kind::Long)
            | (Kind::Float, Kind::Float)
            | (Kind::Double, Kind::Double)
            | (Kind::Bytes | Kind::String, Kind::Bytes | Kind::String) => Some(Step::Copy(from)),
            (Kind::Fixed(old), Kind::Fixed(new)) if old == new => Some(Step::Copy(from)),
            (Kind::Int | Kind::Long, Kind::Float) => Some(Step::LongToFloat),
            (Kind::Int | Kind::Long, Kind::Double) => Some(Step::LongToDouble),
            (Kind::Float, Kind::Double) => Some(Step::FloatToDouble),
            _ => None,
        };
        let through_text = Some(Step::ThroughText(from, to));
        let is_string = |node: &Node| matches!(node.kind, Kind::String);
        // Java copies the underlying value even if that changes its meaning, for example if the decimal scale or the
        // time unit differs. Here such a value is converted through its text form, or rejected.
        match (written.logical, wanted.logical) {
            (None, None) => plain,
            (old, new) if old == new && same_kind(written, wanted) && plain.is_some() => plain,
            _ if is_string(written) && is_string(wanted) => plain,
            _ if [written, wanted]
                .iter()
                .all(|node| node.is_decimal() || is_string(node)) =>
            {
                through_text
            }
            _ if [written, wanted]
                .iter()
                .all(|node| node.logical == Some(Logical::Uuid) || is_string(node)) =>
            {
                through_text
            }
            (Some(Logical::Temporal { kind: old, .. }), Some(Logical::Temporal { kind: new, .. })) if old == new => {
                plain
            }
            (
                Some(Logical::Temporal { kind: old, local }),
                Some(Logical::Temporal {
                    kind: new,
                    local: new_local,
                }),
            ) => through_text.filter(|_| local == new_local && discriminant(&old) == discriminant(&new)),
            (Some(_), Some(_)) => None,
            _ => plain,
        }
    }

    /// Resolves one branch of the writer's union.
    fn branch(&mut self, from: Id, siblings: &[Id], to: Id) -> StepId {
        let step = match &self.reader[to].kind {
            Kind::Union(branches) => self
                .find_reader_branch(from, siblings, branches)
                .map(|index| Step::Branch(index, self.step(from, branches[index]))),
            _ => match self.find_reader_branch(from, siblings, &[to]) {
                Ok(_) => return self.step(from, to),
                Err(error) => Err(error),
            },
        };
        self.push(step.unwrap_or_else(Step::Fail))
    }

    /// Returns the index of the reader's branch for the writer's type `from`. `siblings` is the writer's union, if any.
    fn find_reader_branch(&self, from: Id, siblings: &[Id], branches: &[Id]) -> Result<usize> {
        let written = &self.writer[from];
        let similar_siblings = || {
            siblings
                .iter()
                .filter(|id| **id != from)
                .map(|id| &self.writer[*id])
                .filter(|node| same_kind(node, written))
        };
        let has_name = |wanted: &Node, other: &Node| wanted.names().any(|name| name == other.name);
        let matching_branches = |fits: &dyn Fn(&Node) -> bool| -> Vec<usize> {
            let nodes = branches.iter().map(|id| &self.reader[*id]).enumerate();
            nodes
                .filter(|(_, node)| same_kind(node, written) && fits(node))
                .map(|(index, _)| index)
                .collect()
        };
        let is_only_choice = similar_siblings().next().is_none() && self.reader.only_branch(branches).is_some();
        // The rules, from strictest to loosest: the same name and logical type, a matching full name or alias, and a
        // matching unqualified name. The first rule that finds exactly one branch decides.
        let matches = [
            matching_branches(&|wanted| wanted.name == written.name && wanted.logical == written.logical),
            matching_branches(&|wanted| has_name(wanted, written)),
            matching_branches(&|wanted| {
                wanted
                    .names()
                    .any(|name| unqualified(&name) == unqualified(&written.name))
                    && !similar_siblings().any(|sibling| has_name(wanted, sibling))
            }),
            // If there is only one candidate, its name is ignored. Names are also ignored outside of unions.
            matching_branches(&|_| is_only_choice),
        ];
        let promoted = || {
            let converts =
                |to: &Id| !(written.is_named() && self.reader[*to].is_named()) && self.scalar(from, *to).is_some();
            branches.iter().position(converts)
        };
        let found = matches.iter().find(|found| found.len() == 1).map(|found| found[0]);
        let converted = || {
            let converts = |to: &Id| is_convertible(written, &self.reader[*to]);
            branches
                .iter()
                .position(converts)
                .filter(|first| !branches[first + 1..].iter().any(converts))
        };
        found.or_else(promoted).or_else(converted).ok_or_else(|| {
            Mismatch::new(format!(
                "written as `{}`, which the reader's schema does not have here; add a union branch or an alias",
                written.name
            ))
        })
    }

    fn record(&mut self, from: Id, written: &[Field], wanted: &[Field]) -> Result<Step> {
        let position = |name: &String| written.iter().position(|field| field.name == *name);
        let mut unchanged = written.len() == wanted.len();
        let mut fields = Vec::new();
        let mut positions = Vec::new();
        for field in wanted {
            let source = match position(&field.name).or_else(|| field.aliases.iter().find_map(position)) {
                Some(position) => {
                    let step = self.step(written[position].id, field.id);
                    unchanged &= position == fields.len() && self.is_copy(step);
                    positions.push(position);
                    FieldSource::Written(position, step)
                }
                None => {
                    let mut bytes = Vec::new();
                    put_default(self.reader, field, &mut bytes).map_err(|error| error.within(&field.name))?;
                    unchanged = false;
                    FieldSource::Default(bytes)
                }
            };
            fields.push((field.name.clone(), source));
        }
        if unchanged {
            return Ok(Step::Copy(from));
        }
        Ok(Step::Record(RecordStep {
            written: written.iter().map(|field| field.id).collect(),
            fields,
            reordered: !positions.is_sorted_by(|a, b| a < b),
        }))
    }
}

fn same_kind(a: &Node, b: &Node) -> bool {
    discriminant(&a.kind) == discriminant(&b.kind)
}

fn describe(node: &Node) -> String {
    let name = node.attributes["logicalType"].as_str().unwrap_or(&node.name);
    match node.kind {
        Kind::Fixed(size) => format!("{name}({size})"),
        _ => name.to_owned(),
    }
}
