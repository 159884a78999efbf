//! Features as named columns, for rows that go to a topic or a file.
use std::{
    any::{Any, TypeId},
    borrow::Cow,
    fmt,
};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor},
    ser::Error as _,
};
use serde_json::Value as Json;

use super::{
    features::{Features, Value},
    layout::Plan,
    names::Names,
    partial::Kind,
    query::Assembler,
};
use crate::{
    serde::{Serde, framing::value_json},
    topology::Topology,
};

/// The value of one column.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Cell {
    Null,
    Int(i64),
    Float(f64),
    Other(Box<Json>),
    /// The value's serde failed. The error is reported when the row is serialized.
    Unwritable,
}

impl Cell {
    /// Returns a value of the column type for `T`, or null if `T` is not a known primitive type.
    pub(super) fn sample<T: 'static>() -> Self {
        fn is<T: 'static, U: 'static>() -> bool {
            let (plain, optional) = (TypeId::of::<U>(), TypeId::of::<Option<U>>());
            [plain, optional].contains(&TypeId::of::<T>())
        }
        match () {
            () if is::<T, i64>() || is::<T, i32>() || is::<T, u32>() => Self::Int(0),
            () if is::<T, f64>() || is::<T, f32>() => Self::Float(0.0),
            () if is::<T, String>() => Self::Other(Box::new("".into())),
            () if is::<T, bool>() => Self::Other(Box::new(false.into())),
            () => Self::Null,
        }
    }

    #[inline]
    fn of(value: &Value, kind: &Kind, element: usize) -> Self {
        match (value, kind) {
            (Value::Int(Some(n)), _) => Self::Int(*n),
            (Value::Float(Some(x)), _) => Self::Float(*x),
            (Value::Folded(folded), Kind::Fold(fold)) => Self::parse(fold.json(folded)),
            (Value::Folded(folded), Kind::Last(list)) => (list.element)(folded, element),
            _ => Self::Null,
        }
    }

    pub(super) fn of_element<T: 'static>(serde: &dyn Serde<T>, value: &T) -> Self {
        let any: &dyn Any = value;
        match (any.downcast_ref(), any.downcast_ref()) {
            (Some(n), _) => Self::Int(*n),
            (_, Some(x)) => Self::Float(*x),
            _ => Self::parse(value_json(serde, value)),
        }
    }

    fn parse(json: Option<String>) -> Self {
        let cell = json.and_then(|json| serde_json::from_str(&json).ok());
        cell.unwrap_or(Self::Unwritable)
    }

    fn number(&self) -> Option<f64> {
        match self {
            Self::Int(n) => Some(*n as f64),
            Self::Float(x) => Some(*x),
            _ => None,
        }
    }
}

/// The columns of a definition.
#[derive(Default)]
pub(super) struct Columns {
    names: Names,
    all: Vec<Column>,
}

struct Column {
    /// Indexes into `Plan::inputs`, into `Features::values` and, for a `last` feature, into its list of values.
    input: usize,
    feature: usize,
    element: usize,
}

/// Formats a duration in its largest whole unit, such as `7d`. One day minus 1 ms is `lt1d` ("less than one day").
fn horizon_suffix(ms: i64) -> String {
    const UNITS: [(i64, &str); 4] = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let whole = |ms: i64| {
        let (size, unit) = UNITS.iter().find(|(size, _)| ms > 0 && ms % size == 0)?;
        Some(format!("{}{unit}", ms / size))
    };
    let open = || Some(format!("lt{}", whole(ms.checked_add(1)?)?));
    whole(ms).or_else(open).unwrap_or_else(|| format!("{ms}ms"))
}

impl Plan {
    pub(super) fn name_columns(&self) -> Columns {
        let inputs = self.inputs.iter().enumerate();
        let features = inputs.flat_map(|(index, input)| input.horizons.iter().map(move |ms| (index, *ms)));
        let mut columns = Columns::default();
        for (feature, (input, ms)) in features.enumerate() {
            let name = format!("{}_{}_{}", self.name, self.inputs[input].name, horizon_suffix(ms));
            let names = match &self.inputs[input].kind {
                Kind::Last(list) => (1..=list.length).map(|n| format!("{name}_{n}")).collect(),
                _ => vec![name],
            };
            // If the user has listed a horizon twice, create its columns only once.
            let first = names.first().map(String::as_str);
            if columns.names.iter().any(|name| Some(name) == first) {
                continue;
            }
            for (element, name) in names.iter().enumerate() {
                columns.names.push(name);
                columns.all.push(Column {
                    input,
                    feature,
                    element,
                });
            }
        }
        columns
    }
}

