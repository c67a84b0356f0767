package logd;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.DescribeQuorumRequest;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.test.TestUtils;

/** One logd process, and the relays in front of its listeners. */
public final class Broker {
    static final int DEADLINE_MS = 60_000;
    /** The JVM has its own network, and these are below the ephemeral ports. */
    private static final AtomicInteger NEXT_PORT = new AtomicInteger(20_000);

    final Cluster cluster;
    /** The ID in the test. logd's own is one higher. */
    final int id;
    volatile Map<String, Object> properties;
    private final int rpcPort = NEXT_PORT.getAndIncrement(), adminPort = NEXT_PORT.getAndIncrement();
    private final Path directory = Path.of("broker-" + rpcPort).toAbsolutePath();
    private final Map<String, Integer> ports = new ConcurrentHashMap<>();
    private final List<Relay> relays = new ArrayList<>();
    private volatile boolean running;
    private Process process;
    private Admin admin;

    Broker(Cluster cluster, int id) {
        this.cluster = cluster;
        this.id = id;
    }

    public boolean isRunning() {
        return running;
    }

    /** The port to which clients connect. It is the same after a restart. */
    public int port(String listener) {
        return ports.computeIfAbsent(listener.toUpperCase(), unused -> NEXT_PORT.getAndIncrement());
    }

    /** The port of the first listener. */
    public int clientPort() {
        return port(properties.get("listeners").toString().split(":")[0]);
    }

    /** logd assigns IDs in the order of joining, so the brokers with lower IDs are started first. */
    public void start() {
        try {
            synchronized (cluster) {
                for (Broker earlier : cluster.brokers.headMap(id).values()) {
                    if (earlier.process == null) earlier.start();
                }
                if (running) return;
                boolean joins = process == null;
                ServerProperties translated = launch(joins);
                if (joins) {
                    awaitReady();
                    if (cluster.running().size() == 1) setClusterWide(translated.clusterWide);
                }
            }
            // A restarted broker cannot become ready while a majority is down.
            if (cluster.running().size() * 2 > cluster.size()) awaitReady();
        } catch (Exception e) {
            throw new IllegalStateException("logd does not start in " + directory.getFileName() + ": " + e.getMessage(), e);
        }
    }

    private ServerProperties launch(boolean joins) throws Exception {
        Files.createDirectories(directory);
        ServerProperties translated = new ServerProperties(this, directory);
        translated.writeAccepted(command("config", "check"));
        List<String> seeds = cluster.running().stream().map(broker -> "127.0.0.1:" + broker.rpcPort).toList();
        ProcessBuilder command = joins && !seeds.isEmpty() ? command("--seed", String.join(",", seeds)) : command();
        process = command.redirectOutput(ProcessBuilder.Redirect.appendTo(directory.resolve("logd.log").toFile())).start();
        System.err.println("broker " + id + " runs in " + directory.getFileName());
        for (ServerProperties.Listener listener : translated.listeners) {
            if (listener.isRelayed()) relays.add(new Relay(port(listener.name()), listener.boundPort(), () -> login(listener, translated)));
        }
        running = true;
        return translated;
    }

    private ProcessBuilder command(String... more) {
        String rpc = "127.0.0.1:" + rpcPort;
        List<String> words = new ArrayList<>(List.of(System.getenv("BROKER_BINARY"), "--server-properties", "server.properties",
            "--data-dir", "data", "--rpc-addr", rpc, "--rpc-advertise", rpc, "--rpc-tls", "off", "--admin-addr", "127.0.0.1:" + adminPort));
        words.addAll(List.of(more));
        ProcessBuilder command = new ProcessBuilder(words).directory(directory.toFile()).redirectErrorStream(true);
        command.environment().put("LOGD_AUTH__CLEARTEXT_WITHOUT_TLS", "true");
        command.environment().put("LOGD_STORAGE__WAL_FILE_BYTES", String.valueOf(2 << 20));
        Path users = directory.resolve(ServerProperties.USERS_FILE);
        if (Files.exists(users)) command.environment().put("LOGD_AUTH__FIRST_USER_FILE", users.toString());
        return command;
    }

