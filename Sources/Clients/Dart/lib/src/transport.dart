import 'dart:async';
import 'dart:convert';
import 'dart:io';
import 'dart:math';

import 'credentials.dart';
import 'exception.dart';
import 'response.dart';
import 'scope.dart';

/// A node forgets an idempotency key after ten minutes.
const longestRetry = Duration(minutes: 9);

/// The limit of the delay between two attempts.
const longestBackoff = Duration(seconds: 10);
const _firstBackoff = Duration(milliseconds: 250);

/// A node answers within 8 s, even if it has lost its brokers.
const _requestTimeout = Duration(seconds: 10);

/// A stream has a heartbeat every 25 s.
const _streamTimeout = Duration(seconds: 45);

/// In bytes per second. A large body extends the timeout.
const _slowestUpload = 16 * 1024;

/// Longer than the 25 s between two signs of life, which can then share one
/// connection, and one TLS handshake.
const _idleTimeout = Duration(seconds: 30);

/// The application has reported that its connections may be dead.
final class NetworkChanged implements Exception {
  @override
  String toString() => 'the network has changed';
}

enum _Kind { publish, read, stream, alive }

/// A request that is safe to repeat.
final class Request {
  Request._(
    this._kind,
    this.path, {
    this.topics = const [],
    this.scope,
    List<int> body = const [],
    Map<String, Object?>? fields,
    String accept = 'application/json',
  }) : _body = body,
       _fields = fields,
       _accept = accept;

  /// Publishes a JSON array of events.
  Request.publish(List<int> events)
    : this._(_Kind.publish, '/v1/publish', body: events);

  /// Reads a page of a history.
  Request.history(String query, String topic)
    : this._(_Kind.read, '/v1/history?$query', topics: [topic]);

  /// Reads a current value.
  Request.value(String topic)
    : this._(
        _Kind.read,
        '/v1/topics/${Uri.encodeComponent(topic)}',
        topics: [topic],
        accept: '*/*',
      );

  /// Opens an event stream.
  Request.stream(Map<String, Object?> fields, Scope scope, {required bool gzip})
    : this._(
        _Kind.stream,
        '/v1/events',
        scope: scope,
        fields: fields,
        accept: 'text/event-stream${gzip ? '; catch-up=gzip' : ''}',
      );

  /// Says that the client of a stream is still there.
  Request.alive(String stream, List<String> grants, Scope scope)
    : this._(
        _Kind.alive,
        '/v1/alive',
        scope: scope,
        fields: {'stream': stream, if (grants.isNotEmpty) 'grants': grants},
      );

  /// The path and the query.
  final String path;

  /// The topics whose grants [Transport.send] fetches.
  final List<String> topics;

  /// Ends the request earlier than the client's scope.
  final Scope? scope;

  final _Kind _kind;
  final List<int> _body;
  final Map<String, Object?>? _fields;
  final String _accept;

  /// The HTTP method.
  String get method => _kind == _Kind.read ? 'GET' : 'POST';

  /// Whether the request stores messages.
  bool get isPublish => _kind == _Kind.publish;

  /// The time without a byte after which the node counts as failed.
  Duration get silence =>
      _kind == _Kind.stream ? _streamTimeout : _requestTimeout;

  /// Returns the headers. They have no room for the many grants of a stream.
  Map<String, String> headers(Proof proof) => {
    HttpHeaders.acceptHeader: _accept,
    HttpHeaders.contentTypeHeader: 'application/json',
    if (proof.token.text.isNotEmpty)
      HttpHeaders.authorizationHeader: 'Bearer ${proof.token.text}',
    if (proof.grants.isNotEmpty && _fields == null)
      'Tidings-Grant': proof.grants.join(','),
  };

  /// Returns the body.
  List<int> encode(Proof proof) => _fields == null
      ? _body
      : encodeJson({
          ..._fields,
          if (proof.grants.isNotEmpty) 'grants': proof.grants,
        });
}

/// Returns [object] as JSON in UTF-8.
List<int> encodeJson(Map<String, Object?> object) {
  try {
    return JsonUtf8Encoder().convert(object);
  } on JsonUnsupportedObjectError catch (error) {
    throw TidingsException(
      TidingsErrorKind.invalidRequest,
      'Cannot encode a ${error.unsupportedObject.runtimeType} as JSON. '
      'Give its class a method toJson.',
    );
  }
}

