import 'dart:async';
import 'dart:convert';
import 'dart:io';

import 'credentials.dart';
import 'events.dart';
import 'exception.dart';
import 'inbox.dart';
import 'presence.dart';
import 'response.dart';
import 'scope.dart';
import 'transport.dart';

/// How long a full inbox keeps its connection, if the listener takes nothing.
const _stallTimeout = Duration(seconds: 2);

/// With more invalid grants than this, a node does not list the refused filters.
const _mostListedGrants = 15;
const _closed = TidingsException(
  TidingsErrorKind.closed,
  'The subscription has ended.',
);

/// With which message a subscription starts.
final class StartAt {
  const StartAt._(this._parameter, this._value) : _added = const [];

  /// Starts with the first message that was published at or after [time].
  StartAt.time(DateTime time)
    : this._(
        'since',
        DateTime.fromMillisecondsSinceEpoch(
          time.millisecondsSinceEpoch,
          isUtc: true,
        ).toIso8601String(),
      );

  /// Starts with the last [count] messages of each topic.
  const StartAt.last(int count) : this._('last', count);

  /// Continues after a [cursor] that you have stored.
  ///
  /// List in [added] the filters that the subscription did not have then.
  /// Otherwise such a filter could replay its whole history.
  const StartAt.cursor(String cursor, {List<String> added = const []})
    : _parameter = 'cursor',
      _value = cursor,
      _added = added;

  /// Starts with new messages.
  static const latest = StartAt._('since', 'latest');

  /// Starts with the oldest stored message.
  static const earliest = StartAt._('since', 'earliest');

  /// Starts with the retained message (current value) of each topic.
  static const retained = StartAt._('retained', true);

  final String _parameter;
  final Object _value;
  final List<String> _added;

  String? get _cursor => _parameter == 'cursor' ? _value as String : null;
}

/// What a subscription asks a node for.
typedef _Selection = ({Set<String> filters, PresenceOptions? presence});

/// Starts a subscription. Applications call `TidingsClient.subscribe`.
const startSubscription = TidingsSubscription._;

/// A stream of each stored message, once and in order. It reconnects by itself,
/// however long the device is offline.
///
/// The stream has one listener. If that is slow or paused, the subscription
/// holds about 1,000 events or 4 MiB, and the rest waits in the cluster. The
/// stream ends when all its topics are closed, and after a [TidingsException]
/// that no retry can mend. Cancelling the listener closes the subscription.
final class TidingsSubscription extends Stream<TidingsEvent> {
  TidingsSubscription._(
    this._transport,
    Iterable<String> filters,
    this._start,
    PresenceOptions? presence,
    this._newest,
    this._onRefused,
  ) : _wanted = (filters: {...filters}, presence: presence),
      _received = _start._cursor,
      _scope = Scope([_transport.scope]) {
    _covered = _wanted.filters.difference({..._start._added});
    _accepted = _wanted;
    _ready.future.ignore();
    _restart();
    _scope.onCancel((reason) {
      _answerAll(reason);
      _presence.close().ignore();
      if (!_hasFinished) _inbox.close(discard: true);
    });
  }

  final Transport _transport;
  final StartAt _start;
  final bool _newest;
  final void Function(String, TidingsException)? _onRefused;
  final Scope _scope;
  final _presence = StreamController<RoomPresence>.broadcast();
  final _rooms = <String, RoomPresence>{};
  final _changes = <Completer<String?>>[];
  late final _inbox = Inbox(_start._cursor, onCancel: close);
  final _ready = Completer<String?>();

  /// Ends when the selection changes, and with it the loop that reads.
  Scope? _reading;
  _Selection _wanted;

  /// What a refused change returns to: the last selection that a node has
  /// accepted, or else the first one.
  late _Selection _accepted;

  /// The cursor after all that is in the inbox, and the filters that it covers.
  String? _received;
  late Set<String> _covered;
  var _hasFinished = false;

