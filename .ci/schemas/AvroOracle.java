import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Objects;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.BinaryDecoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;

/**
 * Reads JSON lines with a schema, a value in Avro's JSON encoding, and another program's binary encoding of it.
 * Prints Apache Avro's own binary encoding, and whether the other one has the same value.
 */
public class AvroOracle {
    public static void main(String[] arguments) throws IOException {
        ObjectMapper mapper = new ObjectMapper();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            JsonNode request = mapper.readTree(line);
            Schema schema = new Schema.Parser().parse(request.get("schema").asText());
            GenericDatumReader<Object> reader = new GenericDatumReader<>(schema);
            Object value = reader.read(null, DecoderFactory.get().jsonDecoder(schema, request.get("value").asText()));
            ByteArrayOutputStream own = new ByteArrayOutputStream();
            new GenericDatumWriter<>(schema).write(value, EncoderFactory.get().directBinaryEncoder(own, null));
            BinaryDecoder other = DecoderFactory.get().binaryDecoder(request.get("data").binaryValue(), null);
            boolean isSame = Objects.equals(value, reader.read(null, other)) && other.isEnd();
            System.out.println(mapper.writeValueAsString(Map.of("data", own.toByteArray(), "is_same", isSame)));
        }
    }
}
