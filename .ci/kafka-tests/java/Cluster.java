package logd;

import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;

/** The brokers of one test, by their IDs in that test. */
public final class Cluster {
    private static final Map<String, Cluster> BY_ID = new ConcurrentHashMap<>();
    final NavigableMap<Integer, Broker> brokers = new ConcurrentSkipListMap<>();
    /** logd has no separate controller, so its brokers get these too. */
    public volatile Map<String, Object> controllerProperties = Map.of();

    public static Cluster of(String id) {
        return BY_ID.computeIfAbsent(id, unused -> new Cluster());
    }

    /** A test that restarts a broker creates a new server object, which may have other properties. */
    public Broker broker(int id, Map<String, Object> properties) {
        Broker broker = brokers.computeIfAbsent(id, unused -> new Broker(this, id));
        broker.properties = properties;
        return broker;
    }

    public int size() {
        return brokers.size();
    }

    List<Broker> running() {
        return brokers.values().stream().filter(Broker::isRunning).toList();
    }

    public Broker anyRunning() {
        return running().stream().findFirst().orElseThrow();
    }

    /** Ends the brokers that failed tests have left. */
    static void deleteAll() {
        BY_ID.values().forEach(Cluster::delete);
    }

    public void delete() {
        brokers.values().forEach(Broker::delete);
        BY_ID.values().remove(this);
    }
}
