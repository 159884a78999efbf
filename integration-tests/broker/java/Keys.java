import java.io.FileInputStream;
import java.nio.file.*;
import java.security.*;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import javax.net.ssl.*;

/** The TLS identity of a server, from `server.pem` and `server.key`. */
class Keys {
    static KeyManager[] load() throws Exception {
        var certificate = CertificateFactory.getInstance("X.509").generateCertificate(new FileInputStream("server.pem"));
        var der = Base64.getMimeDecoder().decode(Files.readString(Path.of("server.key")).replaceAll("-----.*-----", ""));
        var key = KeyFactory.getInstance("EC").generatePrivate(new PKCS8EncodedKeySpec(der));
        var store = KeyStore.getInstance("JKS");
        store.load(null, null);
        store.setKeyEntry("server", key, new char[0], new java.security.cert.Certificate[] {certificate});
        var keys = KeyManagerFactory.getInstance("PKIX");
        keys.init(store, new char[0]);
        return keys.getKeyManagers();
    }
}
