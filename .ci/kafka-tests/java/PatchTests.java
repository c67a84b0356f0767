package logd;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import net.bytebuddy.jar.asm.*;
import net.bytebuddy.jar.asm.commons.*;

/** {@code PatchTests DIRECTORY} writes changed copies of a few test classes. The test methods keep their own assertions. */
public final class PatchTests {
    /**
     * Helpers that become empty, in tests that otherwise use the protocol. They inspect only Kafka's threads, metrics, logs or private
     * topics, or they configure streams groups, also for the cases that use classic groups.
     */
    private static final Map<String, Set<String>> HELPERS = Map.of(
        "kafka/server/QuorumTestHarness$", Set.of("setUpClass", "tearDownClass"),
        "kafka/api/EndToEndAuthorizationTest", Set.of("confirmReauthenticationMetrics"),
        "org/apache/kafka/clients/admin/DeleteTopicTest", Set.of("waitForReplicaCreated", "waitForReplicaDeleted"),
        "org/apache/kafka/clients/consumer/ShareConsumerTest", Set.of("verifyShareGroupStateTopicRecordsProduced", "verifyYammerMetricCount", "tearDown"),
        "org/apache/kafka/streams/integration/utils/EmbeddedKafkaCluster",
        Set.of("setGroupSessionTimeout", "setGroupHeartbeatTimeout", "setGroupStandbyReplicas", "setGroupStreamsInitialRebalanceDelay"));
    /** Tests of Kafka 4.3 that use classes which have moved since. */
    private static final Set<String> OLDER_TESTS = Set.of(
        "org/apache/kafka/clients/consumer/ConsumerBounceTest",
        "org/apache/kafka/streams/integration/SmokeTestDriverIntegrationTest");
    private static final Remapper MOVED = new SimpleRemapper(Map.of(
        "org/apache/kafka/common/utils/LogContext", "org/apache/kafka/common/utils/internals/LogContext",
        "org/apache/kafka/common/utils/Exit", "org/apache/kafka/common/utils/internals/Exit",
        "org/apache/kafka/common/utils/Exit$Procedure", "org/apache/kafka/common/utils/internals/Exit$Procedure"));

    public static void main(String[] arguments) throws IOException {
        for (var helpers : HELPERS.entrySet()) {
            write(arguments[0], helpers.getKey(), withEmptyMethods(new ClassReader(helpers.getKey()), helpers.getValue()));
        }
        for (String test : OLDER_TESTS) {
            ClassWriter copy = new ClassWriter(0);
            new ClassReader(test).accept(new ClassRemapper(copy, MOVED), 0);
            write(arguments[0], test, copy.toByteArray());
        }
    }

    private static void write(String directory, String className, byte[] bytes) throws IOException {
        Path file = Path.of(directory, className + ".class");
        Files.createDirectories(file.getParent());
        Files.write(file, bytes);
    }

    private static byte[] withEmptyMethods(ClassReader original, Set<String> methods) {
        Set<String> missing = new HashSet<>(methods);
        ClassWriter copy = new ClassWriter(original, ClassWriter.COMPUTE_MAXS);
        original.accept(new ClassVisitor(Opcodes.ASM9, copy) {
            @Override
            public MethodVisitor visitMethod(int access, String name, String descriptor, String signature, String[] exceptions) {
                MethodVisitor method = super.visitMethod(access, name, descriptor, signature, exceptions);
                if (!methods.contains(name)) return method;
                missing.remove(name);
                method.visitCode();
                method.visitInsn(Opcodes.RETURN);
                method.visitMaxs(0, 0);
                return null;
            }
        }, 0);
        if (!missing.isEmpty()) throw new IllegalStateException(original.getClassName() + " has no " + missing);
        return copy.toByteArray();
    }
}
