import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A worker on Apache's Java client: {@code Worker BOOTSTRAP}. Its output is described in history.py. */
final class Worker {
    private Worker() {}

    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", "workers", "share.acknowledgement.mode", "explicit");
        // Log4j's default configuration writes to standard output.
        var history = System.out;
        System.setOut(System.err);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("jobs"));
            while (true) {
                Map<Integer, String> errors = new TreeMap<>();
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(200))) {
                    short count = record.deliveryCount().orElseThrow();
                    String outcome = record.value().equals("retry") ? (count == 1 ? "release" : "accept") : record.value();
                    history.println("delivered " + System.currentTimeMillis() + " " + record.partition() + " " + record.offset() + " "
                        + count + " " + outcome);
                    consumer.acknowledge(record, AcknowledgeType.valueOf(outcome.toUpperCase(Locale.ROOT)));
                    errors.put(record.partition(), "no result");
                }
                if (errors.isEmpty()) continue;
                consumer.commitSync(Duration.ofSeconds(30)).forEach((partition, error) ->
                    errors.put(partition.partition(), error.map(cause -> cause.getClass().getSimpleName()).orElse("")));
                errors.forEach((partition, error) ->
                    history.println((error.isEmpty() ? "confirmed " : "failed ") + System.currentTimeMillis() + " " + partition + " " + error));
            }
        }
    }
}
