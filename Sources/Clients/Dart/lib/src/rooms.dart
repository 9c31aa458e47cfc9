import 'dart:async';

import 'credentials.dart';
import 'exception.dart';
import 'reader.dart';
import 'scope.dart';
import 'transport.dart';

const _maxFilters = 1024;

/// Why everything in a subscription stops when the subscription ends.
const subscriptionEnded = TidingsException(
  TidingsErrorKind.closed,
  'The subscription has ended.',
);

/// A parameter of `/v1/events` that says where to start, such as `('last', 50)`.
typedef Start = (String, Object);

/// Starts with new messages.
const Start latestStart = ('since', 'latest');

enum _Phase {
  /// The room waits for its start.
  joining,

  /// The subscription's cursor covers the room.
  kept,

  /// The stream goes on without the room, which has its own cursor.
  aside,
}

enum _Asking { no, fetching, pausing }

/// One stay of a filter in a subscription.
final class Room {
  Room._(this.filter, this._phase, this._start, {required bool isInitial})
    : _isInitial = isInitial;

  /// The filter.
  final String filter;
  final bool _isInitial;
  final _started = Completer<String?>()..future.ignore();
  _Phase _phase;

  /// Where the room begins or continues, unless it is kept.
  Start _start;

  /// The number of the room's own start, and that of the last start before the
  /// cursor at which the room was set aside.
  var _joinedAt = 0;
  var _asideAt = 0;
  Credential? _grant;

  /// Whether [_grant] is an answer of the application that no node has refused.
  var _hasAnswer = false;
  var _asking = _Asking.no;
  var _hasRenewed = false;
  var _failures = 0;
  TidingsException? _failure;
  Timer? _deadline;

  /// Whether a call of `add` waits for the room.
  bool get isBeingAdded => !_isInitial && !_started.isCompleted;

  /// Whether the application is being asked for the room's grant.
  bool get isFetching => _asking == _Asking.fetching;

  /// Whether a reconnect should wait a moment for the room's grant.
  bool get delaysReconnect => !_isUsable && !isBeingAdded && _failures == 0;

  bool get _isUsable => _hasAnswer && !(_grant?.isExpired ?? false);

  void _keep() => _phase = _Phase.kept;

  void _setAside(String cursor, int at) {
    _phase = _Phase.aside;
    _asideAt = at;
    _start = ('addedCursor', cursor);
  }

  void _confirm(String? cursor) {
    _deadline?.cancel();
    if (!_started.isCompleted) _started.complete(cursor);
  }

  void _end(Object error) {
    _deadline?.cancel();
    if (!_started.isCompleted) _started.completeError(error);
  }
}

/// The rooms of one request. A room that the node refuses leaves the plan.
final class Plan {
  Plan._(this.kept, this.added, this._start, {required this.isForStartOnly});

  /// The rooms that continue at the cursor.
  final List<Room> kept;

  /// The rooms that share a start. They become [kept] when it is complete.
  final List<Room> added;

  /// The kept rooms cannot be read now, so the request only fetches a start.
  final bool isForStartOnly;
  final Map<String, Object> _start;

  Iterable<Room> get _rooms => kept.followedBy(added);

  /// All filters.
  Iterable<String> get filters => _rooms.map((room) => room.filter);

  /// The newest grants of the rooms.
  Iterable<Credential> get grants => _rooms.map((room) => room._grant).nonNulls;

  /// Whether the added rooms were set aside, so that no call waits for them.
  bool get isReturning => added.firstOrNull?._phase == _Phase.aside;

  /// The returning rooms have got everything up to [cursor].
  void passCheckpoint(String cursor) {
    for (final room in added) {
      room._setAside(cursor, room._asideAt);
    }
  }

  /// Whether a kept room has delivered this topic for all the time for which the
  /// added rooms were set aside. Their start would then repeat its messages.
  bool repeats(String topic) =>
      isReturning &&
      kept.any(
        (room) =>
            room._joinedAt <= added.first._asideAt &&
            matches(room.filter, topic),
      );

  /// What the request must say about its filters.
  Map<String, Object> get parameters => {
    'topics': [...filters],
    if (added.isNotEmpty) 'added': [...added.map((room) => room.filter)],
    ..._start,
  };
}

/// The filters of a subscription: where each one is in the log, and whether it
/// has its grant. A room without a grant is set aside, so the others go on.
final class Rooms {
  /// Creates an empty set, whose calls fail when [_scope] ends.
  Rooms(
    this._transport,
    this._scope, {
    required this.onChange,
    required this.onLost,
    required this.onFailure,
  }) {
    _scope.onCancel((reason) {
      for (final room in all) {
        room._end(reason);
      }
    });
  }

