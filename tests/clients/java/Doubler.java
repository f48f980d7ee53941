import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Reads numbers, writes twice of each, and commits both in one transaction; some transactions are given up. Until it is killed. */
final class Doubler {
    private final String bootstrap;
    private final String from;
    private final String to;
    private final String name;

    Doubler(String bootstrap, String from, String to, String name) {
        this.bootstrap = bootstrap;
        this.from = from;
        this.to = to;
        this.name = name;
    }

    void run() {
        // A producer that was fenced, or cannot go on, is of no use any more.
        while (true) {
            try (KafkaProducer<String, String> producer = producer(); KafkaConsumer<String, String> consumer = consumer()) {
                producer.initTransactions();
                consumer.subscribe(List.of(from));
                while (true) step(producer, consumer);
            } catch (KafkaException error) {
                System.err.println(name + " begins anew: " + error);
            }
        }
    }

    private void step(KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer) {
        ConsumerRecords<String, String> records = consumer.poll(Duration.ofSeconds(1));
        if (records.isEmpty()) return;
        producer.beginTransaction();
        try {
            Map<TopicPartition, OffsetAndMetadata> next = new HashMap<>();
            for (ConsumerRecord<String, String> r : records) {
                producer.send(new ProducerRecord<>(to, r.key(), Long.toString(2 * Long.parseLong(r.value()))));
                next.put(new TopicPartition(r.topic(), r.partition()), new OffsetAndMetadata(r.offset() + 1));
            }
            if (Math.random() < 0.1) throw new KafkaException("given up");
            producer.sendOffsetsToTransaction(next, consumer.groupMetadata());
            producer.commitTransaction();
        } catch (ProducerFencedException fenced) {
            throw fenced;
        } catch (KafkaException error) {
            producer.abortTransaction();
            Map<TopicPartition, OffsetAndMetadata> committed = consumer.committed(consumer.assignment());
            consumer.assignment().forEach(p -> consumer.seek(p, committed.get(p) == null ? 0 : committed.get(p).offset()));
        }
    }

    private KafkaProducer<String, String> producer() {
        return new KafkaProducer<>(Map.<String, Object>of(
            "bootstrap.servers", bootstrap, "transactional.id", from + "-" + name, "transaction.timeout.ms", 10_000),
            new StringSerializer(), new StringSerializer());
    }

    private KafkaConsumer<String, String> consumer() {
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", bootstrap);
        config.put("group.id", from);
        config.put("enable.auto.commit", false);
        config.put("auto.offset.reset", "earliest");
        config.put("isolation.level", "read_committed");
        config.put("max.poll.records", 50);
        config.put("session.timeout.ms", 6000);
        config.put("heartbeat.interval.ms", 1000);
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }
}
