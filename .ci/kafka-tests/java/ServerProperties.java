package logd;

import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.KeyStore;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import javax.security.auth.login.Configuration;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;

/** Turns the properties that a test gives to a Kafka broker into the files from which logd starts. */
final class ServerProperties {
    /** The name of the harness's own listener, and of its super user. */
    static final String HARNESS = "HARNESS";
    static final String USERS_FILE = "users";
    /** Addresses, IDs and directories, which the harness chooses. */
    private static final Pattern PLACEMENT = Pattern.compile("(advertised.)?listeners|listener.security.protocol.map|process.roles|(node|broker).id"
        + "|controller.listener.names|controller.quorum.(voters|bootstrap.servers)|(metadata.)?log.dirs?"
        + "|inter.broker.listener.name|security.inter.broker.protocol");
    private static final Pattern REFUSED_LINE = Pattern.compile("(?m)^(?!warning|note).*?(?:, line |properties:)(\\d+)");
    private static final Pattern JAAS_USER = Pattern.compile("user_(\\S+)=\"([^\"]*)\"");
    /** The names that the principal builders of the tests with client certificates give. */
    private static final String CERTIFICATE_NAMES = "RULE:^(O=A server,.*|.*CN=super-user)$/server/,RULE:^.*,CN=client$/client/,DEFAULT";
    private static final long MIN_SESSION_MS = 10_000;

    /** {@code user} names the user as whom the relay logs in, or returns null. */
    record Listener(String name, int boundPort, boolean isRelayed, Callable<String> user) { }

    final List<Listener> listeners = new ArrayList<>();
    /** Passwords by user name. */
    final Map<String, String> users = new ConcurrentHashMap<>();
    /** What logd accepts only as a dynamic configuration of all brokers. */
    final Map<String, String> clusterWide = new HashMap<>();
    private final Map<String, String> properties = new TreeMap<>(Map.of("default.replication.factor", "1"));
    private final Broker broker;
    private final Path directory;

    ServerProperties(Broker broker, Path directory) throws Exception {
        this.broker = broker;
        this.directory = directory;
        broker.cluster.controllerProperties.forEach((name, value) -> properties.put(name, text(value)));
        broker.properties.forEach((name, value) -> properties.put(name, text(value)));
        replaceTlsPlugins();
        translateListeners();
        writeUsers();
        convertToPkcs12("ssl.keystore");
        convertToPkcs12("ssl.truststore");
        writeInlinePem();
        properties.computeIfPresent("connections.max.reauth.ms", (name, ms) -> ms.equals("0") ? ms : "" + Math.max(Long.parseLong(ms), MIN_SESSION_MS));
        String minInSync = properties.remove("min.insync.replicas");
        if (minInSync != null && !minInSync.equals("1")) clusterWide.put("min.insync.replicas", minInSync);
    }

    private static String text(Object value) {
        if (value instanceof Password password) return password.value();
        if (value instanceof Class<?> type) return type.getName();
        if (value instanceof List<?> items) return items.stream().map(String::valueOf).collect(Collectors.joining(","));
        return String.valueOf(value);
    }

    /** Configuration can do what the plug-ins of these tests do. */
    private void replaceTlsPlugins() {
        if (!properties.getOrDefault("principal.builder.class", "").startsWith("kafka.api.Ssl")) return;
        properties.remove("principal.builder.class");
        properties.put("ssl.principal.mapping.rules", CERTIFICATE_NAMES);
        properties.put("authorizer.class.name", StandardAuthorizer.class.getName());
    }

    private void translateListeners() throws Exception {
        Map<String, String> protocols = new LinkedHashMap<>();
        for (String listener : properties.get("listeners").split(",")) protocols.put(listener.split(":")[0], listener.split(":")[0]);
        for (String pair : properties.getOrDefault("listener.security.protocol.map", "").split(",")) {
            protocols.computeIfPresent(pair.split(":")[0], (name, unused) -> pair.split(":")[1]);
        }
        protocols.keySet().removeAll(List.of(properties.getOrDefault("controller.listener.names", "").split(",")));
        properties.keySet().removeIf(PLACEMENT.asMatchPredicate());
        for (var listener : protocols.entrySet()) {
            if (listener.getValue().startsWith("SASL")) readJaasUsers(listener.getKey());
            addListener(listener.getKey(), listener.getValue(), listener.getValue().equals("PLAINTEXT") ? principal(listener.getKey()) : () -> null);
        }
        properties.keySet().removeIf(name -> name.endsWith("principal.builder.class"));
        boolean hasAcls = StandardAuthorizer.class.getName().equals(properties.get("authorizer.class.name"));
        if (hasAcls) properties.merge("super.users", "User:" + HARNESS, (others, own) -> others + ";" + own);
        addListener(HARNESS, "PLAINTEXT", () -> hasAcls ? HARNESS : null);
        properties.put("inter.broker.listener.name", HARNESS);
    }

