import 'dart:async';

/// Something that can be cancelled, with all that waits within it. Every timer
/// of the library belongs to a scope, so none outlives its client.
final class Scope {
  /// Creates a scope that also ends with each of its [parents].
  Scope([List<Scope> parents = const []]) {
    for (final parent in parents) {
      final forget = parent.onCancel(cancel);
      onCancel((_) => forget());
    }
  }

  final _listeners = <void Function(Exception)>{};
  Exception? _reason;

  /// Whether the scope has ended.
  bool get isCancelled => _reason != null;

  /// Throws the reason, if the scope has ended.
  void check() {
    if (_reason case final reason?) throw reason;
  }

  /// Makes all that waits in this scope throw [reason].
  void cancel(Exception reason) {
    if (isCancelled) return;
    _reason = reason;
    for (final listener in [..._listeners]) {
      listener(reason);
    }
    _listeners.clear();
  }

  /// Calls [listener] when the scope ends, and returns how to undo that.
  void Function() onCancel(void Function(Exception reason) listener) {
    if (_reason case final reason?) {
      listener(reason);
    } else {
      _listeners.add(listener);
    }
    return () => _listeners.remove(listener);
  }

  /// Waits for [future], but not beyond the scope or the [timeout].
  Future<T> wait<T>(Future<T> future, {Duration? timeout}) async {
    final result = Completer<T>();
    void fail(Object error, [StackTrace? stack]) {
      if (!result.isCompleted) result.completeError(error, stack);
    }

    future.then((value) {
      if (!result.isCompleted) result.complete(value);
    }, onError: fail).ignore();
    final forget = onCancel(fail);
    final timer = timeout == null
        ? null
        : Timer(
            timeout,
            () => fail(
              TimeoutException('no answer within ${timeout.inSeconds} s'),
            ),
          );
    try {
      final value = await result.future;
      check(); // The scope may have ended while the value was on its way.
      return value;
    } finally {
      forget();
      timer?.cancel();
    }
  }

  /// Waits for [duration], but not beyond the scope.
  Future<void> sleep(Duration duration) {
    final elapsed = Completer<void>();
    final timer = Timer(duration, elapsed.complete);
    return wait(elapsed.future).whenComplete(timer.cancel);
  }
}
