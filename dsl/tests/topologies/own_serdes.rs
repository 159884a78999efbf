//! A type that implements `DefaultSerde` needs no serde anywhere: in streams, tables, groupings, joins and stores.
use std::sync::Arc;

use millstream_dsl::{driver::TopologyTestDriver, prelude::*};

use crate::support::{FnProcessor, TestResult};

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct CustomerId(u32);
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Order {
    customer: CustomerId,
    cents: i64,
}
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Customer {
    name: String,
}
macro_rules! as_json {
    ($($type:ty),*) => {$(
        impl DefaultSerde for $type {
            fn default_serde() -> SharedSerde<Self> {
                Arc::new(json())
            }
        }
    )*};
}
as_json!(CustomerId, Order, Customer);

fn order(customer: u32, cents: i64) -> Order {
    Order {
        customer: CustomerId(customer),
        cents,
    }
}

#[test]
fn streams_groupings_and_joins_use_the_default_serde() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let orders = builder.stream::<String, Order>("orders");
    let customers = builder.table::<CustomerId, Customer>("customers");
    let by_customer = orders.select_key(|_, order| order.customer.clone());
    by_customer
        .join(&customers, |order, customer| {
            format!("{}: {}", customer.name, order.cents)
        })
        .to("lines");
    orders
        .group_by(|_, order| order.customer.clone())
        .reduce(|sum, order| order_sum(&sum, order))
        .to_stream()
        .to("sums");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    let ann = Customer { name: "Ann".into() };
    driver
        .input("customers", CustomerId::default_serde(), Customer::default_serde())?
        .pipe(CustomerId(1), ann)?;
    let input = driver.input("orders", StringSerde, Order::default_serde())?;
    input.pipe("x", order(1, 5))?;
    input.pipe("y", order(1, 7))?;
    let lines = driver.output("lines", CustomerId::default_serde(), StringSerde)?;
    assert_eq!(lines.read_values()?, ["Ann: 5", "Ann: 7"]);
    let sums = driver.output("sums", CustomerId::default_serde(), Order::default_serde())?;
    assert_eq!(sums.read_values()?, [order(1, 5), order(1, 12)]);
    Ok(())
}

fn order_sum(sum: &Order, order: &Order) -> Order {
    Order {
        cents: sum.cents + order.cents,
        ..order.clone()
    }
}

#[test]
fn windows_stores_and_nullable_values_use_the_default_serde() -> TestResult {
    fn previous_order(
        ctx: &ProcessorContext<'_, CustomerId, Option<Order>>,
        record: Record<'_, CustomerId, Option<Order>>,
    ) -> Result<(), BoxError> {
        let store = ctx.store::<KeyValueStore<CustomerId, Order>>("last")?;
        let before = store.get(record.key)?;
        if let Some(order) = record.value {
            store.put(record.key, order)?;
        }
        Ok(ctx.forward(record.with_value(&before))?)
    }
    let builder = StreamsBuilder::like_kafka_streams();
    let orders = builder.stream::<CustomerId, Option<Order>>("orders");
    let last = Processing::new().with_store(Store::<CustomerId, Order>::key_value("last"));
    orders.process_with(|| FnProcessor(previous_order), last).to("before");
    orders
        .group_by_key()
        .windowed_by(TimeWindows::of(seconds(10)))
        .count()
        .to_stream()
        .to("counts");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    let value = || Option::<Order>::default_serde();
    let input = driver.input("orders", CustomerId::default_serde(), value())?;
    input.pipe(CustomerId(1), order(1, 5))?;
    input.pipe(CustomerId(1), order(1, 6))?;
    let before = driver.output("before", CustomerId::default_serde(), value())?;
    assert_eq!(before.read_values()?, [None, Some(order(1, 5))]);
    assert_eq!(driver.produced_to("counts").len(), 2);
    Ok(())
}

#[test]
fn a_serde_can_be_registered_or_overridden_after_the_type_is_used() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let numbers = builder.stream::<String, i64>("in");
    numbers.map_values(|cents| order(1, *cents)).to("orders");
    numbers.map_values(|_| CustomerId(7)).to("customers");
    let rejected = builder.build().err().map(|e| e.to_string()).unwrap_or_default();
    assert!(rejected.contains("use_serde_of::<"), "{rejected}");
    builder.use_serde_of::<Order>();
    builder.default_serde::<CustomerId>(OneByte);
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    driver.input("in", StringSerde, I64Serde)?.pipe("a", 5)?;
    assert_eq!(
        driver
            .output("orders", StringSerde, Order::default_serde())?
            .read_values()?,
        [order(1, 5)]
    );
    assert_eq!(
        driver.output("customers", StringSerde, BytesSerde)?.read_values()?,
        [[7]]
    );
    Ok(())
}

struct OneByte;
impl Serde<CustomerId> for OneByte {
    fn serialize(&self, id: &CustomerId, out: &mut Vec<u8>) -> Result<(), millstream_dsl::serde::SerdeError> {
        out.push(id.0 as u8);
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<CustomerId, millstream_dsl::serde::SerdeError> {
        Ok(CustomerId(bytes.first().copied().unwrap_or_default().into()))
    }
}
