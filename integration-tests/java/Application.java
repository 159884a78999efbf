import java.time.Duration;
import java.util.Properties;
import java.util.stream.IntStream;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.EmitStrategy;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.SessionWindows;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.kstream.Windowed;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.WindowStore;

/**
 * An instance on Kafka Streams. Arguments: "counts" or "shop" in a classic group or "joins" or "finals" in a streams group, bootstrap servers,
 * application id, state directory. Prints how many tasks it runs.
 */
public class Application {
    static final StreamsBuilder builder = new StreamsBuilder();
    static final Consumed<String, String> text = Consumed.with(Serdes.String(), Serdes.String());
    static final Properties settings = new Properties();

    /** What counting-app does. */
    static void counts() {
        settings.put("consumer.session.timeout.ms", 6000);
        settings.put("consumer.heartbeat.interval.ms", 500);
        builder.stream("in", text)
            .groupByKey(Grouped.with(Serdes.String(), Serdes.String()))
            .count(Materialized.<String, Long, KeyValueStore<Bytes, byte[]>>as("counts")
                .withKeySerde(Serdes.String())
                .withValueSerde(Serdes.Long()))
            .toStream()
            .to("out", Produced.with(Serdes.String(), Serdes.Long()));
    }

    /** Three joins in one sub-topology. */
    static void joins() {
        settings.put("group.protocol", "streams");
        settings.put("default.key.serde", Serdes.String().getClass());
        settings.put("default.value.serde", Serdes.String().getClass());
        KTable<String, String> prices = table("prices");
        KTable<String, String> names = table("names");
        KStream<String, String> priced = prices.join(names, (left, right) -> left + "|" + right).toStream()
            .mapValues(value -> value == null ? "" : value);
        KStream<String, String> orders = builder.stream("orders", text);
        KStream<String, String> addressed = orders.join(table("addresses"), (left, right) -> left + "|" + right);
        KStream<String, String> clicks = builder.stream("clicks", text);
        KStream<String, String> views = builder.stream("views", text);
        KStream<String, String> pairs = clicks.join(views, (left, right) -> left + "|" + right,
            JoinWindows.ofTimeDifferenceAndGrace(Duration.ofSeconds(5), Duration.ofSeconds(5)),
            StreamJoined.with(Serdes.String(), Serdes.String(), Serdes.String()));
        priced.merge(addressed).merge(pairs).to("joined", Produced.with(Serdes.String(), Serdes.String()));
    }

    /** Final results of windows and sessions, and a stream join. */
    static void finals() {
        settings.put("group.protocol", "streams");
        settings.put("default.key.serde", Serdes.String().getClass());
        settings.put("default.value.serde", Serdes.String().getClass());
        settings.put("__emit.interval.ms.kstreams.windowed.aggregation__", 0L);
        KStream<String, String> sales = builder.stream(IntStream.range(0, 12).mapToObj(n -> "sales-" + n).toList(), text);
        TimeWindows minutes = TimeWindows.ofSizeWithNoGrace(Duration.ofMinutes(1));
        publish("closed", sales.groupByKey().windowedBy(minutes).emitStrategy(EmitStrategy.onWindowClose())
            .count(Materialized.<String, Long, WindowStore<Bytes, byte[]>>as("closed").withRetention(Duration.ofHours(1))));
        publish("held", sales.groupByKey().windowedBy(minutes).count(Materialized.as("counts"))
            .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()).withName("held")));
        publish("session", sales.groupByKey().windowedBy(SessionWindows.ofInactivityGapWithNoGrace(Duration.ofSeconds(10)))
            .emitStrategy(EmitStrategy.onWindowClose()).count(Materialized.as("sessions")));
        sales.join(builder.stream("refunds", text), (sale, refund) -> "refund 1", JoinWindows.ofTimeDifferenceWithNoGrace(Duration.ofMinutes(10)))
            .to("finals");
    }

    /** Unnamed operators: a re-key, a table join, a total, a stream join and suppress. */
    static void shop() {
        settings.put("consumer.session.timeout.ms", 6000);
        settings.put("consumer.heartbeat.interval.ms", 500);
        settings.put("default.key.serde", Serdes.String().getClass());
        settings.put("default.value.serde", Serdes.String().getClass());
        KStream<String, String> orders = builder.stream("orders");
        KTable<String, String> customers = builder.table("customers");
        orders.selectKey((id, customer) -> customer).join(customers, (order, region) -> region)
            .groupBy((customer, region) -> region).count().toStream().mapValues(count -> "" + count).to("totals");
        orders.join(builder.<String, String>stream("payments"), (order, payment) -> order,
            JoinWindows.ofTimeDifferenceAndGrace(Duration.ofMinutes(1), Duration.ofMinutes(1))).to("paid");
        builder.stream("clicks", text).groupByKey().windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofSeconds(2))).count()
            .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded())).toStream()
            .map((window, count) -> KeyValue.pair(window.key() + "@" + window.window().start(), "" + count)).to("windows");
    }

    static void publish(String name, KTable<Windowed<String>, Long> counts) {
        counts.toStream().map((window, count) -> KeyValue.pair(window.key(), name + " " + count)).to("finals");
    }

    static KTable<String, String> table(String name) {
        return builder.table(name, text, Materialized.<String, String, KeyValueStore<Bytes, byte[]>>as(name + "-rows"));
    }

    public static void main(String[] args) throws InterruptedException {
        settings.put("bootstrap.servers", args[1]);
        settings.put("application.id", args[2]);
        settings.put("state.dir", args[3]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("commit.interval.ms", 100);
        settings.put("statestore.cache.max.bytes", 0);
        switch (args[0]) {
            case "counts" -> counts();
            case "shop" -> shop();
            case "finals" -> finals();
            default -> joins();
        }
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(Duration.ofSeconds(10))));
        streams.start();
        while (true) {
            int tasks = streams.metadataForLocalThreads().stream().mapToInt(thread -> thread.activeTasks().size()).sum();
            System.out.println(tasks);
            Thread.sleep(200);
        }
    }
}
