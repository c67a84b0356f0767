import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** A producer and a group's consumer: JavaApplication BOOTSTRAP TOPIC PARTITIONS PATTERN_FILE [TLS_DIRECTORY]. applications.py has the protocol. */
public class JavaApplication {
    static byte[] pattern;
    static final Map<String, Object> connection = new HashMap<>();

    static Map<String, Object> withConnection(Map<String, Object> own) {
        var settings = new HashMap<>(connection);
        settings.putAll(own);
        return settings;
    }

    /** As in records.py. */
    static byte[] valueOf(long number) {
        int size = pattern.length / 2;
        return ByteBuffer.allocate(size).putLong(number).put(pattern, Math.floorMod(number, size), size - 8).array();
    }

    static long numberOf(byte[] value) {
        long number = ByteBuffer.wrap(value).getLong();
        return Arrays.equals(value, valueOf(number)) ? number : -1;
    }

    static void consume(String topic) {
        var settings = withConnection(Map.of("group.id", topic, "auto.offset.reset", "earliest"));
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println("consumed " + numberOf(record.value()) + " " + record.partition() + " " + record.offset());
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        connection.put("bootstrap.servers", arguments[0]);
        if (arguments.length > 4) {
            connection.putAll(Map.of("security.protocol", "SSL", "ssl.truststore.type", "PEM", "ssl.truststore.location", arguments[4] + "/ca.crt",
                "ssl.keystore.type", "PEM", "ssl.keystore.location", arguments[4] + "/keystore.pem"));
        }
        String topic = arguments[1];
        int partitions = Integer.parseInt(arguments[2]);
        pattern = Files.readAllBytes(Path.of(arguments[3]));
        var consumer = new Thread(() -> consume(topic));
        consumer.setDaemon(true);
        consumer.start();

        // A default batch holds one record. With five in flight, the producer itself would prolong every stall.
        var settings = withConnection(Map.of("batch.size", 256 << 10));
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        new BufferedReader(new InputStreamReader(System.in)).lines().mapToInt(Integer::parseInt).forEach(number ->
            producer.send(new ProducerRecord<>(topic, number % partitions, null, valueOf(number)), (stored, error) ->
                System.out.println(error == null
                    ? "acknowledged " + number + " " + System.nanoTime() + " " + stored.offset()
                    : "failed " + number + " " + System.nanoTime() + " " + error.getClass().getSimpleName())));
    }
}
