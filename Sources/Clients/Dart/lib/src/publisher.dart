import 'dart:async';
import 'dart:collection';
import 'dart:convert';
import 'dart:io';
import 'dart:math';
import 'dart:typed_data';

import 'credentials.dart';
import 'events.dart';
import 'exception.dart';
import 'response.dart';
import 'transport.dart';

/// The size of a request's body. A larger message travels alone.
const _maxBatchBytes = 256 * 1024;
const _maxBatchMessages = 1000;

/// Proxies commonly accept 8 KiB in one header.
const _maxGrantHeader = 6000;
const _maxPublishRequests = 4;

/// Topics on a shard that is down must leave requests for the other topics.
const _maxRetryRequests = 2;

/// Messages gather behind a request for this long. Then they get their own.
const _slowRequest = Duration(milliseconds: 100);
const _maxQueueBytes = 32 * 1024 * 1024;

/// What a message costs in the queue besides its JSON.
const _messageOverhead = 512;
const _maxUnstoredWait = Duration(seconds: 1);
const _unstoredPause = Duration(milliseconds: 250);

/// A node forgets an idempotency key after ten minutes.
const _keyLifetime = Duration(minutes: 9, seconds: 30);

/// The result of a publish: the message is on disk, or it was unstored.
final class PublishReceipt {
  /// Creates a receipt, for example in your tests.
  const PublishReceipt({
    this.position,
    this.cursor,
    this.isDuplicate = false,
    this.isDropped = false,
  });

  /// Identifies the message within its cluster. An unstored message has none.
  final String? position;

  /// Lets a subscription to the message's topic start after the message.
  final String? cursor;

  /// Whether an earlier request with the same key stored the message. That can
  /// be an earlier attempt of the same call.
  final bool isDuplicate;

  /// Whether an unstored message was not sent, or not confirmed, because the
  /// client was offline or throttled.
  final bool isDropped;
}

/// Which other messages may be in a message's request. If a node refuses a
/// whole request, smaller requests show which message is the cause.
enum _Sharing { anyTopic, ownTopic, nothing }

/// One call of `publish`, until it has its result.
final class _Message {
  _Message(this.key, this.json, this.deadline, {required this.isStored});

  final String key;
  final List<int> json;
  final bool isStored;

  /// On the publisher's clock.
  final Duration deadline;
  final result = Completer<PublishReceipt>();

  /// When the first attempt began that may have stored the message. Only the
  /// wall clock counts the time for which a device sleeps.
  DateTime? uncertainSince;
  var hasRenewedCredentials = false;
  var sharing = _Sharing.anyTopic;
  Timer? expiry;

  int get cost => json.length + _messageOverhead;
  bool get isUncertain => uncertainSince != null;
}

/// The messages of one topic. While the queue exists, it is in exactly one
/// place: it waits for credentials, is ready, is in a request, or pauses.
final class _TopicQueue {
  _TopicQueue(this.topic);

  final String topic;

  /// In the order of the calls, without the messages that are in a request.
  final waiting = Queue<_Message>();

  /// Null until the application was asked, if the topic needs a grant.
  ({Credential? grant})? access;

  /// Attempts that failed since the topic's last success.
  var failures = 0;
  _Pause? pause;
}

/// Topics that failed together, and that are retried together.
final class _Pause {
  _Pause({this.timer});

  final queues = <_TopicQueue>[];

  /// Only a pause for unstored messages has a timer. A stored message ends it.
  final Timer? timer;
}

typedef _Batch = Map<_TopicQueue, List<_Message>>;

/// A receipt or a refusal.
typedef _Result = (PublishReceipt?, TidingsException?);

/// Stores the messages of each topic in the order of the calls.
///
/// A topic is in at most one request at a time. Within a request, each message
/// names its predecessor in `ifStored`, and the node stores it only after that
/// one. So the stored messages of a topic are always the first ones, and the
/// rest can be sent again without changing the order.
final class Publisher {
  /// Creates a publisher that works until the transport's scope ends.
  Publisher(this._transport) {
    _transport.scope.onCancel((_) => _close());
  }

