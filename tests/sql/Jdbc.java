import java.math.BigDecimal;
import java.sql.*;
import java.util.*;

/** Prints what PostgreSQL's JDBC driver reads from the server at the given URL. */
public class Jdbc {
    static List<String> column(ResultSet rows, String... names) throws SQLException {
        List<String> found = new ArrayList<>();
        while (rows.next()) {
            for (String name : names) found.add(rows.getString(name));
        }
        return found;
    }

    public static void main(String[] arguments) throws Exception {
        TimeZone.setDefault(TimeZone.getTimeZone("Asia/Kolkata"));
        try (Connection connection = DriverManager.getConnection(arguments[0], "test", "")) {
            DatabaseMetaData metadata = connection.getMetaData();
            System.out.println(column(metadata.getTables(null, null, "TOT%", new String[] {"TABLE"}), "TABLE_NAME"));
            System.out.println(column(metadata.getColumns(null, null, "TOTALS", null), "COLUMN_NAME", "TYPE_NAME"));
            System.out.println(column(metadata.getPrimaryKeys(null, null, "TOTALS"), "COLUMN_NAME"));
            PreparedStatement sale = connection.prepareStatement("SELECT * FROM sales WHERE store = ? AND amount >= ? AND sold = ? LIMIT ?");
            // After five runs the driver prepares the statement on the server, and switches to binary formats.
            Set<String> seen = new LinkedHashSet<>();
            for (int run = 0; run < 8; run++) {
                sale.setString(1, "it's");
                sale.setBigDecimal(2, new BigDecimal("1.20"));
                sale.setTimestamp(3, Timestamp.valueOf("2026-05-04 09:15:00.5"));
                sale.setInt(4, 1);
                ResultSet rows = sale.executeQuery();
                rows.next();
                seen.add(rows.getBigDecimal("amount") + " " + rows.getTimestamp("sold") + " " + rows.getInt("n") + " " + rows.getString("tags"));
            }
            System.out.println(seen);
            connection.setAutoCommit(false);
            Statement live = connection.createStatement();
            live.setFetchSize(2);
            try (ResultSet rows = live.executeQuery("SELECT n FROM numbers EMIT CHANGES")) {
                int count = 0;
                while (count < 6 && rows.next()) count++;
                System.out.println(count + " live rows");
            }
            connection.commit();
            Statement slow = connection.createStatement();
            slow.setQueryTimeout(1);
            try {
                slow.executeQuery("SELECT n FROM numbers WHERE n < 0 EMIT CHANGES");
            } catch (SQLException error) {
                System.out.println(error.getSQLState());
            }
            connection.rollback();
            System.out.println(connection.isValid(5));
        }
    }
}
