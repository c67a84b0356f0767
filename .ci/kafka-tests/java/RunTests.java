package logd;

import java.io.IOException;
import java.io.PrintStream;
import java.time.Instant;
import java.util.List;
import org.apache.kafka.common.utils.internals.Exit;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.*;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * {@code RunTests REPORT CLASS.METHOD ..} writes a line with test, outcome and detail for each case of these tests, and a line with the
 * name of each class that has run to its end. What happens to a class as a whole is reported for each of its tests.
 */
public record RunTests(PrintStream report, List<String> tests) implements TestExecutionListener {
    /** Some tests redirect the standard streams. */
    private static final PrintStream LOG = System.err;

    public static void main(String[] arguments) throws IOException {
        KeyPool.install();
        List<String> tests = List.of(arguments).subList(1, arguments.length);
        try (PrintStream report = new PrintStream(arguments[0])) {
            for (String className : tests.stream().map(RunTests::classOf).distinct().toList()) {
                new RunTests(report, tests.stream().filter(test -> classOf(test).equals(className)).toList()).run(className);
                Cluster.deleteAll();
                report.println(className);
            }
        } catch (RuntimeException | Error e) {
            e.printStackTrace(LOG);
        }
        // A failed test can leave threads behind.
        Runtime.getRuntime().halt(0);
    }

    private static String classOf(String test) {
        return test.substring(0, test.lastIndexOf('.'));
    }

    private static String name(MethodSource test) {
        return test.getClassName() + "." + test.getMethodName();
    }

    private void run(String className) {
        PostDiscoveryFilter isSelected = test ->
            FilterResult.includedIf(!(test.getSource().orElse(null) instanceof MethodSource source) || tests.contains(name(source)));
        var request = LauncherDiscoveryRequestBuilder.request().selectors(DiscoverySelectors.selectClass(className)).filters(isSelected)
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
            .configurationParameter("junit.jupiter.execution.timeout.default", "300s");
        try {
            LauncherFactory.create().execute(request.build(), this);
        } catch (RuntimeException | LinkageError e) {
            e.printStackTrace(LOG);
            write(tests, "failed", e.toString());
        }
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        if (!test.isTest()) return;
        LOG.println("=== " + Instant.now() + " " + testsOf(test).get(0) + " " + test.getDisplayName());
        // Some tests call a tool's main method, which would end the JVM after an error.
        Exit.setExitProcedure((status, message) -> {
            throw new AssertionError("the tool exited with " + status);
        });
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        write(testsOf(test), "skipped", reason);
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        result.getThrowable().ifPresentOrElse(cause -> {
            cause.printStackTrace(LOG);
            write(testsOf(test), result.getStatus() == TestExecutionResult.Status.FAILED ? "failed" : "skipped", cause.toString());
        }, () -> {
            if (test.isTest()) write(testsOf(test), "passed", "");
        });
    }

    private List<String> testsOf(TestIdentifier node) {
        return node.getSource().orElse(null) instanceof MethodSource source ? List.of(name(source)) : tests;
    }

    private void write(List<String> names, String outcome, String detail) {
        names.forEach(name -> report.println(name + "\t" + outcome + "\t" + detail.replaceAll("\\s+", " ")));
    }
}
