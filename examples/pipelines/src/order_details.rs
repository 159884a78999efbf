//! Keeps the table `order_details` equal to the join of `orders` and `customers`. See `postgres/tables.sql`.
use millstream::{
    dsl::serde::{SerdeContext, SerdeError},
    prelude::*,
};
use millstream_schemas::{ConnectJson, DebeziumTable, connect_json};
use serde::{Deserialize, Serialize};

/// A row of `orders`. Decimals, dates and times are strings, because a string can represent every PostgreSQL value.
#[derive(Clone, Serialize, Deserialize)]
struct Order {
    customer_id: Option<i64>,
    paid: Option<bool>,
    priority: Option<i16>,
    quantity: Option<i32>,
    reference: Option<i64>,
    discount: Option<f32>,
    weight: Option<f64>,
    distance: Option<f64>,
    total: Option<String>,
    rate: Option<String>,
    fee: Option<String>,
    currency: Option<String>,
    title: Option<String>,
    note: Option<String>,
    signature: Option<Vec<u8>>,
    status: Option<String>,
    token: Option<String>,
    request: Option<String>,
    attributes: Option<String>,
    invoice: Option<String>,
    client: Option<String>,
    ordered_on: Option<String>,
    due_on: Option<String>,
    opens: Option<String>,
    closes: Option<String>,
    pickup: Option<String>,
    created: Option<String>,
    expires: Option<String>,
    shipped: Option<String>,
    warranty: Option<String>,
    sizes: Option<String>,
    items: Option<Vec<Option<i32>>>,
    tags: Option<Vec<Option<String>>>,
    prices: Option<Vec<Option<String>>>,
    reminders: Option<Vec<Option<String>>>,
    /// `customer_name` and `customer_terms` are not columns of `orders`. The join copies them from the customer.
    customer_name: Option<String>,
    customer_terms: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Customer {
    name: String,
    terms: Option<String>,
}

/// The key of an output record. The JDBC sink connector requires a struct, not a plain number.
#[derive(Serialize, Deserialize)]
struct OrderKey {
    id: i64,
}

/// Writes an ID as an [`OrderKey`]. Unlike `select_key`, it needs no repartition to keep the updates of a row in order.
struct OrderKeySerde(ConnectJson<OrderKey>);

impl Serde<i64> for OrderKeySerde {
    fn serialize(&self, id: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.0.serialize(&OrderKey { id: *id }, out)
    }

    fn serialize_at(&self, id: &i64, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.0.serialize_at(&OrderKey { id: *id }, context, out)
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
        Ok(self.0.deserialize(bytes)?.id)
    }
}

/// The type for values that the JDBC sink cannot write as Kafka Connect types, such as NaN and arrays of decimals.
const LITERAL: &str = "postgres.literal";
const DATETIME: &str = "postgres.datetime";

/// The Kafka Connect schema type of each column whose type cannot be derived from its Rust type.
const COLUMN_TYPES: &[(&str, &str)] = &[
    ("discount", LITERAL),
    ("weight", LITERAL),
    ("total", "org.apache.kafka.connect.data.Decimal(30,2)"),
    ("rate", "io.debezium.data.VariableScaleDecimal"),
    ("fee", "org.apache.kafka.connect.data.Decimal(19,2)"),
    ("signature", "bytes"),
    ("token", "io.debezium.data.Uuid"),
    ("request", "io.debezium.data.Json"),
    ("attributes", "io.debezium.data.Json"),
    ("invoice", "io.debezium.data.Xml"),
    ("ordered_on", "io.debezium.time.Date"),
    ("due_on", DATETIME),
    ("opens", "io.debezium.time.MicroTime"),
    ("closes", DATETIME),
    ("pickup", "io.debezium.time.ZonedTime"),
    ("created", "io.debezium.time.MicroTimestamp"),
    ("expires", DATETIME),
    ("shipped", "io.debezium.time.ZonedTimestamp"),
    ("prices", LITERAL),
    ("reminders", DATETIME),
];

pub(crate) fn topology(builder: &StreamsBuilder) -> Result<Topology, BoxError> {
    // Debezium writes the changes of a row in commit order, so the latest row needs no sorting.
    let orders: KTable<i64, Order> = DebeziumTable::named("orders", "pg.public.orders", I64Serde)
        .consumed(|source| source.sort_within(seconds(0)))
        .keep_unchanged_columns()
        .build(builder);
    let customers: KTable<i64, Customer> = DebeziumTable::named("customers", "pg.public.customers", I64Serde)
        .consumed(|source| source.sort_within(seconds(0)))
        .keep_unchanged_columns()
        .build(builder);
    let keys = OrderKeySerde(connect_json::<OrderKey>().with_schema(&[])?);
    // `OptionSerde` writes a tombstone for a deleted row.
    let rows = OptionSerde::new(connect_json::<Order>().with_schema(COLUMN_TYPES)?);
    orders
        .join_on(&customers, |order| order.customer_id, with_customer)
        .to_stream()
        .to(Produced::topic("order_details").with(keys, rows));
    Ok(builder.build()?)
}

fn with_customer(order: &Order, customer: &Customer) -> Order {
    Order {
        customer_name: Some(customer.name.clone()),
        customer_terms: customer.terms.clone(),
        ..order.clone()
    }
}
