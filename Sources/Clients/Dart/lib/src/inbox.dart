import 'dart:async';
import 'dart:collection';

import 'events.dart';
import 'reader.dart';

const _mostEvents = 1000;
const _mostCharacters = 4 * 1024 * 1024;

/// An event, its size, and the subscription's place after it.
typedef Delivery = ({TidingsEvent event, int size, Place place});

/// Holds what a subscription has received until its listener wants it.
///
/// The buffer of a [StreamController] would not do: it has no limit, and it
/// does not say when an event is delivered, which is when the cursor moves.
final class Inbox {
  /// Creates an inbox that calls [onProgress] when its listener has got an
  /// event, and [onCancel] when the listener has gone.
  Inbox({required this.onProgress, required void Function() onCancel}) {
    _controller
      ..onListen = _deliverSoon
      ..onResume = _deliverSoon
      ..onCancel = onCancel;
  }

  /// The place after the last event that the listener has got.
  Place place = (cursor: null, filters: const {});

  /// Tells the reader that there is room.
  final void Function() onProgress;

  final _controller = StreamController<TidingsEvent>(sync: true);
  final _waiting = Queue<Delivery>();
  var _size = 0;
  var _isScheduled = false;
  void Function()? _end;

  /// The events, for one listener.
  Stream<TidingsEvent> get stream => _controller.stream;

  /// Whether nothing waits.
  bool get isEmpty => _waiting.isEmpty;

  /// Whether the subscription should stop reading. The node's log has the rest.
  bool get isFull => _waiting.length >= _mostEvents || _size >= _mostCharacters;

  /// Adds an event.
  void add(Delivery delivery) {
    _waiting.add(delivery);
    _size += delivery.size;
    _deliverSoon();
  }

  /// Moves the place that follows everything in the inbox.
  void advance(Place next) {
    if (isEmpty) {
      place = next;
    } else {
      final last = _waiting.removeLast();
      _waiting.add((event: last.event, size: last.size, place: next));
    }
  }

  /// Drops events that the listener no longer wants.
  void removeWhere(bool Function(TidingsEvent) isUnwanted) {
    _waiting.removeWhere((each) => isUnwanted(each.event));
    _size = _waiting.fold(0, (sum, each) => sum + each.size);
    onProgress();
  }

  /// Ends the stream after the events that wait, or at once if [discard] is set.
  void close({Object? error, StackTrace? stack, bool discard = false}) {
    if (discard) _waiting.clear();
    _end = () {
      if (error != null) _controller.addError(error, stack);
      _controller.close().ignore();
    };
    _deliverSoon();
  }

  /// The controller is synchronous, so it must not run within a call of the
  /// application.
  void _deliverSoon() {
    if (_isScheduled) return;
    _isScheduled = true;
    scheduleMicrotask(() {
      _isScheduled = false;
      while (!isEmpty && _controller.hasListener && !_controller.isPaused) {
        final next = _waiting.removeFirst();
        _size -= next.size;
        place = next.place;
        onProgress();
        _controller.add(next.event);
      }
      if (isEmpty && !_controller.isClosed) _end?.call();
    });
  }
}
