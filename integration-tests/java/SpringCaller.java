import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.requestreply.ReplyingKafkaTemplate;
import org.springframework.kafka.support.TopicPartitionOffset;

/** Sends requests with Spring's ReplyingKafkaTemplate and prints their replies. Arguments: bootstrap, topic prefix. */
public class SpringCaller {
    static String bootstrap, prefix;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        prefix = arguments[1];
        var shared = template(new ContainerProperties(prefix + "-shared"));
        shared.setSharedReplyTopic(true);
        call(shared, null, "1");
        call(shared, "payment", "10");
        call(shared, "payment", "10");
        call(shared, null, "not a number");

        // With one assigned partition, Spring sends kafka_replyPartition and reads no other.
        for (int partition = 0; partition < 2; partition++) {
            var own = template(new ContainerProperties(new TopicPartitionOffset(prefix + "-own", partition)));
            own.setBinaryCorrelation(false);
            call(own, "payment", "10");
            call(own, null, "100");
        }
        System.exit(0);
    }

    static ReplyingKafkaTemplate<String, String, String> template(ContainerProperties replies) throws Exception {
        Map<String, Object> consuming = Map.of(
            "bootstrap.servers", bootstrap, "group.id", prefix + "-" + System.nanoTime(),
            "isolation.level", "read_committed", "auto.offset.reset", "earliest");
        var consumers = new DefaultKafkaConsumerFactory<>(consuming, new StringDeserializer(), new StringDeserializer());
        Map<String, Object> producing = Map.of("bootstrap.servers", bootstrap);
        var producers = new DefaultKafkaProducerFactory<>(producing, new StringSerializer(), new StringSerializer());
        var template = new ReplyingKafkaTemplate<>(producers, new KafkaMessageListenerContainer<>(consumers, replies));
        template.setDefaultReplyTimeout(Duration.ofSeconds(60));
        template.setReplyErrorChecker(reply -> {
            Header error = reply.headers().lastHeader("millstream.error");
            return error == null ? null : new IllegalArgumentException(new String(error.value(), StandardCharsets.UTF_8));
        });
        template.start();
        return template;
    }

    static void call(ReplyingKafkaTemplate<String, String, String> template, String id, String value) throws Exception {
        var request = new ProducerRecord<>(prefix + "-in", "card", value);
        if (id != null) {
            request.headers().add("millstream.request-id", id.getBytes(StandardCharsets.UTF_8));
        }
        try {
            System.out.println(template.sendAndReceive(request).get().value());
        } catch (ExecutionException error) {
            System.out.println(error.getCause().getMessage().split(":")[0]);
        }
    }
}
