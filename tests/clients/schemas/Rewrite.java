import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.TimestampProto;
import java.io.ByteArrayOutputStream;
import java.util.HexFormat;
import java.util.Map;
import java.util.UUID;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.Serdes;

/** Produces the records of round_trip.py with Kafka's serializers and partitioner, and the Java libraries of Avro and Protobuf. */
public class Rewrite {
    static final ObjectMapper JSON = new ObjectMapper();

    static byte[] bytes(JsonNode hex) {
        return HexFormat.of().parseHex(hex.asText());
    }

    static byte[] serialize(JsonNode part, JsonNode input) throws Exception {
        JsonNode value = part.get("value");
        var out = new ByteArrayOutputStream();
        out.write(bytes(part.path("frame")));
        String kind = part.get("kind").asText();
        switch (kind) {
            case "string" -> out.write(Serdes.String().serializer().serialize("", value.asText()));
            case "uuid" -> out.write(Serdes.UUID().serializer().serialize("", UUID.fromString(value.asText())));
            case "short" -> out.write(Serdes.Short().serializer().serialize("", value.shortValue()));
            case "int" -> out.write(Serdes.Integer().serializer().serialize("", value.intValue()));
            case "long" -> out.write(Serdes.Long().serializer().serialize("", value.longValue()));
            case "float" -> out.write(Serdes.Float().serializer().serialize("", value.floatValue()));
            case "double" -> out.write(Serdes.Double().serializer().serialize("", value.doubleValue()));
            case "bytes" -> out.write(bytes(value));
            case "json", "json-schema" -> out.write(JSON.writeValueAsBytes(JSON.readTree(bytes(value))));
            case "protobuf" -> {
                FileDescriptor[] imports = {TimestampProto.getDescriptor()};
                var file = FileDescriptor.buildFrom(FileDescriptorProto.parseFrom(bytes(input.get(kind))), imports);
                DynamicMessage.parseFrom(file.findMessageTypeByName("Shipment"), bytes(value)).writeTo(out);
            }
            default -> {
                Schema schema = new Schema.Parser().parse(input.get(kind).toString());
                Object datum = new GenericDatumReader<>(schema).read(null, DecoderFactory.get().binaryDecoder(bytes(value), null));
                new GenericDatumWriter<>(schema).write(datum, EncoderFactory.get().directBinaryEncoder(out, null));
            }
        }
        return out.toByteArray();
    }

    public static void main(String[] arguments) throws Exception {
        JsonNode input = JSON.readTree(System.in);
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (JsonNode one : input.get("records")) {
                var record = new ProducerRecord<>(one.get("topic").asText(), serialize(one.get("key"), input), serialize(one.get("value"), input));
                one.get("headers").forEach(header -> record.headers().add(header.get(0).asText(), bytes(header.get(1))));
                producer.send(record);
            }
        }
    }
}
