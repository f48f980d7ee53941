import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Reads committed records of topic t from the start, or from a timestamp, to the present end. Prints partition, offset, timestamp and key. */
public class Reader {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "isolation.level", "read_committed",
            "auto.offset.reset", "none", "default.api.timeout.ms", 240_000);
        long timestamp = Long.parseLong(arguments[1]);
        StringBuilder output = new StringBuilder();
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            var partitions = consumer.partitionsFor("t").stream().map(one -> new TopicPartition("t", one.partition())).toList();
            consumer.assign(partitions);
            var ends = consumer.endOffsets(partitions);
            for (var partition : partitions) {
                var found = timestamp < 0 ? null : consumer.offsetsForTimes(Map.of(partition, timestamp)).get(partition);
                consumer.seek(partition, timestamp < 0 ? 0 : found == null ? ends.get(partition) : found.offset());
            }
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    output.append(record.partition() + " " + record.offset() + " " + record.timestamp() + " " + record.key() + "\n");
                }
            }
        }
        System.out.print(output);
    }
}
