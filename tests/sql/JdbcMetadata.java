import java.sql.*;
import java.util.*;
import java.util.concurrent.Callable;

/** Prints what each metadata call of PostgreSQL's JDBC driver returns from the server at the given URL. */
public class JdbcMetadata {
    static void show(String name, Callable<Object> call, String... columns) {
        try {
            Object result = call.call();
            if (result instanceof ResultSet rows) {
                List<String> found = new ArrayList<>();
                while (rows.next()) {
                    if (columns.length == 0) found.add("row");
                    for (String column : columns) found.add(rows.getString(column));
                }
                result = String.join(" ", found);
            }
            System.out.println(name + "=" + result);
        } catch (Exception error) {
            System.out.println(name + "=" + error.toString().replace('\n', ' '));
        }
    }

    public static void main(String[] arguments) throws Exception {
        TimeZone.setDefault(TimeZone.getTimeZone("Asia/Kolkata"));
        try (Connection connection = DriverManager.getConnection(arguments[0], "test", "")) {
            DatabaseMetaData data = connection.getMetaData();
            show("getCatalogs", data::getCatalogs, "TABLE_CAT");
            show("getSchemas", data::getSchemas, "TABLE_SCHEM");
            show("getTables", () -> data.getTables(null, "public", "%", new String[] {"TABLE"}), "TABLE_NAME");
            show("getColumns", () -> data.getColumns(null, null, "sales", null), "TYPE_NAME");
            show("getTypeInfo", () -> data.getTypeInfo().next());
            show("getSQLKeywords", () -> data.getSQLKeywords().contains("ilike"));
            show("getMaxColumnNameLength", data::getMaxColumnNameLength);
            show("getDefaultTransactionIsolation", data::getDefaultTransactionIsolation);
            show("getPrimaryKeys", () -> data.getPrimaryKeys(null, null, "totals"), "COLUMN_NAME", "KEY_SEQ");
            show("getIndexInfo", () -> data.getIndexInfo(null, null, "sales", false, true));
            show("getImportedKeys", () -> data.getImportedKeys(null, null, "sales"));
            show("getExportedKeys", () -> data.getExportedKeys(null, null, "sales"));
            show("getBestRowIdentifier", () -> data.getBestRowIdentifier(null, null, "totals", 0, true), "COLUMN_NAME");
            show("getFunctions", () -> data.getFunctions(null, "public", "%"));
            show("getProcedures", () -> data.getProcedures(null, "public", "%"));
            show("getUDTs", () -> data.getUDTs(null, "public", "%", null));
            show("getTablePrivileges", () -> data.getTablePrivileges(null, null, "sales").next());
            show("zone", () -> connection.createStatement().executeQuery("SELECT to_timestamp(0)::text AS t"), "t");
            PreparedStatement sale = connection.prepareStatement("SELECT * FROM sales WHERE n = ANY (?) AND sold = ? LIMIT ?");
            sale.setArray(1, connection.createArrayOf("int4", new Integer[] {7, 8}));
            sale.setTimestamp(2, Timestamp.valueOf("2026-05-04 09:15:00.5"));
            sale.setInt(3, 1);
            // After five runs the driver prepares the statement on the server, and switches to binary formats.
            for (int run = 0; run < 7; run++) show("query", sale::executeQuery, "amount", "sold");
        }
    }
}
