import 'dart:async';
import 'dart:math';

import 'client.dart';
import 'events.dart';
import 'exception.dart';
import 'publisher.dart';
import 'transport.dart';

// A conflict means that the node works, so these pauses are much shorter than
// those after a failure.
const _firstPause = Duration(milliseconds: 10);
const _longestPause = Duration(seconds: 1);

/// What the function of [TidingsClient.update] wants to do with a value.
sealed class Edit {
  /// Stores [data], like [TidingsClient.set].
  const factory Edit.set(
    Object? data, {
    Duration? timeToLive,
    String? type,
    String? contentType,
  }) = _Set;

  /// Removes the value.
  const factory Edit.clear() = _Clear;

  /// Leaves the value as it is, and writes nothing.
  const factory Edit.keep() = _Keep;
}

final class _Set implements Edit {
  const _Set(this.data, {this.timeToLive, this.type, this.contentType});

  final Object? data;
  final Duration? timeToLive;
  final String? type;
  final String? contentType;
}

final class _Clear implements Edit {
  const _Clear();
}

final class _Keep implements Edit {
  const _Keep();
}

/// The loop of [TidingsClient.update].
Future<PublishReceipt?> updateValue(
  TidingsClient client,
  Transport transport,
  String topic,
  FutureOr<Edit> Function(TidingsMessage? current) change,
) async {
  final age = Stopwatch()..start();
  for (var pause = _firstPause; ; pause *= 2) {
    final current = await client.get(topic);
    final edit = await change(current.message);
    try {
      // The queue resends this write with its key. So a lost response is no
      // conflict, and change is not called again.
      return switch (edit) {
        _Set() => await client.set(
          topic,
          edit.data,
          ifMatch: current.version,
          timeToLive: edit.timeToLive,
          type: edit.type,
          contentType: edit.contentType,
        ),
        _Clear() when current.message != null => await client.clear(
          topic,
          ifMatch: current.version,
        ),
        _Clear() || _Keep() => null,
      };
    } on TidingsException catch (error) {
      if (error.kind != TidingsErrorKind.conflict) rethrow;
      if (age.elapsed >= transport.retryFor) {
        throw error.copyWith(
          message:
              "Could not update '$topic' within ${transport.retryFor.inSeconds} s: "
              'other writers changed it first. Try again, or spread the writes '
              'over more topics.',
        );
      }
    }
    if (pause > _longestPause) pause = _longestPause;
    await transport.scope.sleep(pause * Random().nextDouble());
  }
}
