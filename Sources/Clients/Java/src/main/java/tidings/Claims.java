package tidings;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonParseException;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;

/** What the client reads of a token or a grant. Only the node verifies it. */
final class Claims {
  /** A token is replaced this long before it expires, or after half of its life if that is later. */
  private static final long RENEWAL_MILLIS = 60_000;

  private long expiry;
  private final List<String> readable = new ArrayList<>();
  private final List<String> writable = new ArrayList<>();

  Claims(String token) {
    String[] parts = token.split("\\.");
    if (parts.length != 3) return;
    try {
      Fields claims = new Fields(new String(Base64.getUrlDecoder().decode(parts[1]), UTF_8));
      expiry = (long) (claims.number("exp", 0) * 1_000);
      Fields permissions = claims.object("tidings");
      if (permissions.has("topic")) return;
      readable.addAll(permissions.strings("subscribe"));
      writable.addAll(permissions.strings("publish"));
      writable.addAll(permissions.strings("manage"));
    } catch (IllegalArgumentException | JsonParseException e) {
      // A token need not be a JWT: a node can also ask the application about it.
    }
  }

  /** If the expiry is unknown or this device's clock is wrong, the node's refusal causes the renewal. */
  long renewalTime(long now) {
    long left = expiry - now;
    return left > 0 ? now + Math.max(left / 2, left - RENEWAL_MILLIS) : Long.MAX_VALUE;
  }

  long expiry() {
    return expiry;
  }

  /** A filter with wildcards has no grant, and a topic that the token allows needs none. */
  boolean needsGrant(String filter, boolean toPublish) {
    return !hasWildcard(filter) && (toPublish ? writable : readable).stream().noneMatch(each -> matches(each, filter));
  }

  static boolean hasWildcard(String filter) {
    return filter.contains("+") || filter.contains("#");
  }

  static boolean matches(String filter, String topic) {
    if (topic.startsWith("$") && !filter.startsWith("$")) return false;
    String[] wanted = filter.split("/", -1);
    String[] levels = topic.split("/", -1);
    for (int i = 0; i < wanted.length; i++) {
      if (wanted[i].equals("#")) return true;
      if (i == levels.length || !(wanted[i].equals("+") || wanted[i].equals(levels[i]))) return false;
    }
    return wanted.length == levels.length;
  }
}