/// An owned copy of [`Features`], as named columns in the order of their definition.
///
/// It serializes as a map, so `#[serde(flatten)]` makes the columns part of a row. A name consists of the operator, the
/// feature and the horizon, such as `card_spent_7d`. Integers and floats keep their types. The format must be
/// self-describing, as JSON and MessagePack are.
///
/// A flattened `FeatureColumns` deserializes all columns that no earlier field has read. A row should therefore have
/// only one such field, as its last. Add the features of further operators with [`and`](Self::and).
///
/// A name has the horizon in its largest whole unit. With an open start, seven days are `lt7d`. A delay is not part of
/// the name. `last` has one column per value, from `card_shop_7d_1` on. `None` is null.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Row {
///     cents: i64,
///     #[serde(flatten)]
///     features: FeatureColumns,
/// }
/// # use millstream_dsl::json_serde;
/// json_serde!(Row);
///
/// let builder = StreamsBuilder::exact();
/// let mut features = Rolling::<i64>::named("card");
/// features.mean("spent", [days(7)], |cents| *cents);
/// let cards = builder.stream::<String, i64>("payments").group_by_key();
/// cards.rolling(features, |cents, r| Row { cents: *cents, features: r.columns() }).to("rows");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// driver.pipe("payments", "ann".to_owned(), 5i64)?;
/// let rows = driver.output("rows", StringSerde, StringSerde)?.read_values()?;
/// assert_eq!(rows, [r#"{"cents":5,"card_spent_7d":5.0}"#]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Default, PartialEq)]
pub struct FeatureColumns {
    /// One name for each cell.
    names: Cow<'static, Names>,
    cells: Vec<Cell>,
}

crate::json_serde!(FeatureColumns);

/// Keeps the capacity, because [`and`](FeatureColumns::and) often follows.
impl Clone for FeatureColumns {
    fn clone(&self) -> Self {
        let (names, mut cells) = (self.names.clone(), Vec::with_capacity(self.cells.capacity()));
        cells.extend_from_slice(&self.cells);
        Self { names, cells }
    }
}

impl FeatureColumns {
    /// Appends the features of another operator.
    #[must_use]
    pub fn and(mut self, features: &Features) -> Self {
        let Columns { names, all } = &features.plan.columns;
        self.names = self.names.and(names);
        self.cells.extend(all.iter().map(|column| features.cell(column)));
        self
    }

    /// Replaces each null, such as the mean of no values, with a number.
    #[must_use]
    pub fn fill_nulls(mut self, number: f64) -> Self {
        let nulls = self.cells.iter_mut().filter(|cell| matches!(cell, Cell::Null));
        nulls.for_each(|cell| *cell = Cell::Float(number));
        self
    }

    /// Returns the number in a column, or `None` if the column is missing, null or not a number.
    pub fn get(&self, name: &str) -> Option<f64> {
        self.iter().find(|(known, _)| *known == name)?.1
    }

    /// Returns the name and the number of each column, for use as model input. A null or non-numeric value is `None`.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Option<f64>)> {
        self.entries().map(|(name, cell)| (name, cell.number()))
    }

    #[inline]
    fn entries(&self) -> impl ExactSizeIterator<Item = (&str, &Cell)> {
        self.names.iter().zip(&self.cells)
    }
}

impl Features {
    /// Returns an owned copy with a named column for each feature, which can be serialized and deserialized.
    pub fn columns(&self) -> FeatureColumns {
        FeatureColumns::default().and(self)
    }

    #[inline]
    fn cell(&self, column: &Column) -> Cell {
        let (value, kind) = (&self.values[column.feature].0, &self.plan.inputs[column.input].kind);
        Cell::of(value, kind, column.element)
    }
}