    /** The user for a new connection, or null. A test's principal builder can name another one at any time. */
    private String login(ServerProperties.Listener listener, ServerProperties translated) throws Exception {
        String user = listener.user().call();
        if (user != null && translated.users.putIfAbsent(user, Relay.PASSWORD) == null) {
            var credential = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096);
            admin().alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(user, credential, Relay.PASSWORD))).all().get();
        }
        return user;
    }

    private void setClusterWide(Map<String, String> settings) throws Exception {
        if (settings.isEmpty()) return;
        var changes = settings.entrySet().stream().map(e -> new AlterConfigOp(new ConfigEntry(e.getKey(), e.getValue()), AlterConfigOp.OpType.SET));
        admin().incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.BROKER, ""), changes.toList())).all().get();
    }

    private void awaitReady() throws InterruptedException {
        TestUtils.waitForCondition(() -> !process.isAlive() || isReady(), DEADLINE_MS, 40, () -> directory.getFileName() + " is not ready");
        if (!process.isAlive()) throw new IllegalStateException("it exited with " + process.exitValue());
    }

    private boolean isReady() {
        try (Socket socket = new Socket("127.0.0.1", adminPort)) {
            socket.setSoTimeout(DEADLINE_MS);
            socket.getOutputStream().write("GET /readyz HTTP/1.0\r\n\r\n".getBytes());
            return new String(socket.getInputStream().readNBytes("HTTP/1.0 200".length())).endsWith("200");
        } catch (IOException notListening) {
            return false;
        }
    }

    public void stop(boolean gracefully) {
        if (!running) return;
        try {
            // The tests count on controllers that are apart from the brokers. logd survives the stop only once it has three voters.
            if (gracefully && cluster.size() > 2 && cluster.running().size() == cluster.size()) {
                TestUtils.waitForCondition(() -> voters() >= 3, DEADLINE_MS, "the metadata quorum has fewer than three voters");
            }
            running = false;
            closeAdmin();
            if (gracefully) process.destroy();
            if (!gracefully || !process.waitFor(DEADLINE_MS, TimeUnit.MILLISECONDS)) process.destroyForcibly().waitFor();
            for (Relay relay : relays) relay.close();
            relays.clear();
        } catch (IOException | InterruptedException e) {
            process.destroyForcibly();
            throw new IllegalStateException(e);
        }
    }

    /** Kills the broker, and keeps only its log and properties. */
    void delete() {
        stop(false);
        try {
            Utils.delete(directory.resolve("data").toFile());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private int voters() {
        var quorum = (DescribeQuorumResponseData) call(DescribeQuorumRequest.singletonRequest(new TopicPartition("__cluster_metadata", 0)), 1);
        return quorum.topics().stream().mapToInt(topic -> topic.partitions().get(0).currentVoters().size()).sum();
    }

    /** Sends a request to this broker, as a super user. */
    ApiMessage call(ApiMessage request, int version) {
        try (Socket socket = new Socket("127.0.0.1", port(ServerProperties.HARNESS))) {
            socket.setSoTimeout(DEADLINE_MS);
            return Frames.call(socket, request, version);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    synchronized Admin admin() {
        if (admin == null) admin = Admin.create(Map.of("bootstrap.servers", "localhost:" + port(ServerProperties.HARNESS), "client.id", "harness"));
        return admin;
    }

    private synchronized void closeAdmin() {
        if (admin != null) admin.close(Duration.ZERO);
        admin = null;
    }

    /** This broker's metadata or, while it is stopped, another's. */
    public MetadataResponseData metadata() {
        return (MetadataResponseData) (running ? this : cluster.anyRunning()).call(new MetadataRequestData().setTopics(null), 12);
    }
}
