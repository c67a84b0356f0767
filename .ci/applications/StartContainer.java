import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Usage: apache|confluent IMAGE TOPICS. Starts a broker, prints its address, and stops it at the end of the input. */
public class StartContainer {
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(arguments[1]);
        if (arguments[0].equals("apache")) {
            try (var kafka = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"))) {
                kafka.withEnv("KAFKA_CREATE_TOPICS", arguments[2]).start();
                serve(kafka.getBootstrapServers());
            }
        } else {
            try (var kafka = new ConfluentKafkaContainer(image.asCompatibleSubstituteFor("confluentinc/cp-kafka"))) {
                kafka.withEnv("KAFKA_CREATE_TOPICS", arguments[2]).start();
                serve(kafka.getBootstrapServers());
            }
        }
    }

    private static void serve(String address) throws Exception {
        System.out.println("bootstrap " + address);
        System.in.readAllBytes();
    }
}
