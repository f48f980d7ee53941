// The same as benches/speed, in Kafka Streams; filter and sum are those of the crate sql.
//
//   java -cp JARS Speed.java SERVERS words|windows|join|q3|q4|q5|q8|restore|filter|sum STATE_DIR

import com.fasterxml.jackson.databind.ObjectMapper;
import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.*;

public class Speed {
    record Person(long id, String name, String city, String state) { }
    record Auction(long id, long seller, long category, long opens, long expires) { }
    record Bid(long auction, long bidder, long price, long time) { }
    record Price(long category, long price, boolean counts) { }
    record Sum(long sum, long count) { }
    record Hot(String auction, long bids) { }
    record Sale(String SKU, long CENTS) { }
    record Twice(String SKU, long TWICE) { }
    record Cents(long CENTS) { }

    static final ObjectMapper JSON = new ObjectMapper();
    static final Serde<String> TEXT = Serdes.String();

    static <T> Serde<T> json(Class<T> type) {
        return Serdes.serdeFrom(
            (topic, data) -> {
                try { return data == null ? null : JSON.writeValueAsBytes(data); } catch (Exception e) { throw new RuntimeException(e); }
            },
            (topic, bytes) -> {
                try { return bytes == null ? null : JSON.readValue(bytes, type); } catch (Exception e) { throw new RuntimeException(e); }
            });
    }

