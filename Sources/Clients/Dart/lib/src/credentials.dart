import 'dart:async';
import 'dart:convert';
import 'dart:math';

import 'exception.dart';
import 'scope.dart';

/// Fetches the user's token from your backend, or returns null for an anonymous
/// user. The client keeps the token, and calls the function again shortly
/// before the token expires, and once after a refusal.
///
/// If the function throws or takes more than 10 s, it is retried like a
/// request. If the user is signed out, throw a [TidingsException] of the kind
/// [TidingsErrorKind.authentication], which ends the request.
typedef TokenProvider = FutureOr<String?> Function();

/// Fetches the user's grants for up to 500 topics from your backend, and leaves
/// out the topics that the user may not open. It is called and retried like a
/// [TokenProvider].
typedef GrantsProvider =
    FutureOr<Map<String, String>> Function(List<String> topics);

const _callTimeout = Duration(seconds: 10);
const _renewBefore = Duration(minutes: 1);
const _topicsPerCall = 500;
const _mostGrants = 100000;

/// How long a call for grants waits for more topics, such as those of the rows
/// of a list that appear together.
const _collectingTime = Duration(milliseconds: 10);

/// Whether a filter can match more than one topic.
bool hasWildcard(String filter) => filter.contains('+') || filter.contains('#');

/// What one request signs in with. After a refusal, `discard` makes the next
/// request ask the application again, and returns whether there is one to ask.
typedef Proof = ({String token, List<String> grants, bool Function() discard});

/// Keeps the results of the application's functions. Requests that need the
/// same token or grant share one call.
final class Credentials {
  /// Creates an empty cache, whose calls end with the client's scope.
  Credentials(this._fetchToken, this._fetchGrants, this._scope);

  final TokenProvider? _fetchToken;
  final GrantsProvider? _fetchGrants;
  final Scope _scope;
  final _grants = <String, _Cached>{};
  _Cached? _token;
  ({List<String> topics, Future<Map<String, String>> grants})? _nextCall;

  /// Returns the token, and the grants for the filters that it does not allow.
  Future<Proof> get(List<String> filters, {required bool toPublish}) async {
    final token = _token =
        _token?.ifFresh ?? _Cached(_call('token', () => _fetchToken?.call()));
    final text = await token.text;
    final allowed = [
      if (_claims(text)['tidings'] case final Map<String, Object?> permissions)
        for (final name in toPublish ? ['publish', 'manage'] : ['subscribe'])
          ...strings(permissions[name]),
    ];
    if (_grants.length > _mostGrants) _grants.clear();
    final grants = [
      if (_fetchGrants case final fetch?)
        for (final topic in filters)
          if (!hasWildcard(topic) &&
              !allowed.any((filter) => _matches(filter, topic)))
            _grants[topic] =
                _grants[topic]?.ifFresh ?? _Cached(_askForGrant(topic, fetch)),
    ];
    final texts = await Future.wait(grants.map((grant) => grant.text));
    return (
      token: text,
      grants: [...texts.where((text) => text.isNotEmpty)],
      discard: () {
        for (final each in [token, ...grants]) {
          each.discard();
        }
        return _fetchToken != null || grants.isNotEmpty;
      },
    );
  }

  Future<String?> _askForGrant(String topic, GrantsProvider fetch) async {
    var call = _nextCall;
    if (call == null || call.topics.length == _topicsPerCall) {
      final topics = <String>[];
      final grants = _scope.sleep(_collectingTime).then((_) {
        if (identical(_nextCall?.topics, topics)) _nextCall = null;
        return _call('grants', () => fetch(topics));
      });
      call = _nextCall = (topics: topics, grants: grants);
    }
    call.topics.add(topic);
    return (await call.grants)[topic];
  }

  Future<T> _call<T>(String name, FutureOr<T> Function() function) async {
    try {
      return await _scope.wait(Future.sync(function), timeout: _callTimeout);
    } on TidingsException {
      rethrow;
    } catch (error) {
      // The source of a FormatException may be a response with a token.
      final reason = error is FormatException ? error.message : error;
      throw TidingsException(
        TidingsErrorKind.unavailable,
        'The $name function has failed: $reason.',
      );
    }
  }
}

/// A token or a grant. Its text is empty if the application has none.
final class _Cached {
  _Cached(Future<String?> source) {
    text = _load(source);
  }

  late final Future<String> text;
  DateTime? _renewAt;

  _Cached? get ifFresh =>
      _renewAt?.isBefore(DateTime.now()) ?? false ? null : this;

  void discard() => _renewAt = DateTime(0);

  Future<String> _load(Future<String?> source) async {
    try {
      final text = (await source)?.trim() ?? '';
      if (text.codeUnits.any((unit) => unit < 0x20 || unit > 0x7e)) {
        throw const TidingsException(
          TidingsErrorKind.authentication,
          'A token or a grant has a character that an HTTP header cannot have. '
          'Check the functions that return them.',
        );
      }
      // Without an expiry, or if this device's clock is so wrong that the token
      // seems expired, the node's refusal causes the renewal.
      if (_claims(text)['exp'] case final num expiry when expiry < 1e11) {
        final now = DateTime.now();
        final left = (expiry * 1000).round() - now.millisecondsSinceEpoch;
        if (left > 0) {
          _renewAt = now.add(
            Duration(
              milliseconds: max(left ~/ 2, left - _renewBefore.inMilliseconds),
            ),
          );
        }
      }
      return text;
    } catch (_) {
      discard();
      rethrow;
    }
  }
}

/// A token need not be a JWT, and then has no claims.
Map<String, Object?> _claims(String token) {
  try {
    if (token.split('.') case [_, final payload, _]) {
      final json = jsonDecode(
        utf8.decode(base64.decode(base64.normalize(payload))),
      );
      if (json is Map<String, Object?>) return json;
    }
    return const {};
  } on FormatException {
    return const {};
  }
}

/// At the first level, a wildcard does not match a topic that begins with `$`.
bool _matches(String filter, String topic) {
  if (topic.startsWith(r'$') && !filter.startsWith(r'$')) return false;
  final (wanted, levels) = (filter.split('/'), topic.split('/'));
  for (final (index, level) in wanted.indexed) {
    if (level == '#') return true;
    if (index == levels.length) return false;
    if (level != '+' && level != levels[index]) return false;
  }
  return wanted.length == levels.length;
}
