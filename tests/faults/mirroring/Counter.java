import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/** Writes each input with the number of inputs that its key has had, exactly once. */
public class Counter {
    public static void main(String[] arguments) {
        var settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("application.id", "counter");
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("state.dir", "state");
        settings.put("statestore.cache.max.bytes", 0);
        // Kafka Streams does not leave its group when it closes.
        settings.put("session.timeout.ms", 10_000);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        var builder = new StreamsBuilder();
        builder.<String, String>stream("input")
            .groupByKey()
            .aggregate(() -> "0", (key, value, last) -> (Long.parseLong(last.split(" ")[0]) + 1) + " " + value)
            .toStream()
            .to("output");
        var streams = new KafkaStreams(builder.build(), settings);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
