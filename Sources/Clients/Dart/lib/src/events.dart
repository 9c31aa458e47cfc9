import 'dart:convert';
import 'dart:typed_data';

import 'exception.dart';

/// What a subscription delivers. The class is sealed, so that the compiler asks
/// what your application does about a gap.
sealed class TidingsEvent {
  const TidingsEvent({this.cursor});

  /// Lets a later subscription continue after this event. It is null in a
  /// history, and before the last of the messages with which a subscription
  /// starts, such as its retained messages.
  final String? cursor;
}

/// Messages may be missing, for example because they expired while the device
/// was offline. The subscription continues with the next available message.
///
/// If you build state from messages, load that state again. The same gap can be
/// reported more than once.
final class TidingsGap extends TidingsEvent {
  /// Creates a gap, for example in your tests.
  const TidingsGap(this.reason, this.topics, {this.skipped, super.cursor});

  /// One of `expired`, `deleted`, `restored`, `foreign`, `future`, `truncated`
  /// and, in a subscription with `deletions`, `stale`. A later release may add more.
  final String reason;

  /// The filters that may have lost messages.
  final List<String> topics;

  /// The number of missing messages, if the node knows it.
  final int? skipped;

  @override
  String toString() => 'TidingsGap($reason, $topics)';
}

/// What a publisher has sent to a topic.
final class TidingsMessage extends TidingsEvent {
  /// Creates a message, for example in your tests. Its data is a [String], a
  /// [Uint8List] or a JSON value.
  const TidingsMessage(
    this.topic,
    this._data, {
    required this.time,
    this.type,
    this.contentType,
    this.sender,
    this.position,
    this.isRetained = false,
    this.setsValue = false,
    this.expiresAt,
    this.properties = const {},
    this.responseTopic,
    this.correlationData,
    super.cursor,
  });

  final Object? _data;

  /// Where the message was published.
  final String topic;

  /// When the cluster accepted the message.
  final DateTime time;

  /// The event type, such as `created`. Types that begin with `tidings.` are
  /// the node's own: `tidings.removed` says that a message was removed.
  final String? type;

  /// The media type of the payload, such as `application/json`.
  final String? contentType;

  /// The user who has published the message, if the node has verified it.
  final String? sender;

  /// Identifies the message within its cluster. An unstored message has none.
  final String? position;

  /// Whether this is a retained message at the start of a subscription.
  final bool isRetained;

  /// Whether this message became the current value of its topic.
  final bool setsValue;

  /// When the message's time to live ends, on this device's clock.
  final DateTime? expiresAt;

  /// Trace context, CloudEvents attributes, and the user properties of MQTT.
  final Map<String, List<String>> properties;

  /// Where the publisher expects an answer.
  final String? responseTopic;

  /// What the publisher expects with that answer.
  final Uint8List? correlationData;

  bool get _isJson => contentType?.contains(_jsonType) ?? false;

  /// The payload as text. JSON is encoded again, so its spaces and the spelling
  /// of its numbers can differ from what was published.
  String get text => switch (_data) {
    final Uint8List bytes => utf8.decode(bytes, allowMalformed: true),
    final String text when !_isJson => text,
    final value => jsonEncode(value, toEncodable: _largestFinite),
  };

  /// The payload as bytes.
  Uint8List get bytes => _data is Uint8List ? _data : utf8.encode(text);

  /// The payload as a JSON value. If it is not JSON, this throws a
  /// [TidingsException] of the kind [TidingsErrorKind.invalidValue].
  Object? get json {
    try {
      return _data is Uint8List || _data is String && !_isJson
          ? jsonDecode(text)
          : _data;
    } on FormatException catch (error) {
      throw _invalid('JSON: ${error.message}');
    }
  }

  /// Converts a JSON object to your class, as in `decode(Order.fromJson)`.
  ///
  /// If the payload is not what [fromJson] expects, this throws like [json].
  /// That affects neither the subscription nor the other values of a state.
  T decode<T>(T Function(Map<String, dynamic> json) fromJson) {
    try {
      return fromJson(json as Map<String, dynamic>);
    } catch (error, stack) {
      // Any publisher can send any JSON, so a failed cast is not a bug here.
      if (error is! TypeError && error is! FormatException) rethrow;
      Error.throwWithStackTrace(_invalid('a $T: $error'), stack);
    }
  }

  TidingsException _invalid(String expected) => TidingsException(
    TidingsErrorKind.invalidValue,
    'The message $position of $topic is not $expected',
    topics: [topic],
  );

  @override
  String toString() => 'TidingsMessage($topic, $position)';
}

/// Any publisher can send a number such as 1e999, which Dart reads as infinite
/// and refuses to write.
double _largestFinite(Object? number) =>
    (number as double).sign * double.maxFinite;

final _jsonType = RegExp(
  r'^(application/|[^;]*\+)json\s*(;|$)',
  caseSensitive: false,
);

/// What a message counts towards the limit of a state.
int costOf(TidingsMessage message) =>
    message.bytes.length + message.topic.length + 512;

/// Reads the data of the event `tidings.gap`, or throws a [FormatException].
TidingsGap parseGap(Object? json, String? cursor) =>
    json is Map<String, Object?>
    ? TidingsGap(
        json.optional('reason') ?? '',
        strings(json['topics']),
        skipped: json.optional('skipped'),
        cursor: cursor,
      )
    : throw const FormatException('A gap is not an object');

/// Converts a remaining time to live, such as `29950ms`.
DateTime? parseExpiry(String? timeToLive) => timeToLive == null
    ? null
    : DateTime.now().add(
        Duration(milliseconds: int.parse(timeToLive.replaceFirst('ms', ''))),
      );

/// Reads a message as a node sends it, or throws a [FormatException].
TidingsMessage parseMessage(Object? json, [String? cursor]) {
  if (json
      case final Map<String, Object?> json &&
          {'topic': final String topic, 'time': final String time}) {
    final properties =
        json.optional<Map<String, Object?>>('properties') ?? const {};
    final correlation = json.optional<String>('correlationData');
    return TidingsMessage(
      topic,
      json.bytes('data_base64') ??
          (json.containsKey('data') ? json['data'] : Uint8List(0)),
      time: DateTime.parse(time),
      type: json.optional('type'),
      contentType: json.optional('datacontenttype'),
      sender: json.optional('sender'),
      position: json.optional('position'),
      isRetained: json['retained'] == true,
      setsValue: json['retain'] == true,
      expiresAt: parseExpiry(json.optional('ttl')),
      properties: properties.map(
        (name, values) => MapEntry(name, strings(values)),
      ),
      responseTopic: json.optional('responseTopic'),
      correlationData: correlation == null
          ? json.bytes('correlationData_base64')
          : utf8.encode(correlation),
      cursor: cursor,
    );
  }
  throw const FormatException('A message has no topic or no time');
}

/// Reads the fields of a node's JSON.
extension Fields on Map<String, Object?> {
  /// Returns a field, or throws a [FormatException] if it has another type.
  T? optional<T extends Object>(String name) => switch (this[name]) {
    final T? value => value,
    _ => throw FormatException('The field $name is not a $T'),
  };

  /// Returns a field, or throws a [FormatException] if it is missing.
  T required<T extends Object>(String name) =>
      optional<T>(name) ??
      (throw FormatException('The field $name is missing'));

  /// Returns a field in base64.
  Uint8List? bytes(String name) => switch (optional<String>(name)) {
    final text? => base64.decode(text),
    null => null,
  };
}
