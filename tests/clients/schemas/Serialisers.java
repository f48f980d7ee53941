// Confluent's serialisers for Avro, JSON Schema and Protobuf against a schema registry: each writes records, and reads them back.
//
//   java -cp SERDES Serialisers BOOTSTRAP REGISTRY_URL

import com.google.protobuf.DynamicMessage;
import com.google.protobuf.Message;
import com.google.protobuf.StringValue;
import io.confluent.kafka.serializers.KafkaAvroDeserializer;
import io.confluent.kafka.serializers.KafkaAvroSerializer;
import io.confluent.kafka.serializers.json.KafkaJsonSchemaDeserializer;
import io.confluent.kafka.serializers.json.KafkaJsonSchemaSerializer;
import io.confluent.kafka.serializers.protobuf.KafkaProtobufDeserializer;
import io.confluent.kafka.serializers.protobuf.KafkaProtobufSerializer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Function;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericRecordBuilder;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.Deserializer;
import org.apache.kafka.common.serialization.Serializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Serialisers {
    public static class Order {
        public long id;
        public String note;

        public Order() { }

        Order(long id, String note) {
            this.id = id;
            this.note = note;
        }

        @Override
        public String toString() {
            return id + " " + note;
        }
    }

    static Map<String, Object> config;

    static <T> void roundTrip(String name, Serializer<T> writes, Deserializer<?> reads, List<T> values, Function<Object, String> text)
            throws Exception {
        String topic = "java-" + name + "-" + UUID.randomUUID();
        writes.configure(config, false);
        reads.configure(config, false);
        try (KafkaProducer<String, T> producer = new KafkaProducer<>(config, new StringSerializer(), writes)) {
            for (T value : values) producer.send(new ProducerRecord<>(topic, value)).get();
        }
        List<String> found = new ArrayList<>();
        try (KafkaConsumer<String, Object> consumer = new KafkaConsumer<>(config, new StringDeserializer(), (Deserializer<Object>) reads)) {
            consumer.subscribe(List.of(topic));
            long deadline = System.nanoTime() + Duration.ofSeconds(60).toNanos();
            while (found.size() < values.size() && System.nanoTime() < deadline) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> found.add(text.apply(record.value())));
            }
        }
        List<String> wrote = values.stream().map(text).toList();
        if (!found.equals(wrote)) throw new IllegalStateException(name + ": wrote " + wrote + ", read " + found);
        System.out.println("java " + name + ": " + found.size() + " records went round");
    }

    /** Read back, a message is made by the schema that the registry has. */
    static String value(Object message) {
        Message one = (Message) message;
        return one.getField(one.getDescriptorForType().findFieldByName("value")).toString();
    }

    public static void main(String[] args) throws Exception {
        config = new HashMap<>(Map.of("bootstrap.servers", args[0], "schema.registry.url", args[1], "group.id", UUID.randomUUID().toString(),
            "auto.offset.reset", "earliest", "json.value.type", Order.class.getName()));
        Schema schema = new Schema.Parser().parse("{\"type\": \"record\", \"name\": \"Order\", \"fields\": ["
            + "{\"name\": \"id\", \"type\": \"long\"}, {\"name\": \"note\", \"type\": [\"null\", \"string\"]}]}");
        Object avro = new GenericRecordBuilder(schema).set("id", 1L).set("note", "a").build();
        roundTrip("avro", new KafkaAvroSerializer(), new KafkaAvroDeserializer(), List.of(avro, avro), Object::toString);
        List<Object> orders = List.of(new Order(1, "a"), new Order(2, "b"));
        roundTrip("json", new KafkaJsonSchemaSerializer<>(), new KafkaJsonSchemaDeserializer<>(), orders, Object::toString);
        List<Message> texts = List.of(StringValue.of("a"), StringValue.of("b"));
        roundTrip("protobuf", new KafkaProtobufSerializer<>(), new KafkaProtobufDeserializer<DynamicMessage>(), texts, Serialisers::value);
    }
}
