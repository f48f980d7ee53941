import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.security.PrivilegedExceptionAction;
import java.util.Base64;
import java.util.Map;
import javax.security.auth.Subject;
import javax.security.auth.callback.CallbackHandler;
import javax.security.sasl.AuthorizeCallback;
import javax.security.sasl.Sasl;

/** One side of a SASL/GSSAPI exchange, as Kafka drives it. Each token is a line of base64. */
public class GssPeer {
    static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));

    static byte[] receive() throws Exception {
        return Base64.getDecoder().decode(INPUT.readLine());
    }

    static void send(byte[] token) {
        System.out.println(token == null ? "" : Base64.getEncoder().encodeToString(token));
    }

    static void initiate(String mutual) throws Exception {
        var client = Sasl.createSaslClient(
            new String[] {"GSSAPI"}, null, "kafka", "localhost", Map.of(Sasl.SERVER_AUTH, mutual), null);
        send(client.evaluateChallenge(new byte[0]));
        while (!client.isComplete()) send(client.evaluateChallenge(receive()));
    }

    static void accept() throws Exception {
        CallbackHandler handler = callbacks -> ((AuthorizeCallback) callbacks[0]).setAuthorized(true);
        var server = Sasl.createSaslServer("GSSAPI", "kafka", "localhost", Map.of(), handler);
        while (!server.isComplete()) send(server.evaluateResponse(receive()));
        System.out.println(server.getAuthorizationID());
    }

    static void as(String principal, String keytab, PrivilegedExceptionAction<Void> action) throws Exception {
        var subject = new Subject();
        var module = new com.sun.security.auth.module.Krb5LoginModule();
        module.initialize(subject, null, Map.of(),
            Map.of("useKeyTab", "true", "storeKey", "true", "keyTab", keytab, "principal", principal));
        module.login();
        module.commit();
        Subject.doAs(subject, action);
    }

    public static void main(String[] arguments) throws Exception {
        as("alice", "alice.keytab", () -> { initiate("true"); initiate("false"); return null; });
        as("kafka/localhost", "kafka.keytab", () -> { accept(); return null; });
    }
}
