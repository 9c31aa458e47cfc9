/// The causes of a failure that an application can tell apart.
enum TidingsErrorKind {
  /// No node has accepted the request in time. It can succeed later.
  unavailable,

  /// The user has reached a rate limit, and must wait for
  /// [TidingsException.retryAfter], or a limit leaves no room for the new
  /// filters of a subscription.
  limit,

  /// The address is not that of a Tidings node, or its certificate is not
  /// trusted.
  address,

  /// The token is missing or not valid.
  authentication,

  /// No token, grant or rule allows the request.
  forbidden,

  /// A topic, filter, cursor or option is not valid, or the message is too
  /// large.
  invalidRequest,

  /// The requested part of a history has been deleted.
  positionGone,

  /// The topic accepts no more messages.
  topicClosed,

  /// Somebody has published to the topic since the version in `ifMatch`.
  conflict,

  /// The client did not send the message: the client is closed, or an earlier
  /// message of the topic failed and may still be stored.
  notSent,

  /// The publish queue already holds 32 MiB of messages.
  queueFull,

  /// The current values of a filter are more than the client may hold.
  tooLarge,

  /// A message's payload is not the JSON that your application expects.
  invalidValue,

  /// Your application removed a filter while its `add` was waiting.
  cancelled,

  /// Your application has closed the client or the subscription.
  closed,
}

/// A request has failed. The exception never contains a token or a grant.
final class TidingsException implements Exception {
  /// Creates an exception, for example in a token function or in your tests.
  const TidingsException(
    this.kind,
    this.message, {
    this.statusCode,
    this.topics = const [],
    this.refusals = const [],
    this.retryAfter,
    this.maybeStored = false,
    this.key,
  });

  /// The cause of the failure.
  final TidingsErrorKind kind;

  /// What has happened and what to do, for developers to read.
  final String message;

  /// The HTTP status, if there was a response.
  final int? statusCode;

  /// The refused filters of a subscription, if the node has listed them.
  final List<String> topics;

  /// If a node has refused all filters of a request: the reason for each.
  final List<TidingsException> refusals;

  /// How long the node has asked the client to wait.
  final Duration? retryAfter;

  /// Whether a failed publish may have stored its message anyway, for example
  /// because the connection broke before the answer. Publish again with [key],
  /// and the message is stored once.
  final bool maybeStored;

  /// The idempotency key of a failed publish.
  final String? key;

  @override
  String toString() => 'TidingsException (${kind.name}): $message';
}

/// Lets each layer of the library add what it knows.
extension Amending on TidingsException {
  /// Whether the same request can succeed later.
  bool get isTemporary =>
      kind == TidingsErrorKind.unavailable || kind == TidingsErrorKind.limit;

  /// Whether a new token or a new grant might help.
  bool get isAboutCredentials =>
      kind == TidingsErrorKind.authentication ||
      kind == TidingsErrorKind.forbidden;

  /// Returns a copy with these fields replaced.
  TidingsException copyWith({
    TidingsErrorKind? kind,
    String? message,
    List<String>? topics,
    bool? maybeStored,
    String? key,
  }) => TidingsException(
    kind ?? this.kind,
    message ?? this.message,
    statusCode: statusCode,
    topics: topics ?? this.topics,
    refusals: refusals,
    retryAfter: retryAfter,
    maybeStored: maybeStored ?? this.maybeStored,
    key: key ?? this.key,
  );
}

/// The failure for an answer that no node would give.
TidingsException notANode(String node) => TidingsException(
  TidingsErrorKind.address,
  '$node answers, but it is not a Tidings node. Check the address.',
);

/// Converts an error response. Only that of a node has a [problem] document.
TidingsException refusal(
  int status,
  Map<String, Object?> problem,
  String node, {
  int? retryAfter,
}) {
  final (kind, advice) = switch (status) {
    408 || 425 || 429 || (>= 500 && != 501 && != 505) => (
      problem['retryAfter'] == null
          ? TidingsErrorKind.unavailable
          : TidingsErrorKind.limit,
      '',
    ),
    401 => (TidingsErrorKind.authentication, " Check the client's token."),
    403 => (
      TidingsErrorKind.forbidden,
      " Check the topic, the token and the node's access rules.",
    ),
    413 => (TidingsErrorKind.invalidRequest, ' Send a smaller message.'),
    _ when problem.isEmpty => (
      TidingsErrorKind.address,
      ' It is not a Tidings node. Check the address.',
    ),
    409 => (TidingsErrorKind.topicClosed, ''),
    410 => (TidingsErrorKind.positionGone, ''),
    412 => (TidingsErrorKind.conflict, ''),
    _ => (TidingsErrorKind.invalidRequest, ''),
  };
  return TidingsException(
    kind,
    '${problem['detail'] ?? '$node answers with status $status.'}$advice',
    statusCode: status,
    topics: strings(problem['topic'] ?? problem['topics']),
    refusals: [
      if (problem['refused'] case final List<Object?> entries)
        for (final entry in entries) refusalOfFilter(entry, node),
    ],
    retryAfter: switch (problem['retryAfter'] ?? retryAfter) {
      final int seconds && > 0 && < 1 << 32 => Duration(seconds: seconds),
      _ => null,
    },
    maybeStored: status >= 500 && problem['outcome'] != 'refused',
  );
}

/// Reads the notice `tidings.refused`, or throws a [FormatException].
TidingsException refusalOfFilter(Object? json, String node) => switch (json) {
  final Map<String, Object?> entry &&
      {'topic': String(), 'status': final int status} =>
    refusal(status, entry, node),
  _ => throw const FormatException('A refusal has no topic or no status'),
};

/// The failure of a state or a start that has more than [limit] bytes.
TidingsException tooLarge(int limit) => TidingsException(
  TidingsErrorKind.tooLarge,
  'The values of the filter need more than $limit bytes. Use a narrower filter, '
  'or a state with a higher maxBytes.',
);

/// Returns the strings in a JSON list, or the one string that replaces it.
List<String> strings(Object? json) => List.unmodifiable(
  (json is List<Object?> ? json : [json]).whereType<String>(),
);
