// Kafka's Java client, 2.8 or later, behind the protocol of protocol.py.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class EventClient {
    private static final PrintStream REPORTS = System.out;
    private final String name;
    private final String topic;
    private final Map<String, Object> settings;
    private final BlockingQueue<List<ProducerRecord<String, String>>> sends = new LinkedBlockingQueue<>();

    private EventClient(String bootstrap, String name, String topic) {
        this.name = name;
        this.topic = topic;
        settings = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "client.id", name));
    }

    public static void main(String[] args) throws Exception {
        System.setOut(System.err); // The logging backend writes to System.out.
        Map<String, EventClient> clients = new HashMap<>();
        new BufferedReader(new InputStreamReader(System.in)).lines().map(line -> line.split(" ")).forEach(words -> {
            EventClient client = clients.computeIfAbsent(words[1], name -> new EventClient(args[0], name, words[2]));
            if (words[0].equals("send")) client.sends.add(Arrays.stream(words).skip(2).map(client::parseRecord).toList());
            else new Thread(() -> client.run(words[0])).start();
        });
        Runtime.getRuntime().halt(0);
    }

    private ProducerRecord<String, String> parseRecord(String word) {
        String[] parts = word.split("=");
        return new ProducerRecord<>(topic, parts[0].isEmpty() ? null : parts[0], parts[1]);
    }

    private void report(String what, Object detail) { REPORTS.println((what + " " + name + " " + detail).replace('\n', ' ')); }

    private void reportResult(ProducerRecord<String, String> record, Exception error) {
        if (error == null) report("acked", record.value()); else report("failed", record.value() + " " + error + " " + error.getCause());
    }

    private void run(String command) {
        try {
            switch (command) {
                case "producer" -> produce();
                case "transactional" -> transact();
                default -> consume(command.equals("committed"));
            }
        } catch (Exception error) {
            report("stopped", error + " " + error.getCause());
        }
    }

    private KafkaProducer<String, String> producer() {
        settings.put("enable.idempotence", true);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    private void produce() throws InterruptedException {
        KafkaProducer<String, String> producer = producer();
        while (true) {
            for (ProducerRecord<String, String> record : sends.take()) {
                try {
                    producer.send(record, (metadata, error) -> reportResult(record, error));
                } catch (KafkaException error) {
                    reportResult(record, error);
                }
            }
        }
    }

    private void transact() throws InterruptedException {
        settings.put("transactional.id", name);
        KafkaProducer<String, String> producer = producer();
        producer.initTransactions();
        while (true) {
            List<ProducerRecord<String, String>> records = sends.take();
            try {
                producer.beginTransaction();
                records.forEach(producer::send);
                producer.commitTransaction();
                records.forEach(record -> reportResult(record, null));
            } catch (KafkaException error) {
                records.forEach(record -> reportResult(record, error));
                producer.abortTransaction();
            }
        }
    }

    private void consume(boolean committed) {
        settings.putAll(Map.of("group.id", name, "auto.offset.reset", "earliest", "isolation.level", committed ? "read_committed" : "read_uncommitted"));
        KafkaConsumer<String, String> consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic.split(",")));
        while (true) consumer.poll(Duration.ofSeconds(1)).forEach(record -> report("read", record.value()));
    }
}
