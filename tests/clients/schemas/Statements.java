// ksqlDB's Java client against a server: statements, inserts one by one and as a stream, pull and push queries, lists.
//
//   java -cp KSQLDB Statements HOST PORT

import io.confluent.ksql.api.client.AcksPublisher;
import io.confluent.ksql.api.client.Client;
import io.confluent.ksql.api.client.ClientOptions;
import io.confluent.ksql.api.client.InsertsPublisher;
import io.confluent.ksql.api.client.KsqlObject;
import io.confluent.ksql.api.client.Row;
import io.confluent.ksql.api.client.SourceDescription;
import io.confluent.ksql.api.client.StreamedQueryResult;
import io.confluent.ksql.api.client.exception.KsqlClientException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;

public class Statements {
    static final Map<String, Object> FROM_THE_START = Map.of("auto.offset.reset", "earliest");

    static void expect(Object expected, Object found) {
        if (!expected.equals(found)) throw new IllegalStateException("expected " + expected + ", found " + found);
    }

    static KsqlObject order(String shop, int cents) {
        return new KsqlObject().put("SHOP", shop).put("CENTS", cents);
    }

    /** The table's rows, when they are as wanted or half a minute has passed. */
    static List<String> sales(Client client, List<String> wanted) throws Exception {
        for (int turn = 0;; turn++) {
            List<Row> found = client.executeQuery("SELECT * FROM java_sales;").get();
            List<String> rows = found.stream().map(row -> row.values().toString()).sorted().toList();
            if (rows.equals(wanted) || turn == 300) return rows;
            Thread.sleep(100);
        }
    }

    public static void main(String[] args) throws Exception {
        Client client = Client.create(ClientOptions.create().setHost(args[0]).setPort(Integer.parseInt(args[1])));
        expect(false, client.serverInfo().get().getKsqlServiceId().isEmpty());
        client.executeStatement("CREATE STREAM java_orders (shop STRING KEY, cents INT) "
            + "WITH (kafka_topic='java_orders', value_format='JSON', partitions=1);").get();
        String made = "CREATE TABLE java_sales AS SELECT shop, SUM(cents) AS cents FROM java_orders GROUP BY shop;";
        String query = client.executeStatement(made, FROM_THE_START).get().queryId().orElseThrow();

        client.insertInto("JAVA_ORDERS", order("north", 5)).get();
        InsertsPublisher inserts = new InsertsPublisher();
        AcksPublisher acks = client.streamInserts("JAVA_ORDERS", inserts).get();
        inserts.accept(order("north", 7));
        inserts.accept(order("south", 1));
        inserts.complete();
        expect(false, acks.isComplete() && acks.isFailed());

        List<String> wanted = List.of("[\"north\",12]", "[\"south\",1]");
        expect(wanted, sales(client, wanted));
        StreamedQueryResult stream = client.streamQuery("SELECT * FROM java_orders EMIT CHANGES LIMIT 3;", FROM_THE_START).get();
        expect(List.of("SHOP", "CENTS"), stream.columnNames());
        List<Integer> cents = new ArrayList<>();
        for (Row row; (row = stream.poll(Duration.ofSeconds(30))) != null && cents.size() < 3;) cents.add(row.getInteger("CENTS"));
        expect(List.of(5, 7, 1), cents);

        expect(true, client.listStreams().get().stream().anyMatch(one -> one.getName().equals("JAVA_ORDERS") && one.getTopic().equals("java_orders")));
        expect(true, client.listTables().get().stream().anyMatch(one -> one.getName().equals("JAVA_SALES") && !one.isWindowed()));
        expect(true, client.listTopics().get().stream().anyMatch(one -> one.getName().equals("java_orders") && one.getPartitions() == 1));
        expect(true, client.listQueries().get().stream().anyMatch(one -> one.getId().equals(query)));
        SourceDescription description = client.describeSource("JAVA_SALES").get();
        expect(List.of("TABLE", "JAVA_SALES", 2), List.of(description.type(), description.name(), description.fields().size()));
        try {
            client.executeStatement("CREATE STREAM java_orders (a INT) WITH (kafka_topic='java_orders', value_format='JSON');").get();
            throw new IllegalStateException("a second stream of the same name was taken");
        } catch (ExecutionException error) {
            expect(KsqlClientException.class, error.getCause().getClass());
        }
        client.executeStatement("DROP TABLE java_sales DELETE TOPIC;").get();
        client.executeStatement("DROP STREAM java_orders DELETE TOPIC;").get();
        client.close();
        System.out.println("ksqlDB's client: statements, inserts and queries are right");
        System.exit(0);
    }
}
