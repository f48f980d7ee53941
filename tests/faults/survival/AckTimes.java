import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends a record every 2 ms with default settings, and prints the time of each acknowledgement. */
public class AckTimes {
    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < 300_000; number++) {
                producer.send(new ProducerRecord<>("t", "x"), (metadata, error) -> {
                    if (error == null) System.out.println(System.currentTimeMillis());
                });
                Thread.sleep(2);
            }
        }
    }
}
