package tidings;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/** The token and the grants of one request. */
final class Proof {
  final Credentials.Entry token;
  /** By topic. */
  final Map<String, Credentials.Entry> grants = new LinkedHashMap<>();

  Proof(Credentials.Entry token) {
    this.token = token;
  }

  /** Returns the token with the grant of one topic. */
  Proof forTopic(String topic) {
    Proof part = new Proof(token);
    part.grants.put(topic, grants.getOrDefault(topic, Credentials.NONE));
    return part;
  }

  List<String> grantValues() {
    return grants.values()
        .stream()
        .map(grant -> grant.value)
        .filter(value -> !value.isEmpty())
        .collect(Collectors.toList());
  }
}
