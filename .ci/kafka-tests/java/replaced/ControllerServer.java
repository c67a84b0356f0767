package kafka.server;

import java.util.Map;
import java.util.concurrent.CompletableFuture;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import logd.Stub;
import logd.Views;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.metadata.KafkaConfigSchema;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.raft.RaftLog;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.quota.QuotaFactory;

/** logd has no separate controller. Its properties go to the brokers, and its shutdown deletes the cluster. */
public class ControllerServer {
    private static final int PROPAGATION_MS = 200;

    private final SharedServer shared;
    private final Views views;

    public ControllerServer(SharedServer shared, KafkaConfigSchema schema, BootstrapMetadata bootstrap) {
        this.shared = shared;
        views = new Views(shared.cluster::anyRunning);
        shared.cluster.controllerProperties = shared.config.originals();
    }

    public void startup() { }
    public void shutdown() { shared.cluster.delete(); }
    public KafkaConfig config() { return shared.config; }
    public SharedServer sharedServer() { return shared; }
    public String clusterId() { return shared.cluster.anyRunning().metadata().clusterId(); }
    public CompletableFuture<Integer> socketServerFirstBoundPortFuture() { return CompletableFuture.completedFuture(0); }
    public Controller controller() { return views.controller(); }
    public scala.Option<Plugin<Authorizer>> authorizerPlugin() { return views.authorizer(); }
    public QuotaFactory.QuotaManagers quotaManagers() { return views.quotaManagers(); }

    /** What a test would send to the controller goes to a broker's listener for clients. */
    public SocketServer socketServer() {
        return Stub.of(SocketServer.class, Map.of("boundPort", args -> shared.cluster.anyRunning().clientPort(), "config", args -> config()));
    }

    /** Tests call this to wait until every broker has the controller's metadata. The protocol does not show that, so it pauses instead. */
    public KafkaRaftManager<?> raftManager() throws InterruptedException {
        if (shared.cluster.size() > 1) Thread.sleep(PROPAGATION_MS);
        RaftLog log = Stub.of(RaftLog.class, Map.of("endOffset", args -> new LogOffsetMetadata(0)));
        return Stub.of(KafkaRaftManager.class, Map.of("raftLog", args -> log));
    }
}