  /// Completes when the subscription has started, with the cursor for the
  /// `upTo` of a history. That is null if all topics were closed already.
  Future<String?> get ready => _ready.future;

  /// The place after the last event that the listener has got. Store it, and
  /// continue there with [StartAt.cursor]. It is null until the subscription
  /// has started and has delivered its retained messages.
  String? get cursor => _inbox.cursor;

  /// The filters that [cursor] is made for. They differ from [filters] while a
  /// change is on its way.
  Set<String> get cursorFilters => Set.unmodifiable(_covered);

  /// The filters, including the changes that no node has accepted yet.
  Set<String> get filters => Set.unmodifiable(_wanted.filters);

  /// The state of a topic after each change, if the subscription has
  /// [PresenceOptions]. An error says that the user could not enter or watch a
  /// topic, and does not end the stream. It can have many listeners.
  Stream<RoomPresence> get presence => _presence.stream;

  /// Returns the last known state of a topic, or null before the first one.
  RoomPresence? presenceOf(String topic) => _rooms[topic];

  /// Replaces the filters. Those that stay miss no stored message, and new ones
  /// start at about the place that the subscription has reached.
  ///
  /// Completes with that place, as the cursor for the `upTo` of a history, when
  /// a node has accepted the change. If the node refuses it, the future fails,
  /// and the previous filters stay in effect. Each change reconnects, which can
  /// lose unstored messages. If changes overlap, only the last one counts, and
  /// all of them get its result.
  Future<String?> setFilters(Iterable<String> filters) =>
      _change((filters: {...filters}, presence: _wanted.presence));

  /// Replaces the [PresenceOptions], for example to change the user's status.
  /// It reconnects like [setFilters].
  Future<void> setPresence(PresenceOptions? options) =>
      _change((filters: _wanted.filters, presence: options));

  /// Ends the stream and its connection, and drops the events that wait.
  void close() {
    _scope.cancel(_closed);
    _inbox.close(discard: true);
  }

  @override
  StreamSubscription<TidingsEvent> listen(
    void Function(TidingsEvent event)? onData, {
    Function? onError,
    void Function()? onDone,
    bool? cancelOnError,
  }) => _inbox.stream.listen(
    onData,
    onError: onError,
    onDone: onDone,
    cancelOnError: cancelOnError,
  );

  Future<String?> _change(_Selection selection) async {
    _scope.check();
    _wanted = selection;
    _received = _inbox.rewind();
    final change = Completer<String?>();
    _changes.add(change);
    _restart();
    return change.future;
  }

  void _restart() {
    _reading?.cancel(_closed);
    final scope = _reading = Scope([_scope]);
    _read(scope)
        .then(
          (_) => _finish(scope),
          onError: (Object error, StackTrace stack) =>
              _finish(scope, error, stack),
        )
        .ignore();
  }

  void _finish(Scope scope, [Object? error, StackTrace? stack]) {
    if (scope.isCancelled) return;
    _hasFinished = true;
    _answerAll(error);
    _inbox.close(error: error, stack: stack);
    _scope.cancel(_closed);
  }

  void _answerAll([Object? error]) {
    if (!_ready.isCompleted) _changes.insert(0, _ready);
    _answerChanges(error);
  }

  void _answerChanges([Object? error]) {
    for (final change in _changes) {
      error == null ? change.complete(_received) : change.completeError(error);
    }
    _changes.clear();
  }

