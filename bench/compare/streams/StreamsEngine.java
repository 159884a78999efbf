package compare;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.processor.internals.DefaultKafkaClientSupplier;
import org.apache.kafka.streams.state.RocksDBConfigSetter;
import org.rocksdb.BlockBasedTableConfig;
import org.rocksdb.Cache;
import org.rocksdb.CompressionType;
import org.rocksdb.LRUCache;
import org.rocksdb.Options;
import org.rocksdb.RocksDB;
import org.rocksdb.WriteBufferManager;

/** Configures and runs Kafka Streams. */
public final class StreamsEngine implements Engine {
    private static volatile Cache blockCache;
    private static volatile WriteBufferManager writeBuffers;
    private static boolean hasTransactionalStores;

    private final AtomicLong restored = new AtomicLong();
    private KafkaStreams streams;
    private volatile boolean isOpen;

    public static void main(String[] arguments) throws Exception {
        RocksDB.loadLibrary();
        hasTransactionalStores = List.of(arguments).contains("transactional");
        new StreamsEngine().serve();
    }

    @Override
    public void start(Job job) throws Exception {
        isOpen = false;
        blockCache = new LRUCache(job.stateBytes(), -1, false, 0.1);
        writeBuffers = new WriteBufferManager(job.stateBytes() / 2, blockCache);
        List<GatedConsumer> consumers = new CopyOnWriteArrayList<>();
        streams = new KafkaStreams(new Topologies(job).build(), config(job), new DefaultKafkaClientSupplier() {
            @Override
            public Consumer<byte[], byte[]> getConsumer(Map<String, Object> config) {
                if (job.hasDefaults()) return super.getConsumer(config);
                var consumer = new GatedConsumer(config, job, () -> isOpen);
                consumers.add(consumer);
                return consumer;
            }
        });
        restored.set(0);
        streams.setGlobalStateRestoreListener(new StateRestoreListener() {
            public void onRestoreStart(TopicPartition partition, String store, long start, long end) { }

            public void onBatchRestored(TopicPartition partition, String store, long end, long records) { }

            public void onRestoreEnd(TopicPartition partition, String store, long records) {
                restored.addAndGet(records);
            }
        });
        streams.start();
        while (streams.state() != KafkaStreams.State.RUNNING || !consumers.stream().allMatch(GatedConsumer::isIdle)) {
            if (!streams.state().isRunningOrRebalancing()) throw new IllegalStateException("state " + streams.state());
            Thread.sleep(10);
        }
    }

    @Override
    public long restoredRecords() {
        return restored.get();
    }

    @Override
    public void resume() {
        isOpen = true;
    }

    @Override
    public String finish() {
        isOpen = false;
        double dropped = streams.metrics().values().stream()
            .filter(metric -> metric.metricName().name().equals("dropped-records-total"))
            .mapToDouble(metric -> (Double) metric.metricValue()).sum();
        return dropped == 0 ? "" : (long) dropped + " dropped";
    }

    @Override
    public void stop() {
        // Otherwise the next start of this job would wait for the session timeout.
        var options = CloseOptions.timeout(Duration.ofSeconds(25))
            .withGroupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP);
        if (streams != null && !streams.close(options)) throw new IllegalStateException("close timed out");
        streams = null;
        writeBuffers.close();
        blockCache.close();
        // The next job must not pay for this one's garbage.
        System.gc();
    }

    private static Properties config(Job job) {
        Properties config = new Properties();
        config.put("application.id", job.id());
        config.put("bootstrap.servers", job.bootstrap());
        config.put("state.dir", job.stateDir());
        config.put("processing.guarantee", job.exactlyOnce() ? "exactly_once_v2" : "at_least_once");
        config.put("default.key.serde", Serdes.LongSerde.class);
        config.put("default.value.serde", Serdes.LongSerde.class);
        if (job.hasDefaults()) {
            // A static member gets its tasks back after a crash without waiting for the session timeout.
            config.put("group.instance.id", job.id());
            return config;
        }
        config.put("enable.transactional.statestores", hasTransactionalStores);
        config.put("commit.interval.ms", job.commitMs());
        config.put("num.stream.threads", job.threads());
        config.put("statestore.cache.max.bytes", job.cacheBytes());
        config.put("rocksdb.config.setter", SharedMemory.class);
        config.put("repartition.purge.interval.ms", Duration.ofDays(1).toMillis());
        config.put("producer.compression.type", job.compression());
        config.put("producer.batch.size", 256 << 10);
        // A punctuation or a series of blocking calls cannot be interrupted by a commit.
        config.put("producer.transaction.timeout.ms", 300_000);
        config.put("consumer.fetch.max.wait.ms", 50);
        config.put("consumer.heartbeat.interval.ms", 1000);
        config.put("receive.buffer.bytes", -1);
        config.put("send.buffer.bytes", -1);
        if (job.commitMs() < 100) {
            // By default, a commit can wait 100 ms for a poll, and as long again after CONCURRENT_TRANSACTIONS.
            config.put("poll.ms", Math.max(1, job.commitMs()));
            config.put("producer.retry.backoff.ms", 2);
        }
        return config;
    }

    /** Gives all stores one memory budget. The default Bloom filters stay. */
    public static final class SharedMemory implements RocksDBConfigSetter {
        @Override
        public void setConfig(String store, Options options, Map<String, Object> config) {
            var table = (BlockBasedTableConfig) options.tableFormatConfig();
            table.setBlockCache(blockCache);
            table.setCacheIndexAndFilterBlocks(true);
            table.setCacheIndexAndFilterBlocksWithHighPriority(true);
            table.setPinL0FilterAndIndexBlocksInCache(true);
            options.setTableFormatConfig(table);
            options.setWriteBufferManager(writeBuffers);
            options.setCompressionType(CompressionType.LZ4_COMPRESSION);
        }

        @Override
        public void close(String store, Options options) { }
    }
}
