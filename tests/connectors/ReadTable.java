import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.BaseTable;
import org.apache.iceberg.StaticTableOperations;
import org.apache.iceberg.aws.s3.S3FileIO;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.hadoop.HadoopFileIO;

/** Prints columns of a table with Iceberg's reader. Arguments: the metadata file, the S3 endpoint, its two keys, and the columns. */
public class ReadTable {
    public static void main(String[] arguments) {
        var s3 = new S3FileIO();
        s3.initialize(Map.of("s3.endpoint", arguments[1], "s3.access-key-id", arguments[2], "s3.secret-access-key", arguments[3], "s3.path-style-access", "true", "client.region", "us-east-1"));
        var io = arguments[0].startsWith("s3") ? s3 : new HadoopFileIO(new Configuration());
        for (var row : IcebergGenerics.read(new BaseTable(new StaticTableOperations(arguments[0], io), "table")).build()) {
            System.out.println(String.join("|", java.util.Arrays.stream(arguments).skip(4).map(name -> String.valueOf(row.getField(name))).toList()));
        }
        System.exit(0);
    }
}
