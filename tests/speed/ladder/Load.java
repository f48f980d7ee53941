import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicIntegerArray;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Java producers and one consumer group on one topic: Load CLIENT_PROPERTIES PARTITIONS SEGMENT_BYTES.
 *
 * <p>Each input line "RATE SECONDS" runs one pass, and prints its latencies as JSON. They start at the time for which a record was
 * scheduled, so a stall counts against every record that it delays.
 */
public class Load {
    static final int PRODUCERS = 2, CONSUMERS = 2, RECORD_BYTES = 1024;
    static final String TOPIC = "ladder";
    static volatile Latencies acknowledged = new Latencies(0), delivered = new Latencies(0);

    static class Latencies {
        final long[] nanos;
        final AtomicIntegerArray seen;
        final AtomicInteger stored = new AtomicInteger();

        Latencies(int count) {
            nanos = new long[count];
            seen = new AtomicIntegerArray(count);
        }

        void add(int number, long scheduled) {
            if (seen.getAndSet(number, 1) != 0) fail(new IllegalStateException("record " + number + " arrived twice"));
            nanos[number] = System.nanoTime() - scheduled;
            stored.incrementAndGet();
        }

        String percentiles() throws InterruptedException {
            for (long deadline = System.nanoTime() + 180_000_000_000L; stored.get() < nanos.length; Thread.sleep(5)) {
                if (System.nanoTime() > deadline) fail(new IllegalStateException(stored + " of " + nanos.length + " records arrived"));
            }
            Arrays.sort(nanos);
            return String.format(Locale.ROOT, "[%.2f, %.2f, %.2f]", millis(0.5), millis(0.99), millis(0.999));
        }

        double millis(double share) {
            return nanos[(int) (share * (nanos.length - 1))] / 1e6;
        }
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        Properties settings = new Properties();
        try (var file = new FileReader(arguments[0])) {
            settings.load(file);
        }
        int partitions = Integer.parseInt(arguments[1]);
        try (Admin admin = Admin.create(settings)) {
            while (admin.describeCluster().nodes().get().size() < 3) Thread.sleep(200);
            var configs = Map.of("min.insync.replicas", "2", "segment.bytes", arguments[2]);
            admin.createTopics(List.of(new NewTopic(TOPIC, partitions, (short) 3).configs(configs))).all().get();
        }
        settings.putAll(Map.of("group.id", TOPIC, "auto.offset.reset", "earliest", "acks", "all"));
        settings.putIfAbsent("linger.ms", "1");
        List<KafkaConsumer<byte[], byte[]>> consumers = new ArrayList<>();
        int[] assigned = new int[CONSUMERS];
        for (int number = 0; number < CONSUMERS; number++) {
            var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            int place = number;
            consumers.add(consumer);
            new Thread(() -> consume(consumer, assigned, place)).start();
        }
        while (!isBalanced(assigned, partitions)) Thread.sleep(50);
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        for (int number = 0; number < PRODUCERS; number++) {
            producers.add(new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
        }
        System.out.println("ready");
        var input = new BufferedReader(new InputStreamReader(System.in));
        try (Admin admin = Admin.create(settings)) {
            for (String line; (line = input.readLine()) != null; ) {
                String[] words = line.split(" ");
                String latencies = pass(producers, Integer.parseInt(words[0]), Double.parseDouble(words[1]));
                var topic = admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC);
                if (topic.partitions().stream().anyMatch(partition -> partition.isr().size() < 3)) {
                    fail(new IllegalStateException("a replica is out of sync"));
                }
                System.out.println(latencies);
            }
        }
        producers.forEach(KafkaProducer::close);
        consumers.forEach(KafkaConsumer::wakeup);
    }

    static boolean isBalanced(int[] assigned, int partitions) {
        synchronized (assigned) {
            return Arrays.stream(assigned).allMatch(count -> count > 0) && Arrays.stream(assigned).sum() == partitions;
        }
    }

    static void consume(KafkaConsumer<byte[], byte[]> consumer, int[] assigned, int place) {
        try (consumer) {
            consumer.subscribe(List.of(TOPIC));
            while (true) {
                var records = consumer.poll(Duration.ofMillis(200));
                for (var record : records) {
                    var value = ByteBuffer.wrap(record.value());
                    delivered.add(value.getInt(), value.getLong());
                }
                if (!records.isEmpty()) continue;
                synchronized (assigned) {
                    assigned[place] = consumer.assignment().size();
                }
            }
        } catch (WakeupException end) {
            // The input has ended.
        }
    }

    static String pass(List<KafkaProducer<byte[], byte[]>> producers, int rate, double seconds) throws InterruptedException {
        int each = (int) (rate * seconds / PRODUCERS);
        acknowledged = new Latencies(each * PRODUCERS);
        delivered = new Latencies(each * PRODUCERS);
        long start = System.nanoTime() + 20_000_000;
        List<Thread> threads = new ArrayList<>();
        for (var producer : producers) {
            int first = each * threads.size();
            threads.add(new Thread(() -> produce(producer, first, each, start, 1e9 * PRODUCERS / rate)));
        }
        threads.forEach(Thread::start);
        for (Thread thread : threads) thread.join();
        return "{\"produce\": " + acknowledged.percentiles() + ", \"end_to_end\": " + delivered.percentiles() + "}";
    }

    /** Records have no key, as in the OpenMessaging benchmark. */
    static void produce(KafkaProducer<byte[], byte[]> producer, int first, int count, long start, double intervalNanos) {
        byte[] noise = new byte[RECORD_BYTES];
        new Random(1).nextBytes(noise);
        for (int number = 0; number < count; number++) {
            long scheduled = start + (long) (number * intervalNanos);
            while (System.nanoTime() < scheduled) LockSupport.parkNanos(Math.max(scheduled - System.nanoTime(), 200_000));
            int id = first + number;
            byte[] value = ByteBuffer.wrap(noise.clone()).putInt(id).putLong(scheduled).array();
            producer.send(new ProducerRecord<>(TOPIC, value), (metadata, error) -> {
                if (error != null) fail(error);
                acknowledged.add(id, scheduled);
            });
        }
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
