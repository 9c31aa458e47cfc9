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
const _keyLifetime = Duration(minutes: 9, seconds: 30);
const _tooLate = TidingsException(
  TidingsErrorKind.unavailable,
  'The device has slept for so long that a retry could store the message '
  'twice. Look for the message in the history before you publish it again.',
  maybeStored: true,
);

/// The limit of the delay between two attempts.
const longestBackoff = Duration(seconds: 10);
const _firstBackoff = Duration(milliseconds: 250);

/// A node answers within 8 s, even if it has lost its brokers.
const _requestTimeout = Duration(seconds: 10);

/// A stream has a heartbeat every 25 s.
const _streamTimeout = Duration(seconds: 45);

/// In bytes per second. A large body extends the timeout.
const _slowestUpload = 16 * 1024;

/// A node may still count the stream that a subscription has just closed.
const _retriesAtLimit = 2;

/// The application has reported that its connections may be dead.
final class NetworkChanged implements Exception {
  @override
  String toString() => 'the network has changed';
}

/// A request that is safe to repeat.
final class Request {
  /// Publishes an event as it is now, even if the application changes its data.
  Request.publish(Map<String, Object?> event, String topic)
    : path = '/v1/publish',
      topics = [topic],
      stream = null,
      addsFilters = false,
      _body = null,
      _event = _encode(event),
      _accept = 'application/json';

  /// Reads a page of a history.
  Request.history(String query, String topic)
    : path = '/v1/history?$query',
      topics = [topic],
      stream = null,
      addsFilters = false,
      _body = null,
      _event = null,
      _accept = 'application/json';

  /// Opens an event stream.
  Request.stream(
    this._body,
    this.topics,
    this.stream, {
    required bool compressed,
    this.addsFilters = false,
  }) : path = '/v1/events',
       _event = null,
       _accept = 'text/event-stream${compressed ? '; catch-up=gzip' : ''}';

  /// The path and the query.
  final String path;

  /// The topics and filters whose grants the request needs.
  final List<String> topics;

  /// A stream is retried for as long as this scope lasts.
  final Scope? stream;

  /// Whether the subscription can return to fewer filters. If a limit refuses
  /// such a request again and again, it fails.
  final bool addsFilters;

  final Map<String, Object?>? _body;
  final List<int>? _event;
  final String _accept;

  /// The HTTP method.
  String get method => isPublish || stream != null ? 'POST' : 'GET';

  /// Whether the request stores a message.
  bool get isPublish => _event != null;

  /// The time without a byte after which the node counts as failed.
  Duration get silence => stream == null ? _requestTimeout : _streamTimeout;

  /// Returns the headers. They have no room for the many grants of a stream.
  Map<String, String> headers(Proof proof) => {
    HttpHeaders.acceptHeader: _accept,
    HttpHeaders.contentTypeHeader: 'application/json',
    if (proof.token.isNotEmpty)
      HttpHeaders.authorizationHeader: 'Bearer ${proof.token}',
    if (proof.grants.isNotEmpty && stream == null)
      'Tidings-Grant': proof.grants.join(','),
  };

  /// Returns the body.
  List<int> encode(Proof proof) => _body == null
      ? _event ?? const []
      : _encode({
          ..._body,
          if (proof.grants.isNotEmpty) 'grants': proof.grants,
        });

  static List<int> _encode(Map<String, Object?> body) {
    try {
      return JsonUtf8Encoder().convert(body);
    } on JsonUnsupportedObjectError catch (error) {
      throw TidingsException(
        TidingsErrorKind.invalidRequest,
        'Cannot encode a ${error.unsupportedObject.runtimeType} as JSON. '
        'Give its class a method toJson.',
      );
    }
  }
}

