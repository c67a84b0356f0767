package logd;

import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;

/** The length-prefixed frames of the Kafka protocol, on a blocking socket. */
final class Frames {
    private static final int MAX_BYTES = 128 << 20;

    /** Sends one request, and reads its response. */
    static ApiMessage call(Socket socket, ApiMessage request, int version) throws IOException {
        RequestHeader header = new RequestHeader(ApiKeys.forId(request.apiKey()), (short) version, "harness", 0);
        write(socket, RequestUtils.serialize(header.data(), header.headerVersion(), request, (short) version));
        return AbstractResponse.parseResponse(read(socket), header).data();
    }

    static ByteBuffer read(Socket socket) throws IOException {
        DataInputStream in = new DataInputStream(socket.getInputStream());
        byte[] prefix = new byte[Integer.BYTES];
        in.readFully(prefix);
        int size = ByteBuffer.wrap(prefix).getInt();
        if (size < 0 || size > MAX_BYTES) throw new IOException("a frame cannot have " + size + " bytes");
        byte[] frame = new byte[size];
        in.readFully(frame);
        return ByteBuffer.wrap(frame);
    }

    static void write(Socket socket, ByteBuffer frame) throws IOException {
        socket.getOutputStream().write(ByteBuffer.allocate(Integer.BYTES + frame.remaining()).putInt(frame.remaining()).put(frame).array());
    }
}
