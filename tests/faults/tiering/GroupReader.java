import java.io.FileReader;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Prints the topic, partition, key and value of the records after a group's offsets, and commits nothing:
 * {@code GroupReader CONFIG GROUP TOPIC...}. The group {@code workers} is a share group, which accepts what it reads.
 */
final class GroupReader {
    private GroupReader() {}

    public static void main(String[] arguments) throws Exception {
        Properties config = new Properties();
        config.load(new FileReader(arguments[0]));
        config.put("group.id", arguments[1]);
        List<String> topics = List.of(arguments).subList(2, arguments.length);
        var output = System.out;
        System.setOut(System.err);
        if (arguments[1].equals("workers")) {
            try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(topics);
                for (long end = System.currentTimeMillis() + 120_000; System.currentTimeMillis() < end; ) {
                    for (var record : consumer.poll(Duration.ofMillis(200))) {
                        output.println(record.topic() + " " + record.partition() + " " + record.key() + " " + record.value());
                        end = System.currentTimeMillis() + 15_000;
                    }
                }
            }
            return;
        }
        config.put("isolation.level", "read_committed");
        config.put("enable.auto.commit", "false");
        config.put("auto.offset.reset", "none");
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(topics);
            while (consumer.assignment().isEmpty()
                || consumer.assignment().stream().anyMatch(partition -> consumer.currentLag(partition).orElse(1) > 0)) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    output.println(record.topic() + " " + record.partition() + " " + record.key() + " " + record.value());
                }
            }
        }
    }
}
