package kafka.server;

import java.util.*;
import java.util.concurrent.CompletableFuture;
import logd.Cluster;
import logd.Stub;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.metadata.properties.MetaPropertiesEnsemble;
import org.apache.kafka.server.ServerSocketFactory;

/** Carries a node's properties from the harness to its broker. */
public class SharedServer {
    final KafkaConfig config;
    final Cluster cluster;
    private final MetaPropertiesEnsemble directories;

    public SharedServer(KafkaConfig config, MetaPropertiesEnsemble directories, Time time, Metrics metrics, CompletableFuture<?> voters,
                        Collection<?> bootstrap, FaultHandlerFactory faults, ServerSocketFactory sockets) {
        Map<String, Object> properties = new HashMap<>(config.originals());
        // The tests then keep to the request versions that a released broker offers.
        properties.put("unstable.api.versions.enable", "false");
        // Fifty partitions would take much of a short test's time.
        properties.putIfAbsent("offsets.topic.num.partitions", "5");
        this.config = new KafkaConfig(properties, false);
        this.directories = directories;
        cluster = Cluster.of(directories.clusterId().orElseThrow());
    }

    public MetaPropertiesEnsemble metaPropsEnsemble() { return directories; }
    public MetadataLoader loader() { return Stub.of(MetadataLoader.class, Map.of("lastAppliedOffset", args -> 0L)); }
    public void stopForBroker() { }
    public void stopForController() { }
}
