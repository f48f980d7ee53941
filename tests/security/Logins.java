import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;

/** Writes one record with each of the given client files. */
public class Logins {
    public static void main(String[] files) throws Exception {
        for (String file : files) {
            Properties settings = Utils.loadProps(file);
            try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                producer.send(new ProducerRecord<>("events", "java " + file)).get();
            }
        }
    }
}
