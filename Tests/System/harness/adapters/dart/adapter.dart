/// Runs the commands of ../README.md with the Dart library.
library;

import 'dart:async';
import 'dart:convert';
import 'dart:io';
import 'dart:typed_data';

import 'package:tidings/tidings.dart';

typedef Command = Map<String, dynamic>;

final clients = <String, TidingsClient>{};
final subscriptions = <String, TidingsSubscription>{};
final readers = <String, StreamIterator<TidingsEvent>>{};
final states = <String, ({TidingsState state, bool expectsJson})>{};

/// Built from the updates of each state, or the error that has ended it.
final copies = <String, Object>{};
final rooms = <String, String>{};

/// The subscription that has a client's rooms with the same presence options.
final presences = <String, TidingsSubscription>{};
final connectionStates = <String, List<TidingsConnectionState>>{};
final reported = <String, List<String>>{};
final outcomes = <String, List<Future<Object?>>>{};
final http = HttpClient();

void main() {
  stdin.transform(utf8.decoder).transform(const LineSplitter()).listen((
    line,
  ) async {
    final Command command = jsonDecode(line);
    final reply = {'id': command['id'], ...await outcome(run(command))};
    stdout.add(utf8.encode('${jsonEncode(reply)}\n'));
  }, onDone: () => exit(0));
}

Future<Map<String, Object?>> outcome(Future<Object?> call) async {
  try {
    return {'value': await call};
  } on TidingsException catch (error) {
    return {'error': describeError(error)};
  }
}

Map<String, Object?> describeError(TidingsException error) {
  final kind = error.kind.name;
  return {
    'kind': kind == 'cancelled'
        ? 'Cancelled'
        : '${kind[0].toUpperCase()}${kind.substring(1)}Error',
    'message': '$error',
    'outcome': error.maybeStored ? 'unknown' : 'refused',
    'key': error.key,
  };
}

