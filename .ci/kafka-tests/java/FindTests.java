package logd;

import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import java.util.jar.JarFile;
import java.util.logging.LogManager;
import java.util.regex.Pattern;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.TestPlan;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** {@code FindTests OUTPUT JAR ..} lists the test methods of every class that refers to a way of starting brokers. The others are unit tests. */
public final class FindTests {
    private static final Pattern HARNESSES =
        Pattern.compile("ClusterTest|ClusterTemplate|ClusterInstance|QuorumTestHarness|EmbeddedKafkaCluster|EmbeddedConnect");

    public static void main(String[] arguments) throws IOException {
        LogManager.getLogManager().reset();
        Launcher launcher = LauncherFactory.create();
        Set<String> tests = new TreeSet<>();
        for (String path : List.of(arguments).subList(1, arguments.length)) {
            try (JarFile jar = new JarFile(path)) {
                for (String file : jar.stream().map(entry -> entry.getName()).filter(name -> name.matches("[^$]*(\\$[A-Z]\\w*)*\\.class")).toList()) {
                    String name = file.substring(0, file.length() - ".class".length()).replace('/', '.');
                    if (startsBrokers(name)) tests.addAll(testsOf(launcher, name));
                }
            }
        }
        Files.write(Path.of(arguments[0]), tests);
    }

    private static boolean startsBrokers(String name) throws IOException {
        try (InputStream file = ClassLoader.getSystemResourceAsStream(name.replace('.', '/') + ".class")) {
            if (file == null || name.startsWith("java.")) return false;
            byte[] bytes = file.readAllBytes();
            // The superclass is read from the file, because some unit tests cannot be loaded without further jars.
            return HARNESSES.matcher(new String(bytes, StandardCharsets.ISO_8859_1)).find()
                || startsBrokers(new net.bytebuddy.jar.asm.ClassReader(bytes).getSuperName().replace('/', '.'));
        }
    }

    /** A class that cannot be loaded is listed with one test, which fails unless the class is excluded. */
    private static List<String> testsOf(Launcher launcher, String name) {
        try {
            TestPlan plan = launcher.discover(LauncherDiscoveryRequestBuilder.request().selectors(DiscoverySelectors.selectClass(name)).build());
            return plan.getRoots().stream().flatMap(root -> plan.getDescendants(root).stream()).flatMap(test -> test.getSource().stream())
                .filter(source -> source instanceof MethodSource method && method.getClassName().equals(name))
                .map(source -> name + "." + ((MethodSource) source).getMethodName()).toList();
        } catch (RuntimeException | LinkageError e) {
            return List.of(name + ".cannotBeLoaded");
        }
    }
}
