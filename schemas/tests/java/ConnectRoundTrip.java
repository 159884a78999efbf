import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.kafka.connect.data.ConnectSchema;
import org.apache.kafka.connect.json.JsonConverter;

/** Reads a record from standard input with the JsonConverter. Prints it, then the converter's own forms of its value. */
public class ConnectRoundTrip {
    public static void main(String[] args) throws Exception {
        byte[] record = System.in.readAllBytes();
        System.out.println(new String(record, StandardCharsets.UTF_8).strip());
        for (String decimals : new String[] {"BASE64", "NUMERIC"}) {
            var converter = new JsonConverter();
            converter.configure(Map.of("decimal.format", decimals), false);
            var read = converter.toConnectData("t", record);
            ConnectSchema.validateValue(read.schema(), read.value());
            System.err.println(read.value());
            System.out.println(new String(converter.fromConnectData("t", read.schema(), read.value()), StandardCharsets.UTF_8));
        }
    }
}
