package compare;

import static compare.Json.json;
import static compare.Json.serde;

import compare.Model.*;
import java.time.Duration;
import java.util.Set;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.*;

/** The workloads on Kafka Streams, operator for operator as in {@code bench/src/bin/compare/topologies}. */
final class Topologies {
    record Purchase(long id, long merchant, long cents, String currency, String terminal) { }

    record Merchant(String name, String country, long rate) { }

    private static final Serde<Long> LONG = Serdes.Long();
    private static final Duration GRACE = Duration.ofDays(1);
    private static final TimeWindows TEN_SECONDS = TimeWindows.ofSizeAndGrace(Duration.ofSeconds(10), GRACE);
    private static final SessionWindows SESSIONS = SessionWindows.ofInactivityGapAndGrace(Duration.ofSeconds(10), GRACE);
    private static final JoinWindows JOIN = JoinWindows.ofTimeDifferenceAndGrace(Duration.ofMinutes(1), GRACE);
    private static final Set<String> STATES = Set.of("or", "id", "ca");

    private final StreamsBuilder builder = new StreamsBuilder();
    private final Engine.Job job;

    Topologies(Engine.Job job) {
        this.job = job;
    }

    Topology build() {
        switch (job.topology()) {
            case "q1" -> write(Price.class, bids().mapValues(Price::inEuros));
            case "q3" -> write(Contact.class, stream(1, Auction.class)
                .filter((id, auction) -> auction.category == 10)
                .map((id, auction) -> KeyValue.pair(auction.seller, id))
                .join(stream(0, Person.class).filter((id, person) -> STATES.contains(person.state)),
                    (auction, person) -> Contact.of(auction, person), JOIN, StreamJoined.with(LONG, LONG, json(Person.class))));
            case "q5" -> write(HotItem.class, bids()
                .groupByKey().windowedBy(TEN_SECONDS.advanceBy(Duration.ofSeconds(2))).count().toStream()
                .map((key, bids) -> KeyValue.pair(key.window().start(), new HotItem(bids, key.key())))
                .groupByKey(grouped(HotItem.class)).reduce(HotItem::hotter).toStream());
            case "q7" -> write(Price.class, bids().mapValues(Price::of)
                .groupByKey(grouped(Price.class)).windowedBy(TEN_SECONDS).reduce(Price::higher).toStream()
                .groupBy((key, price) -> key.window().start(), grouped(Price.class)).reduce(Price::higher).toStream());
            case "q8" -> writeWindows(Seller.class, stream(0, Person.class).mapValues(person -> new Seller(person.name, 0))
                .merge(stream(1, Auction.class).map((id, auction) -> KeyValue.pair(auction.seller, new Seller(null, 1))))
                .groupByKey(grouped(Seller.class)).windowedBy(TEN_SECONDS).reduce(Seller::merge).toStream()
                .filter((key, seller) -> seller.newAndSelling()));
            case "q11" -> writeWindows(Long.class, bids().map((auction, bid) -> KeyValue.pair(bid.bidder, auction))
                .groupByKey().windowedBy(SESSIONS).count().toStream());
            case "q20" -> write(ExpandedBid.class, bids()
                .join(stream(1, Auction.class).filter((id, auction) -> auction.category == 10),
                    (bid, auction) -> new ExpandedBid(bid, auction), JOIN, StreamJoined.with(LONG, json(Bid.class), json(Auction.class))));
            case "filter" -> write(Price.class, bids().filter((auction, bid) -> bid.price >= 100_000).mapValues(Price::of));
            case "windows" -> windows(TEN_SECONDS);
            case "minute-windows" -> windows(TimeWindows.ofSizeAndGrace(Duration.ofMinutes(1), GRACE));
            case "table" -> write(Contact.class, stream(1, Bid.class)
                .join(table(0, Person.class), (bid, person) -> Contact.of(bid.auction, person)));
            case "foreign-key" -> write(Contact.class, table(1, Auction.class)
                .join(table(0, Person.class), auction -> auction.seller, (auction, person) -> Contact.of(auction.id, person))
                .toStream());
            case "sessions" -> writeWindows(Visit.class, bids().groupByKey().windowedBy(SESSIONS)
                .aggregate(Visit::new, (bidder, bid, visit) -> visit.add(bid), (bidder, a, b) -> a.merge(b),
                    Materialized.with(LONG, json(Visit.class)))
                .toStream());
            case "async" -> write(Long.class, stream(0, Payment.class).mapValues(Workarounds::score));
            case "rolling" -> {
                builder.addStateStore(Workarounds.Rolling.store());
                write(Features.class, stream(0, Payment.class).process(Workarounds.Rolling::new, "history"));
            }
            case "timers" -> {
                builder.addStateStore(Workarounds.Deadlines.store());
                write(Long.class, stream(0, Long.class).merge(stream(1, Long.class)).process(Workarounds.Deadlines::new, "deadlines"));
            }
            case "ttl" -> {
                KStream<Long, Long> counts = stream(0, Long.class).groupByKey().count(Materialized.as("counts")).toStream();
                counts.process(Workarounds.Expiry::new, "counts");
                write(Long.class, counts);
            }
            case "neighbours" -> write(long[][].class, Neighbours.of(builder, stream(0, Long.class)));
            case "direct" -> sums(0);
            case "one" -> sums(1);
            case "two" -> sums(2);
            case "payments" -> writeWindows(Long.class, stream(0, Purchase.class)
                .map((card, purchase) -> KeyValue.pair(purchase.merchant(), purchase.cents()))
                .join(table(1, Merchant.class), (cents, merchant) -> cents * merchant.rate(), Joined.with(LONG, LONG, json(Merchant.class)))
                .groupByKey(grouped(Long.class)).windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofMinutes(1), Duration.ofMinutes(1)))
                .reduce(Long::sum).toStream());
            case "shuffle" -> Shuffle.define(builder, job.inputs().get(0), job.output());
            default -> throw new IllegalArgumentException("unknown topology " + job.topology());
        }
        return builder.build();
    }

    private void windows(TimeWindows windows) {
        writeWindows(Statistics.class, bids().groupBy((auction, bid) -> bid.bidder, grouped(Bid.class)).windowedBy(windows)
            .aggregate(Statistics::new, (bidder, bid, sum) -> sum.add(bid), Materialized.with(LONG, json(Statistics.class)))
            .toStream());
    }

    /** Without a record cache, each result has the correlation header of its request. Retries are not recognized. */
    private void sums(int repartitions) {
        KStream<Long, Long> sums = stream(0, Long.class).groupByKey().reduce(Long::sum).toStream();
        for (int i = 0; i < repartitions; i++) {
            sums = sums.selectKey((key, value) -> key + 1).groupByKey().reduce(Long::sum).toStream();
        }
        write(Long.class, sums);
    }

    private static <V> Grouped<Long, V> grouped(Class<V> type) {
        return Grouped.with(LONG, serde(type));
    }

    private KStream<Long, Bid> bids() {
        return stream(0, Bid.class);
    }

    private <V> KStream<Long, V> stream(int input, Class<V> type) {
        return builder.stream(job.inputs().get(input), Consumed.with(LONG, serde(type)));
    }

    private <V> KTable<Long, V> table(int input, Class<V> type) {
        return builder.table(job.inputs().get(input), Consumed.with(LONG, serde(type)));
    }

    private <V> void write(Class<V> type, KStream<Long, V> results) {
        results.to(job.output(), Produced.with(LONG, serde(type)));
    }

    private <V> void writeWindows(Class<V> type, KStream<Windowed<Long>, V> results) {
        results.selectKey((key, value) -> key.key() + "@" + key.window().start() + "-" + key.window().end())
            .to(job.output(), Produced.with(Serdes.String(), serde(type)));
    }
}
