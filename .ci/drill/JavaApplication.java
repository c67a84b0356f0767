import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** A producer and a group's consumer: JavaApplication BOOTSTRAP TOPIC PARTITIONS PATTERN_FILE. applications.py has the protocol. */
public class JavaApplication {
    static byte[] pattern;

    /** As in records.py. */
    static byte[] valueOf(long number) {
        int size = pattern.length / 2;
        return ByteBuffer.allocate(size).putLong(number).put(pattern, Math.floorMod(number, size), size - 8).array();
    }

    static long numberOf(byte[] value) {
        long number = ByteBuffer.wrap(value).getLong();
        return Arrays.equals(value, valueOf(number)) ? number : -1;
    }

    static void consume(String bootstrap, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", topic, "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println("consumed " + numberOf(record.value()) + " " + record.partition() + " " + record.offset());
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0], topic = arguments[1];
        int partitions = Integer.parseInt(arguments[2]);
        pattern = Files.readAllBytes(Path.of(arguments[3]));
        var consumer = new Thread(() -> consume(bootstrap, topic));
        consumer.setDaemon(true);
        consumer.start();

        // A default batch holds one record. With five in flight, the producer itself would prolong every stall.
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "batch.size", 256 << 10);
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        new BufferedReader(new InputStreamReader(System.in)).lines().mapToInt(Integer::parseInt).forEach(number ->
            producer.send(new ProducerRecord<>(topic, number % partitions, null, valueOf(number)), (stored, error) ->
                System.out.println(error == null
                    ? "acknowledged " + number + " " + System.nanoTime() + " " + stored.offset()
                    : "failed " + number + " " + System.nanoTime() + " " + error.getClass().getSimpleName())));
    }
}