/// Sends a request until it succeeds, or until it is clear that it cannot.
/// Requests go to one node until it fails, and then to the next.
final class Transport {
  /// Creates a transport that works until [scope] ends.
  Transport(
    this._nodes,
    this.scope,
    this.credentials,
    this.retryFor,
    this._createHttpClient,
    this._onRetry,
  ) {
    scope.onCancel((_) => _closeConnections());
  }

  /// Ends when the client is closed.
  final Scope scope;

  /// The user's token and grants.
  final Credentials credentials;

  /// How long a request is retried.
  final Duration retryFor;

  final List<String> _nodes;
  final _wrongNodes = <String>{};
  final HttpClient Function() _createHttpClient;
  final void Function(TidingsException, Duration) _onRetry;
  final _random = Random();
  HttpClient? _http;
  var _network = Scope();
  var _current = 0;
  var _hasReachedNode = false;

  /// The node that gets the next request.
  String get node => _nodes[_current];

  /// The number of addresses.
  int get nodeCount => _nodes.length;

  /// Ends when the application reports a change of network.
  Scope get network => _network;

  /// Interrupts all requests, streams and pauses, so that they start again.
  void replaceConnections() {
    final previous = _network;
    _network = Scope();
    previous.cancel(NetworkChanged());
    _closeConnections();
  }

  void _closeConnections() {
    _http?.close(force: true);
    _http = null;
  }

  /// Returns what [read] makes of a successful response, which it must close.
  /// An error of [read] is handled like one of the request.
  Future<T> send<T>(Request request, Future<T> Function(Response) read) async {
    final scope = request.scope ?? this.scope;
    final age = Stopwatch()..start();
    var (failures, hasRenewed) = (0, false);

    while (true) {
      final (node, network) = (this.node, _network);
      TidingsException failure;
      Proof? proof;
      try {
        scope.check();
        proof = await scope.wait<Proof>(credentials.get(request.topics));
        return await attempt(request, proof, node, read);
      } on TidingsException catch (error) {
        failure = error;
      }
      final left = retryFor - age.elapsed;
      switch (failure.kind) {
        case TidingsErrorKind.authentication || TidingsErrorKind.forbidden:
          // A new token or grant may allow more.
          if (hasRenewed || !credentials.canRenew) throw failure;
          proof?.discard();
          hasRenewed = true;
          continue;
        case TidingsErrorKind.unavailable when network.isCancelled:
          continue;
        case TidingsErrorKind.address when !isWrongAddress(failure, node):
        case TidingsErrorKind.limit
            when (failure.retryAfter ?? Duration.zero) <= left:
        case TidingsErrorKind.unavailable:
          break;
        default:
          throw failure;
      }

      hasRenewed = false;
      failures++;
      failOver(node);
      if (left <= Duration.zero && failures >= _nodes.length) {
        throw gaveUp(failure);
      }
      var delay = backoff(failures, failure.retryAfter);
      if (left < delay) delay = left;
      if (await pause(scope, delay, failure)) failures = 0;
    }
  }

  /// Sends a request once. Each failure is a [TidingsException].
  Future<T> attempt<T>(
    Request request,
    Proof proof,
    String node,
    Future<T> Function(Response) read,
  ) async {
    final exchange = Scope([request.scope ?? scope, _network]);
    var isSent = false;
    try {
      exchange.check();
      final body = request.encode(proof);
      final http = await _open(request, node, proof, exchange);
      isSent = request.isPublish;
      final result = await read(
        await _receive(http, body, node, exchange, request.silence),
      );
      _hasReachedNode = true;
      return result;
    } on Exception catch (error) {
      exchange.cancel(error);
      final failure = explain(error, node);
      // Only an error response can say that a request had no effect.
      throw failure.copyWith(
        maybeStored:
            isSent && (failure.maybeStored || failure.statusCode == null),
      );
    }
  }

  /// Whether [failure] shows that none of the addresses is that of a node. Once
  /// a node has answered, a proxy without a node or the login page of a Wi-Fi
  /// is more likely, and the request is retried.
  bool isWrongAddress(TidingsException failure, String node) {
    if (failure.kind != TidingsErrorKind.address) return false;
    _wrongNodes.add(node);
    return _wrongNodes.length == _nodes.length && !_hasReachedNode;
  }

