package compare;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.InetSocketAddress;
import java.net.URI;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.Executors;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.LongSerializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StandbyUpdateListener;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.processor.TaskId;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.QueryableStoreTypes;

/** The service of `bench drill`. Its arguments are the brokers, a port and a state directory. */
public final class DrillService implements StateRestoreListener, StandbyUpdateListener {
    private static final int LOOKUP_TIMEOUT_MS = 2_000;

    private final KafkaStreams streams;
    private final int port;
    private volatile boolean hasRun;

    private DrillService(String bootstrap, int port, String stateDir) {
        var builder = new StreamsBuilder();
        var cards = builder.<Long, Long>table("cards", Materialized.as("cards"));
        builder.<Long, Long>stream("payments").selectKey((id, card) -> card)
            .join(cards, (card, amount) -> amount).groupByKey()
            .reduce(Long::sum, Materialized.<Long, Long, KeyValueStore<Bytes, byte[]>>as("totals").withCachingDisabled())
            .toStream().to("totals");
        this.port = port;
        streams = new KafkaStreams(builder.build(), new StreamsConfig(Map.of(
            "application.id", "drill",
            "bootstrap.servers", bootstrap,
            "state.dir", stateDir,
            "application.server", "127.0.0.1:" + port,
            "processing.guarantee", "exactly_once_v2",
            "num.standby.replicas", 1,
            "probing.rebalance.interval.ms", 60_000,
            "default.key.serde", Serdes.LongSerde.class,
            "default.value.serde", Serdes.LongSerde.class)));
    }

    public static void main(String[] arguments) throws IOException {
        new DrillService(arguments[0], Integer.parseInt(arguments[1]), arguments[2]).start();
        System.in.read();
        Runtime.getRuntime().halt(0);
    }

    private void start() throws IOException {
        streams.setGlobalStateRestoreListener(this);
        streams.setStandbyUpdateListener(this);
        streams.setStateListener((state, before) -> {
            hasRun |= state == KafkaStreams.State.RUNNING;
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        var close = CloseOptions.timeout(Duration.ofSeconds(30))
            .withGroupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(close)));
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/", exchange -> {
            String[] path = exchange.getRequestURI().getPath().split("/");
            boolean succeeds = switch (path[1]) {
                case "tables" -> lookUp(Long.parseLong(path[3]));
                case "local" -> read(Long.parseLong(path[2]));
                default -> hasRun;
            };
            exchange.sendResponseHeaders(succeeds ? 200 : 503, -1);
            exchange.close();
        });
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
        streams.start();
    }

    /** Asks the owner of the key, and retries while tasks move, as Millstream's HTTP service does. */
    private boolean lookUp(long card) {
        for (long end = System.currentTimeMillis() + LOOKUP_TIMEOUT_MS; System.currentTimeMillis() < end;) {
            try {
                int owner = streams.queryMetadataForKey("totals", card, new LongSerializer()).activeHost().port();
                if (owner == port ? read(card) : ask(owner, card)) {
                    return true;
                }
            } catch (IOException | RuntimeException moving) {
                // The next attempt looks the owner up again.
            }
            java.util.concurrent.locks.LockSupport.parkNanos(50_000_000);
        }
        return false;
    }

    private boolean read(long card) {
        try {
            var store = StoreQueryParameters.fromNameAndType("totals", QueryableStoreTypes.<Long, Long>keyValueStore());
            int partition = streams.queryMetadataForKey("totals", card, new LongSerializer()).partition();
            return streams.store(store.withPartition(partition)).get(card) != null;
        } catch (RuntimeException moving) {
            return false;
        }
    }

    private static boolean ask(int owner, long card) throws IOException {
        var connection = (HttpURLConnection) URI.create("http://127.0.0.1:" + owner + "/local/" + card).toURL().openConnection();
        connection.setReadTimeout(LOOKUP_TIMEOUT_MS);
        return connection.getResponseCode() == 200;
    }

    public void onBatchRestored(TopicPartition partition, String store, long end, long records) {
        System.out.println("restored " + records);
    }

    public void onBatchLoaded(TopicPartition partition, String store, TaskId task, long end, long records, long last) {
        System.out.println("copied " + records);
    }

    public void onRestoreStart(TopicPartition partition, String store, long start, long end) { }

    public void onRestoreEnd(TopicPartition partition, String store, long records) { }

    public void onUpdateStart(TopicPartition partition, String store, long start) { }

    public void onUpdateSuspended(TopicPartition partition, String store, long offset, long end, SuspendReason reason) { }
}