/// Sends a request until it succeeds, or until it is clear that it cannot.
/// Requests go to one node until it fails, and then to the next.
final class Transport {
  /// Creates a transport that works until [scope] ends.
  Transport(
    this._nodes,
    this.scope,
    this._credentials,
    this._retryFor,
    this._createHttpClient,
    this._onRetry,
  ) {
    scope.onCancel((_) => _closeConnections());
  }

  /// Ends when the client is closed.
  final Scope scope;

  final List<String> _nodes;
  final Credentials _credentials;
  final Duration _retryFor;
  final HttpClient Function() _createHttpClient;
  final void Function(TidingsException, Duration) _onRetry;
  final _random = Random();
  HttpClient? _http;
  var _network = Scope();
  var _current = 0;
  var _hasReachedNode = false;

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
    final scope = request.stream ?? this.scope;
    // Only the wall clock counts the time for which a device sleeps.
    final (began, awake) = (DateTime.now(), Stopwatch()..start());
    final wrongNodes = <String>{};
    var (failures, hasRenewed, maybeStored) = (0, false, false);
    var atLimit = 0;

    while (true) {
      final node = _nodes[_current];
      final exchange = Scope([scope, _network]);
      TidingsException failure;
      Proof? proof;
      var isSent = false;
      try {
        exchange.check();
        final signedIn = proof = await exchange.wait<Proof>(
          _credentials.get(request.topics, toPublish: request.isPublish),
        );
        if (maybeStored && DateTime.now().difference(began) > _keyLifetime) {
          throw _tooLate;
        }
        final body = request.encode(signedIn);
        final http = await _open(request, node, signedIn, exchange);
        isSent = request.isPublish;
        final result = await read(
          await _receive(http, body, node, exchange, request.silence),
        );
        _hasReachedNode = true;
        return result;
      } on Exception catch (error) {
        failure = explain(error, node);
        // Only an error response can say that a request had no effect.
        maybeStored |=
            isSent && (failure.maybeStored || failure.statusCode == null);
        failure = failure.copyWith(maybeStored: maybeStored);
        exchange.cancel(error);
        if (error is NetworkChanged) continue;
        if (error == _tooLate) rethrow;
      }
      final left = request.stream == null ? _retryFor - awake.elapsed : null;
      if (request.addsFilters &&
          failure.statusCode == HttpStatus.tooManyRequests &&
          ++atLimit > _retriesAtLimit) {
        throw failure.copyWith(kind: TidingsErrorKind.limit);
      }

      switch (failure.kind) {
        case TidingsErrorKind.authentication || TidingsErrorKind.forbidden:
          // A new token or grant may allow more.
          if (hasRenewed || proof?.discard() == false) throw failure;
          hasRenewed = true;
          continue;
        case TidingsErrorKind.address:
          // Once a node has answered, this is more likely a proxy without a
          // node, or the login page of a Wi-Fi.
          wrongNodes.add(node);
          if (wrongNodes.length == _nodes.length && !_hasReachedNode) {
            throw failure;
          }
        case TidingsErrorKind.limit
            when left == null || (failure.retryAfter ?? Duration.zero) <= left:
        case TidingsErrorKind.unavailable:
          break;
        default:
          throw failure;
      }

      hasRenewed = false;
      failures++;
      failOver(node);
      if (left != null && left <= Duration.zero && failures >= _nodes.length) {
        throw failure.copyWith(
          kind: TidingsErrorKind.unavailable,
          message:
              '${failure.message} Gave up after ${_retryFor.inSeconds} s. '
              'Check the address and the network, and try again.',
        );
      }
      var delay = backoff(failures, failure.retryAfter);
      if (left != null && left < delay) delay = left;
      if (await pause(scope, delay, failure)) failures = 0;
    }
  }

  Future<HttpClientRequest> _open(
    Request request,
    String node,
    Proof proof,
    Scope exchange,
  ) {
    final client = _http ??= _createHttpClient()
      ..autoUncompress = true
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
    if (response.statusCode < HttpStatus.multipleChoices) return response;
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
