import 'dart:async';
import 'dart:convert';
import 'dart:io';

import 'credentials.dart';
import 'events.dart';
import 'exception.dart';
import 'presence.dart';
import 'response.dart';
import 'rooms.dart';
import 'scope.dart';
import 'transport.dart';

/// The default limit of a state, and the limit of the start of a filter.
const maxStateBytes = 64 * 1024 * 1024;

/// How long a reconnect waits for a grant, before it goes on without the room.
const _maxGrantWait = Duration(seconds: 1);

/// How long a full buffer keeps its connection, if the listener takes nothing.
const _stallTimeout = Duration(seconds: 2);

/// A node may still count the stream that a subscription has just closed.
const _retriesAtLimit = 2;
const _grantsPerAlive = 100;

/// How current a subscription or a state is, for a banner such as "Connecting…".
enum TidingsConnectionState {
  /// There is no connection, and the client is trying to get one.
  connecting,

  /// Messages that the client has missed are arriving.
  catchingUp,

  /// New messages arrive as they are published.
  live,

  /// The subscription or the state has ended.
  closed,
}

/// A cursor, and the filters that it was made for.
typedef Place = ({String? cursor, Set<String> filters});

/// What a [Reader] works for: a subscription or a state.
abstract interface class Receiver {
  /// Whether the reader should stop. The node's log has the rest.
  bool get isFull;

  /// Whether a reader that has stopped should continue.
  bool get isEmpty;

  /// Takes a message or a gap, and the place after it.
  void deliver(TidingsEvent event, int size, Place place);

  /// Takes the place after all that was delivered.
  void advance(Place place);

  /// Takes `tidings.live` or `tidings.presence`.
  void notice(String name, Map<String, Object?> json);

  /// The reader has ended, after [error] or because all topics are closed.
  void finish(Object? error, StackTrace? stack);
}

/// Keeps one event stream open for a changing set of filters.
///
/// Nothing is ever rolled back. Each request is made from what the [Rooms] are
/// at that moment, and a room changes only when a node has confirmed its start
/// or refused it. So any request can be abandoned at any time.
final class Reader {
  /// Starts reading. [onLost] is told about each filter that the reader goes on
  /// without; if it returns false, the reader ends instead.
  Reader(
    this._transport,
    this._receiver, {
    required bool Function(String, TidingsException) onLost,
    this.parameters = const {},
    this.maxStartBytes = maxStateBytes,
    PresenceOptions? presence,
  }) : scope = Scope([_transport.scope]),
       _presence = presence {
    rooms = Rooms(
      _transport,
      scope,
      onChange: _roomsChanged,
      onLost: onLost,
      onFailure: _finish,
    );
    scope.onCancel((reason) {
      _report(TidingsConnectionState.closed);
      _states.close().ignore();
      _presenceChange?.accepted.completeError(reason);
      _presenceChange = null;
    });
    scheduleMicrotask(() => _run().catchError(_finish));
  }

  /// Ends with the reader.
  final Scope scope;

  /// The filters.
  late final Rooms rooms;

  /// Further parameters of each request.
  final Map<String, Object?> parameters;

  /// The limit of the start of the filters that are added together.
  final int maxStartBytes;

  final Transport _transport;
  final Receiver _receiver;
  final _states = StreamController<TidingsConnectionState>.broadcast();
  var _state = TidingsConnectionState.connecting;
  PresenceOptions? _presence;
  ({PresenceOptions? previous, Completer<void> accepted})? _presenceChange;
  _Exchange? _exchange;
  Completer<void>? _nextChange;

  /// The receiver was full, and has not taken everything since.
  var _isStalled = false;

  /// After catching up, a busy topic must be able to become live.
  var _hasCaughtUp = false;
  var _hasRenewedToken = false;
  var _failures = 0;
  var _refusalsAtLimit = 0;

  /// The present connection state.
  TidingsConnectionState get state => _state;

  /// Each change of [state].
  Stream<TidingsConnectionState> get states => _states.stream;

  /// Whether the reader follows the members of this filter's topic.
  bool followsMembers(String filter) => _presence?.covers(filter) ?? false;

  /// Completes when a node has accepted the options, or later ones.
  Future<void> setPresence(PresenceOptions? options) {
    _presenceChange ??= (previous: _presence, accepted: Completer());
    _presence = options;
    _exchange?.interrupt();
    wake();
    return _presenceChange!.accepted.future;
  }

  /// Makes the reader look again at whatever it waits for.
  void wake() {
    _nextChange?.complete();
    _nextChange = null;
  }

  void _roomsChanged() {
    if (_exchange case final exchange? when rooms.outdates(exchange.plan)) {
      exchange.interrupt();
    }
    _receiver.advance(rooms.place);
    wake();
  }

