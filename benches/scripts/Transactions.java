import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Measures how many transactions one producer commits, and how long a commit takes. Arguments: brokers, seconds for each row. */
public class Transactions {
    public static void main(String[] arguments) throws Exception {
        var seconds = Double.parseDouble(arguments[1]);
        for (var partitions : new int[] {1, 10}) {
            for (var records : new int[] {1, 10, 1000}) {
                measure(arguments[0], seconds, partitions, records);
            }
        }
    }

    private static void measure(String brokers, double seconds, int partitions, int records) throws Exception {
        var topic = "transactions-" + partitions + "-" + records + "-" + System.currentTimeMillis();
        try (var admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
            admin.createTopics(List.of(new NewTopic(topic, partitions, (short) -1))).all().get();
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "transactional.id", topic, "linger.ms", 0);
        var took = new long[1_000_000];
        var count = 0;
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.initTransactions();
            var value = new byte[100];
            // The first moments are not counted: the client's code is compiled then.
            var begins = System.nanoTime() + Duration.ofMillis(1_500).toNanos();
            var ends = begins + (long) (seconds * 1e9);
            while (System.nanoTime() < ends && count < took.length) {
                producer.beginTransaction();
                for (var record = 0; record < records; record++) {
                    producer.send(new ProducerRecord<>(topic, record % partitions, null, value));
                }
                var commits = System.nanoTime();
                producer.commitTransaction();
                if (commits >= begins) {
                    took[count++] = System.nanoTime() - commits;
                }
            }
        }
        Arrays.sort(took, 0, count);
        System.out.printf("%2d partitions, %4d records: %.0f transactions/s, p99 of a commit %.1f ms%n",
            partitions, records, count / seconds, took[(int) (count * 0.99)] / 1e6);
    }
}
