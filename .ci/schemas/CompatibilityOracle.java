import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Reads JSON lines with a reader's and a writer's schema. Prints Apache Avro's kinds of incompatibility, and its text of the writer. */
public class CompatibilityOracle {
    public static void main(String[] arguments) throws IOException {
        ObjectMapper mapper = new ObjectMapper();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            JsonNode request = mapper.readTree(line);
            Schema reader = new Schema.Parser().parse(request.get("reader").asText());
            Schema writer = new Schema.Parser().parse(request.get("writer").asText());
            System.out.println(mapper.writeValueAsString(Map.of("reasons", reasons(reader, writer), "writer", writer.toString())));
        }
    }

    private static List<String> reasons(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities().stream()
                .map(reason -> reason.getType().name()).toList();
        } catch (RuntimeException error) {
            // This is how the checker reports a field whose name and aliases match several of the writer's.
            if (!error.getStackTrace()[0].getMethodName().equals("lookupWriterField")) {
                throw error;
            }
            return List.of("AMBIGUOUS_ALIAS");
        }
    }
}
