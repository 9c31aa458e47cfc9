import 'dart:async';
import 'dart:collection';
import 'dart:convert';

import 'events.dart';
import 'exception.dart';
import 'reader.dart';
import 'rooms.dart';
import 'transport.dart';

/// A row of 1,000 notices should not cause 1,000 loads.
const _reloadInterval = Duration(milliseconds: 250);

const _outageCheckInterval = Duration(milliseconds: 250);

/// What has changed in a [TidingsState] since the listener's previous update.
final class StateUpdate {
  /// Creates an update, for example in your tests.
  const StateUpdate({
    this.changed = const {},
    this.removed = const {},
    required this.isComplete,
  });

  /// The new values, by topic.
  final Map<String, TidingsMessage> changed;

  /// The topics that no longer have a value.
  final Set<String> removed;

  /// What [TidingsState.isComplete] is after this update.
  final bool isComplete;
}

/// Starts a state. Applications call `TidingsClient.state`.
const startState = TidingsState._;

/// Runs a state until it is complete, or until it has no connection after the
/// client's `retryFor`. A load that is making progress may take longer.
Future<Map<String, TidingsMessage>> readValues(
  Transport transport,
  String filter,
  int maxBytes,
) async {
  final state = TidingsState._(transport, filter, maxBytes);
  final (rooms, age) = (state._copy.reader.rooms, Stopwatch()..start());
  final check = Timer.periodic(_outageCheckInterval, (_) {
    if (rooms.lastFailure case final failure?
        when age.elapsed >= transport.retryFor) {
      rooms.onFailure(transport.gaveUp(failure));
    }
  });
  try {
    await state._copy.completed.future;
    return state.values;
  } finally {
    check.cancel();
    state.close();
  }
}

/// The current values (retained messages) of all topics that match a filter,
/// kept equal to those of the cluster until you call [close].
///
/// Read [values] at any time. To hear of changes, listen to the state. It can
/// have many listeners, and the first update of each has all values. For a
/// listener that is slow or paused, the changes of a topic are merged.
final class TidingsState extends Stream<StateUpdate> {
  TidingsState._(Transport transport, String filter, int maxBytes)
    : _copy = _Copy(transport, filter, maxBytes);

  final _Copy _copy;

  /// Completes when the first load has finished. It fails if the filter is
  /// refused, or the values are too large.
  Future<void> get ready => _copy.ready.future;

  /// A snapshot of the values, by topic. It is empty until [ready]. The first
  /// use after a change copies all values, so use `state[topic]` to read one.
  Map<String, TidingsMessage> get values =>
      _copy.snapshot ??= Map.unmodifiable(_copy.shown.values);

  /// Returns the value of one topic, or null if the topic has none.
  TidingsMessage? operator [](String topic) => _copy.shown.values[topic];

  /// Whether [values] has all values. It is false before [ready], and while the
  /// state loads again, for example after a long time offline. To see whether
  /// the values are up to date, look at [connectionState].
  bool get isComplete => _copy.phase == _Phase.complete;

  /// Whether the state is connected and up to date.
  TidingsConnectionState get connectionState => _copy.reader.state;

  /// Each change of [connectionState]. It can have many listeners.
  Stream<TidingsConnectionState> get connectionStates => _copy.reader.states;

  /// Ends the updates and the connection. The [values] stay as they are.
  void close() => _copy.reader.scope.cancel(subscriptionEnded);

  @override
  bool get isBroadcast => true;

  @override
  StreamSubscription<StateUpdate> listen(
    void Function(StateUpdate update)? onData, {
    Function? onError,
    void Function()? onDone,
    bool? cancelOnError,
  }) => _Listener(_copy).stream.listen(
    onData,
    onError: onError,
    onDone: onDone,
    cancelOnError: cancelOnError,
  );
}

enum _Phase { loading, complete, outdated, ended }

/// Values, and what they cost.
final class _Values {
  final values = <String, TidingsMessage>{};
  var bytes = 0;

  void set(String topic, TidingsMessage? value) {
    if (values[topic] case final old?) bytes -= costOf(old);
    if (value == null) {
      values.remove(topic);
    } else {
      bytes += costOf(values[topic] = value);
    }
  }
}

/// Applies a stream's events to the values. Whatever the events cannot tell it,
/// it learns in one way: it loads all values again, and compares.
final class _Copy implements Receiver {
  _Copy(this._transport, this._filter, this._maxBytes) {
    reader = Reader(
      _transport,
      this,
      onLost: (_, _) => false,
      parameters: const {
        'notify': ['live', 'stale'],
      },
      maxStartBytes: _maxBytes,
    );
    _load();
    // After a sleep, the timers are late by the length of the sleep.
    reader.states.listen((_) {
      if (phase != _Phase.ended) [...shown.values.values].forEach(_watchExpiry);
    });
    reader.scope.onCancel(_end);
  }

  final Transport _transport;
  final String _filter;
  final int _maxBytes;
  late final Reader reader;
  final ready = Completer<void>()..future.ignore();

  /// Later than [ready] if the first load was outdated before it ended.
  final completed = Completer<void>()..future.ignore();
  final listeners = <_Listener>{};
  final shown = _Values();
  final _expiries = <String, Timer>{};
  final _sinceLoad = Stopwatch();
  Map<String, TidingsMessage>? snapshot;
  var _loaded = _Values();
  var phase = _Phase.loading;

  /// A gap has come during the load, so another load follows.
  var _isLoadOutdated = false;
  var _failedLoads = 0;
  Timer? _reload;
  AsyncError? failure;

