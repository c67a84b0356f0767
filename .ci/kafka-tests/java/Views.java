package logd;

import java.util.*;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import kafka.cluster.Partition;
import kafka.server.ReplicaManager;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.DescribeAclsResponseData;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponseTopic;
import org.apache.kafka.common.metrics.Quota;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.requests.DescribeAclsRequest;
import org.apache.kafka.common.requests.DescribeAclsResponse;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.LeaderRecoveryState;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.quota.ControllerMutationQuotaManager;
import org.apache.kafka.server.quota.QuotaFactory.QuotaManagers;
import org.apache.kafka.storage.internals.log.LogManager;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import scala.Option;

/** The objects inside a Kafka broker on which tests wait. Their answers come from logd, through the protocol. */
@SuppressWarnings("unchecked")
public record Views(Supplier<Broker> source) {
    private Broker broker() {
        return source.get();
    }

    private Optional<MetadataResponseTopic> topic(Object name) {
        return Optional.ofNullable(broker().metadata().topics().find((String) name));
    }

    private Optional<MetadataResponsePartition> partition(Object topic, Object index) {
        return topic(topic).flatMap(found -> found.partitions().stream().filter(p -> index.equals(p.partitionIndex())).findFirst());
    }

    private Optional<MetadataResponsePartition> partition(Object topicPartition) {
        return partition(((TopicPartition) topicPartition).topic(), ((TopicPartition) topicPartition).partition());
    }

    private Optional<MetadataResponsePartition> localReplica(Object topicPartition) {
        return partition(topicPartition).filter(p -> broker().isRunning() && p.replicaNodes().contains(broker().id));
    }

    private Node node(int id, Object listener) {
        return new Node(id, "localhost", broker().cluster.brokers.get(id).port(((ListenerName) listener).value()));
    }

    private List<Integer> aliveBrokers() {
        return broker().metadata().brokers().stream().map(alive -> alive.nodeId()).toList();
    }

    private Properties topicConfig(String topic) throws Exception {
        ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        Properties overrides = new Properties();
        broker().admin().describeConfigs(List.of(resource)).all().get().get(resource).entries().stream()
            .filter(entry -> entry.source().name().equals("DYNAMIC_TOPIC_CONFIG")).forEach(entry -> overrides.put(entry.name(), entry.value()));
        return overrides;
    }

    public KRaftMetadataCache metadataCache() {
        return Stub.of(KRaftMetadataCache.class, Map.of(
            "hasAliveBroker", args -> aliveBrokers().contains(args[0]),
            "getAliveBrokerNodes", args -> aliveBrokers().stream().map(id -> node(id, args[0])).toList(),
            "numPartitions", args -> topic(args[0]).map(topic -> topic.partitions().size()),
            "contains", args -> (args[0] instanceof TopicPartition ? partition(args[0]) : topic(args[0])).isPresent(),
            "getTopicId", args -> topic(args[0]).map(MetadataResponseTopic::topicId).orElse(Uuid.ZERO_UUID),
            "getLeaderAndIsr", args -> partition(args[0], args[1])
                .map(p -> new LeaderAndIsr(p.leaderId(), p.leaderEpoch(), p.isrNodes(), LeaderRecoveryState.RECOVERED, 0)),
            "getPartitionLeaderEndpoint", args -> partition(args[0], args[1]).map(p -> p.leaderId() < 0 ? Node.noNode() : node(p.leaderId(), args[2])),
            "getPartitionReplicaEndpoints", args -> partition(args[0]).stream().flatMap(p -> p.replicaNodes().stream())
                .filter(aliveBrokers()::contains).collect(Collectors.toMap(id -> id, id -> node(id, args[1]))),
            "topicConfig", args -> topicConfig((String) args[0])));
    }

