package org.apache.curator.test;

import java.io.IOException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import java.util.concurrent.TimeUnit;

/** Hides the class of this name in curator-test, through which TestingServer and TestingCluster run a server, and runs logd. */
public class ZooKeeperServerEmbeddedAdapter implements ZooKeeperMainFace {
    private static final String CONTAINER_INTERVAL = "znode.container.checkIntervalMs";
    private static final long START_SECONDS = 120;

    private volatile Process broker;
    private volatile int port;

    @Override
    public void start(QuorumPeerConfigBuilder builder) {
        try {
            Properties settings = builder.buildProperties();
            int configured = Integer.parseInt(settings.getProperty("clientPort"));
            port = configured == 0 ? InstanceSpec.getRandomPort() : configured;
            settings.setProperty("clientPort", Integer.toString(port));
            Path config = Files.createDirectories(Path.of(settings.getProperty("dataDir"))).resolve("zoo.cfg");
            Files.write(config, settings.entrySet().stream().map(entry -> entry.getKey() + "=" + entry.getValue()).toList());
            String interval = "-D" + CONTAINER_INTERVAL + "=" + System.getProperty(CONTAINER_INTERVAL, "60000");
            broker = new ProcessBuilder(System.getProperty("logd.launcher"), interval, config.toString()).inheritIO().start();
            // A member of an ensemble cannot serve until the caller has started the others.
            if (settings.stringPropertyNames().stream().noneMatch(name -> name.startsWith("server."))) {
                awaitService();
            }
        } catch (Exception e) {
            kill();
            throw new FailedServerStartException(e);
        }
    }

    private void awaitService() throws IOException, InterruptedException {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(START_SECONDS);
        while (!serves()) {
            if (broker.waitFor(20, TimeUnit.MILLISECONDS) || System.nanoTime() - deadline > 0) {
                throw new IOException("logd does not serve on port " + port + ": " + broker);
            }
        }
    }

    private boolean serves() {
        try (Socket socket = new Socket("127.0.0.1", port)) {
            socket.setSoTimeout(10_000);
            socket.getOutputStream().write("srvr".getBytes(StandardCharsets.US_ASCII));
            return new String(socket.getInputStream().readAllBytes(), StandardCharsets.UTF_8).contains("Mode: ");
        } catch (IOException e) {
            return false;
        }
    }

    @Override
    public int getClientPort() {
        return port;
    }

    @Override
    public void kill() {
        if (broker != null) {
            broker.destroyForcibly().onExit().join();
        }
    }

    @Override
    public void close() {
        if (broker != null) {
            broker.destroy();
            broker.onExit().join();
        }
    }
}