  /// The error of a request whose time is over.
  TidingsException gaveUp(TidingsException last) => last.copyWith(
    kind: TidingsErrorKind.unavailable,
    message:
        '${last.message} Gave up after ${retryFor.inSeconds} s. '
        'Check the address and the network, and try again.',
  );

  Future<HttpClientRequest> _open(
    Request request,
    String node,
    Proof proof,
    Scope exchange,
  ) {
    final client = _http ??= _createHttpClient()
      ..autoUncompress = true
      ..idleTimeout = _idleTimeout
      ..connectionTimeout ??= _requestTimeout;
    final url = Uri.parse('$node${request.path}');
    final opening = client.openUrl(request.method, url).then((http) {
      http.done.ignore();
      exchange.onCancel(http.abort);
      request.headers(proof).forEach(http.headers.set);
      return http..followRedirects = false;
    });
    return exchange.wait(opening, timeout: _requestTimeout);
  }

  Future<Response> _receive(
    HttpClientRequest http,
    List<int> body,
    String node,
    Scope exchange,
    Duration silence,
  ) async {
    http
      ..contentLength = body.length
      ..add(body);
    final response = await exchange.wait(
      http.close().then((answer) => Response(node, answer, exchange, silence)),
      timeout: silence + Duration(seconds: body.length ~/ _slowestUpload),
    );
    // A topic without a value still has a version.
    if (response.statusCode < HttpStatus.multipleChoices ||
        response.statusCode == HttpStatus.notFound &&
            response.header('Tidings-Head') != null) {
      return response;
    }
    // Every node has all paths that this library uses. Only a stream can be gone.
    if (response.statusCode == HttpStatus.notFound &&
        !http.uri.path.endsWith('/v1/alive')) {
      throw notANode(node);
    }
    const type = 'application/problem+json';
    final problem = response.hasType(type)
        ? await response.readJson(type)
        : const <String, Object?>{};
    throw refusal(
      response.statusCode,
      problem,
      node,
      retryAfter: response.retryAfter,
    );
  }

  /// Moves on from a node that has failed, unless another request has already.
  void failOver(String node) {
    if (_nodes[_current] == node) _current = (_current + 1) % _nodes.length;
  }

  /// Returns a random delay, so that clients that fail together do not retry
  /// together. Its limit doubles each time that all nodes have failed.
  Duration backoff(int failures, [Duration? retryAfter]) {
    // Retry-After says nothing about the other nodes, so they are tried first.
    if (retryAfter != null && failures % _nodes.length == 0) {
      return retryAfter * (1 + _random.nextDouble());
    }
    final limit =
        _firstBackoff * (1 << min((failures - 1) ~/ _nodes.length, 16));
    return (limit < longestBackoff ? limit : longestBackoff) *
        _random.nextDouble();
  }

  /// Reports a failure, and waits until the next attempt is due or [scope]
  /// ends. Returns true if a change of network has ended the wait.
  Future<bool> pause(
    Scope scope,
    Duration delay,
    TidingsException failure,
  ) async {
    final waiting = Scope([scope, _network]);
    Zone.current.runBinaryGuarded(_onRetry, failure, delay);
    try {
      await waiting.sleep(delay);
      waiting.cancel(failure);
      return false;
    } on Exception catch (reason) {
      return reason is NetworkChanged;
    }
  }
}

/// Describes what has ended an attempt.
TidingsException explain(Exception error, String node) => switch (error) {
  TidingsException() => error,
  // A handshake also fails if the connection breaks.
  TlsException()
      when '$error'.contains(RegExp('CERTIFICATE|WRONG_VERSION_NUMBER')) =>
    TidingsException(
      TidingsErrorKind.address,
      'TLS with $node has failed: $error. Check the address, and that the device '
      "trusts the node's CA.",
    ),
  FormatException(:final message) => TidingsException(
    TidingsErrorKind.unavailable,
    'The answer of $node is malformed: $message. Check the proxies in front of the node.',
  ),
  _ => TidingsException(
    TidingsErrorKind.unavailable,
    'No answer from $node: $error.',
  ),
};