    /** The offsets are the leader's, because the protocol does not show a follower's. */
    private UnifiedLog log(Object topicPartition) {
        Function<OffsetSpec, Stub.Answer> offset = spec -> args -> broker().admin()
            .listOffsets(Map.of((TopicPartition) topicPartition, spec)).all().get().get(topicPartition).offset();
        return Stub.of(UnifiedLog.class, Map.of("logStartOffset", offset.apply(OffsetSpec.earliest()),
            "logEndOffset", offset.apply(OffsetSpec.latest()), "highWatermark", offset.apply(OffsetSpec.latest())));
    }

    public LogManager logManager() {
        return Stub.of(LogManager.class, Map.of("liveLogDirs", args -> List.of(), "getLog", args -> localReplica(args[0]).map(p -> log(args[0]))));
    }

    public ReplicaManager replicaManager() {
        return Stub.of(ReplicaManager.class, Map.of(
            "logManager", args -> logManager(),
            "localLog", args -> Option.apply(localReplica(args[0]).map(p -> log(args[0])).orElse(null)),
            "onlinePartition", args -> Option.apply(localReplica(args[0]).map(p -> replica(args[0], p)).orElse(null))));
    }

    private Partition replica(Object topicPartition, MetadataResponsePartition state) {
        boolean leads = state.leaderId() == broker().id;
        return Stub.of(Partition.class, Map.of(
            "getLeaderEpoch", args -> state.leaderEpoch(),
            "leaderReplicaIdOpt", args -> Option.apply(state.leaderId()),
            "leaderIdIfLocal", args -> Option.apply(leads ? state.leaderId() : null),
            "leaderLogIfLocal", args -> Option.apply(leads ? log(topicPartition) : null)));
    }

    public Controller controller() {
        return Stub.of(Controller.class, Map.of(
            "isActive", args -> true,
            "waitForReadyBrokers", args -> CompletableFuture.completedFuture(null),
            "findAllTopicIds", args -> byTopicName(MetadataResponseTopic::topicId),
            "findTopicIds", args -> byTopicName(topic -> ResultOrError.of(topic.topicId()))));
    }

    private CompletableFuture<?> byTopicName(Function<MetadataResponseTopic, Object> value) {
        return CompletableFuture.completedFuture(broker().metadata().topics().stream().collect(Collectors.toMap(MetadataResponseTopic::name, value)));
    }

    public QuotaManagers quotaManagers() {
        var mutations = Stub.of(ControllerMutationQuotaManager.class, Map.of("quota", args -> {
            var user = ClientQuotaFilterComponent.ofEntity(ClientQuotaEntity.USER, (String) args[0]);
            var quotas = broker().admin().describeClientQuotas(ClientQuotaFilter.containsOnly(List.of(user))).entities().get().values();
            return Quota.upperBound(quotas.stream().map(quota -> quota.get("controller_mutation_rate")).findFirst().orElse((double) Long.MAX_VALUE));
        }));
        return new QuotaManagers(null, null, null, mutations, null, null, null, Optional.empty());
    }

    public Option<Plugin<Authorizer>> authorizer() {
        if (broker().properties.getOrDefault("authorizer.class.name", "").equals("")) return Option.empty();
        Authorizer authorizer = Stub.of(Authorizer.class, Map.of(
            "acls", args -> {
                var request = new DescribeAclsRequest.Builder((AclBindingFilter) args[0]).build((short) 3);
                return DescribeAclsResponse.aclBindings(((DescribeAclsResponseData) broker().call(request.data(), 3)).resources());
            },
            "createAcls", args -> {
                broker().admin().createAcls((List<AclBinding>) args[1]).all().get();
                return Collections.nCopies(((List<?>) args[1]).size(), CompletableFuture.completedFuture(AclCreateResult.SUCCESS));
            },
            "deleteAcls", args -> {
                broker().admin().deleteAcls((List<AclBindingFilter>) args[1]).all().get();
                return Collections.nCopies(((List<?>) args[1]).size(), CompletableFuture.completedFuture(new AclDeleteResult(List.of())));
            }));
        return Option.apply(Plugin.wrapInstance(authorizer, null, "authorizer.class.name"));
    }
}
