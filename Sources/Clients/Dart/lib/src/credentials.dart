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

/// The topics of a failed call are spread over this many calls the next time.
/// So a topic that makes the function throw or hang is soon alone.
const _callsAfterFailure = 8;

/// How long a call for grants waits for more topics, such as those of the rows
/// of a list that appear together.
const _collectingTime = Duration(milliseconds: 10);

/// Whether a filter can match more than one topic.
bool hasWildcard(String filter) => filter.contains('+') || filter.contains('#');

/// A token or a grant. Its text is empty if the application has none.
final class Credential {
  /// Takes what the application's function has returned.
  Credential(String? source) : text = source?.trim() ?? '' {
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
      final usable = max(left ~/ 2, left - _renewBefore.inMilliseconds);
      if (left <= 0) return;
      _renewAt = now.add(Duration(milliseconds: usable));
      _expiresAt = now.add(Duration(milliseconds: left));
    }
  }

  /// What a request carries.
  final String text;
  DateTime? _renewAt;
  DateTime? _expiresAt;

  /// Whether a node would refuse this credential for its age.
  bool get isExpired => _expiresAt?.isBefore(DateTime.now()) ?? false;

  /// Whether a new request may still use this credential.
  bool get isFresh => _renewAt?.isAfter(DateTime.now()) ?? true;

  /// Makes the next request ask the application again.
  void discard() => _renewAt = DateTime(0);
}

/// What one request signs in with.
final class Proof {
  /// Combines a token with the grants of some topics.
  Proof(this.token, this._grants);

  /// The user's token.
  final Credential token;
  final List<Credential> _grants;

  /// The texts of the grants that exist.
  List<String> get grants => [
    for (final grant in _grants)
      if (grant.text.isNotEmpty) grant.text,
  ];

  /// Makes the next request ask the application again.
  void discard() {
    for (final each in [token, ..._grants]) {
      each.discard();
    }
  }
}

/// Topics whose grants arrive, or fail, together. A topic that needs no grant
/// is missing from the result.
typedef GrantGroup = ({
  List<String> topics,
  Future<Map<String, Credential>> grants,
});

/// Keeps the results of the application's functions. Requests that need the
/// same token or grant share one call.
final class Credentials {
  /// Creates an empty cache, whose calls end with the client's scope.
  Credentials(this._fetchToken, this._fetchGrants, this._scope);

  final TokenProvider? _fetchToken;
  final GrantsProvider? _fetchGrants;
  final Scope _scope;
  final _grants = <String, Credential>{};
  final _callOfTopic = <String, GrantGroup>{};

  /// The topics whose last call failed.
  final _suspects = <String>{};
  GrantGroup? _collecting;
  Credential? _token;
  Future<Credential>? _tokenCall;

  /// Whether there is a function to ask again after a refusal.
  bool get canRenew => _fetchToken != null || _fetchGrants != null;

  /// Returns the token, and the grants for the filters that it does not allow.
  Future<Proof> get(List<String> filters) async {
    final (:token, :groups) = await ask(filters, toPublish: false);
    final answers = await Future.wait([
      for (final group in groups)
        group.grants.then(
          (all) => [for (final each in group.topics) ?all[each]],
        ),
    ]);
    return Proof(token, [...answers.expand((grants) => grants)]);
  }

  /// Returns the token without waiting for the grants, so that a caller can go
  /// on with the filters of one group while another group hangs.
  Future<({Credential token, List<GrantGroup> groups})> ask(
    Iterable<String> filters, {
    required bool toPublish,
  }) async {
    final token = await this.token();
    final allowed = [
      if (_claims(token.text)['tidings']
          case final Map<String, Object?> permissions)
        for (final name in toPublish ? ['publish', 'manage'] : ['subscribe'])
          ...strings(permissions[name]),
    ];
    bool needsGrant(String topic) =>
        _fetchGrants != null &&
        !hasWildcard(topic) &&
        !allowed.any((filter) => matches(filter, topic));

    final (complete, missing) = (<String>[], <String>[]);
    final known = <String, Credential>{};
    for (final topic in filters) {
      if (!needsGrant(topic)) {
        complete.add(topic);
      } else if (_grants[topic] case final grant? when grant.isFresh) {
        complete.add(topic);
        known[topic] = grant;
      } else {
        missing.add(topic);
      }
    }
    _startCalls([...missing.where((each) => !_callOfTopic.containsKey(each))]);
    final byCall = <GrantGroup, List<String>>{};
    for (final topic in missing) {
      (byCall[_callOfTopic[topic]!] ??= []).add(topic);
    }
    return (
      token: token,
      groups: [
        if (complete.isNotEmpty)
          (topics: complete, grants: Future.value(known)),
        for (final MapEntry(key: call, value: topics) in byCall.entries)
          (topics: topics, grants: call.grants),
      ],
    );
  }

  /// Returns the user's token.
  Future<Credential> token() async => switch (_token) {
    final token? when token.isFresh => token,
    _ => await (_tokenCall ??= _renewToken()),
  };

  Future<Credential> _renewToken() async {
    try {
      return _token = Credential(
        await _call('token', () => _fetchToken?.call()),
      );
    } finally {
      _tokenCall = null;
    }
  }

  void _startCalls(List<String> topics) {
    final suspects = [...topics.where(_suspects.contains)]..shuffle();
    final calls = List.generate(
      min(
        suspects.length,
        max(_callsAfterFailure, (suspects.length / _topicsPerCall).ceil()),
      ),
      (_) => _newCall(),
    );
    for (final (index, topic) in suspects.indexed) {
      _callOfTopic[topic] = calls[index % calls.length]..topics.add(topic);
    }
    for (final topic in topics.where((each) => !_suspects.contains(each))) {
      if (_collecting?.topics.length == _topicsPerCall) _collecting = null;
      _callOfTopic[topic] = (_collecting ??= _newCall())..topics.add(topic);
    }
  }

  GrantGroup _newCall() {
    final topics = <String>[];
    return (topics: topics, grants: _fetch(topics)..ignore());
  }

  Future<Map<String, Credential>> _fetch(List<String> topics) async {
    try {
      await _scope.sleep(_collectingTime);
      if (identical(_collecting?.topics, topics)) _collecting = null;
      final answer = await _call('grants', () => _fetchGrants!([...topics]));
      final Map<String, Credential> grants;
      try {
        grants = {for (final each in topics) each: Credential(answer[each])};
      } on TidingsException catch (error) {
        if (topics.length == 1) rethrow;
        // The retry spreads the topics over several calls, until the one with
        // the malformed grant fails alone.
        throw error.copyWith(kind: TidingsErrorKind.unavailable);
      }
      if (_grants.length > _mostGrants) _grants.clear();
      _grants.addAll(grants);
      _suspects.removeAll(topics);
      return grants;
    } on TidingsException {
      if (_suspects.length > _mostGrants) _suspects.clear();
      _suspects.addAll(topics);
      rethrow;
    } finally {
      topics.forEach(_callOfTopic.remove);
    }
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

/// Whether a filter matches a topic. At the first level, a wildcard does not
/// match a topic that begins with `$`.
bool matches(String filter, String topic) {
  if (topic.startsWith(r'$') && !filter.startsWith(r'$')) return false;
  final (wanted, levels) = (filter.split('/'), topic.split('/'));
  for (final (index, level) in wanted.indexed) {
    if (level == '#') return true;
    if (index == levels.length) return false;
    if (level != '+' && level != levels[index]) return false;
  }
  return wanted.length == levels.length;
}
