// What Confluent's registry says of each pair of schemas: a line for each new schema, in it a 1 for each older one that it may follow.
//
//   java -cp SERDES Registry.java json <json-schemas.txt >json-answers.txt
//   java -cp SERDES Registry.java protobuf <protobuf-schemas.txt >protobuf-answers.txt

import io.confluent.kafka.schemaregistry.ParsedSchema;
import io.confluent.kafka.schemaregistry.json.JsonSchema;
import io.confluent.kafka.schemaregistry.protobuf.ProtobufSchema;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.List;

public class Registry {
    public static void main(String[] args) {
        boolean isJson = args[0].equals("json");
        List<ParsedSchema> schemas = new BufferedReader(new InputStreamReader(System.in)).lines()
            .map(line -> isJson ? (ParsedSchema) new JsonSchema(line) : new ProtobufSchema(line)).toList();
        for (ParsedSchema newer : schemas) {
            StringBuilder line = new StringBuilder();
            for (ParsedSchema older : schemas) line.append(newer.isBackwardCompatible(older).isEmpty() ? 1 : 0);
            System.out.println(line);
        }
    }
}
