import 'dart:async';
import 'dart:convert';
import 'dart:io';
import 'dart:typed_data';

import 'exception.dart';
import 'scope.dart';

const _lineFeed = 10;

/// A complete Server-Sent Event.
typedef ServerEvent = ({String? id, String? name, String? data});

/// The response of a node. Its body is downloaded only while someone reads it,
/// and the time between two reads does not count as silence.
final class Response {
  /// Takes over a response, and closes its connection when [_scope] ends.
  Response(this.node, this._http, this._scope, this._silence)
    : _chunks = StreamIterator(_http) {
    _next = _chunks.moveNext()
      ..ignore(); // Only a body with a listener can be cancelled.
    _scope.onCancel((_) => _chunks.cancel().ignore());
  }

  /// The address of the node.
  final String node;

  /// How long the node wants this client to wait when the stream has ended.
  Duration? retryDelay;

  final HttpClientResponse _http;
  final Scope _scope;
  final Duration _silence;
  final StreamIterator<List<int>> _chunks;
  Future<bool>? _next;
  List<int> _chunk = const [];
  var _offset = 0;

  /// The HTTP status.
  int get statusCode => _http.statusCode;

  /// Returns the first value of a header.
  String? header(String name) => _http.headers[name]?.first;

  /// The seconds in the header `Retry-After`.
  int? get retryAfter =>
      int.tryParse(header(HttpHeaders.retryAfterHeader) ?? '');

  /// Whether the body has this media type.
  bool hasType(String type) =>
      header(HttpHeaders.contentTypeHeader)?.startsWith(type) ?? false;

  /// Ends the exchange. A connection whose body is not complete is closed.
  void close() => _scope.cancel(const HttpException('closed'));

  /// Reads the body as a JSON object.
  Future<Map<String, Object?>> readJson([
    String type = 'application/json',
  ]) async {
    if (!hasType(type)) throw notANode(node);
    return decodeObject(utf8.decode(await readBytes()));
  }

  /// Reads the whole body.
  Future<Uint8List> readBytes() async {
    final body = BytesBuilder(copy: false);
    while (await _readChunk()) {
      body.add(_chunk);
    }
    close();
    return body.takeBytes();
  }

  /// Returns the next event, or null at the end of the stream. An event that
  /// the end has cut off is dropped.
  Future<ServerEvent?> readEvent() async {
    String? id, name, data;
    while (true) {
      final line = await _readLine();
      if (line == null) return null;
      if (line.isEmpty) return (id: id, name: name, data: data);
      final colon = line.indexOf(':');
      if (colon <= 0) continue;
      final value = line.substring(
        colon + (line.startsWith(' ', colon + 1) ? 2 : 1),
      );
      switch (line.substring(0, colon)) {
        case 'id':
          id = value;
        case 'event':
          name = value;
        case 'data':
          data = data == null ? value : '$data\n$value';
        case 'retry':
          if (int.tryParse(value) case final delay? && >= 0 && < 1 << 32) {
            retryDelay = Duration(milliseconds: delay);
          }
      }
    }
  }

  /// Decodes whole lines, because a chunk can end within a character.
  Future<String?> _readLine() async {
    final line = BytesBuilder(copy: false);
    while (true) {
      final end = _chunk.indexOf(_lineFeed, _offset);
      line.add(_chunk.sublist(_offset, end < 0 ? null : end));
      if (end >= 0) {
        _offset = end + 1;
        final text = utf8.decode(line.takeBytes());
        return text.endsWith('\r') ? text.substring(0, text.length - 1) : text;
      }
      if (!await _readChunk()) return null;
    }
  }

  Future<bool> _readChunk() async {
    final next = _next ?? _chunks.moveNext();
    _next = null;
    if (!await _scope.wait(next, timeout: _silence)) return false;
    _chunk = _chunks.current;
    _offset = 0;
    return true;
  }
}

/// Throws a [FormatException] unless [text] is a JSON object.
Map<String, Object?> decodeObject(String text) => switch (jsonDecode(text)) {
  final Map<String, Object?> object => object,
  _ => throw const FormatException('Expected a JSON object'),
};