  /// Is called when the next [plan] may differ.
  final void Function() onChange;

  /// Reports a room that is lost, or returns false if that ends the subscription.
  final bool Function(String filter, TidingsException error) onLost;

  /// Ends the subscription.
  final void Function(TidingsException error) onFailure;

  /// Whether the application changes the filters. Such a subscription does not
  /// end with its last room.
  var isOpenEnded = false;

  final Transport _transport;
  final Scope _scope;
  final _rooms = <String, Room>{};

  /// The place of the kept rooms in the log. Without it, they begin at [_since].
  String? _cursor;
  Start? _since;

  /// Starts are numbered. These are the newest, and the last before [_cursor].
  var _starts = 0;
  var _cursorAt = 0;
  Place _place = (cursor: null, filters: const {});
  var _isSettingAside = false;
  var _isFetchScheduled = false;
  var _isPausing = false;
  TidingsException? _outage;

  /// All rooms, in the order in which they came.
  Iterable<Room> get all => _rooms.values;

  /// What the application may store. It stands still while a room is set aside,
  /// because a later cursor would skip that room's messages.
  Place get place => _place;

  /// Why the rooms wait: for a connection, or for a token or a grant.
  TidingsException? get lastFailure =>
      _outage ?? all.map((room) => room._failure).nonNulls.firstOrNull;

  /// Whether [place] stands still.
  bool get isSettingAside => _isSettingAside;

  /// Whether messages of this topic belong to a room that has started.
  bool delivers(String topic) => all.any(
    (room) =>
        room._phase != _Phase.joining &&
        (room.filter == topic || matches(room.filter, topic)),
  );

  /// Replaces all rooms. Completes when each has started or is lost, with the
  /// cursor at which they start.
  Future<String?> begin(
    Iterable<String> filters,
    Start start, {
    Iterable<String> added = const [],
  }) async {
    _rooms.clear();
    _cursor = start.$1 == 'cursor' ? start.$2 as String : null;
    _since = start.$1 == 'since' && start != latestStart ? start : null;
    final hasPlace = _cursor != null || _since != null;
    for (final filter in filters) {
      _rooms[filter] = Room._(
        filter,
        hasPlace && !added.contains(filter) ? _Phase.kept : _Phase.joining,
        hasPlace ? latestStart : start,
        isInitial: true,
      );
    }
    _scope.check();
    _changed();
    final cursors = await Future.wait([
      ...all.map((room) => room._started.future),
    ]);
    return cursors.nonNulls.lastOrNull;
  }

  /// Completes with the cursor after the room's start.
  Future<String?> add(String filter, Start start) {
    isOpenEnded = true;
    if (_rooms[filter] case final room?) return room._started.future;
    if (_rooms.length == _maxFilters) {
      throw const TidingsException(
        TidingsErrorKind.invalidRequest,
        'A subscription can have $_maxFilters filters. Remove one first, or '
        'use a wildcard.',
      );
    }
    final room = Room._(filter, _Phase.joining, start, isInitial: false);
    room._deadline = Timer(_transport.retryFor, _failOverdue);
    _rooms[filter] = room;
    _changed();
    return room._started.future;
  }

  /// Ends a room's stay.
  void remove(String filter) {
    isOpenEnded = true;
    final room = _rooms.remove(filter);
    if (room == null) return;
    if (room._isInitial) room._confirm(null);
    room._end(
      TidingsException(
        TidingsErrorKind.cancelled,
        "The filter '$filter' was removed before it had started.",
      ),
    );
    _changed();
  }

  void _updatePlace() {
    _isSettingAside = all.any((room) => room._phase == _Phase.aside);
    if (!_isSettingAside) {
      _place = (
        cursor: _cursor,
        filters: Set.unmodifiable(_in(_Phase.kept).map((room) => room.filter)),
      );
    }
  }

  void _changed() {
    if (_scope.isCancelled) return;
    _updatePlace();
    onChange();
    if (_isFetchScheduled ||
        !all.any((room) => !room._hasAnswer && room._asking == _Asking.no)) {
      return;
    }
    // Rooms that the application adds in one go share a call for their grants.
    _isFetchScheduled = true;
    scheduleMicrotask(() {
      _isFetchScheduled = false;
      fetchGrants();
    });
  }

  List<Room> _in(_Phase phase) => [
    ...all.where((room) => room._phase == phase),
  ];

  bool _has(Room room) => _rooms[room.filter] == room;

  // Requests