  void _finish(Object? error, [StackTrace? stack]) {
    if (scope.isCancelled) return;
    _receiver.finish(error, stack);
    scope.cancel(error is TidingsException ? error : subscriptionEnded);
  }

  void _report(TidingsConnectionState state) {
    if (state == _state || _state == TidingsConnectionState.closed) return;
    _states.add(_state = state);
  }

  /// Returns false after the [timeout].
  Future<bool> _changed(Scope scope, [Duration? timeout]) async {
    try {
      await scope.wait((_nextChange ??= Completer()).future, timeout: timeout);
      return true;
    } on TimeoutException {
      return false;
    }
  }

  Future<void> _awaitGrants(Scope scope, bool Function(Room) matters) async {
    rooms.fetchGrants();
    final age = Stopwatch()..start();
    while (rooms.all.any((room) => room.isFetching && matters(room)) &&
        await _changed(scope, _maxGrantWait - age.elapsed)) {}
  }

  Future<void> _run() async {
    while (true) {
      await _awaitGrants(scope, (room) => room.delaysReconnect);
      scope.check();
      _isStalled = _receiver.isFull || _isStalled && !_receiver.isEmpty;
      if (rooms.plan(canDeliver: !_isStalled) case final plan?) {
        await _read(plan);
        continue;
      }
      _acceptPresence();
      _report(
        _isStalled
            ? TidingsConnectionState.catchingUp
            : rooms.all.every((room) => room.isBeingAdded)
            ? TidingsConnectionState.live
            : TidingsConnectionState.connecting,
      );
      await _changed(scope);
    }
  }

  /// Makes one request, reads its stream, and waits until the next one is due.
  Future<void> _read(Plan plan) async {
    final exchange = _exchange = _Exchange(plan, Scope([scope]));
    final (node, network) = (_transport.node, _transport.network);
    Response? response;
    TidingsException? failure;
    bool wasInterrupted;
    try {
      response = await _open(exchange, node);
      if (response.statusCode == HttpStatus.noContent) {
        if (!rooms.closeKept(plan)) _finish(null);
        return;
      }
      await _relay(response, exchange);
    } on Exception catch (error) {
      failure = explain(error, node);
    } finally {
      _exchange = null;
      wasInterrupted = exchange.scope.isCancelled;
      exchange.interrupt();
    }
    if (exchange.liveFor.elapsed > longestBackoff) _failures = 0;
    if (wasInterrupted) return;

    if (network.isCancelled) {
      _failures = 0;
      _report(TidingsConnectionState.connecting);
    } else if (failure != null) {
      await _recover(failure, exchange, node);
    } else if (exchange.endsOnPurpose) {
      _failures = 0;
    } else {
      // The node spreads the clients that it disconnects together.
      final advised = response?.retryDelay;
      if (advised != null) _failures = 0;
      await _pause(
        TidingsException(
          TidingsErrorKind.unavailable,
          '$node has ended the stream.',
        ),
        node,
        advised,
      );
    }
  }

  Future<Response> _open(_Exchange exchange, String node) async {
    final plan = exchange.plan;
    final members = [
      if (!plan.isForStartOnly) ...plan.filters.where(followsMembers),
    ];
    final body = {
      ...plan.parameters,
      'format': 'json',
      'skipRefused': true,
      'notify': const ['live', 'ping'],
      ...parameters,
      if (members.isNotEmpty) 'presence': members,
      if (_presence case final presence?
          when presence.enter && members.isNotEmpty) ...{
        'enter': members,
        'member': ?presence.member,
        'memberData': ?presence.data,
      },
    };
    final request = Request.stream(body, exchange.scope, gzip: !_hasCaughtUp);
    _hasCaughtUp = false;
    final token = await exchange.scope.wait(_transport.credentials.token());
    return _transport.attempt(
      request,
      Proof(exchange.token = token, [...exchange.grants]),
      node,
      (response) async =>
          response.statusCode == HttpStatus.noContent && plan.added.isEmpty ||
              response.hasType('text/event-stream')
          ? response
          : throw notANode(node),
    );
  }

  Future<void> _recover(
    TidingsException failure,
    _Exchange exchange,
    String node,
  ) async {
    final plan = exchange.plan;
    if (rooms.refuse(failure.refusals, plan, exchange.token)) return;
    final added = [...plan.added.where((room) => room.isBeingAdded)];
    switch (failure.kind) {
      case TidingsErrorKind.authentication || TidingsErrorKind.forbidden
          when !_hasRenewedToken && _transport.credentials.canRenew:
        _hasRenewedToken = true;
        exchange.token?.discard();
      case _
          when failure.statusCode == HttpStatus.tooManyRequests &&
              added.isNotEmpty &&
              plan.kept.isNotEmpty &&
              ++_refusalsAtLimit > _retriesAtLimit:
        _refusalsAtLimit = 0;
        rooms.fail(added, failure.copyWith(kind: TidingsErrorKind.limit));
      case TidingsErrorKind.address
          when !_transport.isWrongAddress(failure, node):
      case TidingsErrorKind.unavailable || TidingsErrorKind.limit:
        _hasRenewedToken = false;
        await _pause(failure, node);
      case TidingsErrorKind.invalidRequest when _presenceChange != null:
        _presence = _presenceChange!.previous;
        _presenceChange!.accepted.completeError(failure);
        _presenceChange = null;
      case TidingsErrorKind.invalidRequest when plan.added.isNotEmpty:
        rooms.fail([...plan.added], failure);
      default:
        _hasRenewedToken = false;
        rooms.fail([...rooms.all], failure);
    }
  }

