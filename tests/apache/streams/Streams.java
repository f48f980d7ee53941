import java.io.File;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.TimeWindows;

/**
 * Writers send lines of text. One Streams application counts the words of all of them (through a repartition topic), joins each line with
 * its writer's name, and sums how long the lines of each writer were in each minute.
 *
 * <p>It runs twice: one instance for the first half; then two on fresh disks, which must find all state in the changelogs, for the rest. As
 * nothing crashes, at-least-once gives exact results, and they are compared with what plain loops say.
 */
final class Streams {
    private static final int PARTITIONS = 3;
    private static final int WRITERS = 20;
    private static final long BEGIN_MS = 1_700_000_040_000L; // the begin of a minute
    private static final Duration MINUTE = Duration.ofMinutes(1);
    private static final Duration STALLED = Duration.ofSeconds(180);
    private static final String[] VOCABULARY = {"meter", "valve", "pump", "ledger", "river", "gauge", "delta", "weir", "sluice", "canal", "lock"};

    private final String run = Long.toString(System.currentTimeMillis(), 36);
    private final String lines = "lines-" + run;
    private final String writers = "writers-" + run;
    /** The name of each result and its topic, in which a later record of a key replaces the earlier one. */
    private final Map<String, String> results = new TreeMap<>(Map.of("words", "words-" + run, "signed", "signed-" + run, "minutes", "minutes-" + run));
    private final Map<String, Map<String, String>> expected = new TreeMap<>();
    private final Map<String, Map<String, String>> found = new TreeMap<>();
    private final String bootstrap;
    private final File state;

    private Streams(String bootstrap, File state) {
        this.bootstrap = bootstrap;
        this.state = state;
        for (String result : results.keySet()) {
            expected.put(result, new TreeMap<>());
            found.put(result, new TreeMap<>());
        }
    }

    public static void main(String[] args) throws Exception {
        System.exit(new Streams(args[0], new File(args[2])).run(Integer.parseInt(args[1])) ? 0 : 1);
    }

    private boolean run(int count) throws Exception {
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", bootstrap))) {
            List<NewTopic> topics = new ArrayList<>();
            for (String topic : List.of(lines, writers)) topics.add(new NewTopic(topic, PARTITIONS, (short) 1));
            for (String topic : results.values()) topics.add(new NewTopic(topic, PARTITIONS, (short) 1));
            // The records' timestamps are years old, so the first check of retention would delete them.
            for (NewTopic topic : topics) topic.configs(Map.of("retention.ms", "-1"));
            admin.createTopics(topics).all().get();
        }
        try (var producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", bootstrap), new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(
                    Map.<String, Object>of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest"), new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(results.values().stream()
                .flatMap(topic -> IntStream.range(0, PARTITIONS).mapToObj(p -> new TopicPartition(topic, p))).toList());
            for (int w = 0; w < WRITERS; w++) producer.send(new ProducerRecord<>(writers, null, BEGIN_MS - 1, "w" + w, "Writer " + w));
            write(producer, 0, count / 2);
            try (KafkaStreams one = start("one")) {
                await(consumer);
            }
            try (KafkaStreams two = start("two"); KafkaStreams three = start("three")) {
                write(producer, count / 2, count);
                await(consumer);
            }
            readToEnd(consumer);
        }
        return report(count);
    }

    private void write(KafkaProducer<String, String> producer, int from, int to) {
        for (int i = from; i < to; i++) {
            String writer = "w" + i % WRITERS;
            String line = VOCABULARY[i % 11] + " " + VOCABULARY[i * 7 % 5] + " " + VOCABULARY[(i / 3) % 11] + " " + i;
            long at = BEGIN_MS + 1000L * i;
            producer.send(new ProducerRecord<>(lines, null, at, writer, line));
            for (String word : line.split(" ")) expected.get("words").merge(word, "1", Streams::sum);
            expected.get("signed").put(line, "Writer " + i % WRITERS);
            expected.get("minutes").merge(writer + "@" + at / 60_000, Integer.toString(line.length()), Streams::sum);
        }
        producer.flush();
    }

    private static String sum(String one, String other) {
        return Long.toString(Long.parseLong(one) + Long.parseLong(other));
    }

    private Topology topology() {
        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, String> text = builder.stream(lines);
        KTable<String, String> names = builder.table(writers);
        text.flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((writer, word) -> word, Grouped.with(Serdes.String(), Serdes.String()))
            .count().toStream().mapValues(count -> Long.toString(count)).to(results.get("words"));
        text.join(names, (line, name) -> line + "|" + name)
            .map((writer, both) -> org.apache.kafka.streams.KeyValue.pair(both.split("\\|")[0], both.split("\\|")[1])).to(results.get("signed"));
        text.mapValues(line -> Integer.toString(line.length()))
            .groupByKey().windowedBy(TimeWindows.ofSizeAndGrace(MINUTE, Duration.ofDays(1)))
            .reduce(Streams::sum, Materialized.with(Serdes.String(), Serdes.String()))
            .toStream((window, sum) -> window.key() + "@" + window.window().start() / 60_000).to(results.get("minutes"));
        return builder.build();
    }

    private KafkaStreams start(String instance) {
        Properties config = new Properties();
        config.put("application.id", "streams-" + run);
        config.put("bootstrap.servers", bootstrap);
        config.put("client.id", instance);
        config.put("state.dir", new File(state, instance).getPath());
        config.put("default.key.serde", Serdes.StringSerde.class.getName());
        config.put("default.value.serde", Serdes.StringSerde.class.getName());
        config.put("windowstore.changelog.additional.retention.ms", Duration.ofDays(36_500).toMillis());
        config.put("commit.interval.ms", 200);
        config.put("statestore.cache.max.bytes", 0);
        config.put("consumer.auto.offset.reset", "earliest");
        // An instance that is closed does not leave: the next ones get its partitions when its session has ended.
        config.put("consumer.session.timeout.ms", 6000);
        config.put("consumer.heartbeat.interval.ms", 1000);
        KafkaStreams streams = new KafkaStreams(topology(), config);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            return org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
        return streams;
    }

    private void await(KafkaConsumer<String, String> consumer) {
        long deadline = System.nanoTime() + STALLED.toNanos();
        while (!found.equals(expected) && System.nanoTime() < deadline) take(consumer, Duration.ofSeconds(1));
    }

    private void readToEnd(KafkaConsumer<String, String> consumer) {
        Map<TopicPartition, Long> ends = consumer.endOffsets(consumer.assignment());
        while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) take(consumer, Duration.ofSeconds(1));
    }

    private void take(KafkaConsumer<String, String> consumer, Duration atMost) {
        for (ConsumerRecord<String, String> r : consumer.poll(atMost)) found.get(r.topic().substring(0, r.topic().indexOf('-'))).put(r.key(), r.value());
    }

    private boolean report(int count) {
        boolean right = true;
        for (String result : results.keySet()) {
            Map<String, String> wanted = expected.get(result);
            Map<String, String> wrong = new HashMap<>(wanted);
            wrong.entrySet().removeAll(found.get(result).entrySet());
            boolean same = found.get(result).equals(wanted);
            right &= same;
            System.out.println(same
                ? "PASS " + result + ": " + wanted.size() + " keys from " + count + " lines"
                : "FAIL " + result + ": " + found.get(result).size() + " keys instead of " + wanted.size() + ", " + wrong.size() + " are missing or wrong: "
                    + wrong.keySet().stream().sorted().limit(3).map(key -> key + " is " + found.get(result).get(key) + ", not " + wanted.get(key)).toList());
        }
        return right;
    }
}
