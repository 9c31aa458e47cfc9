import 'dart:convert';
import 'dart:io';
import 'dart:typed_data';

import 'events.dart';
import 'exception.dart';
import 'response.dart';

/// The result of `TidingsClient.get`.
final class CurrentValue {
  /// Creates a result, for example in your tests.
  const CurrentValue(this.message, this.version);

  /// The topic's current value (retained message), or null if it has none.
  final TidingsMessage? message;

  /// Pass this as `ifMatch`, and the write succeeds only if nobody has published
  /// to the topic since.
  final String version;
}

/// Reads the response of `GET /v1/topics/{topic}`, which has the attributes of
/// the message in its headers.
Future<CurrentValue> readValue(String topic, Response response) async {
  final version =
      response.header('Tidings-Head') ?? (throw notANode(response.node));
  if (response.header('Tidings-Behind') == 'true') {
    throw TidingsException(
      TidingsErrorKind.unavailable,
      '${response.node} may not have the newest value.',
    );
  }
  final payload = await response.readBytes();
  if (response.statusCode == HttpStatus.notFound) {
    return CurrentValue(null, version);
  }

  String text(String encoded) => utf8.decode(_percentDecode(encoded));
  T? header<T>(String name, T Function(String) convert) =>
      switch (response.header(name)) {
        final value? => convert(value),
        null => null,
      };

  final properties = <String, List<String>>{};
  for (final pair
      in response.header('Tidings-Properties')?.split('&') ??
          const <String>[]) {
    final [name, ...value] = pair.split('=');
    (properties[text(name)] ??= []).add(text(value.join('=')));
  }
  final message = TidingsMessage(
    topic,
    payload,
    time: header('Last-Modified', HttpDate.parse) ?? DateTime.now(),
    // Dart reads a header as Latin-1.
    type: header('Tidings-Event', (value) => utf8.decode(value.codeUnits)),
    contentType: response.header(HttpHeaders.contentTypeHeader),
    sender: header('Tidings-Sender', text),
    position: response.header('Tidings-Position'),
    isRetained: true,
    setsValue: true,
    expiresAt: parseExpiry(response.header('Tidings-TTL')),
    properties: properties,
    responseTopic: header('Tidings-Response-Topic', text),
    correlationData: header('Tidings-Correlation-Data', _percentDecode),
    cursor: response.header('Tidings-Cursor'),
  );
  return CurrentValue(message, version);
}

/// [Uri.decodeComponent] fails for bytes that are not UTF-8.
Uint8List _percentDecode(String encoded) => Uint8List.fromList(
  encoded
      .replaceAllMapped(
        RegExp('%([0-9A-Fa-f]{2})'),
        (match) => String.fromCharCode(int.parse(match[1]!, radix: 16)),
      )
      .codeUnits,
);