  final Transport _transport;
  final _clock = Stopwatch()..start();
  final _queues = <String, _TopicQueue>{};
  final _needCredentials = <_TopicQueue>[];
  final _ready = Queue<_TopicQueue>();
  final _readyToRetry = Queue<_TopicQueue>();
  final _inFlight = <_Batch>{};
  var _retriesInFlight = 0;
  var _queuedBytes = 0;
  var _batchBytes = _maxBatchBytes;
  var _isScheduled = false;
  Credential? _token;

  /// Runs while messages gather behind the newest request.
  Timer? _gathering;

  /// Topics whose credentials failed share one pause, so that the application
  /// is asked for all of them together again.
  _Pause? _credentialsPause;

  /// Puts a message at the end of its topic's queue.
  Future<PublishReceipt> add(
    String topic,
    String key,
    List<int> json, {
    required bool isStored,
  }) {
    final deadline = _clock.elapsed + _transport.retryFor;
    final message = _Message(key, json, deadline, isStored: isStored);
    final isFull =
        _queuedBytes > 0 && _queuedBytes + message.cost > _maxQueueBytes;
    _queuedBytes += message.cost;
    if (_transport.scope.isCancelled) {
      _abandon(message, _notSentAtClose);
    } else if (isFull) {
      _abandon(message, _queueFull);
    } else {
      _append(topic, message);
    }
    return message.result.future;
  }

  void _append(String topic, _Message message) {
    final isNew = !_queues.containsKey(topic);
    final queue = _queues[topic] ??= _TopicQueue(topic);
    queue.waiting.add(message);
    if (!message.isStored) {
      message.expiry = Timer(_maxUnstoredWait, () {
        queue.waiting.remove(message);
        _drop(message);
      });
      if (queue.pause != null) _keepNewestUnstored(queue);
    }
    final throttle = message.isStored ? queue.pause?.timer : null;
    throttle?.cancel();
    if (isNew || throttle != null) _resume(queue);
  }

  /// Moves a queue that is in no place to the next one.
  void _resume(_TopicQueue queue) {
    queue.pause = null;
    if (queue.waiting.isEmpty) {
      _queues.remove(queue.topic);
    } else if (!_hasCredentials(queue)) {
      _needCredentials.add(queue);
    } else {
      (queue.failures == 0 ? _ready : _readyToRetry).add(queue);
    }
    _sendSoon();
  }

  bool _hasCredentials(_TopicQueue queue) => switch (queue.access) {
    (:final grant) => (_token?.isFresh ?? false) && (grant?.isFresh ?? true),
    null => false,
  };

  /// The calls that the application makes in one go share a request.
  void _sendSoon() {
    if (_isScheduled) return;
    _isScheduled = true;
    scheduleMicrotask(() {
      _isScheduled = false;
      if (_transport.scope.isCancelled) return;
      if (_gathering == null && _inFlight.length < _maxPublishRequests) {
        _startRequest();
      }
      if (_needCredentials.isNotEmpty) {
        unawaited(_fetchCredentials([..._needCredentials]));
        _needCredentials.clear();
      }
    });
  }

  // Credentials

  Future<void> _fetchCredentials(List<_TopicQueue> queues) async {
    final byTopic = {for (final queue in queues) queue.topic: queue};
    final List<GrantGroup> groups;
    try {
      final answer = await _transport.credentials.ask(
        byTopic.keys,
        toPublish: true,
      );
      _token = answer.token;
      groups = answer.groups;
    } on TidingsException catch (error) {
      return _credentialsFailed(queues, error);
    }
    await groups.map((group) async {
      final own = [for (final topic in group.topics) byTopic[topic]!];
      try {
        final grants = await group.grants;
        for (final queue in own) {
          _resume(queue..access = (grant: grants[queue.topic]));
        }
      } on TidingsException catch (error) {
        _credentialsFailed(own, error);
      }
    }).wait;
  }

