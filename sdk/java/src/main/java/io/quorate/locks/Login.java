package io.quorate.locks;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.NoSuchAlgorithmException;
import java.security.URIParameter;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.AppConfigurationEntry.LoginModuleControlFlag;
import javax.security.auth.login.Configuration;
import org.apache.curator.framework.AuthInfo;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.common.X509Util;

/** The credentials in QUORATE_AUTH. Errors never quote the value, because it may contain a password. */
final class Login {
    private static final String DIGEST_MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule";

    final List<AuthInfo> identities = new ArrayList<>();

    private AppConfigurationEntry[] sasl;

    /** {@code value} may be null. */
    Login(String value) throws IOException {
        if (value != null && value.strip().startsWith("@")) {
            addFile(value.strip().substring(1).replaceFirst("^~(?=/)", System.getProperty("user.home")));
        } else if (value != null) {
            add("QUORATE_AUTH", value.stripLeading().replaceFirst("[\r\n]+$", ""));
        }
    }

    /** ZooKeeper's client reads only the JVM's JAAS configuration, so a SASL login becomes a further section of that. */
    void configure(ZKClientConfig config) {
        synchronized (Configuration.class) {
            Configuration others = Configuration.getConfiguration();
            if (sasl == null) {
                // Even without a login, SASL makes a reverse lookup before each connection.
                if (config.getJaasConfKey() == null && config.getProperty(ZKClientConfig.LOGIN_CONTEXT_NAME_KEY) == null
                        && others.getAppConfigurationEntry(ZKClientConfig.LOGIN_CONTEXT_NAME_KEY_DEFAULT) == null) {
                    config.setProperty(ZKClientConfig.ENABLE_CLIENT_SASL_KEY, "false");
                }
                return;
            }
            String section = "Quorate-" + UUID.randomUUID();
            Configuration.setConfiguration(new Configuration() {
                @Override
                public AppConfigurationEntry[] getAppConfigurationEntry(String name) {
                    return section.equals(name) ? sasl.clone() : others.getAppConfigurationEntry(name);
                }

                @Override
                public void refresh() {
                    others.refresh();
                }
            });
            config.setProperty(ZKClientConfig.ENABLE_CLIENT_SASL_KEY, "true");
            config.setProperty(ZKClientConfig.LOGIN_CONTEXT_NAME_KEY, section);
        }
    }

    /**
     * Returns a view of {@code config} that permits a SASL password, which ZooKeeper's default FIPS mode refuses. TLS keeps that
     * mode, because each handshake would otherwise need a DNS lookup of the certificate's name.
     */
    static ZKClientConfig permittingPasswords(ZKClientConfig config) {
        return new ZKClientConfig() {
            @Override
            public String getProperty(String key) {
                return getProperty(key, key.equals(X509Util.FIPS_MODE_PROPERTY) && isCalledForSasl() ? "false" : null);
            }

            @Override
            public String getProperty(String key, String otherwise) {
                String value = config.getProperty(key);
                return value != null ? value : otherwise;
            }
        };
    }

    private static boolean isCalledForSasl() {
        return StackWalker.getInstance().walk(frames -> frames.anyMatch(it -> it.getMethodName().equals("createSaslClient")));
    }

    private void add(String source, String line) {
        String[] parts = line.split(":", 3);
        String scheme = parts[0].strip();
        if (scheme.equals("scram") || scheme.equals("kerberos")) {
            throw new IllegalArgumentException(source + ": ZooKeeper's Java client cannot use the scheme " + scheme
                    + ": use sasl:user:password, or @FILE with a JAAS Client section, which may use Kerberos");
        }
        if (scheme.equals("sasl") && parts.length == 3) {
            if (sasl != null) {
                throw new IllegalArgumentException(source + ": only one SASL login is allowed per connection");
            }
            sasl = new AppConfigurationEntry[] {new AppConfigurationEntry(DIGEST_MODULE, LoginModuleControlFlag.REQUIRED,
                    Map.of("username", parts[1], "password", parts[2]))};
        } else if (parts.length > 1 && !line.endsWith(scheme + ":") && List.of("digest", "x509", "ip").contains(scheme)) {
            identities.add(new AuthInfo(scheme, line.substring(parts[0].length() + 1).getBytes(UTF_8)));
        } else if (!scheme.equals("etcd")) {
            throw new IllegalArgumentException(source + ": expected digest:user:password, sasl:user:password or @FILE");
        }
    }

    private void addFile(String named) throws IOException {
        int hash = Files.exists(Path.of(named)) ? -1 : named.lastIndexOf('#');
        Path path = Path.of(hash < 0 ? named : named.substring(0, hash));
        String text;
        try {
            text = Files.readString(path).replace("\ufeff", "");
        } catch (IOException error) {
            throw new IOException("QUORATE_AUTH: cannot read " + path + ": " + error, error);
        }
        if (text.contains("LoginModule")) {
            addSection(path, hash < 0 ? ZKClientConfig.LOGIN_CONTEXT_NAME_KEY_DEFAULT : named.substring(hash + 1));
            return;
        }
        String[] lines = text.split("\r?\n");
        for (int at = 0; at < lines.length; at++) {
            // Trailing whitespace is part of a password.
            String line = lines[at].stripLeading().replaceFirst("^\"(.*)\"\\s*$", "$1");
            if (!line.isEmpty() && !line.startsWith("#")) {
                add("QUORATE_AUTH: line " + (at + 1) + " of " + path, line);
            }
        }
        if (sasl == null && identities.isEmpty()) {
            throw new IOException("QUORATE_AUTH: " + path + " contains no credentials: add a line such as digest:user:password");
        }
    }

    private void addSection(Path path, String section) throws IOException {
        try {
            sasl = Configuration.getInstance("JavaLoginConfig", new URIParameter(path.toUri())).getAppConfigurationEntry(section);
        } catch (NoSuchAlgorithmException error) {
            // The parser's message can quote a password.
            throw new IOException("QUORATE_AUTH: " + path + " is not a valid JAAS file: check its quotes and semicolons");
        }
        if (sasl == null) {
            throw new IOException("QUORATE_AUTH: " + path + " has no section " + section + ": select one with @FILE#NAME");
        }
    }
}