    /** Gives how many records stand in the inputs. */
    static long query(StreamsBuilder builder, String name, String suffix) {
        Serde<Person> person = json(Person.class);
        Serde<Auction> auction = json(Auction.class);
        Serde<Bid> bid = json(Bid.class);
        Duration minute = Duration.ofSeconds(60);
        switch (name) {
            case "words":
                builder.<String, String>stream("lines").flatMapValues(line -> Arrays.asList(line.split(" ")))
                    .groupBy((key, word) -> word).count(Materialized.as("words")).toStream()
                    .to("counts" + suffix, Produced.with(TEXT, Serdes.Long()));
                return 200_000;
            case "join":
                KTable<String, String> users = builder.table("users");
                builder.<String, String>stream("events").join(users, (event, user) -> event + " " + user).to("joined" + suffix);
                return 1_100_000;
            case "windows", "restore":
                builder.<String, String>stream("events").groupByKey()
                    .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofHours(1), Duration.ofHours(1))).count(Materialized.as("windows"));
                return 1_000_000;
            // What crates/sql/benches/queries.rs says in SQL.
            case "filter":
                builder.stream("sales", Consumed.with(TEXT, json(Sale.class))).filter((store, sale) -> sale.CENTS() >= 50)
                    .mapValues(sale -> new Twice(sale.SKU(), 2 * sale.CENTS())).to("filtered" + suffix, Produced.with(TEXT, json(Twice.class)));
                return 1_000_000;
            case "sum":
                builder.stream("sales", Consumed.with(TEXT, json(Sale.class))).groupByKey(Grouped.with(TEXT, json(Sale.class)))
                    .windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofDays(30)))
                    .aggregate(() -> new Cents(0), (store, sale, sum) -> new Cents(sum.CENTS() + sale.CENTS()),
                        Materialized.with(TEXT, json(Cents.class)))
                    .toStream().to("summed" + suffix, Produced.with(WindowedSerdes.timeWindowedSerdeFrom(String.class, 1), json(Cents.class)));
                return 1_000_000;
            case "q3":
                builder.table("auctions", Consumed.with(TEXT, auction)).filter((id, a) -> a.category() == 10)
                    .join(builder.table("persons", Consumed.with(TEXT, person)).filter((id, p) -> List.of("OR", "ID", "CA").contains(p.state())),
                        a -> Long.toString(a.seller()),
                        (a, p) -> p.name() + " " + p.city() + " " + p.state() + " " + a.id(),
                        Materialized.with(TEXT, TEXT))
                    .toStream().to("q3" + suffix);
                return 400_000;
            case "q4":
                builder.stream("bids", Consumed.with(TEXT, bid))
                    .join(builder.table("auctions", Consumed.with(TEXT, auction)),
                        (b, a) -> new Price(a.category(), b.price(), a.opens() <= b.time() && b.time() <= a.expires()), Joined.with(TEXT, bid, auction))
                    .filter((id, price) -> price.counts())
                    .groupByKey(Grouped.with(TEXT, json(Price.class)))
                    .reduce((highest, price) -> price.price() > highest.price() ? price : highest)
                    .groupBy((id, price) -> KeyValue.pair(Long.toString(price.category()), price.price()), Grouped.with(TEXT, Serdes.Long()))
                    .aggregate(() -> new Sum(0, 0),
                        (category, price, all) -> new Sum(all.sum() + price, all.count() + 1),
                        (category, price, all) -> new Sum(all.sum() - price, all.count() - 1), Materialized.with(TEXT, json(Sum.class)))
                    .toStream().mapValues(all -> all.count() == 0 ? 0.0 : (double) all.sum() / all.count())
                    .to("q4" + suffix, Produced.with(TEXT, Serdes.Double()));
                return 760_000;
            case "q5":
                builder.stream("bids", Consumed.with(TEXT, bid)).groupByKey(Grouped.with(TEXT, bid))
                    .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofSeconds(10), minute).advanceBy(Duration.ofSeconds(2))).count()
                    .toStream().map((key, bids) -> KeyValue.pair(Long.toString(key.window().start()), new Hot(key.key(), bids)))
                    .groupByKey(Grouped.with(TEXT, json(Hot.class)))
                    .reduce((hottest, one) -> one.bids() > hottest.bids() ? one : hottest)
                    .toStream().to("q5" + suffix, Produced.with(TEXT, json(Hot.class)));
                return 460_000;
            case "q8":
                builder.stream("persons", Consumed.with(TEXT, person))
                    .join(builder.stream("auctions", Consumed.with(TEXT, auction)).selectKey((id, a) -> Long.toString(a.seller())),
                        (p, a) -> p.id() + " " + p.name() + " " + a.opens(),
                        JoinWindows.ofTimeDifferenceAndGrace(Duration.ofSeconds(10), minute), StreamJoined.with(TEXT, person, auction))
                    .to("q8" + suffix);
                return 400_000;
            default:
                throw new IllegalArgumentException("there is no " + name);
        }
    }

    static double cpu() {
        var system = (com.sun.management.OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
        return system.getProcessCpuTime() / 1e9;
    }

    public static void main(String[] args) throws Exception {
        // The first run lets the JIT compile the topology. It has its own application id and output topic.
        String name = args[1];
        if (!name.equals("restore")) run(args, "-warm", 20e9);
        System.out.print(run(args, "", Double.MAX_VALUE));
        System.exit(0);
    }

    static String run(String[] args, String suffix, double nanosMax) throws Exception {
        String name = args[1];
        boolean restores = name.equals("restore");
        Properties config = new Properties();
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, "java-speed-" + (restores ? "windows" : name) + suffix);
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, args[0]);
        config.put(StreamsConfig.STATE_DIR_CONFIG, args[2]);
        config.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        config.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put("auto.offset.reset", "earliest");
        StreamsBuilder builder = new StreamsBuilder();
        long records = query(builder, name, suffix);

        double before = cpu(), used = 0;
        long begun = System.nanoTime(), last = begun;
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.start();
        for (double seen = 0;;) {
            Thread.sleep(20);
            double now = processed(streams);
            boolean isRestored = restores && streams.state() == KafkaStreams.State.RUNNING;
            if (isRestored || now != seen) {
                seen = now;
                last = System.nanoTime();
                used = cpu() - before;
            }
            if (isRestored || !restores && now >= records && System.nanoTime() - last > 1e9) break;
            if (System.nanoTime() - begun > nanosMax) break;
        }
        streams.close();
        String peak = java.nio.file.Files.readAllLines(java.nio.file.Path.of("/proc/self/status")).stream()
            .filter(line -> line.startsWith("VmHWM:")).findFirst().orElse("VmHWM: 0 kB").replaceAll("\\D", "");
        return String.format("%s\t%d\t%.2f\t%.2f\t%d%n", name, records, used, (last - begun) / 1e9, Long.parseLong(peak) / 1024);
    }

    static double processed(KafkaStreams streams) {
        return streams.metrics().entrySet().stream()
            .filter(metric -> metric.getKey().name().equals("process-total") && metric.getKey().group().equals("stream-thread-metrics"))
            .mapToDouble(metric -> (Double) metric.getValue().metricValue()).sum();
    }
}
