import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Apache's Java client as a member of a group, until it is told to leave: reads, writes down, commits. */
final class Member implements ConsumerRebalanceListener {
    private static final Map<String, Map<String, Object>> PROTOCOLS = Map.of(
        "eager", classic("RangeAssignor"),
        "cooperative", classic("CooperativeStickyAssignor"),
        "consumer", Map.of("group.protocol", "consumer"));

    private final KafkaConsumer<byte[], byte[]> consumer;
    private final String topic;
    private final Ledger ledger;
    private volatile boolean leaving;
    private volatile boolean left;

    Member(String bootstrap, String topic, String group, String name, String protocol) {
        Map<String, Object> config = new HashMap<>(PROTOCOLS.get(protocol));
        config.put("bootstrap.servers", bootstrap);
        config.put("group.id", group);
        config.put("client.id", name);
        config.put("enable.auto.commit", false);
        config.put("auto.offset.reset", "earliest");
        this.consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        this.topic = topic;
        this.ledger = new Ledger(name);
    }

    private static Map<String, Object> classic(String assignor) {
        return Map.of(
            "group.protocol", "classic",
            "partition.assignment.strategy", "org.apache.kafka.clients.consumer." + assignor,
            "session.timeout.ms", 6000,
            "heartbeat.interval.ms", 1000);
    }

    void run() {
        Thread reader = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            leaving = true;
            try {
                reader.join();
                // A JVM that was told to end never has status 0 by itself.
                if (left) Runtime.getRuntime().halt(0);
            } catch (InterruptedException interrupted) {
                Thread.currentThread().interrupt();
            }
        }));
        try (consumer) {
            consumer.subscribe(List.of(topic), this);
            while (!leaving) {
                for (ConsumerRecord<byte[], byte[]> r : consumer.poll(Duration.ofMillis(200))) ledger.add(r.partition(), r.offset());
                commit();
            }
        }
        left = true;
    }

    private void commit() {
        Map<Integer, Long> offsets = ledger.toCommit();
        if (offsets.isEmpty()) return;
        try {
            consumer.commitSync(offsets.entrySet().stream().collect(
                Collectors.toMap(one -> new TopicPartition(topic, one.getKey()), one -> new OffsetAndMetadata(one.getValue()))));
        } catch (KafkaException refused) {
            System.err.println("not committed: " + refused);
            return;
        }
        ledger.committed(offsets);
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        ledger.assigned(numbers(partitions));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        commit();
        ledger.revoked(numbers(partitions));
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        ledger.revoked(numbers(partitions));
    }

    private static List<Integer> numbers(Collection<TopicPartition> partitions) {
        return partitions.stream().map(TopicPartition::partition).toList();
    }
}
