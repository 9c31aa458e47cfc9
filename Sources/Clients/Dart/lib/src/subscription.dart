import 'dart:async';
import 'dart:developer';

import 'credentials.dart';
import 'events.dart';
import 'exception.dart';
import 'inbox.dart';
import 'presence.dart';
import 'reader.dart';
import 'rooms.dart';
import 'transport.dart';

/// With which message a subscription or an added filter starts.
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
  /// List in [added] the filters that the subscription did not have then. They
  /// start with new messages. Otherwise they could replay their whole history.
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

  Start get _start => (_parameter, _value);
}

/// Starts a subscription. Applications call `TidingsClient.subscribe`.
const startSubscription = TidingsSubscription._;

/// A stream of each stored message, once and in order. It reconnects by itself,
/// however long the device is offline.
///
/// The stream has one listener. If that is slow or paused, the subscription
/// holds about 1,000 events or 4 MiB, and the rest waits in the cluster.
/// Cancelling the listener closes the subscription.
///
/// The stream ends when all its topics are closed, and after a
/// [TidingsException] that no retry can mend. But a subscription that began
/// empty, or on which you have called [add] or [remove], only ends with [close]:
/// it reports a filter that it loses, and goes on.
final class TidingsSubscription extends Stream<TidingsEvent> {
  TidingsSubscription._(
    Transport transport,
    Iterable<String> filters,
    StartAt start,
    PresenceOptions? presence,
    bool newest,
    bool deletions,
    this._onRefused,
  ) {
    _receiver = _Receiver(
      Inbox(onProgress: () => _reader.wake(), onCancel: close),
    );
    _reader = Reader(
      transport,
      _receiver,
      onLost: _reportLoss,
      parameters: {
        if (newest) 'newest': true,
        if (deletions) 'notify': ['live', 'ping', 'stale'],
      },
      presence: presence,
    );
    ready = _reader.rooms.begin(filters, start._start, added: start._added)
      ..ignore();
    _reader.rooms.isOpenEnded = _reader.rooms.all.isEmpty;
    _reader.scope.onCancel((_) {
      _receiver.presence.close().ignore();
      if (!_receiver.hasFinished) _receiver.inbox.close(discard: true);
    });
  }

  final void Function(String, TidingsException)? _onRefused;
  late final _Receiver _receiver;
  late final Reader _reader;

  /// Completes when the subscription has started, with the cursor for the
  /// `upTo` of a history. That is null if the subscription has no filters.
  late final Future<String?> ready;

  /// The place after the last event that the listener has got. Store it with
  /// [cursorFilters], and continue there with [StartAt.cursor]. It is null until
  /// the subscription has delivered its start.
  String? get cursor => _receiver.inbox.place.cursor;

  /// The filters that [cursor] is made for. They differ from [filters] until the
  /// listener has got the start of an added filter.
  Set<String> get cursorFilters => _receiver.inbox.place.filters;

  /// The filters, including those whose [add] has not completed yet.
  Set<String> get filters =>
      Set.unmodifiable(_reader.rooms.all.map((room) => room.filter));

  /// Whether the subscription is connected and up to date.
  TidingsConnectionState get connectionState => _reader.state;

  /// Each change of [connectionState]. It can have many listeners.
  Stream<TidingsConnectionState> get connectionStates => _reader.states;

  /// The state of a topic after each change, if the subscription has
  /// [PresenceOptions]. An error says that the user could not enter or watch a
  /// topic, and does not end the stream. It can have many listeners.
  Stream<RoomPresence> get presence => _receiver.presence.stream;

  /// Returns the last known state of a topic, or null before the first one.
  RoomPresence? presenceOf(String topic) => _receiver.members[topic];

