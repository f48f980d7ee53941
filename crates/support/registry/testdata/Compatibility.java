// What Apache Avro says of each pair of schemas: a line for each reader, in it a 1 for each writer whose data it reads.
//
//   java -cp AVRO_AND_JACKSON Compatibility.java <avro-schemas.txt >avro-answers.txt

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.List;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

public class Compatibility {
    public static void main(String[] args) {
        List<Schema> schemas = new BufferedReader(new InputStreamReader(System.in)).lines().map(line -> new Schema.Parser().parse(line)).toList();
        for (Schema reader : schemas) {
            StringBuilder line = new StringBuilder();
            for (Schema writer : schemas) {
                var type = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType();
                line.append(type == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE ? 1 : 0);
            }
            System.out.println(line);
        }
    }
}
