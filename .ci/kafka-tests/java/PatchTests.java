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
    /** Helpers that become empty. They inspect only Kafka's threads, metrics, logs or private topics, in tests that otherwise use the protocol. */
    private static final Map<String, Set<String>> HELPERS = Map.of(
        "kafka/server/QuorumTestHarness$", Set.of("setUpClass", "tearDownClass"),
        "kafka/api/EndToEndAuthorizationTest", Set.of("confirmReauthenticationMetrics"),
        "org/apache/kafka/clients/admin/DeleteTopicTest", Set.of("waitForReplicaCreated", "waitForReplicaDeleted"),
        "org/apache/kafka/clients/consumer/ShareConsumerTest", Set.of("verifyShareGroupStateTopicRecordsProduced", "verifyYammerMetricCount", "tearDown"));
    /** A test of Kafka 4.3 that uses a class which has moved since. */
    private static final String OLDER_TEST = "org/apache/kafka/clients/consumer/ConsumerBounceTest";
    private static final Remapper MOVED =
        new SimpleRemapper("org/apache/kafka/common/utils/LogContext", "org/apache/kafka/common/utils/internals/LogContext");

    public static void main(String[] arguments) throws IOException {
        for (var helpers : HELPERS.entrySet()) {
            write(arguments[0], helpers.getKey(), withEmptyMethods(new ClassReader(helpers.getKey()), helpers.getValue()));
        }
        ClassWriter copy = new ClassWriter(0);
        new ClassReader(OLDER_TEST).accept(new ClassRemapper(copy, MOVED), 0);
        write(arguments[0], OLDER_TEST, copy.toByteArray());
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