  void _credentialsFailed(List<_TopicQueue> queues, TidingsException error) {
    final isTemporary = error.isTemporary;
    for (final queue in queues) {
      final renews =
          error.isAboutCredentials && _transport.credentials.canRenew;
      final messages = [...queue.waiting];
      queue.waiting.clear();
      var hasUnknown = false;
      for (final message in messages) {
        if (isTemporary || renews && _mayRenew(message)) {
          queue.waiting.add(message);
        } else {
          hasUnknown |= message.isUncertain;
          _fail(message, error);
        }
      }
      if (hasUnknown) _failWaiting(queue, error);
      if (isTemporary) _expire(queue, error, ++queue.failures);
    }
    if (!isTemporary) return queues.forEach(_resume);
    if (_credentialsPause case final pause?) return _join(pause, queues);
    _credentialsPause = _backOff(queues, error);
  }

  /// A new token or grant may allow more, so a stored message gets one more try.
  bool _mayRenew(_Message message) {
    if (!message.isStored || message.hasRenewedCredentials) return false;
    return message.hasRenewedCredentials = true;
  }

  // Requests

  void _startRequest() {
    var isRetry = _retriesInFlight < _maxRetryRequests;
    var batch = isRetry ? _takeBatch(_readyToRetry) : _Batch();
    if (batch.isEmpty) (batch, isRetry) = (_takeBatch(_ready), false);
    if (batch.isEmpty) return;
    _inFlight.add(batch);
    if (isRetry) _retriesInFlight++;
    _gathering = Timer(_slowRequest, _stopGathering);
    unawaited(
      _send(batch).whenComplete(() {
        if (isRetry) _retriesInFlight--;
        _stopGathering();
      }),
    );
  }

  void _stopGathering() {
    _gathering?.cancel();
    _gathering = null;
    _sendSoon();
  }

  _Batch _takeBatch(Queue<_TopicQueue> ready) {
    final batch = _Batch();
    var (count, bytes, grantBytes) = (0, 0, 0);
    while (ready.isNotEmpty) {
      final queue = ready.first;
      _failIfTooLate(queue);
      if (queue.waiting.isEmpty || !_hasCredentials(queue)) {
        _resume(ready.removeFirst());
        continue;
      }
      final sharing = queue.waiting.first.sharing;
      if (queue.access?.grant case final grant?) {
        grantBytes += grant.text.length + 1;
      }
      final mayShare =
          sharing == _Sharing.anyTopic && grantBytes <= _maxGrantHeader;
      if (batch.isNotEmpty && !mayShare) break;

      final taken = <_Message>[];
      while (queue.waiting.isNotEmpty && count < _maxBatchMessages) {
        final next = queue.waiting.first;
        // A node would pass an unstored message on at once, while the stored
        // one still waits for the disk.
        if (!next.isStored && (taken.lastOrNull?.isStored ?? false)) break;
        // A message also has the key of its predecessor, of about this size.
        bytes += next.json.length + next.key.length + ',"ifStored":"",'.length;
        if (count > 0 && (bytes > _batchBytes || sharing == _Sharing.nothing)) {
          break;
        }
        taken.add(queue.waiting.removeFirst()..expiry?.cancel());
        count++;
      }
      if (taken.isEmpty) break;
      batch[ready.removeFirst()] = taken;
      if (sharing != _Sharing.anyTopic) break;
    }
    return batch;
  }

  void _failIfTooLate(_TopicQueue queue) {
    final since = queue.waiting.firstOrNull?.uncertainSince;
    if (since != null && DateTime.now().difference(since) > _keyLifetime) {
      _failWaiting(queue, _tooLate);
    }
  }

