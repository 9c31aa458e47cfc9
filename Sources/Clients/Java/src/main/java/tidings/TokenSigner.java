package tidings;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.Arrays;
import java.util.Base64;
import java.util.UUID;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import org.jetbrains.annotations.NotNull;

/**
 * Signs tokens and grants on your server, as JWTs with HS256. It is thread-safe. Never put the secret into an app,
 * whose users could read it.
 *
 * <pre>{@code
 * TokenSigner signer = new TokenSigner(Files.readAllBytes(Paths.get("token.secret")));
 * String token = signer.token("ann").subscribe("messages/ann").sign();
 * String grant = signer.grant("ann", "rooms/7").publish().sign();
 * }</pre>
 */
public final class TokenSigner {
  private static final String ALGORITHM = "HmacSHA256";

  private final SecretKeySpec key;

  /** Takes the content of the node's {@code --jwt-secret-file}. If it has several lines, the first one signs. */
  public TokenSigner(byte @NotNull[] secret) {
    String text = new String(secret, ISO_8859_1);
    // The node splits only text into lines.
    if (text.matches("[ -~\r\n]*")) {
      text = Arrays.stream(text.split("[\r\n]")).filter(line -> !line.isEmpty()).findFirst().orElse("");
    }
    if (text.isEmpty()) {
      throw new IllegalArgumentException("The secret is empty. Pass the content of the node's --jwt-secret-file.");
    }
    key = new SecretKeySpec(text.getBytes(ISO_8859_1), ALGORITHM);
  }

  /** Takes the secret as text. */
  public TokenSigner(@NotNull String secret) {
    this(secret.getBytes(UTF_8));
  }

  /**
   * Begins a token for this user. Your backend needs a name too, because its keys, consumers and groups belong to it.
   */
  @NotNull
  public TokenBuilder token(@NotNull String user) {
    return new TokenBuilder(checkUser(user));
  }

  /** Begins a grant, with which this user can read one topic and be present in it. */
  @NotNull
  public GrantBuilder grant(@NotNull String user, @NotNull String topic) {
    return new GrantBuilder(checkUser(user), topic);
  }

  /** The claims of a token. Without permissions, the user has those of the node's rules. */
  public final class TokenBuilder {
    private final String user;
    private final JsonObject permissions = new JsonObject();
    private Duration lifetime = Duration.ofMinutes(10);

    private TokenBuilder(String user) {
      this.user = user;
    }

    /** Allows subscribing to these filters. */
    @NotNull
    public TokenBuilder subscribe(@NotNull String... filters) {
      return allow("subscribe", filters);
    }

    /** Allows publishing to these filters. */
    @NotNull
    public TokenBuilder publish(@NotNull String... filters) {
      return allow("publish", filters);
    }

    /** Allows publishing to these filters, and also closing and deleting their topics. */
    @NotNull
    public TokenBuilder manage(@NotNull String... filters) {
      return allow("manage", filters);
    }

    /** Gives the user's messages on these filters its name as their {@linkplain Message#getSender() sender}. */
    @NotNull
    public TokenBuilder stamp(@NotNull String... filters) {
      return allow("stamp", filters);
    }

    /** Frees your backend from the limits of users. Never give such a token to an app. */
    @NotNull
    public TokenBuilder server() {
      permissions.addProperty("server", true);
      return this;
    }

    /** Sets the lifetime, which is ten minutes by default. */
    @NotNull
    public TokenBuilder expiresIn(@NotNull Duration time) {
      lifetime = time;
      return this;
    }

    /** Returns the token. */
    @NotNull
    public String sign() {
      JsonObject claims = new JsonObject();
      claims.addProperty("jti", UUID.randomUUID().toString());
      return TokenSigner.this.sign(claims, user, lifetime, permissions);
    }

    private TokenBuilder allow(String action, String... filters) {
      for (String filter : filters) checkFilter(user, filter);
      if (!permissions.has(action)) permissions.add(action, new JsonArray());
      permissions.getAsJsonArray(action).addAll(Fields.array(Arrays.asList(filters)));
      return this;
    }
  }

  /** The claims of a grant. */
  public final class GrantBuilder {
    private final String user;
    private final JsonObject permissions = new JsonObject();
    private Duration lifetime = Duration.ofHours(1);

    private GrantBuilder(String user, String topic) {
      this.user = user;
      permissions.addProperty("topic", topic);
    }

    /** Also allows publishing to the topic. */
    @NotNull
    public GrantBuilder publish() {
      permissions.addProperty("publish", true);
      return this;
    }

    /** Sets the lifetime, which is an hour by default. A node accepts a grant for at most a day. */
    @NotNull
    public GrantBuilder expiresIn(@NotNull Duration time) {
      lifetime = time;
      return this;
    }

    /** Returns the grant. */
    @NotNull
    public String sign() {
      return TokenSigner.this.sign(new JsonObject(), user, lifetime, permissions);
    }
  }

  private static String checkUser(String user) {
    if (user != null && !user.isEmpty()) return user;
    throw new IllegalArgumentException(
        "The user is missing. Pass the ID of the user who is logged in, or a name such as 'backend' for a server.");
  }

  /** An application that signs "users/NAME/#" would let the user "+" read the topics of all users. */
  private static void checkFilter(String user, String filter) {
    if (!user.matches("(?s).*[/+#].*") || !filter.contains(user)) return;
    throw new IllegalArgumentException("The user name '" + user + "' contains '/', '+' or '#', so the filter '" + filter
        + "' could match the topics of other users. Use an ID without these characters.");
  }

  private String sign(JsonObject claims, String user, Duration lifetime, JsonObject permissions) {
    long now = System.currentTimeMillis();
    claims.addProperty("sub", user);
    claims.addProperty("iat", now / 1_000);
    claims.addProperty("exp", (now + lifetime.toMillis() + 999) / 1_000);
    claims.add("tidings", permissions);
    String header = encode("{\"alg\":\"HS256\",\"typ\":\"JWT\"}".getBytes(UTF_8));
    String signed = header + "." + encode(claims.toString().getBytes(UTF_8));
    try {
      Mac mac = Mac.getInstance(ALGORITHM);
      mac.init(key);
      return signed + "." + encode(mac.doFinal(signed.getBytes(UTF_8)));
    } catch (GeneralSecurityException e) {
      throw new IllegalStateException("This platform lacks " + ALGORITHM + ", which Java requires.", e);
    }
  }

  private static String encode(byte[] bytes) {
    return Base64.getUrlEncoder().withoutPadding().encodeToString(bytes);
  }
}
