// Says of each line "CERTIFICATES TRUSTED" whether Java believes them as ZooKeeper asks it: as a client's, and as a server's.

import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.PKIXBuilderParameters;
import java.security.cert.X509CertSelector;
import java.security.cert.X509Certificate;
import javax.net.ssl.CertPathTrustManagerParameters;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509ExtendedTrustManager;

public class Judge {
    static X509Certificate[] read(String names) throws Exception {
        String[] all = names.split("\\+");
        X509Certificate[] certificates = new X509Certificate[all.length];
        for (int at = 0; at < all.length; at++) {
            byte[] bytes = Files.readAllBytes(Path.of(all[at] + ".crt"));
            certificates[at] = (X509Certificate) CertificateFactory.getInstance("X.509")
                .generateCertificate(new ByteArrayInputStream(bytes));
        }
        return certificates;
    }

    public static void main(String[] arguments) throws Exception {
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" ");
            KeyStore store = KeyStore.getInstance("PKCS12");
            store.load(null, null);
            for (X509Certificate certificate : read(words[1])) {
                store.setCertificateEntry("" + store.size(), certificate);
            }
            // As X509Util.createTrustManager does it.
            PKIXBuilderParameters parameters = new PKIXBuilderParameters(store, new X509CertSelector());
            parameters.setRevocationEnabled(false);
            TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
            factory.init(new CertPathTrustManagerParameters(parameters));
            X509ExtendedTrustManager manager = (X509ExtendedTrustManager) factory.getTrustManagers()[0];
            String client = "yes";
            String server = "yes";
            try {
                manager.checkClientTrusted(read(words[0]), "UNKNOWN");
            } catch (CertificateException error) {
                client = "no";
            }
            try {
                manager.checkServerTrusted(read(words[0]), "UNKNOWN");
            } catch (CertificateException error) {
                server = "no";
            }
            System.out.println(words[0] + " " + words[1] + " " + client + " " + server);
        }
    }
}