  Future<void> _send(_Batch batch) async {
    final proof = Proof(_token!, [
      for (final queue in batch.keys) ?queue.access?.grant,
    ]);
    final (node, network) = (_transport.node, _transport.network);
    final (body, began) = (_encode(batch), DateTime.now());
    final messages = [...batch.values.expand((each) => each)];
    List<_Result> results;
    TidingsException? whole;
    try {
      results = await _transport.attempt(
        Request.publish(body),
        proof,
        node,
        (response) => _readResults(response, messages.length),
      );
    } on TidingsException catch (error) {
      whole = _transport.isWrongAddress(error, node) || !_isAddress(error)
          ? error
          : error.copyWith(kind: TidingsErrorKind.unavailable);
      results = List.filled(messages.length, (null, whole));
    }
    _inFlight.remove(batch);
    if (_transport.scope.isCancelled) return;

    for (final (index, (_, error)) in results.indexed) {
      if (error != null && error.maybeStored && messages[index].isStored) {
        messages[index].uncertainSince ??= began;
      }
    }
    if (whole != null && _divide(batch, messages, whole, body.length)) return;

    final failed = <_TopicQueue, TidingsException>{};
    var first = 0;
    for (final MapEntry(key: queue, value: sent) in batch.entries) {
      final own = results.sublist(first, first += sent.length);
      if (_settle(queue, sent, own, proof, whole) case final error?) {
        failed[queue] = error;
      } else {
        _resume(queue);
      }
    }
    if (failed.isEmpty) return;
    if (network.isCancelled) return failed.keys.forEach(_resume);
    _transport.failOver(node);
    _retry(failed, whole);
  }

  Uint8List _encode(_Batch batch) {
    final body = BytesBuilder();
    for (final messages in batch.values) {
      String? predecessor;
      for (final message in messages) {
        body.add(utf8.encode(body.isEmpty ? '[{' : ',{'));
        if (predecessor != null) {
          body.add(utf8.encode('"ifStored":${jsonEncode(predecessor)},'));
        }
        body.add(message.json.sublist(1));
        if (message.isStored) predecessor = message.key;
      }
    }
    return (body..add(utf8.encode(']'))).takeBytes();
  }

  Future<List<_Result>> _readResults(Response response, int count) async {
    final results = (await response.readJson())['results'];
    if (results is! List<Object?> || results.length != count) {
      throw notANode(response.node);
    }
    return [
      for (final result in results)
        switch (result) {
          {
            'error':
                final Map<String, Object?> problem &&
                {'status': final int status},
          } =>
            (null, refusal(status, problem, response.node)),
          final Map<String, Object?> result => (
            PublishReceipt(
              position: result.optional('position'),
              cursor: result.optional('cursor'),
              isDuplicate: result['duplicate'] == true,
            ),
            null,
          ),
          _ => throw notANode(response.node),
        },
    ];
  }

  // Results

  /// One message or one grant can make a node refuse a whole request. If that
  /// may have happened, this prepares smaller requests, and returns true.
  bool _divide(
    _Batch batch,
    List<_Message> messages,
    TidingsException error,
    int size,
  ) {
    if (messages.length == 1) return false;
    final mayBeOneGrant =
        error.isAboutCredentials &&
        batch.length > 1 &&
        batch.keys.any((queue) => queue.access?.grant != null) &&
        messages.any((message) => message.hasRenewedCredentials);
    if (error.statusCode == HttpStatus.requestEntityTooLarge) {
      _batchBytes = min(_batchBytes, size ~/ 2);
    } else if (mayBeOneGrant || error.kind == TidingsErrorKind.invalidRequest) {
      for (final message in messages) {
        message.sharing = batch.length > 1
            ? _Sharing.ownTopic
            : _Sharing.nothing;
      }
    } else {
      return false;
    }
    for (final MapEntry(key: queue, value: sent) in batch.entries) {
      for (final message in sent.reversed) {
        message.isStored ? queue.waiting.addFirst(message) : _drop(message);
      }
      _resume(queue);
    }
    return true;
  }