  /// Adds a filter, for example when the user joins a room. The other filters
  /// miss no stored message, whatever happens to this one.
  ///
  /// [from] is [StartAt.latest], [StartAt.last] or [StartAt.retained]. The
  /// future completes when that start has arrived, with the cursor for the
  /// `upTo` of a history. It fails if the filter is refused, or cannot start
  /// within the client's `retryFor`. Adding a filter again replays nothing.
  Future<String?> add(String filter, {StartAt from = StartAt.latest}) async {
    if (_reader.scope.isCancelled) {
      throw const TidingsException(
        TidingsErrorKind.invalidRequest,
        'The subscription has ended. Start a new one with subscribe.',
      );
    }
    if (from._start case ('cursor' || 'since', != 'latest')) {
      throw const TidingsException(
        TidingsErrorKind.invalidRequest,
        'An added filter starts at StartAt.latest, last or retained. For '
        'another start, use a subscription of its own.',
      );
    }
    return _reader.rooms.add(filter, from._start);
  }

  /// Removes a filter at once, also while offline. The listener gets no more of
  /// its messages, and an [add] that still waits for it fails with
  /// [TidingsErrorKind.cancelled].
  void remove(String filter) {
    final rooms = _reader.rooms..remove(filter);
    _receiver.members.remove(filter);
    _receiver.inbox.removeWhere(
      (event) => switch (event) {
        TidingsMessage(:final topic) =>
          matches(filter, topic) && !rooms.delivers(topic),
        TidingsGap(:final topics) =>
          topics.contains(filter) && !topics.any(rooms.delivers),
      },
    );
    _receiver.advance(rooms.place);
  }

  /// Replaces the [PresenceOptions], for example to change the user's status.
  /// If the node refuses them, the future fails, and the previous ones stay.
  Future<void> setPresence(PresenceOptions? options) async {
    _reader.scope.check();
    await _reader.setPresence(options);
    _receiver.members.removeWhere((topic, _) => !_reader.followsMembers(topic));
  }

  /// Ends the stream and its connection, and drops the events that wait.
  void close() {
    _reader.scope.cancel(subscriptionEnded);
    _receiver.inbox.close(discard: true);
  }

  @override
  StreamSubscription<TidingsEvent> listen(
    void Function(TidingsEvent event)? onData, {
    Function? onError,
    void Function()? onDone,
    bool? cancelOnError,
  }) => _receiver.inbox.stream.listen(
    onData,
    onError: onError,
    onDone: onDone,
    cancelOnError: cancelOnError,
  );

  bool _reportLoss(String filter, TidingsException error) {
    _receiver.members.remove(filter);
    if (_onRefused case final onRefused?) {
      // The function may add or remove filters, so it runs after the change.
      scheduleMicrotask(() => onRefused(filter, error));
      return true;
    }
    if (!_reader.rooms.isOpenEnded) return false;
    log("Lost the filter '$filter'", name: 'tidings', level: 900, error: error);
    return true;
  }
}

final class _Receiver implements Receiver {
  _Receiver(this.inbox);

  final Inbox inbox;
  final presence = StreamController<RoomPresence>.broadcast();
  final members = <String, RoomPresence>{};
  var hasFinished = false;

  @override
  bool get isFull => inbox.isFull;

  @override
  bool get isEmpty => inbox.isEmpty;

  @override
  void deliver(TidingsEvent event, int size, Place place) {
    // The deletion of a filter without wildcards always comes as an event.
    final isStale = event is TidingsGap && event.reason == 'stale';
    if (isStale && !event.topics.any(hasWildcard)) return;
    inbox.add((event: event, size: size, place: place));
  }

  @override
  void advance(Place place) => inbox.advance(place);

  @override
  void notice(String name, Map<String, Object?> json) {
    if (name != 'tidings.presence') return;
    final topic = json.required<String>('topic');
    if (json case {'code': final String code, 'detail': final String detail}) {
      final kind = switch (code) {
        'forbidden' => TidingsErrorKind.forbidden,
        'presence-full' => TidingsErrorKind.limit,
        _ => TidingsErrorKind.unavailable,
      };
      presence.addError(TidingsException(kind, detail, topics: [topic]));
    } else if (applyPresence(topic, members[topic], json) case final state?) {
      presence.add(members[topic] = state);
    }
  }

  @override
  void finish(Object? error, StackTrace? stack) {
    hasFinished = true;
    inbox.close(error: error, stack: stack);
  }
}
