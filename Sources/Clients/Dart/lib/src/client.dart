import 'dart:async';
import 'dart:convert';
import 'dart:developer';
import 'dart:io';
import 'dart:math' show Random;
import 'dart:typed_data';

import 'credentials.dart';
import 'events.dart';
import 'exception.dart';
import 'presence.dart';
import 'publisher.dart';
import 'reader.dart';
import 'scope.dart';
import 'state.dart';
import 'subscription.dart';
import 'transport.dart';
import 'update.dart';
import 'value.dart';

/// Talks to one cluster, as one user. Create a client when the user signs in,
/// and [close] it when the user signs out.
///
/// ```dart
/// final client = TidingsClient('https://tidings.example', token: fetchToken);
/// client.subscribe(['rooms/7']).listen(print);
/// await client.publish('rooms/7', {'text': 'Hello'});
/// ```
interface class TidingsClient {
  /// Creates a client for the node at [address], without connecting yet. If
  /// that node fails, the client tries the [fallbacks] in turn.
  ///
  /// Calls such as [publish] and [get] are retried for [retryFor], which can be
  /// up to nine minutes. Subscriptions and states are retried without a limit.
  /// [onRetry] is told each failure that will be retried; by default, it writes
  /// to the log of `dart:developer`.
  ///
  /// Pass [createHttpClient] for your own CA or proxy. It must return a new
  /// client each time, because [checkConnection] closes the previous one.
  factory TidingsClient(
    String address, {
    List<String> fallbacks = const [],
    TokenProvider? token,
    GrantsProvider? grants,
    Duration retryFor = const Duration(minutes: 1),
    HttpClient Function() createHttpClient = HttpClient.new,
    void Function(TidingsException error, Duration delay) onRetry = _logRetry,
  }) {
    if (retryFor.isNegative || retryFor > longestRetry) {
      throw ArgumentError.value(
        retryFor,
        'retryFor',
        'Must be 0 to ${longestRetry.inMinutes} minutes, or a retry could store a message twice',
      );
    }
    final nodes = {address, ...fallbacks}.map(_checkAddress).toSet().toList();
    final scope = Scope();
    return TidingsClient._(
      Transport(
        nodes,
        scope,
        Credentials(token, grants, scope),
        retryFor,
        createHttpClient,
        onRetry,
      ),
    );
  }

  TidingsClient._(this._transport) : _publisher = Publisher(_transport);

  final Transport _transport;
  final Publisher _publisher;

  /// Starts a subscription. A filter is a topic, in which `+` can stand for one
  /// level and `#` for all remaining ones. The list can be empty; see
  /// [TidingsSubscription.add].
  ///
  /// With [newest], a subscription that is behind skips to the newest message
  /// of each topic. With [presence], it also follows who is online.
  ///
  /// With [deletions], a message of the type `tidings.deleted` says that a topic
  /// was deleted: drop that topic's earlier messages. The subscription then
  /// stays open when its topics are closed. With a wildcard, an absence of more
  /// than a minute can cause a gap with the reason `stale` instead.
  ///
  /// If the user may not read one of the filters, or no longer, the stream ends
  /// with [TidingsErrorKind.forbidden]. With [onRefused], it calls that function
  /// instead and continues, until it loses its last filter. A subscription whose
  /// filters you change continues in any case.
  TidingsSubscription subscribe(
    Iterable<String> filters, {
    StartAt from = StartAt.latest,
    bool newest = false,
    bool deletions = false,
    PresenceOptions? presence,
    void Function(String filter, TidingsException error)? onRefused,
  }) => startSubscription(
    _transport,
    filters,
    from,
    presence,
    newest,
    deletions,
    onRefused,
  );

  /// Follows the current values (retained messages) of all topics that match
  /// [filter], such as `lots/+`.
  ///
  /// Beyond [maxBytes], 64 MiB by default, the state ends with
  /// [TidingsErrorKind.tooLarge]. A value counts as its payload, its topic and
  /// 512 bytes.
  TidingsState state(String filter, {int maxBytes = maxStateBytes}) =>
      startState(_transport, filter, maxBytes);

