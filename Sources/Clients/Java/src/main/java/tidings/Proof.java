package tidings;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;

/** The token and the grants of one request. */
final class Proof {
  final Credentials.Entry token;
  /** By topic. */
  final Map<String, Credentials.Entry> grants = new LinkedHashMap<>();
  /** The grants that the stream of this request has got, also later. */
  private Set<String> seen;

  Proof(Credentials.Entry token) {
    this.token = token;
  }

  /** Returns the token with the grant of one topic. */
  Proof forTopic(String topic) {
    Proof part = new Proof(token);
    part.grants.put(topic, grants.getOrDefault(topic, Credentials.NONE));
    return part;
  }

  synchronized List<String> topics() {
    return new ArrayList<>(grants.keySet());
  }

  /** Returns the grants of a newer proof that the stream has not got yet, and counts them as sent. */
  synchronized List<String> adopt(Proof newer) {
    if (seen == null) seen = new HashSet<>(grantValues());
    List<String> unseen = newer.grantValues();
    unseen.removeAll(seen);
    seen = new HashSet<>(newer.grantValues());
    return unseen;
  }

  List<String> grantValues() {
    return grants.values()
        .stream()
        .map(grant -> grant.value)
        .filter(value -> !value.isEmpty())
        .collect(Collectors.toList());
  }
}
