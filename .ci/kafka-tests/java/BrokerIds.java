package logd;

import static org.apache.kafka.common.protocol.ApiKeys.*;

import java.lang.reflect.AccessibleObject;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.ResponseHeader;

/** The tests number their brokers from 0, and logd does from 1. This shifts the IDs in requests and responses. */
final class BrokerIds {
    private static final Set<ApiKeys> REQUESTS = EnumSet.of(API_VERSIONS, CREATE_TOPICS, CREATE_PARTITIONS, DESCRIBE_CONFIGS, ALTER_CONFIGS,
        INCREMENTAL_ALTER_CONFIGS, ALTER_PARTITION_REASSIGNMENTS, UNREGISTER_BROKER);
    private static final Set<ApiKeys> RESPONSES = EnumSet.of(PRODUCE, FETCH, METADATA, FIND_COORDINATOR, DESCRIBE_CONFIGS, ALTER_CONFIGS,
        INCREMENTAL_ALTER_CONFIGS, LIST_PARTITION_REASSIGNMENTS, DESCRIBE_QUORUM, DESCRIBE_CLUSTER, LIST_CONFIG_RESOURCES, DESCRIBE_TOPIC_PARTITIONS,
        SHARE_FETCH, SHARE_ACKNOWLEDGE);
    private static final Set<String> ID_FIELDS = Set.of("leaderId", "nodeId", "controllerId", "brokerId", "replicaId", "preferredReadReplica",
        "replicas", "addingReplicas", "removingReplicas", "replicaNodes", "isrNodes", "offlineReplicas", "brokerIds", "eligibleLeaderReplicas", "lastKnownElr");
    private static final Set<Byte> BROKER_RESOURCES = Set.of(ConfigResource.Type.BROKER.id(), ConfigResource.Type.BROKER_LOGGER.id());
    private static final boolean TRACE = Boolean.getBoolean("trace");
    private static final Map<Class<?>, Field[]> FIELDS = new ConcurrentHashMap<>();

    static ByteBuffer toLogd(ByteBuffer request, short key, short version) {
        return shiftFrame(request, key, version, true);
    }

    static ByteBuffer toTest(ByteBuffer response, short key, short version) {
        return shiftFrame(response, key, version, false);
    }

    /** A frame that has no IDs, or that is malformed on purpose, stays as it is. */
    private static ByteBuffer shiftFrame(ByteBuffer frame, short key, short version, boolean isRequest) {
        try {
            ApiKeys api = ApiKeys.forId(key);
            boolean hasIds = (isRequest ? REQUESTS : RESPONSES).contains(api);
            if (!hasIds && !TRACE) return frame;
            ByteBuffer body = frame.duplicate();
            if (isRequest) RequestHeader.parse(body);
            else ResponseHeader.parse(body, api.responseHeaderVersion(version));
            int headerBytes = body.position();
            ApiMessage message = isRequest ? api.messageType.newRequest() : api.messageType.newResponse();
            message.read(new ByteBufferAccessor(body), version);
            if (TRACE) System.err.println(System.currentTimeMillis() + " v" + version + " " + message);
            if (!hasIds || !shiftFields(message, isRequest ? 1 : -1)) return frame;
            ObjectSerializationCache cache = new ObjectSerializationCache();
            ByteBuffer shifted = ByteBuffer.allocate(headerBytes + message.size(cache, version)).put(frame.array(), 0, headerBytes);
            message.write(new ByteBufferAccessor(shifted), cache, version);
            return shifted.flip();
        } catch (RuntimeException | ReflectiveOperationException malformed) {
            return frame;
        }
    }

    /** Returns whether anything has changed. */
    private static boolean shiftFields(Object message, int by) throws ReflectiveOperationException {
        boolean changed = false, namesBroker = false;
        for (Field field : FIELDS.computeIfAbsent(message.getClass(), BrokerIds::fields)) {
            Object value = field.get(message);
            if (ID_FIELDS.contains(field.getName()) && value != null) {
                Object shifted = value instanceof List<?> ids ? ids.stream().map(id -> shift((Integer) id, by)).toList() : shift((Integer) value, by);
                field.set(message, shifted);
                changed |= !shifted.equals(value);
            } else if (field.getName().equals("resourceType")) {
                namesBroker = BROKER_RESOURCES.contains(value);
            } else if (value instanceof Message inner) {
                changed |= shiftFields(inner, by);
            } else if (value instanceof Collection<?> items) {
                for (Object item : items) changed |= item instanceof Message && shiftFields(item, by);
            }
        }
        if (namesBroker) {
            Field name = message.getClass().getDeclaredField("resourceName");
            name.setAccessible(true);
            if (name.get(message) instanceof String id && id.matches("\\d{1,8}")) {
                name.set(message, String.valueOf(shift(Integer.parseInt(id), by)));
                changed = true;
            }
        }
        return changed;
    }

    /** Negative IDs mean that there is no broker. */
    private static int shift(int id, int by) {
        return id < 0 || id + by < 0 ? id : id + by;
    }

    private static Field[] fields(Class<?> type) {
        Field[] fields = Arrays.stream(type.getDeclaredFields()).filter(field -> !Modifier.isStatic(field.getModifiers())).toArray(Field[]::new);
        AccessibleObject.setAccessible(fields, true);
        return fields;
    }
}
