package logd;

import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;

/** A proxy for one listener. It translates {@link BrokerIds}, and can log in for its clients. Everything else passes unchanged. */
final class Relay implements Closeable {
    static final String PASSWORD = "relay-password";
    /** The API key, the version and the correlation ID. */
    private static final int REQUEST_PREFIX_BYTES = 8;
    private static final int DRAIN_MS = 1_000;

    private record Api(short key, short version) { }

    private interface Task {
        void run() throws Exception;
    }

    private final ServerSocket server = new ServerSocket();
    private final Set<Socket> clients = ConcurrentHashMap.newKeySet();

    /** {@code login} names the user of a new connection, or returns null if the client speaks for itself. */
    Relay(int port, int brokerPort, Callable<String> login) throws IOException {
        server.setReuseAddress(true);
        server.bind(new InetSocketAddress("127.0.0.1", port), 200);
        spawn(() -> {
            while (true) {
                Socket client = server.accept();
                clients.add(client);
                spawn(() -> serve(client, brokerPort, login));
            }
        });
    }

    private void serve(Socket client, int brokerPort, Callable<String> login) throws Exception {
        try (client; Socket broker = new Socket("127.0.0.1", brokerPort)) {
            client.setTcpNoDelay(true);
            broker.setTcpNoDelay(true);
            String user = login.call();
            if (user != null) {
                Frames.call(broker, new SaslHandshakeRequestData().setMechanism("PLAIN"), 1);
                Frames.call(broker, new SaslAuthenticateRequestData().setAuthBytes(("\0" + user + "\0" + PASSWORD).getBytes()), 1);
            }
            Map<Integer, Api> inFlight = new ConcurrentHashMap<>();
            Thread responses = spawn(() -> forwardResponses(broker, client, inFlight));
            try {
                forwardRequests(client, broker, inFlight);
            } catch (EOFException closed) {
                broker.shutdownOutput();
                responses.join(DRAIN_MS);
            }
        } finally {
            clients.remove(client);
        }
    }

    private static void forwardRequests(Socket client, Socket broker, Map<Integer, Api> inFlight) throws IOException {
        while (true) {
            ByteBuffer frame = Frames.read(client);
            if (frame.limit() >= REQUEST_PREFIX_BYTES) {
                Api api = new Api(frame.getShort(0), frame.getShort(2));
                inFlight.put(frame.getInt(4), api);
                frame = BrokerIds.toLogd(frame, api.key, api.version);
            }
            Frames.write(broker, frame);
        }
    }

    private static void forwardResponses(Socket broker, Socket client, Map<Integer, Api> inFlight) throws IOException {
        try (client) {
            while (true) {
                ByteBuffer frame = Frames.read(broker);
                Api api = frame.limit() < Integer.BYTES ? null : inFlight.remove(frame.getInt(0));
                Frames.write(client, api == null ? frame : BrokerIds.toTest(frame, api.key, api.version));
            }
        }
    }

    private static Thread spawn(Task task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (IOException closed) {
                // Either side may close its connection at any time.
            } catch (Exception e) {
                e.printStackTrace();
            }
        }, "relay");
        thread.setDaemon(true);
        thread.start();
        return thread;
    }

    @Override
    public void close() throws IOException {
        server.close();
        for (Socket client : clients) client.close();
    }
}