  /// Ends the messages of one topic that have their result, and puts the others
  /// back. Returns the reason if the topic must pause.
  TidingsException? _settle(
    _TopicQueue queue,
    List<_Message> sent,
    List<_Result> results,
    Proof proof,
    TidingsException? whole,
  ) {
    // Behind a duplicate, a node can store a message although it refused an
    // earlier one. Sending the earlier one again would change their order.
    final lastStored = results.lastIndexWhere(
      (result) => result.$1?.position != null && !result.$1!.isDuplicate,
    );
    final again = <_Message>[];
    TidingsException? reasonToPause, unknown;
    for (final (index, (receipt, error)) in results.indexed) {
      final message = sent[index];
      if (error == null) {
        queue.failures = 0;
        _end(message).complete(receipt);
        continue;
      }
      final isTemporary = error.isTemporary;
      final wasSkipped =
          index > 0 && error.statusCode == HttpStatus.failedDependency;
      final renews =
          error.isAboutCredentials &&
          _transport.credentials.canRenew &&
          !message.hasRenewedCredentials;
      if (renews) Proof(proof.token, [?queue.access?.grant]).discard();
      if (isTemporary) {
        message.hasRenewedCredentials = false;
        reasonToPause ??= error;
      }

      if (!message.isStored) {
        isTemporary ? _drop(message) : _fail(message, error);
      } else if ((index > lastStored || message.isUncertain) &&
          (wasSkipped ||
              renews && _mayRenew(message) ||
              isTemporary && !_outlastsRetries(error, message))) {
        again.add(message);
      } else {
        // The node looks at the key first. So it has not stored the message
        // before, if it now finds fault with the message itself.
        // A message that is too large alone was too large in each attempt.
        final isTooLarge = error.statusCode == HttpStatus.requestEntityTooLarge;
        if ((whole == null || isTooLarge) && _isAboutMessage(error)) {
          message.uncertainSince = null;
        }
        if (message.isUncertain) unknown ??= error;
        _fail(message, error);
      }
    }
    again.reversed.forEach(queue.waiting.addFirst);
    if (unknown != null) _failWaiting(queue, unknown);
    return reasonToPause;
  }

  bool _outlastsRetries(TidingsException error, _Message message) =>
      error.kind == TidingsErrorKind.limit &&
      _clock.elapsed + (error.retryAfter ?? Duration.zero) > message.deadline;

  void _retry(
    Map<_TopicQueue, TidingsException> failed,
    TidingsException? whole,
  ) {
    final retried = <_TopicQueue>[];
    var failures = 0;
    TidingsException? reason;
    for (final MapEntry(key: queue, value: error) in failed.entries) {
      failures = max(failures, ++queue.failures);
      _expire(queue, error, queue.failures);
      if (!queue.waiting.any((message) => message.isStored)) {
        _throttle(queue, error);
        continue;
      }
      retried.add(queue);
      final wait = error.retryAfter ?? Duration.zero;
      if (reason == null || wait > (reason.retryAfter ?? Duration.zero)) {
        reason = error;
      }
    }
    if (whole != null) {
      for (final queue in [..._ready, ..._readyToRetry]) {
        _expire(queue, whole, failures);
      }
    }
    if (reason != null) _backOff(retried, reason);
  }

  /// Gives up the messages whose time is over, once each node had its chance.
  void _expire(_TopicQueue queue, TidingsException error, int failures) {
    if (failures < _transport.nodeCount) return;
    late final reason = _transport.gaveUp(error);
    while (queue.waiting.isNotEmpty) {
      final message = queue.waiting.first;
      if (message.deadline > _clock.elapsed) return;
      if (message.isUncertain) return _failWaiting(queue, reason);
      _abandon(queue.waiting.removeFirst(), reason);
    }
  }

  _Pause? _backOff(List<_TopicQueue> queues, TidingsException reason) {
    final fronts = [for (final queue in queues) ?queue.waiting.firstOrNull];
    if (fronts.isEmpty) {
      queues.forEach(_resume);
      return null;
    }
    final failures = queues.map((queue) => queue.failures).reduce(max);
    var delay = _transport.backoff(failures, reason.retryAfter);
    for (final message in fronts) {
      final left = message.deadline - _clock.elapsed;
      if (left < delay) delay = left.isNegative ? Duration.zero : left;
    }
    final pause = _Pause();
    _join(pause, queues);
    // `onRetry` may publish, so it runs when the queues are in their places.
    scheduleMicrotask(() async {
      await _transport.pause(_transport.scope, delay, reason);
      if (_credentialsPause == pause) _credentialsPause = null;
      pause.queues.forEach(_resume);
    });
    return pause;
  }

