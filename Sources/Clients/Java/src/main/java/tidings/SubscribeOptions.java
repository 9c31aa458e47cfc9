package tidings;

import java.util.Collection;
import java.util.Collections;
import java.util.HashSet;
import java.util.Objects;
import java.util.Set;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** Where a subscription starts, and what it receives. A subscription copies them. */
public final class SubscribeOptions {
  Start start = Start.latest();
  String cursor;
  Set<String> added = Collections.emptySet();
  String consumer;
  boolean newest;
  boolean deletions;
  boolean skipsRefused;

  /** Creates the options of a subscription to new messages. */
  public SubscribeOptions() {}

  /** Sets where the subscription starts if it has no {@linkplain #cursor(String) cursor}. */
  @NotNull
  public SubscribeOptions from(@NotNull Start start) {
    this.start = Objects.requireNonNull(start, "start");
    return this;
  }

  /** Continues after a cursor that you have stored. Null means that you have none yet. */
  @NotNull
  public SubscribeOptions cursor(@Nullable String cursor) {
    this.cursor = cursor == null || cursor.isEmpty() ? null : cursor;
    return this;
  }

  /**
   * Names the filters that you did not have when you stored the cursor. They start with new messages. Otherwise they
   * can replay all their history.
   */
  @NotNull
  public SubscribeOptions added(@NotNull Collection<String> filters) {
    added = new HashSet<>(filters);
    return this;
  }

  /**
   * Lets the cluster store the cursor under this name. A consumer that exists continues after the last {@link
   * Subscription#acknowledge}. Its filters cannot change.
   */
  @NotNull
  public SubscribeOptions consumer(@Nullable String name) {
    consumer = name;
    return this;
  }

  /** While the subscription is behind, it gets only the newest message of each topic. */
  @NotNull
  public SubscribeOptions newest() {
    newest = true;
    return this;
  }

  /**
   * Adds a message of the type {@code tidings.deleted} when a topic is deleted: drop that topic's earlier messages. The
   * subscription then stays open when its topics are closed. With a wildcard, an absence of more than a minute can
   * cause a {@link Gap} with the reason {@code stale} instead.
   */
  @NotNull
  public SubscribeOptions deletions() {
    deletions = true;
    return this;
  }

  /**
   * If the user may not read some filters, or no longer, continues with the others, and calls {@link
   * SubscriptionListener#onRefused}. The refusal of the last filter still ends the subscription.
   */
  @NotNull
  public SubscribeOptions skipRefused() {
    skipsRefused = true;
    return this;
  }
}