  /// Reads one stream after another, until all topics are closed.
  Future<void> _read(Scope scope) async {
    var (failures, hasCaughtUp) = (0, false);
    while (true) {
      // After catching up, a busy topic must be able to become live.
      final response = await _connect(scope, compressed: !hasCaughtUp);
      if (response == null) return;
      final (from, age) = (_received, Stopwatch()..start());
      _Ending ending;
      var failure = TidingsException(
        TidingsErrorKind.unavailable,
        '${response.node} has ended the stream.',
      );
      try {
        ending = await _relay(response, scope);
      } on NetworkChanged {
        ending = _Ending.expected;
      } on Exception catch (error) {
        (ending, failure) = (_Ending.broken, explain(error, response.node));
      } finally {
        response.close();
      }
      scope.check();

      hasCaughtUp = ending == _Ending.reconnect;
      if (_received != from || age.elapsed > longestBackoff) failures = 0;
      while (ending == _Ending.stalled && !_inbox.isEmpty) {
        await _inbox.progress(scope);
      }
      if (ending case _Ending.byNode || _Ending.broken) {
        _transport.failOver(response.node);
        final advised = ending == _Ending.byNode ? response.retryDelay : null;
        await _transport.pause(
          scope,
          advised ?? _transport.backoff(++failures),
          failure,
        );
      }
    }
  }

  /// Returns a stream that has started, or null if all topics are closed.
  Future<Response?> _connect(Scope scope, {required bool compressed}) async {
    while (true) {
      scope.check();
      final (:filters, :presence) = _wanted;
      final added = _received == null
          ? const <String>{}
          : filters.difference(_covered);
      final rooms = [
        if (presence != null)
          ...filters.where(
            (topic) => presence.topics?.contains(topic) ?? !hasWildcard(topic),
          ),
      ];
      final body = {
        'topics': [...filters],
        'format': 'json',
        if (_received case final cursor?)
          'cursor': cursor
        else
          _start._parameter: _start._value,
        if (added.isNotEmpty) 'added': [...added],
        if (_newest) 'newest': true,
        if (rooms.isNotEmpty) 'presence': rooms,
        if (presence != null && presence.enter && rooms.isNotEmpty) ...{
          'enter': rooms,
          'member': ?presence.member,
          'memberData': ?presence.data,
        },
      };
      try {
        return await _transport.send(
          Request.stream(
            body,
            [...filters],
            scope,
            compressed: compressed,
            addsFilters:
                _changes.isNotEmpty && !_accepted.filters.containsAll(filters),
          ),
          (response) async {
            if (response.statusCode == HttpStatus.noContent) {
              response.close();
              return null;
            }
            if (!response.hasType('text/event-stream')) {
              throw notANode(response.node);
            }
            if (_received == null || added.isNotEmpty) {
              await _awaitStart(response, scope);
            }
            scope.check();
            _accepted = _wanted;
            _covered = filters;
            _rooms.removeWhere((topic, _) => !rooms.contains(topic));
            _answerAll();
            return response;
          },
        );
      } on TidingsException catch (error) {
        scope.check();
        if (await _dropRefused(error, scope)) continue;
        scope.check();
        if (_changes.isEmpty) rethrow;
        _wanted = _accepted;
        _answerChanges(error);
      }
    }
  }

  /// Removes the refused filters, but not the last one. Returns whether there
  /// were any.
  Future<bool> _dropRefused(TidingsException error, Scope scope) async {
    final onRefused = _onRefused;
    if (onRefused == null || error.kind != TidingsErrorKind.forbidden) {
      return false;
    }
    final listed = error.topics.isEmpty
        ? await _findRefused(scope)
        : error.topics;
    scope.check();
    final refused = [
      ...listed
          .where(_wanted.filters.contains)
          .take(_wanted.filters.length - 1),
    ];
    _wanted = (
      filters: _wanted.filters.difference({...refused}),
      presence: _wanted.presence,
    );
    for (final filter in refused) {
      // The node's text is only about the first filter.
      final own = error.topics.length == 1
          ? error
          : error.copyWith(message: "The user may not subscribe to '$filter'.");
      Zone.current.runBinaryGuarded(onRefused, filter, own);
    }
    return refused.isNotEmpty;
  }