  void _join(_Pause pause, List<_TopicQueue> queues) {
    for (final queue in queues) {
      pause.queues.add(queue..pause = pause);
      _keepNewestUnstored(queue);
    }
  }

  /// Pauses a topic that has only unstored messages. The node rounds
  /// `Retry-After` up to seconds, which would make a moving pointer stutter.
  void _throttle(_TopicQueue queue, TidingsException error) {
    final advised =
        (error.retryAfter ?? Duration.zero) - const Duration(seconds: 1);
    final delay = advised > _unstoredPause ? advised : _unstoredPause;
    _join(_Pause(timer: Timer(delay, () => _resume(queue))), [queue]);
  }

  void _keepNewestUnstored(_TopicQueue queue) {
    final older = {...queue.waiting.where((message) => !message.isStored)};
    if (older.length < 2) return;
    older.remove(older.last);
    queue.waiting.removeWhere(older.contains);
    older.forEach(_drop);
  }

  // The end of a call

  /// A message that may be stored could still arrive after those behind it, so
  /// none of them is sent.
  void _failWaiting(_TopicQueue queue, TidingsException error) {
    while (queue.waiting.isNotEmpty) {
      final message = queue.waiting.removeFirst();
      _abandon(message, message.isUncertain ? error : _notSentAfterUnknown);
    }
  }

  void _close() {
    _gathering?.cancel();
    for (final messages in _inFlight.expand((batch) => batch.values)) {
      for (final message in messages) {
        _abandon(message..uncertainSince ??= DateTime.now(), _unknownAtClose);
      }
    }
    for (final queue in _queues.values) {
      queue.pause?.timer?.cancel();
      for (final message in queue.waiting) {
        _abandon(
          message,
          message.isUncertain ? _unknownAtClose : _notSentAtClose,
        );
      }
      queue.waiting.clear();
    }
  }

  /// Ends a call for a reason that is not the fault of its message.
  void _abandon(_Message message, TidingsException error) =>
      message.isStored ? _fail(message, error) : _drop(message);

  void _drop(_Message message) =>
      _end(message).complete(const PublishReceipt(isDropped: true));

  void _fail(_Message message, TidingsException error) =>
      _end(message).completeError(
        error.copyWith(maybeStored: message.isUncertain, key: message.key),
      );

  Completer<PublishReceipt> _end(_Message message) {
    message.expiry?.cancel();
    _queuedBytes -= message.cost;
    assert(_queuedBytes >= 0);
    return message.result;
  }
}

bool _isAddress(TidingsException error) =>
    error.kind == TidingsErrorKind.address;

bool _isAboutMessage(TidingsException error) =>
    const {400, 409, 412, 413}.contains(error.statusCode) && !_isAddress(error);

const _queueFull = TidingsException(
  TidingsErrorKind.queueFull,
  'The publish queue is full: ${_maxQueueBytes >> 20} MiB of messages are '
  'waiting. Await earlier publishes before you start more.',
);
const _notSentAfterUnknown = TidingsException(
  TidingsErrorKind.notSent,
  'The message was not sent, because an earlier message of its topic failed '
  'and may still be stored. Publish that message again with its key first.',
);
const _notSentAtClose = TidingsException(
  TidingsErrorKind.notSent,
  'The message was not sent, because the client is closed.',
);
const _unknownAtClose = TidingsException(
  TidingsErrorKind.unavailable,
  'The client was closed before a node confirmed the message.',
);
const _tooLate = TidingsException(
  TidingsErrorKind.unavailable,
  'The device slept for so long that a retry could store the message twice. '
  'Look for the message in the history before you publish it again.',
);
