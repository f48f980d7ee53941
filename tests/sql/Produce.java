import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Collects lines of topic, timestamp, key and value, separated by tabs; an empty field is null. At a line with only a broker's
 * address, a new producer with default settings writes them, and "done" is printed.
 */
public class Produce {
    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        List<ProducerRecord<String, String>> records = new ArrayList<>();
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] fields = line.split("\t", -1);
            if (fields.length > 1) {
                records.add(new ProducerRecord<>(fields[0], null, Long.valueOf(fields[1]), orNull(fields[2]), orNull(fields[3])));
                continue;
            }
            try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", line), new StringSerializer(), new StringSerializer())) {
                for (Future<RecordMetadata> sent : records.stream().map(producer::send).toList()) {
                    sent.get();
                }
            }
            records.clear();
            System.out.println("done");
        }
    }

    private static String orNull(String field) {
        return field.isEmpty() ? null : field;
    }
}
