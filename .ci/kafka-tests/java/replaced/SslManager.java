package org.apache.kafka.common.test;

import java.io.*;
import java.util.*;
import org.apache.kafka.common.network.ConnectionMode;
import org.apache.kafka.test.TestSslUtils.SslConfigsBuilder;

/** Makes one certificate for all tests, and only when one of them uses TLS. */
public class SslManager {
    private static final File TRUSTED = new File(System.getProperty("java.io.tmpdir"), "trusted-" + UUID.randomUUID() + ".jks");
    private static Map<String, Object> server;

    private static synchronized Map<String, Object> server() {
        try {
            TRUSTED.createNewFile();
            if (server == null) server = new SslConfigsBuilder(ConnectionMode.SERVER).createNewTrustStore(TRUSTED).build();
            return server;
        } catch (Exception e) {
            throw new IllegalStateException(e);
        }
    }

    public Map<String, Object> createSslConfig() {
        return new AbstractMap<>() {
            @Override
            public Set<Entry<String, Object>> entrySet() { return server().entrySet(); }
        };
    }

    public Map<String, Object> createClientSslConfig() throws Exception {
        return new SslConfigsBuilder(ConnectionMode.CLIENT).useExistingTrustStore(TRUSTED).build();
    }

    public void close() { }
}
