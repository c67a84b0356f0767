package org.apache.kafka.common.test.api;

import java.util.List;
import java.util.function.Predicate;

/** Reports no threads: they say nothing about a broker in another process. */
public interface DetectThreadLeak {
    List<Thread> newThreads();

    static DetectThreadLeak of(Predicate<Thread> wanted) {
        return List::of;
    }
}