impl Topology {
    /// Returns a sample row with the columns of all rolling features, each with a value of its type: `0`, `0.0`, `""`
    /// or `false`, or null for a custom type. A file writer uses it to find the type of a column whose values are all
    /// null.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let (builder, mut features) = (StreamsBuilder::exact(), Rolling::<i64>::named("card"));
    /// features.min("cents", [days(1)], |cents| *cents);
    /// builder.stream::<String, i64>("in").group_by_key().rolling(features, |_, r| r.columns()).to("out");
    /// assert_eq!(builder.build()?.feature_columns().get("card_cents_1d"), Some(0.0));
    /// # Ok::<(), BuildError>(())
    /// ```
    pub fn feature_columns(&self) -> FeatureColumns {
        let mut sample = FeatureColumns::default();
        for assembler in self
            .all_stores()
            .filter_map(|store| self.plan().assembler(&store.spec.name))
        {
            if let Some(Assembler { serde, .. }) = (&*assembler as &dyn Any).downcast_ref() {
                let plan = &serde.plan;
                sample.names = sample.names.and(&plan.columns.names);
                let cells = plan.columns.all.iter().map(|column| &plan.inputs[column.input].sample);
                sample.cells.extend(cells.cloned());
            }
        }
        sample
    }
}

impl fmt::Debug for FeatureColumns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.entries()).finish()
    }
}

/// The same map as that of [`columns`](Features::columns).
impl Serialize for Features {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Columns { names, all } = &self.plan.columns;
        to.collect_map(names.iter().zip(all.iter().map(|column| self.cell(column))))
    }
}

impl Serialize for FeatureColumns {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.entries())
    }
}

impl Serialize for Cell {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => to.serialize_none(),
            Self::Int(n) => to.serialize_i64(*n),
            Self::Float(x) => to.serialize_f64(*x),
            Self::Other(json) => json.serialize(to),
            Self::Unwritable => Err(S::Error::custom(
                "the serde of a rolling feature cannot write its value",
            )),
        }
    }
}

impl<'de> Deserialize<'de> for FeatureColumns {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(ColumnsVisitor)
    }
}

struct ColumnsVisitor;

impl<'de> Visitor<'de> for ColumnsVisitor {
    type Value = FeatureColumns;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of feature columns")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<FeatureColumns, A::Error> {
        // Neither JSON nor a flattened map gives a size hint.
        let (mut names, mut cells) = (Names::buffer(), Vec::with_capacity(16));
        while map.next_key_seed(AppendName(&mut names))?.is_some() {
            cells.push(map.next_value()?);
        }
        let names = names.share();
        Ok(FeatureColumns { names, cells })
    }
}

struct AppendName<'a>(&'a mut Names);

impl<'de> DeserializeSeed<'de> for AppendName<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_str(self)
    }
}

impl Visitor<'_> for AppendName<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a column")
    }

    fn visit_str<E>(self, name: &str) -> Result<(), E> {
        self.0.push(name);
        Ok(())
    }
}

impl<'de> Deserialize<'de> for Cell {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(CellVisitor)
    }
}

struct CellVisitor;

fn json_cell(json: impl Into<Json>) -> Cell {
    Cell::Other(Box::new(json.into()))
}

impl<'de> Visitor<'de> for CellVisitor {
    type Value = Cell;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the value of a feature")
    }
    fn visit_unit<E>(self) -> Result<Cell, E> {
        Ok(Cell::Null)
    }
    fn visit_none<E>(self) -> Result<Cell, E> {
        Ok(Cell::Null)
    }
    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Cell, D::Error> {
        Cell::deserialize(from)
    }
    fn visit_i64<E>(self, n: i64) -> Result<Cell, E> {
        Ok(Cell::Int(n))
    }
    fn visit_u64<E>(self, n: u64) -> Result<Cell, E> {
        Ok(i64::try_from(n).map_or_else(|_| json_cell(n), Cell::Int))
    }
    fn visit_f64<E>(self, x: f64) -> Result<Cell, E> {
        Ok(Cell::Float(x))
    }
    fn visit_bool<E>(self, value: bool) -> Result<Cell, E> {
        Ok(json_cell(value))
    }
    fn visit_str<E>(self, text: &str) -> Result<Cell, E> {
        Ok(json_cell(text))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Cell, A::Error> {
        Json::deserialize(de::value::SeqAccessDeserializer::new(items)).map(json_cell)
    }
    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Cell, A::Error> {
        Json::deserialize(de::value::MapAccessDeserializer::new(entries)).map(json_cell)
    }
}