  /// Reads the current values of all topics that match [filter] once. Like
  /// [get], it gives up in an outage.
  Future<Map<String, TidingsMessage>> values(
    String filter, {
    int maxBytes = maxStateBytes,
  }) => readValues(_transport, filter, maxBytes);

  /// Changes the current value of a topic without overwriting another writer's
  /// change. It calls [change] with the value, or with null if the topic has
  /// none, and writes the result only if the topic is still the same. The
  /// receipt is null if there was nothing to write.
  ///
  /// After a conflict, [change] is called again, so it should have no side
  /// effects. If the conflicts last for the client's `retryFor`, the call fails
  /// with [TidingsErrorKind.conflict]. It also fails if [change] throws.
  Future<PublishReceipt?> update(
    String topic,
    FutureOr<Edit> Function(TidingsMessage? current) change,
  ) => updateValue(this, _transport, topic, change);

  /// Reads the current value of one topic, and the version that a conditional
  /// write needs. It does not wait for the messages in the publish queue.
  Future<CurrentValue> get(String topic) async {
    if (topic.isEmpty) {
      throw const TidingsException(
        TidingsErrorKind.invalidRequest,
        'Pass a topic, such as lots/7.',
      );
    }
    return _transport.send(
      Request.value(topic),
      (response) => readValue(topic, response),
    );
  }

  /// Publishes [data] as the topic's current value, like [publish] with `retain`.
  ///
  /// With the [CurrentValue.version] as [ifMatch], it fails with
  /// [TidingsErrorKind.conflict] if somebody has published to the topic since.
  Future<PublishReceipt> set(
    String topic,
    Object? data, {
    String? ifMatch,
    Duration? timeToLive,
    String? type,
    String? contentType,
    String? key,
  }) => publish(
    topic,
    data,
    retain: true,
    ifMatch: ifMatch,
    timeToLive: timeToLive,
    type: type,
    contentType: contentType,
    key: key,
  );

  /// Removes the topic's current value, with the guarantees of [set]. The
  /// topic's history stays.
  Future<PublishReceipt> clear(String topic, {String? ifMatch}) {
    final key = _newKey();
    final event = {
      'topic': topic,
      'key': key,
      'type': 'tidings.cleared',
      'ifMatch': ?ifMatch,
    };
    return _publisher.add(topic, key, encodeJson(event), isStored: true);
  }

  /// Publishes a message, and completes when it is on disk. A [String] is sent
  /// as text, a [Uint8List] as bytes, and any other [data] as JSON.
  ///
  /// The messages of a topic are stored in the order of your calls, whether or
  /// not you await them. Calls that overlap share requests. The queue holds
  /// 32 MiB; beyond that, a call fails with [TidingsErrorKind.queueFull].
  ///
  /// All attempts use one idempotency [key], so the message is stored once. The
  /// key is random by default; set it if your application may repeat the call.
  /// After a failure, [TidingsException.maybeStored] says whether the message
  /// may be stored anyway.
  ///
  /// * [type] is the event type, such as `created`.
  /// * After [timeToLive], the message is no longer delivered.
  /// * [retain] makes it the retained message (current value) of its topic.
  /// * [ifMatch] is the version (see [get]) or the position that the topic's
  ///   newest message must have, or `0` if the topic must be empty.
  /// * [closeTopic] makes it the last message of its topic.
  /// * If [stored] is false, it reaches only those who are subscribed now.
  ///   Such a message is sent within 1 s or dropped, and never retried: see
  ///   [PublishReceipt.isDropped].
  /// * [properties], [responseTopic] and [correlationData] reach the
  ///   subscribers on every transport.
  Future<PublishReceipt> publish(
    String topic,
    Object? data, {
    String? type,
    String? contentType,
    String? key,
    Duration? timeToLive,
    bool retain = false,
    String? ifMatch,
    bool closeTopic = false,
    bool stored = true,
    Map<String, List<String>> properties = const {},
    String? responseTopic,
    List<int>? correlationData,
  }) async {
    key ??= _newKey();
    // The topic is in the body, because a proxy may change `..` in a path.
    final body = {
      'topic': topic,
      'key': key,
      if (data is Uint8List)
        'data_base64': base64.encode(data)
      else
        'data': data,
      'datacontenttype':
          contentType ??
          switch (data) {
            Uint8List() => 'application/octet-stream',
            String() => 'text/plain; charset=utf-8',
            _ => 'application/json',
          },
      'type': ?type,
      if (timeToLive != null)
        'ttl': '${(timeToLive.inMicroseconds / 1000).ceil()}ms',
      if (retain) 'retain': true,
      'ifMatch': ?ifMatch,
      if (closeTopic) 'close': true,
      if (!stored) 'stored': false,
      if (properties.isNotEmpty) 'properties': properties,
      'responseTopic': ?responseTopic,
      if (correlationData != null)
        'correlationData_base64': base64.encode(correlationData),
    };
    return _publisher.add(topic, key, encodeJson(body), isStored: stored);
  }

