package tidings;

import static java.util.Objects.requireNonNull;

import java.util.concurrent.CompletableFuture;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** What the function of {@link TidingsClient#update} wants to do with a value. */
public final class Edit {
  private interface Write {
    CompletableFuture<PublishResult> send(TidingsClient client, String topic, PublishOptions options);
  }

  private static final Edit KEEP = new Edit(new PublishOptions(), null);
  private static final Edit CLEAR = new Edit(new PublishOptions(), TidingsClient::clear);

  private final PublishOptions options;
  private final Write write;

  private Edit(PublishOptions options, Write write) {
    this.options = options.copy();
    this.write = write;
  }

  /** Leaves the value as it is, and writes nothing. */
  @NotNull
  public static Edit keep() {
    return KEEP;
  }

  /** Removes the value. */
  @NotNull
  public static Edit clear() {
    return CLEAR;
  }

  /** Stores text, with the default options. */
  @NotNull
  public static Edit set(@NotNull String text) {
    return set(text, new PublishOptions());
  }

  /** Stores text. Of the options, {@code ifMatch} and {@code key} are ignored. */
  @NotNull
  public static Edit set(@NotNull String text, @NotNull PublishOptions options) {
    requireNonNull(text, "text");
    return new Edit(options, (client, topic, own) -> client.set(topic, text, own));
  }

  /** Stores bytes, like {@linkplain #set(String, PublishOptions) text}. */
  @NotNull
  public static Edit set(byte @NotNull[] bytes, @NotNull PublishOptions options) {
    requireNonNull(bytes, "bytes");
    return new Edit(options, (client, topic, own) -> client.set(topic, bytes, own));
  }

  /** Stores a value as JSON, with the default options. */
  @NotNull
  public static Edit setJson(@Nullable Object value) {
    return setJson(value, new PublishOptions());
  }

  /** Stores a value as JSON, like {@linkplain #set(String, PublishOptions) text}. */
  @NotNull
  public static Edit setJson(@Nullable Object value, @NotNull PublishOptions options) {
    return new Edit(options, (client, topic, own) -> client.setJson(topic, value, own));
  }

  /** The result is null if there is nothing to write. */
  CompletableFuture<PublishResult> applyTo(CurrentValue current, TidingsClient client, String topic) {
    if (this == KEEP || this == CLEAR && current.getMessage() == null) return CompletableFuture.completedFuture(null);
    return write.send(client, topic, options.copy().key(null).ifMatch(current.getVersion()));
  }
}