Future<Object?> run(Command command) async {
  final String name = command['name'] ?? '';
  late final client = clients[command['client']]!;
  late final subscription = subscriptions[name]!;
  switch (command['op']) {
    case 'features':
      return [
        ...['catch-up', 'own-ca', 'newest', 'message-cursors'],
        ...['presence', 'connection-check'],
      ];
    case 'reset':
      for (final client in clients.values) {
        client.close();
      }
    case 'connect':
      clients[name] = connect(command, reported[name] = []);
    case 'reported':
      return reported[name];
    case 'publish':
      return publish(client, command);
    case 'enqueue':
      final calls = outcomes[name] = [];
      for (final Command message in command['messages']) {
        calls.add(outcome(publish(client, message)));
        if (command['interval'] case final num interval) {
          await Future<void>.delayed(seconds(interval));
        }
      }
    case 'outcomes':
      return outcomes[name]!.wait;
    case 'close':
      client.close();
    case 'subscribe':
      final lost = reported[name] = [];
      final started = subscriptions[name] = client.subscribe(
        strings(command['filters']),
        from: start(command),
        newest: command['newest'] == true,
        deletions: command['deletions'] == true,
        onRefused: command['continues'] == true
            ? (filter, _) => lost.add(filter)
            : null,
      );
      readers[name] = StreamIterator(started);
      final seen = connectionStates[name] = [started.connectionState];
      started.connectionStates.listen(seen.add);
      await started.ready;
    case 'connectionStates':
      return [
        for (final each in connectionStates[name]!)
          each.name.replaceFirst('Up', '-up'),
      ];
    case 'get':
      final CurrentValue(:message, :version) = await client.get(
        command['topic'],
      );
      return {
        'version': version,
        'value': message == null ? null : describe(message),
      };
    case 'set':
      return describeReceipt(
        await client.set(
          command['topic'],
          payload(command),
          ifMatch: command['ifMatch'],
          type: command['type'],
          key: command['key'],
          timeToLive: command['ttl'] == null ? null : seconds(command['ttl']),
        ),
      );
    case 'clear':
      return describeReceipt(
        await client.clear(command['topic'], ifMatch: command['ifMatch']),
      );
    case 'update':
      var calls = 0;
      final receipt = await client.update(command['topic'], (current) {
        calls++;
        return edit(command, current);
      });
      return {'changed': receipt != null, 'calls': calls};
    case 'readValues':
      final values = await client.values(
        command['filter'],
        maxBytes: command['maxBytes'] ?? 64 << 20,
      );
      return describeValues(values, false);
    case 'state':
      final state = command['maxBytes'] == null
          ? client.state(command['filter'])
          : client.state(command['filter'], maxBytes: command['maxBytes']);
      states[name] = (
        state: state,
        expectsJson: command['expectsJson'] == true,
      );
      final copy = copies[name] = <String, TidingsMessage>{};
      state.listen((update) {
        copy.addAll(update.changed);
        update.removed.forEach(copy.remove);
      }, onError: (Object error) => copies[name] = error);
      await state.ready;
    case 'values':
      final (:state, :expectsJson) = states[name]!;
      final copy = copies[name]!;
      if (copy is! Map<String, TidingsMessage>) throw copy;
      return {
        'complete': state.isComplete,
        'values': describeValues(state.values, expectsJson),
        'copy': describeValues(copy, expectsJson),
      };
    case 'take':
      final (reader, items) = (readers[name]!, <Object>[]);
      while (items.length < command['count'] && await reader.moveNext()) {
        items.add(describe(reader.current));
      }
      return items;
    case 'cursor':
      return subscription.cursor;
    case 'add':
      return subscription.add(command['filter'], from: start(command));
    case 'remove':
      subscription.remove(command['filter']);
    case 'unsubscribe':
      if (rooms[name] case final room?) {
        subscription.remove(room);
      } else {
        subscriptions[name]?.close();
        states[name]?.state.close();
      }
    case 'history':
      final messages = await client.history(
        command['topic'],
        limit: command['count'],
        before: command['before'],
        upTo: command['upTo'],
      );
      return [
        for (final each in messages)
          {...describe(each), 'position': each.position},
      ];
    case 'presence':
      final options = PresenceOptions(
        enter: command['enter'] == true,
        member: command['member'],
        data: command['data'],
      );
      final room = rooms[name] = command['topic'];
      final key = jsonEncode([
        for (final each in ['client', 'enter', 'member', 'data']) command[each],
      ]);
      subscriptions[name] = presences[key] ??= client.subscribe(
        [],
        presence: options,
      )..listen(null);
      await subscription.add(room);
    case 'members':
      final members = subscription.presenceOf(rooms[name]!)?.members ?? [];
      return [
        for (final each in members) {'id': each.id, 'data': each.data},
      ];
    case 'checkConnection':
      client.checkConnection();
    default:
      throw UnsupportedError('unknown command ${command['op']}');
  }
  return null;
}

Edit edit(Command command, TidingsMessage? current) =>
    switch (command['edit']) {
      'keep' => const Edit.keep(),
      'clear' => const Edit.clear(),
      'throw' => throw const TidingsException(
        TidingsErrorKind.conflict,
        'from the function',
      ),
      _ => Edit.set({
        'n': [
          (current?.decode(
                    (json) => (json['n'] as List<Object?>).first! as int,
                  ) ??
                  0) +
              1,
        ],
      }, timeToLive: command['ttl'] == null ? null : seconds(command['ttl'])),
    };