  /// Returns what the next request should ask for, or null if it must wait.
  Plan? plan({required bool canDeliver}) {
    if (canDeliver) _regroup();
    final kept = _in(_Phase.kept);
    final readsKept = canDeliver && kept.every((room) => room._isUsable);
    final waiting = all.where(
      (room) =>
          room._isUsable &&
          (room._phase == _Phase.joining ||
              room._phase == _Phase.aside && readsKept),
    );
    // The first request of kept rooms without a cursor is only for the cursor.
    final needsCursor = readsKept && kept.isNotEmpty && _cursor == null;
    final asked = [if (readsKept) ...kept];
    final start = needsCursor ? null : waiting.firstOrNull?._start;
    final added = [...waiting.where((room) => room._start == start)];
    if (asked.isEmpty && added.isEmpty) return null;
    return Plan._(asked, added, isForStartOnly: !readsKept, {
      if (asked.isNotEmpty && _cursor != null) 'cursor': _cursor!,
      if (_since case (final name, final value) when needsCursor) name: value,
      if (start != null && start != latestStart) start.$1: start.$2,
    });
  }

  /// Sets the rooms without a grant aside, if that lets another room go on. A
  /// room that can simply share the cursor again comes back.
  void _regroup() {
    if (!all.any((room) => room._isUsable)) return;
    if (_cursor case final cursor?) {
      for (final room in _in(_Phase.kept).where((room) => !room._isUsable)) {
        room
          .._setAside(cursor, _cursorAt)
          .._confirm(cursor);
      }
    }
    final returning = [..._in(_Phase.aside).where((room) => room._isUsable)];
    if (returning.isNotEmpty && _in(_Phase.kept).isEmpty) {
      _cursor = returning.first._start.$2 as String;
      _cursorAt = returning.first._asideAt;
    }
    for (final room in returning) {
      if (room._start.$2 == _cursor) room._keep();
    }
    _changed();
  }

  /// Whether a request should be replaced. One that fetches a start is not, only
  /// because further rooms are waiting.
  bool outdates(Plan plan) =>
      !plan._rooms.every((room) => _has(room) && room._hasAnswer) ||
      plan.added.isEmpty &&
          _cursor != null &&
          all.any((room) => room._phase != _Phase.kept && room._isUsable);

  /// The node has refused none of the rooms that are left in [plan].
  void accept(Plan plan) {
    for (final room in plan._rooms) {
      room
        .._hasRenewed = false
        .._failures = 0
        .._failure = null;
    }
    if (_cursor == null) return;
    for (final room in plan.kept) {
      room._confirm(_cursor);
    }
  }

  /// The kept rooms have got everything up to [cursor]. Returns the new [place].
  Place moveTo(String cursor) {
    final isFirst = _cursor == null;
    _cursor = cursor;
    if (!_isSettingAside) _place = (cursor: cursor, filters: _place.filters);
    if (isFirst) {
      for (final room in _in(_Phase.kept)) {
        room._confirm(cursor);
      }
      scheduleMicrotask(_changed);
    }
    return _place;
  }

  /// The start of the added rooms is complete. [deliverLast] gets the new
  /// [place] before anybody else.
  void start(Plan plan, String cursor, void Function(Place) deliverLast) {
    _starts++;
    for (final room in plan.added) {
      if (room._phase == _Phase.joining) room._joinedAt = _starts;
      plan.isForStartOnly ? room._setAside(cursor, _starts) : room._keep();
      room._confirm(cursor);
    }
    if (!plan.isForStartOnly) {
      _cursor = cursor;
      _cursorAt = _starts;
    }
    plan.kept.addAll(plan.added);
    plan.added.clear();
    _updatePlace();
    deliverLast(_place);
    _changed();
  }

  /// All topics of the kept rooms are closed. Returns whether the subscription
  /// goes on.
  bool closeKept(Plan plan) {
    for (final room in plan.kept) {
      _rooms.remove(room.filter);
      room._confirm(_cursor);
    }
    if (_rooms.isEmpty && !isOpenEnded) return false;
    _changed();
    return true;
  }

  // Grants and failures

  /// Asks the application for the grants that are missing or due.
  void fetchGrants() {
    final due = [
      for (final room in all)
        if (room._asking == _Asking.no &&
            (!room._hasAnswer || room._grant?.isFresh == false))
          room.._asking = _Asking.fetching,
    ];
    if (due.isEmpty) return;
    unawaited(_fetch({for (final room in due) room.filter: room}));
  }

