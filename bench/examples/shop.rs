//! An application of 30 operators and eight JSON types. `cargo xtask bench build` measures how long it takes to compile.
//! It is also built against released commits, so it must keep to the API of 8dcc7d3c.
use millstream::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    customer: String,
    product: String,
    pieces: i64,
    at_ms: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Payment {
    card: String,
    cents: i64,
    is_declined: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct Customer {
    name: String,
    region: String,
    tags: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Product {
    title: String,
    cents: i64,
    supplier: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Sale {
    customer: String,
    title: String,
    cents: i64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Totals {
    sales: u64,
    cents: i64,
    highest: i64,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Declines {
    count: u32,
    cents: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Alert {
    reason: String,
    score: f64,
}

millstream::json_serde!(Order, Payment, Customer, Product, Sale, Totals, Declines, Alert);

fn alert(reason: &str, score: i64) -> Alert {
    Alert {
        reason: reason.to_owned(),
        score: score as f64,
    }
}

fn add(_: &String, sale: &Sale, totals: Totals) -> Totals {
    Totals {
        sales: totals.sales + 1,
        cents: totals.cents + sale.cents,
        highest: totals.highest.max(sale.cents),
    }
}

fn sales(builder: &StreamsBuilder, orders: &KStream<String, Order>) {
    let products = builder.table::<String, Product>("products");
    let customers = builder.table::<String, Customer>("customers");
    let sales = orders
        .filter(|_, order| order.pieces > 0)
        .select_key(|_, order| order.product.clone())
        .join(&products, |order, product| Sale {
            customer: order.customer.clone(),
            title: product.title.clone(),
            cents: order.pieces * product.cents,
        });
    sales
        .group_by_key()
        .windowed_by(TimeWindows::of(minutes(5)).grace(seconds(10)))
        .aggregate(Totals::default, add)
        .to_stream()
        .map(|window, totals| (window.key.clone(), totals.clone()))
        .to("sales-by-product");
    sales
        .group_by(|_, sale| sale.customer.clone())
        .aggregate(Totals::default, add)
        .join(&customers, |totals, customer| alert(&customer.name, totals.cents))
        .filter(|_, alert| alert.score > 100_000.0)
        .to_stream()
        .to("large-customers");
    customers
        .group_by(|_, customer| (customer.region.clone(), 1_i64))
        .count()
        .to_stream()
        .to("customers-by-region");
}

fn alerts(builder: &StreamsBuilder, orders: &KStream<String, Order>) {
    let payments = builder.stream::<String, Payment>("payments");
    let windows = JoinWindows::of(minutes(10)).grace(seconds(10));
    orders
        .join_stream(&payments, |order, payment| payment.cents / order.pieces.max(1), windows)
        .map_values(|cents| alert("price", *cents))
        .to("prices");
    payments
        .select_key(|_, payment| payment.card.clone())
        .process_keyed("declines", |declines: &mut Declines, event, out| match event {
            KeyedEvent::Record(payment) if payment.is_declined => {
                declines.count += 1;
                declines.cents += payment.cents;
                out.timer_in("report", minutes(15));
            }
            KeyedEvent::Record(_) => *declines = Declines::default(),
            KeyedEvent::Timer(_) => out.emit(alert("declined", std::mem::take(declines).cents)),
        })
        .to("alerts");
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let builder = StreamsBuilder::exact();
    let orders = builder.stream(
        Consumed::<String, Order>::topic("orders")
            .event_time(|order| order.at_ms)
            .sort_within(seconds(0)),
    );
    sales(&builder, &orders);
    alerts(&builder, &orders);

    let cluster = MemoryCluster::new();
    cluster.create_topics(&["orders", "payments", "customers", "products"], 3)?;
    cluster.create_topics(&["sales-by-product", "large-customers", "customers-by-region"], 3)?;
    cluster.create_topics(&["prices", "alerts"], 3)?;
    let app = KafkaStreams::builder("shop")
        .start_on(cluster, builder.build()?)
        .await?;
    app.until_caught_up(seconds(30)).await?;
    Ok(app.close(CloseOptions::default()).await?)
}