  /// Asks for so few filters at a time that the node lists the refused ones.
  Future<List<String>> _findRefused(Scope scope) async {
    final (filters, refused) = ([..._wanted.filters], <String>[]);
    if (filters.length <= _mostListedGrants) return refused;
    for (var first = 0; first < filters.length; first += _mostListedGrants) {
      final some = [...filters.skip(first).take(_mostListedGrants)];
      try {
        await _transport.send(
          Request.stream({'topics': some}, some, scope, compressed: false),
          (response) async => response.close(),
        );
      } on TidingsException catch (error) {
        // Without a list, the cause is not a grant, and the caller reports it.
        if (error.topics.isEmpty) break;
        refused.addAll(error.topics);
      }
    }
    return refused;
  }

  /// Holds back the retained messages until the first cursor, because a stream
  /// that breaks before that cursor sends all of them again.
  Future<void> _awaitStart(Response response, Scope scope) async {
    final deliveries = <Delivery>[];
    while (true) {
      final event = await response.readEvent();
      scope.check();
      if (event == null) {
        throw const HttpException(
          'The stream has ended before its first cursor',
        );
      }
      if (_interpret(event) case final delivery?) deliveries.add(delivery);
      if (event.id case final id?) {
        deliveries.forEach(_inbox.add);
        _inbox.keep();
        return _inbox.advance(_received = id);
      }
    }
  }

  Future<_Ending> _relay(Response response, Scope scope) async {
    var ending = _Ending.byNode;
    while (true) {
      try {
        while (_inbox.isFull) {
          await _inbox.progress(scope, timeout: _stallTimeout);
        }
      } on TimeoutException {
        return _Ending.stalled;
      }
      final event = await response.readEvent();
      scope.check();
      if (event == null) return ending;
      switch (event.name) {
        // The stream would continue without some filters, and its cursor would
        // pass their messages.
        case 'tidings.revoked':
          return _Ending.expected;
        case 'tidings.reconnect':
          ending = _Ending.reconnect;
        case 'tidings.auth-expires':
        case 'tidings.closed' when !_covered.any(hasWildcard):
          ending = _Ending.expected;
      }
      // A malformed event throws, so the cursor does not pass it.
      if (_interpret(event) case final delivery?) _inbox.add(delivery);
      if (event.id case final id?) _inbox.advance(_received = id);
    }
  }

  /// Returns null for an event that the listener does not get.
  Delivery? _interpret(ServerEvent event) {
    final (:id, :name, :data) = event;
    if (data == null || data.isEmpty || name == 'tidings.closed') return null;
    final (json, cursor) = (jsonDecode(data), id ?? _received);
    switch ((name, json)) {
      case ('tidings.gap', final Map<String, Object?> gap):
        return (
          event: parseGap(gap, cursor),
          size: data.length,
          cursor: cursor,
        );
      case (
        'tidings.presence',
        {
          'topic': final String topic,
          'code': final String code,
          'detail': final String detail,
        },
      ):
        final kind = switch (code) {
          'forbidden' => TidingsErrorKind.forbidden,
          'presence-full' => TidingsErrorKind.limit,
          _ => TidingsErrorKind.unavailable,
        };
        _presence.addError(TidingsException(kind, detail, topics: [topic]));
        return null;
      case (
        'tidings.presence',
        final Map<String, Object?> notice && {'topic': final String topic},
      ):
        _presence.add(
          _rooms[topic] = applyPresence(topic, _rooms[topic], notice),
        );
        return null;
      case (_, {'position': _}):
      case (final name, _) when !(name ?? '').startsWith('tidings.'):
        return (
          event: parseMessage(json, cursor),
          size: data.length,
          cursor: cursor,
        );
      default:
        return null; // A notice that needs no action, or one of a newer node.
    }
  }
}

/// Why a stream is over.
enum _Ending {
  /// The node has ended it, perhaps for many clients at once.
  byNode,

  /// It has ended for a reason that concerns only this client.
  expected,

  /// The node has asked for another request at once.
  reconnect,

  /// The listener takes no events.
  stalled,

  /// The connection has failed, or an event is malformed.
  broken,
}