  void _load() {
    phase = _Phase.loading;
    _isLoadOutdated = false;
    _sinceLoad
      ..reset()
      ..start();
    reader.rooms.begin([_filter], ('retained', true)).ignore();
  }

  void _loadAgain() {
    final backoff = _transport.backoff(++_failedLoads);
    _enter(_Phase.outdated);
    final rest = _reloadInterval - _sinceLoad.elapsed;
    _reload = Timer(rest.isNegative ? backoff : rest + backoff, _load);
  }

  void _enter(_Phase next) {
    phase = next;
    for (final listener in listeners) {
      listener.updateSoon();
    }
  }

  @override
  void deliver(TidingsEvent event, int size, Place place) {
    if (phase == _Phase.ended) return;
    if (event is! TidingsMessage) {
      // A load is finished first. Otherwise a row of notices would keep all
      // changes from the application.
      if (phase == _Phase.loading) _isLoadOutdated = true;
      if (phase == _Phase.complete) _loadAgain();
      return;
    }
    final endsValue = switch (event.type) {
      'tidings.cleared' || 'tidings.deleted' => true,
      'tidings.removed' => event.properties.containsKey('cleared'),
      _ => false,
    };
    if (!event.setsValue && !endsValue) return;
    final value = endsValue ? null : event;
    final isLoading = phase == _Phase.loading;
    isLoading ? _loaded.set(event.topic, value) : _show(event.topic, value);
    if ((isLoading ? _loaded : shown).bytes > _maxBytes) {
      reader.rooms.onFailure(tooLarge(_maxBytes));
    }
  }

  @override
  void notice(String name, Map<String, Object?> json) {
    if (name != 'tidings.live' || phase != _Phase.loading) return;
    for (final topic in {...shown.values.keys, ..._loaded.values.keys}) {
      _show(topic, _loaded.values[topic]);
    }
    _loaded = _Values();
    if (_isLoadOutdated) {
      _loadAgain();
    } else {
      _failedLoads = 0;
      _enter(_Phase.complete);
      if (!completed.isCompleted) completed.complete();
    }
    if (!ready.isCompleted) ready.complete();
  }

  void _show(String topic, TidingsMessage? value) {
    final old = shown.values[topic];
    shown.set(topic, value);
    snapshot = null;
    _expiries.remove(topic)?.cancel();
    if (!_isSame(old, value)) {
      for (final listener in listeners) {
        listener.noteChange(topic, hadValue: old != null);
      }
    }
    if (value != null) _watchExpiry(value);
  }

  void _watchExpiry(TidingsMessage value) {
    final left = value.expiresAt?.difference(DateTime.now());
    if (left == null) return;
    if (left <= Duration.zero) return _show(value.topic, null);
    _expiries.remove(value.topic)?.cancel();
    _expiries[value.topic] = Timer(left, () => _show(value.topic, null));
  }

  /// After a restore, another message can have the same position.
  bool _isSame(TidingsMessage? a, TidingsMessage? b) => a == null || b == null
      ? a == b
      : a.position == b.position &&
            a.time == b.time &&
            base64.encode(a.bytes) == base64.encode(b.bytes);

  @override
  void finish(Object? error, StackTrace? stack) {
    if (error != null) failure = AsyncError(error, stack);
  }

  void _end(Exception reason) {
    _reload?.cancel();
    for (final timer in _expiries.values) {
      timer.cancel();
    }
    for (final waiter in [ready, completed]) {
      if (!waiter.isCompleted) waiter.completeError(failure?.error ?? reason);
    }
    _enter(_Phase.ended);
  }

  @override
  void advance(Place place) {}

  @override
  bool get isEmpty => true;

  @override
  bool get isFull => false;
}

/// Remembers only which topics have changed, so a slow listener needs no queue.
final class _Listener {
  _Listener(this._copy) {
    _controller
      ..onResume = updateSoon
      ..onCancel = () => _copy.listeners.remove(this);
    _copy.listeners.add(this);
    for (final topic in _copy.shown.values.keys) {
      _knowsValue[topic] = false;
    }
    updateSoon();
  }

  final _Copy _copy;
  final _controller = StreamController<StateUpdate>(sync: true);

  /// The changed topics, and whether the listener has an older value of each.
  final _knowsValue = <String, bool>{};
  var _wasComplete = false;
  var _isScheduled = false;

  Stream<StateUpdate> get stream => _controller.stream;

  void noteChange(String topic, {required bool hadValue}) {
    final knowsValue = _knowsValue[topic] ??= hadValue;
    if (!knowsValue && !_copy.shown.values.containsKey(topic)) {
      _knowsValue.remove(topic);
    }
    updateSoon();
  }

  void updateSoon() {
    if (_isScheduled) return;
    _isScheduled = true;
    scheduleMicrotask(() {
      _isScheduled = false;
      if (!_controller.isPaused && !_controller.isClosed) _update();
    });
  }

  void _update() {
    final (values, phase) = (_copy.shown.values, _copy.phase);
    final isComplete = phase == _Phase.complete;
    if (_knowsValue.isNotEmpty || isComplete != _wasComplete) {
      final update = StateUpdate(
        changed: UnmodifiableMapView({
          for (final topic in _knowsValue.keys) topic: ?values[topic],
        }),
        removed: {..._knowsValue.keys.where((each) => values[each] == null)},
        isComplete: _wasComplete = isComplete,
      );
      _knowsValue.clear();
      _controller.add(update);
    }
    if (phase != _Phase.ended) return;
    if (_copy.failure case AsyncError(:final error, :final stackTrace)) {
      _controller.addError(error, stackTrace);
    }
    _controller.close().ignore();
  }
}