TidingsClient connect(Command command, List<String> retries) {
  final [address, ...fallbacks] = strings(command['urls']);
  final (tokenUrl, grantUrl) = (command['tokenUrl'], command['grantUrl']);
  final context = command['caFile'] == null
      ? null
      : (SecurityContext()..setTrustedCertificates(command['caFile']));
  return TidingsClient(
    address,
    fallbacks: fallbacks,
    retryFor: seconds(command['retryFor']),
    token: tokenUrl == null ? null : () => fetch(tokenUrl),
    grants: grantUrl == null
        ? null
        : (topics) async => Map.from(jsonDecode(await fetch(grantUrl, topics))),
    createHttpClient: () => HttpClient(context: context),
    onRetry: (error, _) => retries.add('$error'),
  );
}

Future<Object?> publish(TidingsClient client, Command command) async {
  final receipt = await client.publish(
    command['topic'],
    payload(command),
    stored: command['stored'] != false,
    ifMatch: command['ifMatch'],
    timeToLive: command['ttl'] == null ? null : seconds(command['ttl']),
    type: command['type'],
    key: command['key'],
    retain: command['retain'] == true,
    closeTopic: command['close'] == true,
    properties: {
      for (final MapEntry(:key, :value)
          in (command['properties'] ?? {}).entries)
        key: strings(value),
    },
    responseTopic: command['responseTopic'],
    correlationData: fromHex(command['correlation']),
  );
  return describeReceipt(receipt);
}

Object payload(Command command) =>
    command['text'] ??
    command['json'] ??
    fromHex(command['hex']) ??
    'x' * command['size'];

Map<String, Object?> describeValues(
  Map<String, TidingsMessage> values,
  bool asJson,
) => values.map((topic, value) {
  try {
    return MapEntry(
      topic,
      asJson ? value.decode(Map<String, int>.from) : value.text,
    );
  } on TidingsException catch (error) {
    return MapEntry(topic, describeError(error)['kind']);
  }
});

Map<String, Object?> describeReceipt(PublishReceipt receipt) => {
  'duplicate': receipt.isDuplicate,
  'dropped': receipt.isDropped,
  'position': receipt.position,
};

Duration seconds(num count) => const Duration(seconds: 1) * count;

StartAt start(Command command) => switch (command) {
  {'cursor': final String cursor} => StartAt.cursor(
    cursor,
    added: strings(command['added']),
  ),
  {'last': final int count} => StartAt.last(count),
  {'retained': true} => StartAt.retained,
  {'since': 'earliest'} => StartAt.earliest,
  _ => StartAt.latest,
};

Map<String, Object?> describe(TidingsEvent event) => switch (event) {
  TidingsGap() => {
    'gap': event.reason,
    'topics': event.topics,
    'cursor': event.cursor,
  },
  TidingsMessage() => {
    'topic': event.topic,
    'type': event.type,
    'sender': event.sender,
    'cursor': event.cursor,
    if (event.properties.isNotEmpty) ...{
      'properties': event.properties,
      'responseTopic': event.responseTopic,
      'correlation': toHex(event.correlationData),
    },
    ...switch (event.contentType) {
      'application/json' => {'json': event.json},
      'application/octet-stream' => {'hex': toHex(event.bytes)},
      _ => {'text': event.text},
    },
  },
};

Future<String> fetch(String url, [Object? json]) async {
  final request = await http.openUrl(
    json == null ? 'GET' : 'POST',
    Uri.parse(url),
  );
  final body = json == null ? <int>[] : utf8.encode(jsonEncode(json));
  final response =
      await (request
            ..contentLength = body.length
            ..add(body))
          .close();
  final text = await utf8.decodeStream(response);
  return response.statusCode == 200
      ? text
      : throw HttpException('status ${response.statusCode}');
}

List<String> strings(List<dynamic>? list) => [...?list?.cast()];

Uint8List? fromHex(String? hex) => hex == null
    ? null
    : Uint8List.fromList([
        for (var i = 0; i < hex.length; i += 2)
          int.parse(hex.substring(i, i + 2), radix: 16),
      ]);

String? toHex(List<int>? bytes) =>
    bytes?.map((byte) => byte.toRadixString(16).padLeft(2, '0')).join();
