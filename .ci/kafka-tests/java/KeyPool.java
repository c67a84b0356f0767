package logd;

import java.nio.file.Files;
import java.nio.file.Path;
import java.security.*;
import java.security.interfaces.RSAPrivateCrtKey;
import java.security.spec.PKCS8EncodedKeySpec;
import java.security.spec.RSAPublicKeySpec;
import java.util.concurrent.atomic.AtomicInteger;

/** Hands out the installer's RSA keys in turn. Generating keys would take most of the time of a test with TLS. */
public final class KeyPool extends KeyPairGeneratorSpi {
    private static final Path DIRECTORY = Path.of(System.getProperty("keys"));
    private static final AtomicInteger USED = new AtomicInteger();

    static void install() {
        Provider provider = new Provider("KeyPool", "1", "RSA keys from files") { };
        provider.put("KeyPairGenerator.RSA", KeyPool.class.getName());
        Security.insertProviderAt(provider, 1);
    }

    @Override
    public void initialize(int bits, SecureRandom random) { }

    @Override
    public KeyPair generateKeyPair() {
        try {
            Path file = DIRECTORY.resolve(USED.getAndIncrement() % DIRECTORY.toFile().list().length + 1 + ".der");
            KeyFactory factory = KeyFactory.getInstance("RSA");
            var key = (RSAPrivateCrtKey) factory.generatePrivate(new PKCS8EncodedKeySpec(Files.readAllBytes(file)));
            return new KeyPair(factory.generatePublic(new RSAPublicKeySpec(key.getModulus(), key.getPublicExponent())), key);
        } catch (Exception e) {
            throw new IllegalStateException(e);
        }
    }
}