  Future<void> _pause(
    TidingsException failure,
    String node, [
    Duration? advised,
  ]) async {
    _report(TidingsConnectionState.connecting);
    _transport.failOver(node);
    final delay =
        advised ?? _transport.backoff(++_failures, failure.retryAfter);
    rooms.outage = failure;
    if (await _transport.pause(scope, delay, failure)) _failures = 0;
    rooms.outage = null;
  }

  void _acceptPresence() {
    _presenceChange?.accepted.complete();
    _presenceChange = null;
  }

  /// Returns when the stream has ended, or the receiver stays full.
  Future<void> _relay(Response response, _Exchange exchange) async {
    _hasRenewedToken = false;
    if (_state != TidingsConnectionState.live) {
      _report(TidingsConnectionState.catchingUp);
    }
    final plan = exchange.plan;
    final refusals = <TidingsException>[];
    var isAccepted = false;
    while (true) {
      final mustDeliver =
          plan.isReturning || exchange.held == null && !plan.isForStartOnly;
      if (mustDeliver && !await _awaitRoom(exchange)) {
        _isStalled = true;
        return exchange.interrupt();
      }
      final event = await response.readEvent();
      exchange.scope.check();
      if (event == null) return;
      final (id: _, :name, :data) = event;
      // A malformed event throws, so the cursor does not pass it.
      final json = data == null || data.isEmpty ? null : jsonDecode(data);
      if (name == 'tidings.refused') {
        refusals.add(refusalOfFilter(json, response.node));
        continue;
      }
      if (!isAccepted && (event.id != null || json != null)) {
        isAccepted = true;
        rooms.refuse(refusals, plan, exchange.token);
        exchange.scope.check();
        rooms.accept(plan);
        if (!plan.isForStartOnly) _acceptPresence();
      }
      // The cursor is only about the kept rooms.
      final id = plan.kept.isEmpty ? null : event.id;
      if (_isItem(name, json)) {
        _take(exchange, id, name, json, data!.length);
        continue;
      }
      if (json is Map<String, Object?>) _notice(exchange, name!, json);
      exchange.scope.check();
      if (id != null && exchange.held == null) {
        _receiver.advance(rooms.moveTo(id));
      }
    }
  }

  /// An `add` does not wait for the listener, which may be waiting for the `add`.
  Future<bool> _awaitRoom(_Exchange exchange) async {
    while (_receiver.isFull) {
      if (rooms.all.any((room) => room.isBeingAdded) ||
          !await _changed(exchange.scope, _stallTimeout)) {
        return false;
      }
    }
    return true;
  }

  /// Whether an event is a message or a gap. A newer node can have more notices.
  bool _isItem(String? name, Object? json) => switch ((name, json)) {
    (_, null) || ('tidings.closed', _) => false,
    // The lost messages went with their topics, whose deletions follow as events.
    ('tidings.gap', {'explained': true}) => false,
    ('tidings.gap', _) || (_, {'position': _}) => true,
    _ => !(name ?? '').startsWith('tidings.'),
  };

  void _take(
    _Exchange exchange,
    String? id,
    String? name,
    Object? json,
    int size,
  ) {
    TidingsEvent at(String? cursor) => name == 'tidings.gap'
        ? parseGap(json, cursor)
        : parseMessage(json, cursor);

    final held = exchange.held;
    if (held == null) {
      final event = at(
        (rooms.isSettingAside ? null : id) ?? rooms.place.cursor,
      );
      return _receiver.deliver(
        event,
        size,
        id == null ? rooms.place : rooms.moveTo(id),
      );
    }
    final event = at(rooms.place.cursor);
    if (event is TidingsMessage && exchange.plan.repeats(event.topic)) return;
    held.add((event: event, size: size));
    exchange.lastHeldAt = at;
    if (event is! TidingsMessage) return;
    if ((exchange.heldBytes += costOf(event)) > maxStartBytes) {
      rooms.fail([exchange.largestStart], tooLarge(maxStartBytes));
    }
  }

