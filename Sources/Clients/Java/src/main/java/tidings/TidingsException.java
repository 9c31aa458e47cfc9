package tidings;

import com.google.gson.JsonParseException;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** A call has failed. Its {@linkplain #getKind() kind} says what you can do, and its message says why. */
public final class TidingsException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** The causes of a failure that a caller can tell apart. */
  public enum Kind {
    /** No node has accepted the request in time, or the client was closed first. It can succeed later. */
    UNAVAILABLE,
    /** The account has reached a limit, for longer than the client retries, or has no room for added filters. */
    LIMIT,
    /** The address is not that of a Tidings node, or its certificate is not trusted. */
    ADDRESS,
    /** The token is missing or not valid. */
    AUTHENTICATION,
    /** Neither the token, a grant nor a rule allows the request. */
    FORBIDDEN,
    /** A topic, filter, cursor or option is not valid, or the message is too large. */
    INVALID_REQUEST,
    /** Retention has deleted the message at this position of a history, and all older ones. */
    POSITION_GONE,
    /** The topic accepts no more messages. */
    TOPIC_CLOSED,
    /** The topic has changed since {@link PublishOptions#ifMatch}, or the consumer exists with other topics. */
    CONFLICT,
    /** The client was closed, or an earlier message of the topic has an unknown outcome and could follow this one. */
    NOT_SENT,
    /** 32 MiB of messages are waiting to be sent. */
    QUEUE_FULL,
    /** The current values of a filter do not fit into {@link StateOptions#maxBytes}. */
    TOO_LARGE,
    /** {@link Message#getJson(Class)} has found other data than the expected JSON. */
    INVALID_VALUE
  }

  /** Whether a publish that has failed may have stored its message anyway. */
  public enum Outcome {
    /** The message was certainly not stored. */
    REFUSED,
    /** The message may be stored. Publish it again with {@link TidingsException#getKey()} to store it only once. */
    UNKNOWN
  }

  /** The cause. */
  private final Kind kind;
  /** The HTTP status, or 0. */
  int status;
  /** What has happened to the message. */
  Outcome outcome = Outcome.REFUSED;
  /** The idempotency key of a publish. */
  String key;
  /** The refused filters. */
  String[] topics = {};
  /** The reason for each filter. */
  private TidingsException[] refusals = {};
  /** How long the account has to wait for its limit. */
  Duration retryAfter;
  /** How long any other response asks the client to wait. */
  long advisedMillis;

  /** Creates an exception, for example to test how your application handles it. */
  public TidingsException(@NotNull Kind kind, @NotNull String message) {
    this(kind, message, null);
  }

  TidingsException(Kind kind, String message, Throwable cause) {
    super(message, cause);
    this.kind = kind;
  }

  /** Converts the error response of a node, or of a proxy in front of it. */
  static TidingsException of(int status, String body, String node, Kind conflict) {
    TidingsException error;
    try {
      Fields problem = new Fields(body);
      problem.required("status");
      error = describe(status, problem.string("detail"), conflict);
      if (error == null) error = new TidingsException(Kind.INVALID_REQUEST, problem.string("detail"));
      if ("unknown".equals(problem.optionalString("outcome")) || status >= 500 && !problem.has("outcome")) {
        error.outcome = Outcome.UNKNOWN;
      }
      error.topics = problem.strings("topics").toArray(new String[0]);
      error.refusals =
          problem.objects("refused").stream().map(TidingsException::ofRefusal).toArray(TidingsException[] ::new);
      if (problem.has("retryAfter")) error.retryAfter = Duration.ofSeconds((int) problem.number("retryAfter", 0));
    } catch (JsonParseException e) {
      error = status == 410 ? null : describe(status, node + " answers with status " + status + ".", conflict);
      if (error == null) error = notANode(node, null);
      if (status >= 500) error.outcome = Outcome.UNKNOWN;
    }
    error.status = status;
    return error;
  }

  /** Converts the error in a notice of an event stream, which has a code instead of a status. */
  static TidingsException ofNotice(Fields notice) {
    return new TidingsException(kindOfCode(notice.string("code")), notice.string("detail"));
  }

  /** Converts the notice about a filter that a node has left out. */
  static TidingsException ofRefusal(Fields notice) {
    int status = (int) notice.number("status", 400);
    TidingsException error = describe(status, notice.string("detail"), Kind.CONFLICT);
    if (error == null) error = new TidingsException(Kind.INVALID_REQUEST, notice.string("detail"));
    error.status = status;
    error.topics = new String[] {notice.string("topic")};
    return error;
  }

  /** Returns the reason for each filter, if a node has refused all filters of a request. */
  List<TidingsException> refusals() {
    return Collections.unmodifiableList(Arrays.asList(refusals));
  }

  private static Kind kindOfCode(String code) {
    switch (code) {
      case "unauthorized":
        return Kind.AUTHENTICATION;
      case "forbidden":
      case "grant-refused":
        return Kind.FORBIDDEN;
      case "presence-full":
      case "too-many":
      case "overloaded":
        return Kind.LIMIT;
      case "unavailable":
        return Kind.UNAVAILABLE;
      default:
        return Kind.INVALID_REQUEST;
    }
  }

  @Nullable
  private static TidingsException describe(int status, String detail, Kind conflict) {
    switch (status) {
      case 401:
        return new TidingsException(Kind.AUTHENTICATION, detail + " Check the client's token.");
      case 403:
        return new TidingsException(Kind.FORBIDDEN, detail + " Check the topic, the token and the access rules.");
      case 409:
        return new TidingsException(conflict, detail);
      case 410:
        return new TidingsException(Kind.POSITION_GONE, detail);
      case 412:
        return new TidingsException(Kind.CONFLICT, detail);
      case 413:
        return new TidingsException(Kind.INVALID_REQUEST, detail + " Send a smaller message.");
      default:
        // Another kind of server answers 501 if it does not know POST.
        boolean isTemporary = status == 408 || status == 425 || status == 429 || status >= 500 && status != 501;
        return isTemporary ? new TidingsException(Kind.UNAVAILABLE, detail) : null;
    }
  }

  static TidingsException notANode(String node, Throwable cause) {
    return new TidingsException(
        Kind.ADDRESS, node + " answers, but it is not a Tidings node. Check the address.", cause);
  }

  /** Returns the same failure with another kind or message. */
  TidingsException as(Kind newKind, String message) {
    TidingsException copy = new TidingsException(newKind, message, getCause());
    copy.status = status;
    copy.outcome = outcome;
    copy.topics = topics;
    copy.retryAfter = retryAfter;
    copy.advisedMillis = advisedMillis;
    return copy;
  }

  TidingsException copy() {
    return as(kind, getMessage());
  }

  /** Returns how long the response asks the client to wait, or 0. */
  long waitMillis() {
    return retryAfter == null ? advisedMillis : retryAfter.toMillis();
  }

  boolean isRefusal() {
    return kind == Kind.AUTHENTICATION || kind == Kind.FORBIDDEN;
  }

  /** Returns the cause of the failure. */
  @NotNull
  public Kind getKind() {
    return kind;
  }

  /** Returns the HTTP status, or 0 if there was no response. */
  public int getStatus() {
    return status;
  }

  /** Returns whether a publish may have stored its message. */
  @NotNull
  public Outcome getOutcome() {
    return outcome;
  }

  /** Returns the idempotency key of a publish, and null for other calls. */
  @Nullable
  public String getKey() {
    return key;
  }

  /** Returns the refused filter of a subscription, or the topic of a room. For other calls, the list is empty. */
  @NotNull
  public List<String> getTopics() {
    return Collections.unmodifiableList(Arrays.asList(topics));
  }

  /** Returns how long the account has to wait, if it has reached a limit. */
  @Nullable
  public Duration getRetryAfter() {
    return retryAfter;
  }
}
