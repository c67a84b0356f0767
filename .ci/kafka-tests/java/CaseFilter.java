package logd;

import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.Map;
import java.util.regex.Pattern;
import org.junit.jupiter.api.extension.*;

/** Skips the cases of a test that would repeat another, or that need streams groups. */
public final class CaseFilter implements ExecutionCondition {
    private static final Pattern STREAMS_GROUPS = Pattern.compile("(?i)(useNewProtocol|streamsProtocolEnabled) ?= ?\"?true|protocol ?= ?\"?streams");
    private final Map<Method, Boolean> firstIsCombined = new HashMap<>();

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext test) {
        String name = test.getDisplayName();
        if (name.contains("Type=Raft-")) {
            boolean isCombined = name.contains("Type=Raft-Combined");
            if (firstIsCombined.computeIfAbsent(test.getRequiredTestMethod(), unused -> isCombined) != isCombined) {
                return ConditionEvaluationResult.disabled("separate and combined controllers are the same to logd");
            }
        }
        if (test.getRequiredTestClass().getName().contains(".streams.") && STREAMS_GROUPS.matcher(name).find()) {
            return ConditionEvaluationResult.disabled("logd has no streams groups");
        }
        return ConditionEvaluationResult.enabled("");
    }
}
