package kafka.server;

import java.time.Duration;
import java.util.Map;
import kafka.network.SocketServer;
import logd.Broker;
import logd.Stub;
import logd.Views;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.quota.QuotaFactory;
import org.apache.kafka.storage.internals.log.LogManager;

/** Runs a logd process where Kafka's test harnesses would run a broker. */
public class BrokerServer implements KafkaBroker {
    /** The harnesses end a test on these threads. The data is deleted then, so a graceful stop would only take time. */
    private static final String TEARDOWN_THREADS = "(kafka-cluster-test-kit|scala-execution|ForkJoinPool.common).*";

    private final SharedServer shared;
    private final Broker broker;
    private final Views views;

    public BrokerServer(SharedServer shared) {
        this.shared = shared;
        broker = shared.cluster.broker(shared.config.nodeId(), shared.config.originals());
        views = new Views(() -> broker);
    }

    public void startup() { broker.start(); }
    public void shutdown() { broker.stop(!Thread.currentThread().getName().matches(TEARDOWN_THREADS)); }
    public void shutdown(Duration timeout) { broker.stop(!timeout.isZero()); }
    public void awaitShutdown() { }
    public boolean isShutdown() { return !broker.isRunning(); }
    public BrokerState brokerState() { return broker.isRunning() ? BrokerState.RUNNING : BrokerState.SHUTTING_DOWN; }
    public KafkaConfig config() { return shared.config; }
    public SharedServer sharedServer() { return shared; }
    public String clusterId() { return broker.metadata().clusterId(); }
    public int boundPort(ListenerName listener) { return broker.port(listener.value()); }
    public KRaftMetadataCache metadataCache() { return views.metadataCache(); }
    public scala.Option<Plugin<Authorizer>> authorizerPlugin() { return views.authorizer(); }
    public ReplicaManager replicaManager() { return views.replicaManager(); }
    public LogManager logManager() { return views.logManager(); }
    public QuotaFactory.QuotaManagers quotaManagers() { return views.quotaManagers(); }

    public SocketServer socketServer() {
        return Stub.of(SocketServer.class, Map.of("boundPort", args -> boundPort((ListenerName) args[0]), "config", args -> config()));
    }

    public KafkaApis dataPlaneRequestProcessor() {
        return Stub.of(KafkaApis.class, Map.of("isConsumerGroupProtocolEnabled", args -> true, "brokerId", args -> config().nodeId(),
            "metadataCache", args -> metadataCache(), "authorizerPlugin", args -> authorizerPlugin()));
    }

    /** Tests create the offsets topic themselves, with these configurations. */
    public GroupCoordinator groupCoordinator() {
        return Stub.of(GroupCoordinator.class, Map.of("groupMetadataTopicConfigs",
            args -> Map.of("cleanup.policy", "compact", "compression.type", "producer", "segment.bytes", "104857600")));
    }
}
