import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.springframework.core.io.FileSystemResource;
import org.springframework.vault.VaultException;
import org.springframework.vault.authentication.TokenAuthentication;
import org.springframework.vault.client.ClientHttpRequestFactoryFactory;
import org.springframework.vault.client.VaultClient;
import org.springframework.vault.client.VaultEndpoint;
import org.springframework.vault.core.VaultTemplate;
import org.springframework.vault.core.VaultTransitOperations;
import org.springframework.vault.support.Ciphertext;
import org.springframework.vault.support.ClientOptions;
import org.springframework.vault.support.Hmac;
import org.springframework.vault.support.Plaintext;
import org.springframework.vault.support.Signature;
import org.springframework.vault.support.SslConfiguration;
import org.springframework.vault.support.TransitKeyType;
import org.springframework.vault.support.VaultSignatureVerificationRequest;
import org.springframework.vault.support.VaultTransitContext;
import org.springframework.vault.support.VaultTransitKeyConfiguration;
import org.springframework.vault.support.VaultTransitKeyCreationRequest;

/**
 * Spring Vault, unmodified, against the transit engine. With the argument {@code before} it creates keys, and saves their
 * results in the working directory. With {@code after} it rotates the keys and checks those results.
 */
final class Transit {
    private static final Path RESULTS = Path.of("results.txt");
    private static final Plaintext MESSAGE = Plaintext.of("gr\u00f6\u00dfe", StandardCharsets.UTF_8);
    private static final List<Plaintext> BATCH = List.of(item("first", "a"), item("second", "b"), item("third", "a"));

    public static void main(String[] arguments) throws Exception {
        var ca = SslConfiguration.KeyStoreConfiguration.of(new FileSystemResource(System.getenv("VAULT_CACERT")));
        var tls = SslConfiguration.forTrustStore(ca.withStoreType(SslConfiguration.PEM_KEYSTORE_TYPE));
        var client = VaultClient.builder()
                .endpoint(VaultEndpoint.from(URI.create(System.getenv("VAULT_ADDR"))))
                .requestFactory(ClientHttpRequestFactoryFactory.create(new ClientOptions(), tls));
        var template = new VaultTemplate(client.build(), new TokenAuthentication(System.getenv("VAULT_TOKEN")));
        switch (arguments[0]) {
            case "before" -> Files.write(RESULTS, before(template.opsForTransit()));
            case "after" -> after(template.opsForTransit(), Files.readAllLines(RESULTS));
            default -> throw new IllegalArgumentException(arguments[0]);
        }
    }

    /** Returns a ciphertext, a signature, an HMAC, and the ciphertexts of the batch. */
    private static List<String> before(VaultTransitOperations transit) {
        transit.createKey("orders");
        transit.createKey("releases", VaultTransitKeyCreationRequest.ofKeyType("ecdsa-p256"));
        var convergent = VaultTransitKeyCreationRequest.builder().derived(true).convergentEncryption(true);
        transit.createKey("tenants", convergent.exportable(true).build());
        assertEquals(List.of("orders", "releases", "tenants"), transit.getKeys());
        assertEquals(true, transit.getKey("tenants").supportsConvergentEncryption());
        assertEquals(true, transit.getKey("releases").supportsSigning());

        var results = new ArrayList<String>();
        results.add(transit.encrypt("orders", MESSAGE).getCiphertext());
        results.add(transit.sign("releases", MESSAGE).getSignature());
        results.add(transit.getHmac("orders", MESSAGE).getHmac());
        transit.encrypt("tenants", BATCH).forEach(result -> results.add(result.get().getCiphertext()));
        assertEquals(results.get(3), transit.encrypt("tenants", BATCH.get(0)).getCiphertext());
        assertEquals("", transit.decrypt("orders", transit.encrypt("orders", Plaintext.empty())).asString());
        return results;
    }

    private static void after(VaultTransitOperations transit, List<String> results) {
        for (var name : transit.getKeys()) {
            transit.rotate(name);
            assertEquals(2, transit.getKey(name).getLatestVersion());
        }
        assertEquals(MESSAGE, transit.decrypt("orders", Ciphertext.of(results.get(0))));
        assertEquals(true, transit.verify("releases", MESSAGE, Signature.of(results.get(1))));
        assertEquals(false, transit.verify("releases", Plaintext.of("changed"), Signature.of(results.get(1))));
        var hmac = VaultSignatureVerificationRequest.create(MESSAGE, Hmac.of(results.get(2)));
        assertEquals(true, transit.verify("orders", hmac).isValid());
        checkBatches(transit, results.subList(3, results.size()));
        assertEquals(Set.of("1", "2"), transit.exportKey("tenants", TransitKeyType.ENCRYPTION_KEY).getKeys().keySet());

        var rewrapped = transit.rewrap("orders", results.get(0));
        var retirement = VaultTransitKeyConfiguration.builder().minDecryptionVersion(2).deletionAllowed(true);
        transit.configureKey("orders", retirement.build());
        assertEquals(MESSAGE, transit.decrypt("orders", Ciphertext.of(rewrapped)));
        assertFails("too old", () -> transit.decrypt("orders", results.get(0)));
        transit.deleteKey("orders");
        assertEquals(null, transit.getKey("orders"));
        assertFails("deletion is not allowed", () -> transit.deleteKey("tenants"));
    }

    private static void checkBatches(VaultTransitOperations transit, List<String> ciphertexts) {
        var batch = new ArrayList<Ciphertext>();
        for (var index = 0; index < BATCH.size(); index++) {
            batch.add(Ciphertext.of(ciphertexts.get(index)).with(BATCH.get(index).getContext()));
        }
        assertEquals(BATCH, transit.decrypt("tenants", batch).stream().map(result -> result.get()).toList());
        var rewrapped = transit.rewrap("tenants", batch).stream().map(result -> result.get()).toList();
        assertEquals(true, rewrapped.stream().allMatch(item -> item.getCiphertext().startsWith("vault:v2:")));
        assertEquals(BATCH, transit.decrypt("tenants", rewrapped).stream().map(result -> result.get()).toList());

        batch.set(1, batch.get(1).with(BATCH.get(0).getContext()));
        var outcomes = transit.rewrap("tenants", batch).stream().map(result -> result.isSuccessful()).toList();
        assertEquals(List.of(true, false, true), outcomes);
        assertFails("400", () -> transit.decrypt("tenants", batch));
    }

    private static Plaintext item(String text, String context) {
        return Plaintext.of(text).with(VaultTransitContext.fromContext(context.getBytes(StandardCharsets.UTF_8)));
    }

    private static void assertEquals(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }

    private static void assertFails(String message, Runnable call) {
        try {
            call.run();
        } catch (VaultException error) {
            if (error.getMessage().contains(message)) {
                return;
            }
            throw error;
        }
        throw new AssertionError("expected the error: " + message);
    }
}