  Future<void> _fetch(Map<String, Room> due) async {
    final List<GrantGroup> groups;
    try {
      groups = (await _transport.credentials.ask(
        due.keys,
        toPublish: false,
      )).groups;
    } on TidingsException catch (error) {
      return _retryOrLose({for (final room in due.values) room: error}, null);
    }
    await groups.map((group) async {
      final own = [for (final topic in group.topics) due[topic]!];
      try {
        final grants = await group.grants;
        for (final room in own) {
          room
            .._grant = grants[room.filter]
            .._hasAnswer = true
            .._asking = _Asking.no;
        }
        _changed();
      } on TidingsException catch (error) {
        _retryOrLose({for (final room in own) room: error}, null);
      }
    }).wait;
  }

  /// Takes the rooms that a node has refused out of [plan]. Returns whether
  /// there were any.
  bool refuse(List<TidingsException> refusals, Plan plan, Credential? token) {
    final byFilter = {for (final each in refusals) each.topics.first: each};
    final refused = {
      for (final room in plan._rooms) room: ?byFilter[room.filter],
    };
    if (refused.isEmpty) return false;
    // Without a cursor, a room cannot be set aside. So the request begins again.
    if (_cursor != null) plan.kept.removeWhere(refused.containsKey);
    plan.added.removeWhere(refused.containsKey);
    for (final room in refused.keys) {
      room._grant?.discard();
      room._hasAnswer = false;
      if (_cursor case final cursor? when room._phase == _Phase.kept) {
        room._setAside(cursor, _cursorAt);
      }
    }
    _retryOrLose(refused, token);
    return true;
  }

  void _retryOrLose(Map<Room, TidingsException> failures, Credential? token) {
    if (_scope.isCancelled) return;
    final lost = <Room, TidingsException>{};
    for (final MapEntry(key: room, value: error) in failures.entries) {
      room._asking = _Asking.no;
      if (error.isTemporary) {
        room
          .._asking = _Asking.pausing
          .._hasRenewed = false
          .._failure = error
          .._failures += 1;
      } else if (error.isAboutCredentials &&
          _transport.credentials.canRenew &&
          !room._hasRenewed) {
        // A new token or grant may allow more.
        room._hasRenewed = true;
        token?.discard();
      } else {
        lost[room] = error;
      }
    }
    _lose(lost);
    _failOverdue();
    unawaited(_pause());
  }

  /// Rooms whose grants failed share one pause, so that the application is asked
  /// for all of them together again.
  Future<void> _pause() async {
    final pausing = all.where((room) => room._asking == _Asking.pausing);
    if (_isPausing || pausing.isEmpty || _scope.isCancelled) return;
    final room = pausing.reduce((a, b) => a._failures <= b._failures ? a : b);
    final delay = _transport.backoff(room._failures, room._failure!.retryAfter);
    _isPausing = true;
    await _transport.pause(_scope, delay, room._failure!);
    _isPausing = false;
    if (_scope.isCancelled) return;
    for (final room in [...pausing]) {
      room._asking = _Asking.no;
    }
    fetchGrants();
  }

  /// The failure after which the reader pauses, or null while it does not.
  set outage(TidingsException? failure) {
    _outage = failure;
    _failOverdue();
  }

  /// An `add` whose time is over fails, unless its first attempt or its start is
  /// under way.
  void _failOverdue() {
    final overdue = {
      for (final room in all)
        if (room.isBeingAdded && !room._deadline!.isActive)
          room: ?((room._isUsable ? null : room._failure) ?? _outage),
    };
    if (overdue.isEmpty) return;
    _lose({
      for (final MapEntry(key: room, value: error) in overdue.entries)
        room: error.kind == TidingsErrorKind.limit
            ? error
            : _transport.gaveUp(error),
    });
  }

  /// Ends rooms for a reason that is not a refusal of their filters.
  void fail(List<Room> rooms, TidingsException error) {
    final isFatal = rooms.any(
      (room) =>
          !room.isBeingAdded && (!isOpenEnded || !room._started.isCompleted),
    );
    isFatal ? onFailure(error) : _lose({for (final room in rooms) room: error});
  }

  void _lose(Map<Room, TidingsException> lost) {
    for (final MapEntry(key: room, value: error) in lost.entries) {
      if (!_has(room) || _scope.isCancelled) continue;
      if (room.isBeingAdded) {
        room._end(error);
      } else if ((isOpenEnded || _rooms.length > 1) &&
          onLost(room.filter, error)) {
        room._confirm(null);
      } else {
        final filters = [...lost.keys.where(_has).map((room) => room.filter)];
        return onFailure(error.copyWith(topics: filters));
      }
      if (_has(room)) _rooms.remove(room.filter);
    }
    _changed();
  }
}
