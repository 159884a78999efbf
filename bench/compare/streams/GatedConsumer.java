package compare;

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Withholds input until the measurement begins. {@code KafkaStreams.pause} would also delay the start of tasks.
 *
 * <p>The first {@code leadIn} records of each partition pass, because window stores open RocksDB on their first write.
 */
final class GatedConsumer extends KafkaConsumer<byte[], byte[]> {
    private static final Duration POLL = Duration.ofMillis(10);
    private static final int IDLE_POLLS = 30;

    private final Engine.Job job;
    private final BooleanSupplier isOpen;
    private final Set<TopicPartition> held = new HashSet<>();
    private volatile int emptyPolls;

    GatedConsumer(Map<String, Object> config, Engine.Job job, BooleanSupplier isOpen) {
        super(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        this.job = job;
        this.isOpen = isOpen;
    }

    /** Whether the lead-in has had time to be committed and to pass through the repartition topics. */
    boolean isIdle() {
        return emptyPolls >= (job.leadIn() == 0 && job.threads() == 1 ? 1 : IDLE_POLLS);
    }

    @Override
    public ConsumerRecords<byte[], byte[]> poll(Duration timeout) {
        if (isOpen.getAsBoolean()) return super.poll(timeout);
        Set<TopicPartition> pausedHere = new HashSet<>(held);
        pausedHere.retainAll(assignment());
        pausedHere.removeAll(paused());
        pause(pausedHere);
        ConsumerRecords<byte[], byte[]> records = super.poll(timeout.isZero() ? timeout : POLL);
        pausedHere.retainAll(assignment());
        resume(pausedHere);
        emptyPolls = records.isEmpty() && !timeout.isZero() && !assignment().isEmpty() ? emptyPolls + 1 : 0;
        return leadIn(records);
    }

    private ConsumerRecords<byte[], byte[]> leadIn(ConsumerRecords<byte[], byte[]> records) {
        Map<TopicPartition, List<ConsumerRecord<byte[], byte[]>>> passed = new HashMap<>();
        Map<TopicPartition, OffsetAndMetadata> next = new HashMap<>(records.nextOffsets());
        for (TopicPartition partition : records.partitions()) {
            var all = records.records(partition);
            // The input of a second stage has no lead-in.
            long limit = !job.inputs().contains(partition.topic()) ? Long.MAX_VALUE
                : partition.topic().startsWith(job.id()) ? 0 : job.leadIn();
            var head = all.stream().takeWhile(record -> record.offset() < limit).toList();
            if (head.size() < all.size()) {
                var position = new OffsetAndMetadata(all.get(head.size()).offset());
                seek(partition, position);
                next.put(partition, position);
                held.add(partition);
            }
            if (!head.isEmpty()) passed.put(partition, head);
        }
        return new ConsumerRecords<>(passed, next);
    }
}