  void _notice(_Exchange exchange, String name, Map<String, Object?> json) {
    switch (name) {
      // A stream that breaks during a start sends all of the start again.
      case 'tidings.starting':
        exchange.held = [];
      case 'tidings.checkpoint':
        _passCheckpoint(exchange, json.required('addedCursor'));
      case 'tidings.started':
        _started(exchange, json.required('cursor'));
      case 'tidings.live':
        exchange.liveFor.start();
        _report(TidingsConnectionState.live);
        _receiver.notice(name, json);
      case 'tidings.stale':
        final place = rooms.place;
        final gap = parseGap({...json, 'reason': 'stale'}, place.cursor);
        _receiver.deliver(gap, 0, place);
      case 'tidings.presence':
        _receiver.notice(name, json);
      // The stream would continue without some filters, and its cursor would
      // pass their messages.
      case 'tidings.revoked':
        exchange.interrupt();
      case 'tidings.reconnect':
        _hasCaughtUp = exchange.endsOnPurpose = true;
      case 'tidings.closed' when !exchange.plan.filters.any(hasWildcard):
        exchange.endsOnPurpose = true;
      case 'tidings.ping' || 'tidings.auth-expires':
        final isPing = name == 'tidings.ping';
        if (!isPing) exchange.endsOnPurpose = true;
        if (json.optional<String>('stream') case final stream?) {
          unawaited(_proveAlive(exchange, stream, isPing: isPing));
        }
    }
  }

  /// Delivers a part of what returning rooms have missed. A later request
  /// continues after that part.
  void _passCheckpoint(_Exchange exchange, String cursor) {
    final held = exchange.held ?? [];
    exchange
      ..held = []
      ..heldBytes = 0
      ..plan.passCheckpoint(cursor);
    for (final (:event, :size) in held) {
      _receiver.deliver(event, size, rooms.place);
    }
  }

  /// No cursor leads into a start. So only its last event gets the new cursor.
  void _started(_Exchange exchange, String cursor) {
    final held = exchange.held ?? [];
    final last = held.isEmpty ? null : held.removeLast();
    exchange.held = null;
    _refusalsAtLimit = 0;
    for (final (:event, :size) in held) {
      _receiver.deliver(event, size, rooms.place);
    }
    rooms.start(exchange.plan, cursor, (place) {
      if (last == null) return;
      _receiver.deliver(exchange.lastHeldAt(place.cursor), last.size, place);
    });
    if (exchange.plan.isForStartOnly) exchange.interrupt();
  }

  /// Keeps the member present, and gives the stream a new token and new grants
  /// without a reconnect.
  Future<void> _proveAlive(
    _Exchange exchange,
    String stream, {
    required bool isPing,
  }) async {
    try {
      await _awaitGrants(exchange.scope, (room) => true);
      final token = await exchange.scope.wait(_transport.credentials.token());
      final unseen = [
        ...exchange.plan.grants.where(
          (each) => !exchange.grants.contains(each),
        ),
      ];
      if (!isPing && unseen.isEmpty && token == exchange.token) return;
      var sent = 0;
      do {
        final some = [...unseen.skip(sent).take(_grantsPerAlive)];
        await _transport.send(
          Request.alive(stream, Proof(token, some).grants, exchange.scope),
          (response) => response.readBytes(),
        );
        exchange.grants.addAll(some);
      } while ((sent += _grantsPerAlive) < unseen.length);
      exchange.grants.retainAll(exchange.plan.grants);
      if (token != exchange.token) exchange.endsOnPurpose = false;
      exchange.token = token;
    } on TidingsException catch (error) {
      // After any other failure, the node ends the stream or revokes a room,
      // and the next request reports the cause.
      if (error.statusCode == HttpStatus.notFound) exchange.interrupt();
    }
  }
}

/// One request of a reader, and what its stream has brought so far.
final class _Exchange {
  _Exchange(this.plan, this.scope) : grants = {...plan.grants};

  final Plan plan;
  final Scope scope;
  final liveFor = Stopwatch();

  /// What the node has seen of the user's credentials.
  final Set<Credential> grants;
  Credential? token;

  /// The node has announced an end that concerns only this client.
  var endsOnPurpose = false;

  /// The start of the added filters, while it arrives.
  List<({TidingsEvent event, int size})>? held;
  var heldBytes = 0;
  late TidingsEvent Function(String? cursor) lastHeldAt;

  /// Ends the request. The next one follows at once.
  void interrupt() => scope.cancel(subscriptionEnded);

  /// The added filter that has the most of [held].
  Room get largestStart {
    int share(Room room) => held!.fold(
      0,
      (sum, each) => switch (each.event) {
        TidingsMessage(:final topic) when matches(room.filter, topic) =>
          sum + each.size,
        _ => sum,
      },
    );
    final shares = {for (final room in plan.added) room: share(room)};
    return plan.added.reduce((a, b) => shares[a]! >= shares[b]! ? a : b);
  }
}
