import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;

/** Runs each line of its input as a Flink SQL statement in streaming mode, and prints "done" when it has ended. */
public class Statements {
    public static void main(String[] arguments) throws Exception {
        TableEnvironment tables = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
        tables.getConfig().set("parallelism.default", "1").set("pipeline.object-reuse", "true");
        tables.getConfig().set("table.exec.mini-batch.allow-latency", "100 ms").set("table.exec.mini-batch.size", "50000");
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String sql = input.readLine(); sql != null; sql = input.readLine()) {
            if (sql.startsWith("SET ")) {
                String[] setting = sql.substring("SET ".length()).split("=");
                tables.getConfig().set(setting[0], setting[1]);
            } else {
                tables.executeSql(sql).await();
            }
            System.out.println("done");
        }
        System.exit(0);
    }
}