  /// Returns the newest [limit] messages of a topic, oldest first. A shorter
  /// result has reached the beginning of what is stored.
  ///
  /// To scroll back, pass the position of the oldest message that you have as
  /// [before]. With the result of [TidingsSubscription.ready] or
  /// [TidingsSubscription.add] as [upTo], the history ends exactly where
  /// that subscription begins.
  Future<List<TidingsMessage>> history(
    String topic, {
    int limit = 50,
    String? before,
    String? upTo,
  }) async {
    final messages = <TidingsMessage>[];
    // A page can end before the limit: it has a maximum size, and the end of a
    // topic counts as a message.
    do {
      final query = {
        'topic': topic,
        'limit': '${limit - messages.length}',
        if (before != null) 'before': before else 'upTo': ?upTo,
      }.entries.map((each) => '${each.key}=${Uri.encodeComponent(each.value)}');
      try {
        before = await _transport.send(
          Request.history(query.join('&'), topic),
          (response) async {
            final page = await response.readJson();
            final events =
                page.optional<List<Object?>>('events') ??
                (throw notANode(response.node));
            final (parsed, next) = (
              [...events.map(parseMessage)],
              page.optional<String>('before'),
            );
            messages.addAll(
              parsed.where((each) => each.type != 'tidings.closed'),
            );
            return next;
          },
        );
      } on TidingsException catch (error) {
        // Retention may pass between two pages.
        if (error.kind != TidingsErrorKind.positionGone || messages.isEmpty) {
          rethrow;
        }
        break;
      }
    } while (before != null && messages.length < limit);
    return [...messages.reversed];
  }

  /// Replaces all connections at once. Call it when the app returns from the
  /// background, and when the network changes.
  ///
  /// The connections are then often dead without any sign of it, and a
  /// subscription would wait 45 s for its timeout. Subscriptions continue at
  /// their cursors, and requests that wait are repeated.
  void checkConnection() => _transport.replaceConnections();

  /// Ends all subscriptions, states and timers. It does not wait for the
  /// publish queue: a message that was on its way fails with
  /// [TidingsException.maybeStored], and the others with
  /// [TidingsErrorKind.notSent]. Other calls fail with [TidingsErrorKind.closed].
  void close() => _transport.scope.cancel(
    const TidingsException(TidingsErrorKind.closed, 'The client is closed.'),
  );
}

String _checkAddress(String address) {
  if (Uri.tryParse(address) case Uri(
    scheme: 'http' || 'https',
    host: != '',
    port: <= 65535,
    userInfo: '',
    hasQuery: false,
    hasFragment: false,
  )) {
    return address.replaceFirst(RegExp(r'/+$'), '');
  }
  // The message does not repeat the address, which may contain a password.
  throw const TidingsException(
    TidingsErrorKind.address,
    'An address is not valid. Write it like http://127.0.0.1:8080, and pass '
    'credentials in token.',
  );
}

/// One secure prefix makes the keys unique. Asking the system for each key would
/// be most of the cost of a publish.
final _keyPrefix = base64Url.encode([
  for (var i = 0; i < 15; i++) Random.secure().nextInt(256),
]);
var _keyCount = 0;

String _newKey() => '$_keyPrefix${(_keyCount++).toRadixString(36)}';

void _logRetry(TidingsException error, Duration delay) => log(
  'Retrying in ${delay.inMilliseconds} ms',
  name: 'tidings',
  level: 900,
  error: error,
);