    /** logd cannot run a test's principal builder, so the relay logs in as the user that the builder names. */
    private Callable<String> principal(String listener) {
        String builder = properties.getOrDefault(prefix(listener) + "principal.builder.class", properties.get("principal.builder.class"));
        String authorizer = properties.getOrDefault("authorizer.class.name", "");
        boolean hasCustomAuthorizer = !authorizer.isEmpty() && !authorizer.equals(StandardAuthorizer.class.getName());
        if (builder == null || builder.equals(DefaultKafkaPrincipalBuilder.class.getName()) || hasCustomAuthorizer) return () -> null;
        var context = new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener);
        return () -> Utils.newInstance(builder, KafkaPrincipalBuilder.class).build(context).getName();
    }

    private void addListener(String name, String protocol, Callable<String> user) throws Exception {
        boolean isRelayed = !protocol.endsWith("SSL");
        int boundPort = broker.port(isRelayed ? name + " behind its relay" : name);
        listeners.add(new Listener(name, boundPort, isRelayed, user));
        String firstUser = user.call();
        if (firstUser != null) {
            users.put(firstUser, Relay.PASSWORD);
            properties.put(prefix(name) + "sasl.enabled.mechanisms", "PLAIN");
        }
        append("listeners", name + "://127.0.0.1:" + boundPort);
        append("advertised.listeners", name + "://localhost:" + broker.port(name));
        append("listener.security.protocol.map", name + ":" + (firstUser == null ? protocol : "SASL_PLAINTEXT"));
    }

    private static String prefix(String listener) {
        return "listener.name." + listener.toLowerCase() + ".";
    }

    private void append(String name, String item) {
        properties.merge(name, item, (list, last) -> list + "," + last);
    }

    /** The users of PLAIN, and the broker's own SCRAM user, which the tests create when they format Kafka's storage. */
    private void readJaasUsers(String listener) {
        Matcher inline = JAAS_USER.matcher(properties.getOrDefault(prefix(listener) + "plain.sasl.jaas.config", ""));
        while (inline.find()) users.put(inline.group(1), inline.group(2));
        for (String section : List.of("KafkaServer", listener.toLowerCase() + ".KafkaServer")) {
            var modules = Configuration.getConfiguration().getAppConfigurationEntry(section);
            for (int i = 0; modules != null && i < modules.length; i++) {
                Map<String, ?> options = modules[i].getOptions();
                options.forEach((name, password) -> {
                    if (name.startsWith("user_")) users.put(name.substring("user_".length()), (String) password);
                });
                if (modules[i].getLoginModuleName().endsWith("ScramLoginModule") && options.containsKey("username")) {
                    users.put((String) options.get("username"), (String) options.get("password"));
                }
            }
        }
    }

    private void writeUsers() throws IOException {
        if (users.isEmpty()) return;
        Path file = Files.write(directory.resolve(USERS_FILE), users.keySet().stream().map(user -> user + ":" + users.get(user)).toList());
        Files.setPosixFilePermissions(file, PosixFilePermissions.fromString("rw-------"));
    }

    /** The tests write JKS, which logd does not read. */
    private void convertToPkcs12(String store) throws Exception {
        if (!properties.containsKey(store + ".location") || "PEM".equals(properties.get(store + ".type"))) return;
        char[] password = properties.get(store + ".password").toCharArray();
        KeyStore source = KeyStore.getInstance(new File(properties.get(store + ".location")), password), target = KeyStore.getInstance("PKCS12");
        target.load(null, null);
        for (String alias : Collections.list(source.aliases())) {
            var protection = source.isKeyEntry(alias) ? new KeyStore.PasswordProtection(password) : null;
            target.setEntry(alias, source.getEntry(alias, protection), protection);
        }
        Path file = directory.resolve(store + ".p12");
        try (OutputStream out = Files.newOutputStream(file)) {
            target.store(out, password);
        }
        properties.putAll(Map.of(store + ".location", file.toString(), store + ".type", "PKCS12"));
    }

    /** logd reads PEM only from files. */
    private void writeInlinePem() throws IOException {
        for (String name : List.of("ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates")) {
            String pem = properties.remove(name), store = name.substring(0, name.indexOf("store") + "store".length());
            if (pem == null) continue;
            Path file = directory.resolve(store + ".pem");
            boolean isFirst = properties.put(store + ".location", file.toString()) == null;
            Files.writeString(file, (isFirst || !Files.exists(file) ? "" : Files.readString(file)) + pem + "\n");
        }
    }

    /** Writes server.properties without the properties that {@code check} refuses, and prints those. */
    void writeAccepted(ProcessBuilder check) throws IOException, InterruptedException {
        while (true) {
            List<String> names = List.copyOf(properties.keySet());
            Files.write(directory.resolve("server.properties"), names.stream().map(name -> name + "=" + properties.get(name).replace("\n", " ")).toList());
            Process process = check.start();
            String output = new String(process.getInputStream().readAllBytes());
            if (process.waitFor() == 0) return;
            for (Matcher line = REFUSED_LINE.matcher(output); line.find(); ) {
                String name = names.get(Integer.parseInt(line.group(1)) - 1);
                if (!PLACEMENT.matcher(name).matches()) System.err.println("logd refuses " + name + "=" + properties.remove(name));
            }
            if (properties.size() == names.size()) throw new IOException(output);
        }
    }
}
