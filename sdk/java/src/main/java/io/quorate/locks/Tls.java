package io.quorate.locks;

import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.util.PemReader;

/** Turns the CLI's TLS variables into settings of ZooKeeper's client, which reads the files for every connection. */
final class Tls {
    private static final String PROTOCOL = "zookeeper.ssl.protocol";

    private final String ca;
    private final String certificate;
    private final String key;
    private final String serverName;
    /** The client needs the certificate and its key in one file, so separate ones are copied into this one. */
    private Path store;
    /** Exists only in memory, so a store that a crash leaves behind is useless. */
    private String password;
    private List<Long> storedVersions;

    Tls(Map<String, String> variables) {
        for (String name : List.of("QUORATE_CERT", "QUORATE_KEY", "QUORATE_SERVER_NAME")) {
            if (variables.containsKey(name) && !variables.containsKey("QUORATE_CA")) {
                throw new IllegalArgumentException(name + " requires TLS: also set QUORATE_CA to the CA certificate");
            }
        }
        ca = variables.get("QUORATE_CA");
        certificate = variables.get("QUORATE_CERT");
        key = variables.getOrDefault("QUORATE_KEY", certificate);
        serverName = variables.get("QUORATE_SERVER_NAME");
        if (certificate == null && key != null) {
            throw new IllegalArgumentException("QUORATE_KEY requires a certificate: also set QUORATE_CERT");
        }
    }

    /** Checks the files, and enables TLS if there is a CA. */
    synchronized void configure(ZKClientConfig config) throws IOException {
        if (ca == null) {
            return;
        }
        readCertificates("QUORATE_CA", ca);
        config.setProperty(ZKClientConfig.SECURE_CLIENT, "true");
        config.setProperty(ZKClientConfig.ZOOKEEPER_CLIENT_CNXN_SOCKET, "org.apache.zookeeper.ClientCnxnSocketNetty");
        config.setProperty("zookeeper.ssl.hostnameVerification", "true");
        if (config.getProperty(PROTOCOL) == null) {
            // This is the highest version, and probes would otherwise offer only TLS 1.2.
            config.setProperty(PROTOCOL, "TLSv1.3");
        }
        setStore(config, "trustStore", ca, "PEM", "");
        if (certificate == null) {
            return;
        }
        if (key.equals(certificate)) {
            readCertificates("QUORATE_CERT", certificate);
            readKey();
            setStore(config, "keyStore", certificate, "PEM", "");
        } else {
            password = UUID.randomUUID().toString();
            store = Files.createTempFile("quorate", ".p12");
            store.toFile().deleteOnExit();
            writeStore();
            setStore(config, "keyStore", store.toString(), "PKCS12", password);
        }
    }

    /** Adopts a renewed certificate. */
    synchronized void refresh() {
        try {
            if (store != null && !(versions().equals(storedVersions) && Files.exists(store))) {
                writeStore();
            }
        } catch (IOException error) {
            Tenure.LOG.warn("keeping the previous client certificate: {}", error.getMessage());
        }
    }

    /** Returns the address with the name that the server's certificate must have. */
    InetSocketAddress named(InetSocketAddress address) {
        return serverName == null ? address : Addresses.named(address, serverName);
    }

    private static void setStore(ZKClientConfig config, String name, String location, String type, String secret) {
        config.setProperty("zookeeper.ssl." + name + ".location", location);
        config.setProperty("zookeeper.ssl." + name + ".type", type);
        config.setProperty("zookeeper.ssl." + name + ".password", secret);
    }

    private List<Long> versions() {
        return List.of(new File(certificate).lastModified(), new File(key).lastModified());
    }

    private void writeStore() throws IOException {
        List<Long> versions = versions();
        Path unfinished = Files.createTempFile("quorate", ".p12");
        try {
            try (OutputStream output = Files.newOutputStream(unfinished)) {
                KeyStore both = KeyStore.getInstance("PKCS12");
                both.load(null, null);
                both.setKeyEntry("client", readKey(), password.toCharArray(), readCertificates("QUORATE_CERT", certificate));
                both.store(output, password.toCharArray());
            }
            Files.move(unfinished, store, StandardCopyOption.ATOMIC_MOVE);
            storedVersions = versions;
        } catch (GeneralSecurityException error) {
            throw new IOException("cannot use the certificate " + certificate + " with the key " + key + ": " + error, error);
        } finally {
            Files.deleteIfExists(unfinished);
        }
    }

    private static Certificate[] readCertificates(String variable, String path) throws IOException {
        Certificate[] chain;
        try {
            chain = PemReader.readCertificateChain(new File(path)).toArray(new Certificate[0]);
        } catch (IOException | GeneralSecurityException | IllegalArgumentException error) {
            throw new IOException(variable + ": cannot read a certificate from " + path + ": " + error, error);
        }
        if (chain.length == 0) {
            throw new IOException(variable + ": " + path + " contains no certificate: use a PEM file");
        }
        return chain;
    }

    private PrivateKey readKey() throws IOException {
        try {
            return PemReader.loadPrivateKey(new File(key), Optional.empty());
        } catch (IOException | GeneralSecurityException | IllegalArgumentException error) {
            throw new IOException("cannot read a private key from " + key + " (" + error + "): set QUORATE_KEY to an RSA or EC "
                    + "key in unencrypted PKCS #8, as `openssl pkcs8 -topk8 -nocrypt` writes it", error);
        }
    }
}
