// Kafka's Java client, 2.8 or later, behind the protocol of protocol.py.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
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

public final class ContinuousClient {
    private record Numbered(String id, ProducerRecord<String, String> record) {}

    private static final PrintStream REPORTS = System.out;
    private final String name;
    private final String topic;
    private final Map<String, Object> settings;
    private final BlockingQueue<List<Numbered>> sends = new LinkedBlockingQueue<>();

    private ContinuousClient(Map<String, String> given, String name, String topic) {
        this.name = name;
        this.topic = topic;
        settings = new HashMap<>(given);
        settings.put("client.id", name);
    }

    public static void main(String[] args) throws Exception {
        System.setOut(System.err); // The logging backend writes to System.out.
        Map<String, String> given = parseSettings(args);
        Map<String, ContinuousClient> clients = new HashMap<>();
        new BufferedReader(new InputStreamReader(System.in)).lines().map(line -> line.split(" ")).forEach(words -> {
            ContinuousClient client = clients.computeIfAbsent(words[1], name -> new ContinuousClient(given, name, words[2]));
            if (words[0].equals("send")) client.sends.add(Arrays.stream(words).skip(2).map(client::parseRecord).toList());
            else new Thread(() -> client.run(words[0])).start();
        });
        Runtime.getRuntime().halt(0);
    }

    /** Adds Java's equivalents of the security settings. */
    private static Map<String, String> parseSettings(String[] args) throws IOException {
        Map<String, String> given = new HashMap<>(Map.of("bootstrap.servers", args[0]));
        Arrays.stream(args).skip(1).map(word -> word.split("=", 2)).forEach(parts -> given.put(parts[0], parts[1]));
        if (given.containsKey("ssl.ca.location")) given.putAll(Map.of("ssl.truststore.type", "PEM", "ssl.truststore.location", given.get("ssl.ca.location")));
        if (given.containsKey("ssl.key.location")) {
            given.putAll(Map.of("ssl.keystore.type", "PEM", "ssl.keystore.key", Files.readString(Path.of(given.get("ssl.key.location"))),
                "ssl.keystore.certificate.chain", Files.readString(Path.of(given.get("ssl.certificate.location")))));
        }
        if (given.containsKey("sasl.username")) {
            given.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username='%s' password='%s';"
                .formatted(given.get("sasl.username"), given.get("sasl.password")));
        } else if (given.containsKey("sasl.kerberos.keytab")) {
            System.setProperty("java.security.krb5.conf", System.getenv("KRB5_CONFIG"));
            given.put("sasl.jaas.config", "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab='%s' principal='%s';"
                .formatted(given.get("sasl.kerberos.keytab"), given.get("sasl.kerberos.principal")));
        }
        return given;
    }

    private Numbered parseRecord(String word) {
        String[] fields = Arrays.stream(word.split(",", -1)).map(field -> field.isEmpty() ? null : field).toArray(String[]::new);
        return new Numbered(fields[0], new ProducerRecord<>(topic, fields[1] == null ? null : Integer.valueOf(fields[1]), fields[2], fields[3]));
    }

    private void report(String what, Object detail) { REPORTS.println((what + " " + name + " " + detail).replace('\n', ' ')); }

    private void reportResult(Numbered sent, Exception error, long offset) {
        if (error == null) report("acked", sent.id + " " + offset); else report("failed", sent.id + " " + error + " " + error.getCause());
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
        settings.putIfAbsent("enable.idempotence", true);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    private void produce() throws InterruptedException {
        KafkaProducer<String, String> producer = producer();
        while (true) {
            for (Numbered each : sends.take()) {
                try {
                    producer.send(each.record, (metadata, error) -> reportResult(each, error, error == null ? metadata.offset() : -1));
                } catch (KafkaException error) {
                    reportResult(each, error, -1);
                }
            }
        }
    }

    private void transact() throws InterruptedException {
        settings.put("transactional.id", name);
        KafkaProducer<String, String> producer = producer();
        producer.initTransactions();
        while (true) {
            List<Numbered> records = sends.take();
            try {
                producer.beginTransaction();
                records.forEach(each -> producer.send(each.record));
                producer.commitTransaction();
                records.forEach(each -> reportResult(each, null, -1));
            } catch (KafkaException error) {
                records.forEach(each -> reportResult(each, error, -1));
                producer.abortTransaction();
            }
        }
    }

    private void consume(boolean committed) {
        settings.putAll(Map.of("group.id", name, "auto.offset.reset", "earliest", "isolation.level", committed ? "read_committed" : "read_uncommitted"));
        KafkaConsumer<String, String> consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic.split(",")));
        while (true) consumer.poll(Duration.ofSeconds(1)).forEach(record -> report("read", record.partition() + " " + record.offset() + " " + record.value()));
    }
}
