//! Rewrites an Avro payload from the writer's schema into the reader's schema, following a `Plan` from `resolve.rs`.
use std::borrow::Cow;

use super::binary::{Input, increment_depth, put_bytes, put_size};
use super::convert::convert;
use super::encode::Encoder;
use super::schema::{Id, Kind, Types};
use crate::value::{Datum, Mismatch, Result};

pub(super) type StepId = usize;

/// The steps that convert a payload of one writer's schema into the reader's schema.
pub struct Plan {
    pub(super) writer: Types,
    pub(super) steps: Vec<Step>,
    pub(super) root: StepId,
    /// The writer's `alternatives` whose names the reader does not have.
    pub(super) other_types: Vec<Id>,
}
millstream::internal::dsl::opaque_debug!(Plan);

pub(super) enum Step {
    /// Copies a value of this type in the writer's schema, because both schemas encode it in the same way.
    Copy(Id),
    LongToFloat,
    LongToDouble,
    FloatToDouble,
    /// Converts a logical type from the writer's type (the first ID) to the reader's type, through its text form.
    ThroughText(Id, Id),
    /// Converts from the writer's type to the reader's type in a way that the specification lacks. See `convert.rs`.
    Convert(Id, Id),
    /// Maps an enum. For each symbol of the writer, it has the reader's index, or `None` if reading must fail.
    Symbols(Vec<Option<usize>>),
    Items {
        item: StepId,
        /// True for a map, whose items have a string key, and false for an array.
        keyed: bool,
    },
    /// Reads the branch index of the writer's union, and runs the step at that index.
    Union(Vec<StepId>),
    /// Writes this branch index of the reader's union, and then runs the step.
    Branch(usize, StepId),
    Record(RecordStep),
    Fail(Mismatch),
}

pub(super) struct RecordStep {
    /// The types of the writer's fields.
    pub(super) written: Vec<Id>,
    /// The name of each field of the reader, and where its value comes from.
    pub(super) fields: Vec<(String, FieldSource)>,
    /// Whether the reader needs the fields in a different order than the writer wrote them.
    pub(super) reordered: bool,
}

pub(super) enum FieldSource {
    /// The writer's field at this position.
    Written(usize, StepId),
    Default(Vec<u8>),
}

impl Plan {
    pub(super) fn rewrite<'a>(&self, reader: &Types, payload: &'a [u8]) -> Result<Cow<'a, [u8]>> {
        if matches!(self.steps[self.root], Step::Copy(_)) {
            return Ok(payload.into());
        }
        let mut rewriter = Rewriter {
            plan: self,
            reader,
            input: Input::new(payload),
            out: Vec::with_capacity(payload.len() + 32),
        };
        rewriter.run(self.root, 0)?;
        Ok(rewriter.out.into())
    }
}

struct Rewriter<'a> {
    plan: &'a Plan,
    reader: &'a Types,
    input: Input<'a>,
    out: Vec<u8>,
}

impl Rewriter<'_> {
    fn run(&mut self, step: StepId, depth: usize) -> Result<()> {
        let (plan, input, out) = (self.plan, &mut self.input, &mut self.out);
        match &plan.steps[step] {
            Step::Copy(id) => {
                let start = input.rest;
                input.skip(&plan.writer, *id, depth)?;
                self.copy_since(start);
            }
            Step::LongToFloat => out.extend((input.long()? as f32).to_le_bytes()),
            Step::LongToDouble => out.extend((input.long()? as f64).to_le_bytes()),
            Step::FloatToDouble => out.extend(f64::from(f32::from_le_bytes(input.array()?)).to_le_bytes()),
            Step::ThroughText(from, to) => {
                let text = plan.writer[*from].read_text(input)?;
                let text = text.ok_or_else(|| Mismatch::new("the logical types do not match"))?;
                Encoder::new(self.reader).put(*to, &Datum::Str(text), out)?;
            }
            Step::Convert(from, to) => convert((&plan.writer, *from), (self.reader, *to), input, out)?,
            Step::Symbols(indexes) => {
                let unknown = || Mismatch::new("the reader's enum has neither this symbol nor a default");
                put_size(input.read_indexed(indexes)?.ok_or_else(unknown)?, out);
            }
            Step::Items { item, keyed } => self.items(*item, *keyed, increment_depth(depth)?)?,
            Step::Union(branches) => {
                let branch = *input.read_indexed(branches)?;
                self.run(branch, depth)?;
            }
            Step::Branch(index, inner) => {
                put_size(*index, out);
                self.run(*inner, depth)?;
            }
            Step::Record(record) if record.reordered => self.reordered_record(record, increment_depth(depth)?)?,
            Step::Record(record) => self.record(record, increment_depth(depth)?)?,
            Step::Fail(error) => return Err(error.clone()),
        }
        Ok(())
    }

    fn items(&mut self, item: StepId, keyed: bool, depth: usize) -> Result<()> {
        while let count @ 1.. = self.input.block()? {
            put_size(count, &mut self.out);
            for _ in 0..count {
                if keyed {
                    put_bytes(self.input.bytes(&Kind::String)?, &mut self.out);
                }
                self.run(item, depth)?;
            }
        }
        self.out.push(0);
        Ok(())
    }

    fn skip(&mut self, fields: &[Id], depth: usize) -> Result<()> {
        fields
            .iter()
            .try_for_each(|id| self.input.skip(&self.plan.writer, *id, depth))
    }

    /// Copies the input that was consumed since `start`.
    fn copy_since(&mut self, start: &[u8]) {
        if start.len() > self.input.rest.len() {
            self.out
                .extend_from_slice(&start[..start.len() - self.input.rest.len()]);
        }
    }

    /// Rewrites a record whose fields keep their order. Adjacent unchanged fields are copied together.
    fn record(&mut self, record: &RecordStep, depth: usize) -> Result<()> {
        let (plan, mut uncopied, mut next) = (self.plan, self.input.rest, 0);
        for (name, source) in &record.fields {
            if let FieldSource::Written(position, step) = source
                && *position == next
                && let Step::Copy(id) = plan.steps[*step]
            {
                self.input
                    .skip(&plan.writer, id, depth)
                    .map_err(|error| error.within(name))?;
                next += 1;
                continue;
            }
            self.copy_since(uncopied);
            match source {
                FieldSource::Default(bytes) => self.out.extend_from_slice(bytes),
                FieldSource::Written(position, step) => {
                    self.skip(&record.written[next..*position], depth)?;
                    self.run(*step, depth).map_err(|error| error.within(name))?;
                    next = position + 1;
                }
            }
            uncopied = self.input.rest;
        }
        self.copy_since(uncopied);
        self.skip(&record.written[next..], depth)
    }

    fn reordered_record(&mut self, record: &RecordStep, depth: usize) -> Result<()> {
        let mut spans = Vec::with_capacity(record.written.len());
        for id in &record.written {
            let start = self.input;
            self.input.skip(&self.plan.writer, *id, depth)?;
            spans.push((start, start.rest.len() - self.input.rest.len()));
        }
        let end = self.input;
        for (name, source) in &record.fields {
            match source {
                FieldSource::Default(bytes) => self.out.extend_from_slice(bytes),
                FieldSource::Written(position, step) if matches!(self.plan.steps[*step], Step::Copy(_)) => {
                    let (start, length) = spans[*position];
                    self.out.extend_from_slice(&start.rest[..length]);
                }
                FieldSource::Written(position, step) => {
                    self.input = spans[*position].0;
                    self.run(*step, depth).map_err(|error| error.within(name))?;
                }
            }
        }
        self.input = end;
        Ok(())
    }
}
