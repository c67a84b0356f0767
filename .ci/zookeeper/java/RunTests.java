import java.io.PrintStream;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.stream.Collectors;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.ClassNameFilter;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** {@code list JAR ..} prints a selector for each JUnit test; {@code run REPORT SELECTOR ..} writes a line for each result. */
public class RunTests implements TestExecutionListener {
    private final PrintStream report;

    private RunTests(PrintStream report) {
        this.report = report;
    }

    public static void main(String[] arguments) throws Exception {
        List<String> rest = Arrays.asList(arguments).subList(1, arguments.length);
        var request = LauncherDiscoveryRequestBuilder.request();
        if (arguments[0].equals("list")) {
            request.selectors(DiscoverySelectors.selectClasspathRoots(rest.stream().map(Path::of).collect(Collectors.toSet())));
            request.filters(ClassNameFilter.includeClassNamePatterns(ClassNameFilter.STANDARD_INCLUDE_PATTERN));
            TestPlan plan = LauncherFactory.create().discover(request.build());
            plan.getRoots().forEach(root -> plan.getDescendants(root).forEach(test -> selector(test).ifPresent(System.out::println)));
        } else {
            rest.stream().skip(1).forEach(selector -> request.selectors(DiscoverySelectors.selectMethod(selector)));
            request.configurationParameter("junit.jupiter.execution.timeout.default", "5 m");
            LauncherFactory.create().execute(request.build(), new RunTests(new PrintStream(rest.get(0))));
        }
        System.exit(0); // Some tests leave threads running.
    }

    private static Optional<String> selector(TestIdentifier test) {
        return test.getSource().filter(MethodSource.class::isInstance).map(MethodSource.class::cast)
                .map(method -> method.getClassName() + "#" + method.getMethodName() + "(" + method.getMethodParameterTypes() + ")");
    }

    private void write(TestIdentifier test, String outcome, String detail) {
        selector(test).ifPresent(selector -> report.println(selector + "\t" + outcome + "\t" + detail.replaceAll("\\s+", " ")));
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        selector(test).ifPresent(selector -> System.err.println("=== " + selector));
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        write(test, "skipped", reason);
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        result.getThrowable().ifPresent(Throwable::printStackTrace);
        String outcome = switch (result.getStatus()) {
            case SUCCESSFUL -> "passed";
            case ABORTED -> "skipped";
            case FAILED -> "failed";
        };
        write(test, outcome, result.getThrowable().map(Throwable::toString).orElse(""));
    }
}
