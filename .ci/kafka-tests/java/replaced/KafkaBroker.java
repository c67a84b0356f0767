package kafka.server;

import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.quota.QuotaFactory;

/** The part of Kafka's interface that logd can provide. A test that calls anything else fails with NoSuchMethodError. */
public interface KafkaBroker {
    void startup();
    void shutdown();
    void shutdown(java.time.Duration timeout);
    void awaitShutdown();
    boolean isShutdown();
    KafkaConfig config();
    String clusterId();
    int boundPort(ListenerName listener);
    org.apache.kafka.metadata.BrokerState brokerState();
    kafka.network.SocketServer socketServer();
    org.apache.kafka.metadata.MetadataCache metadataCache();
    scala.Option<Plugin<Authorizer>> authorizerPlugin();
    KafkaApis dataPlaneRequestProcessor();
    QuotaFactory.QuotaManagers quotaManagers();
    ReplicaManager replicaManager();
    org.apache.kafka.storage.internals.log.LogManager logManager();
    org.apache.kafka.coordinator.group.GroupCoordinator groupCoordinator();
}
