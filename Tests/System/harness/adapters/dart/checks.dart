/// What is specific to the Dart library. test_dart_client.py runs each check.
///
/// A check ends without `exit`, so a timer or a socket that is left keeps its
/// process running. An error that nothing handles fails it.
library;

import 'dart:async';
import 'dart:convert';
import 'dart:io';
import 'dart:typed_data';

import 'package:tidings/tidings.dart';

const noNode = 'http://127.0.0.1:1';
late final String address;
late final String topic;
late final client = TidingsClient(address);
final timers = <Timer>[];

final checks = <String, Future<void> Function()>{
  'close ends every call': () async {
    final retried = Completer<void>();
    final unreachable = TidingsClient(
      noNode,
      onRetry: (_, _) => retried.isCompleted ? null : retried.complete(),
    );
    final signingIn = TidingsClient(
      address,
      token: () => Completer<String>().future,
    );
    final granting = TidingsClient(
      address,
      grants: (_) => Completer<Map<String, String>>().future,
    );
    final clients = [client, unreachable, signingIn, granting];
    final calls = [
      for (final each in clients.skip(1)) ...[
        // Its kind depends on whether an attempt is under way at the close.
        each
            .publish(topic, '')
            .then(
              (_) => false,
              onError: (Object error) => '$error'.contains('closed'),
            )
            .then((isClosed) => expect(isClosed, true)),
        fails(each.history(topic), TidingsErrorKind.closed),
        fails(each.state(topic).ready, TidingsErrorKind.closed),
        fails(each.subscribe([]).add(topic), TidingsErrorKind.closed),
        fails(each.subscribe([topic]).ready, TidingsErrorKind.closed),
      ],
    ];
    client.subscribe([topic]); // without a listener
    final quiet = client.subscribe([
      'quiet',
    ], presence: const PresenceOptions(member: 'ann'));
    calls.addAll([quiet.drain(), quiet.presence.drain()]);
    await (quiet.ready, retried.future, client.publish(topic, '')).wait;
    for (final each in clients) {
      each.close();
    }
    await Future.wait(calls);
    await fails(client.publish(topic, ''), TidingsErrorKind.notSent);
  },
  'a paused listener loses nothing': () async {
    final subscription = client.subscribe([topic]);
    final reader = StreamIterator(subscription);
    await subscription.ready;
    for (var number = 0; number < 20; number++) {
      await client.publish(topic, '$number'.padRight(500000));
    }
    for (var number = 0; number < 20; number++) {
      await reader.moveNext();
      expect((reader.current as TidingsMessage).text.trim(), '$number');
      await Future<void>.delayed(Duration.zero);
      expect(subscription.cursor, reader.current.cursor);
    }
  },
  'a listener that throws gets the next message': () async {
    final errors = StreamController<Object>();
    final subscription = client.subscribe([topic], from: StartAt.earliest);
    runZonedGuarded(
      () =>
          subscription.listen((event) => throw (event as TidingsMessage).text),
      (error, _) => errors.add(error),
    );
    await client.publish(topic, 'a');
    await client.publish(topic, 'b');
    expect(await errors.stream.take(2).toList(), ['a', 'b']);
  },
  'a token function can throw or sign out': () async {
    var calls = 0;
    final retries = <String>[];
    final flaky = TidingsClient(
      address,
      token: () => ++calls == 1 ? jsonDecode('{"token": "secret"') : null,
      onRetry: (error, _) => retries.add('$error'),
    );
    await flaky.publish(topic, '');
    expect(
      [
        retries.single.contains('token function'),
        retries.single.contains('secret'),
      ],
      [true, false],
    );
    final signedOut = TidingsClient(
      address,
      token: () => throw const TidingsException(
        TidingsErrorKind.authentication,
        'signed out',
      ),
    );
    await fails(
      signedOut.subscribe([topic]).first,
      TidingsErrorKind.authentication,
    );
    flaky.close();
    signedOut.close();
  },
  'no payload stops a subscription': () async {
    final reader = StreamIterator(
      client.subscribe([topic], from: StartAt.earliest),
    );
    final deep = '${'[' * 20000}${']' * 20000}';
    for (final payload in [
      deep,
      '1e999',
      '"text"',
      'null',
      '{broken',
      '',
      '{"cups":"two"}',
      '{"cups":2}',
    ]) {
      await client.publish(
        topic,
        utf8.encode(payload),
        contentType: 'application/json',
      );
      await reader.moveNext();
      int? cups;
      try {
        cups = (reader.current as TidingsMessage).decode(
          (json) => json['cups'] as int,
        );
      } on TidingsException catch (error) {
        expect(error.kind.name, 'invalidValue');
      }
      expect((reader.current as TidingsMessage).text.isNotEmpty, true);
      expect(cups, payload == '{"cups":2}' ? 2 : null);
    }
    await fails(
      client.publish(topic, DateTime.now()),
      TidingsErrorKind.invalidRequest,
    );
    await fails(
      client.publish(topic, Uint8List(1 << 20)),
      TidingsErrorKind.invalidRequest,
    );
  },
  'a refused add before the start leaves the other filters alone': () async {
    final subscription = client.subscribe([topic], from: StartAt.earliest);
    await fails(subscription.add('a/#/b'), TidingsErrorKind.invalidRequest);
    await fails(
      subscription.add('a', from: StartAt.earliest),
      TidingsErrorKind.invalidRequest,
    );
    await subscription.ready;
    expect([...subscription.filters], [topic]);
    await client.publish(topic, 'kept');
    expect((await subscription.first as TidingsMessage).text, 'kept');
    await fails(subscription.add('a'), TidingsErrorKind.invalidRequest);
  },
  'an add that a limit refuses leaves the other filters alone': () async {
    final node = await HttpServer.bind('127.0.0.1', 0);
    node.listen((request) async {
      final {'topics': topics, 'cursor': cursor} =
          jsonDecode(await utf8.decodeStream(request)) as Map;
      final response = request.response;
      if (topics.length > 1) {
        response.statusCode = HttpStatus.tooManyRequests;
      } else {
        response.headers.contentType = ContentType('text', 'event-stream');
        final message = {
          'topic': topics.single,
          'time': '2030-01-01T00:00:00Z',
          'data': 'after $cursor',
        };
        response.write('id: next\ndata: ${jsonEncode(message)}\n\n');
      }
      await response.close();
    });
    final limited = TidingsClient('http://127.0.0.1:${node.port}');
    final subscription = limited.subscribe([
      'a',
    ], from: const StartAt.cursor('stored'));
    await subscription.ready;
    await fails(subscription.add('b'), TidingsErrorKind.limit);
    final messages = subscription.cast<TidingsMessage>().take(2);
    expect(await messages.map((each) => each.text).toList(), [
      'after stored',
      'after next',
    ]);
    limited.close();
    await node.close(force: true);
  },
  'an add fails when its time is over': () async {
    final offline = TidingsClient(noNode, retryFor: Duration.zero);
    final subscription = offline.subscribe([]);
    await fails(subscription.add(topic), TidingsErrorKind.unavailable);
    expect([...subscription.filters], []);
    offline.close();
  },
  'remove drops the messages that wait, and the cursor follows the listener':
      () async {
        final (kept, left) = ('$topic/kept', '$topic/left');
        await [client.set(kept, 'kept'), client.set(left, 'left')].wait;
        final subscription = client.subscribe([left], from: StartAt.retained);
        await subscription.ready;
        await subscription.add(kept, from: StartAt.retained);
        expect([subscription.cursor, ...subscription.cursorFilters], [null]);
        subscription.remove(left);
        expect((await subscription.first as TidingsMessage).text, 'kept');
        expect([...subscription.cursorFilters], [kept]);
      },
  'refused presence options leave the previous ones': () async {
    final room = client.subscribe([
      topic,
    ], presence: const PresenceOptions(member: 'ann'));
    await room.presence.firstWhere((state) => state.count == 1);
    await fails(
      room.setPresence(PresenceOptions(member: 'ann', data: 'x' * 2000)),
      TidingsErrorKind.invalidRequest,
    );
    final changed = room.presence.firstWhere(
      (state) => state.members.any((member) => member.data == 'busy'),
    );
    await room.setPresence(const PresenceOptions(member: 'ann', data: 'busy'));
    await changed;
  },
  'a paused listener of a state gets the changes merged': () async {
    await client.set('$topic/old', 'old');
    final state = client.state('$topic/+');
    final paused = StreamIterator(state);
    await paused.moveNext();
    expect(
      [paused.current.isComplete, ...paused.current.changed.keys],
      [true, '$topic/old'],
    );
    await [
      client.set('$topic/brief', 'brief'),
      client.clear('$topic/brief'),
      client.clear('$topic/old'),
      client.set('$topic/new', 'first'),
      client.set('$topic/new', 'second', timeToLive: const Duration(hours: 1)),
    ].wait;
    await state.firstWhere(
      (_) => state['$topic/new']?.text == 'second' && state.values.length == 1,
    );
    await paused.moveNext();
    expect(
      [...paused.current.changed.values.map((each) => each.text)],
      ['second'],
    );
    expect([...paused.current.removed], ['$topic/old']);
  },
  'get returns the attributes of the value': () async {
    await client.publish(
      topic,
      {'a': 1},
      retain: true,
      type: 'größe',
      timeToLive: const Duration(hours: 1),
      properties: {
        'a b': ['é &=+', '2'],
      },
      responseTopic: 'answers/ä',
      correlationData: [0, 255],
    );
    final value = (await client.get(topic)).message!;
    expect(
      [
        value.json,
        value.type,
        value.properties,
        value.responseTopic,
        value.correlationData,
      ],
      [
        {'a': 1},
        'größe',
        {
          'a b': ['é &=+', '2'],
        },
        'answers/ä',
        [0, 255],
      ],
    );
    expect(value.expiresAt!.isAfter(value.time), true);
  },
  'a publish sends its data as it was at the call': () async {
    final draft = {'text': 'Hello'};
    final published = client.publish(topic, draft);
    draft.clear();
    await published;
    expect((await client.history(topic)).single.json, {'text': 'Hello'});
  },
  'the http client of the application is used and replaced': () async {
    var created = 0;
    final proxied = TidingsClient(
      'http://localhost:1',
      createHttpClient: () {
        created++;
        return HttpClient()
          ..connectionFactory = (_, _, _) =>
              Socket.startConnect('127.0.0.1', Uri.parse(address).port);
      },
    );
    await proxied.publish(topic, '');
    proxied.checkConnection();
    await proxied.publish(topic, '');
    expect(created, 2);
    proxied.close();
  },
  'options reach the node': () async {
    await client.publish(topic, 'early', ifMatch: '0');
    await fails(
      client.publish(topic, '', ifMatch: '0'),
      TidingsErrorKind.conflict,
    );
    await client.publish(
      topic,
      'fleeting',
      timeToLive: const Duration(microseconds: 1),
    );
    while ((await client.history(topic)).length > 1) {}
    final after = (await client.history(
      topic,
    )).single.time.add(const Duration(milliseconds: 1));
    await client.publish(topic, 'late');
    final reader = StreamIterator(
      client.subscribe([topic], from: StartAt.time(after.toLocal())),
    );
    await reader.moveNext();
    expect((reader.current as TidingsMessage).text, 'late');
    expect(
      (await client.publish(topic, 'typing', stored: false)).position,
      null,
    );
  },
};

Future<void> main(List<String> arguments) async {
  final [node, name] = arguments;
  address = node;
  topic = name;
  final notesTimers = ZoneSpecification(
    createTimer: (_, parent, zone, duration, callback) {
      timers.add(parent.createTimer(zone, duration, callback));
      return timers.last;
    },
  );
  await runZoned(zoneSpecification: notesTimers, () async {
    await checks[name]!();
    client.close();
  });
  await Future<void>.delayed(Duration.zero);
  expect(timers.where((timer) => timer.isActive).length, 0);
  print('passed');
}

void expect(Object? actual, Object? expected) {
  if (jsonEncode(actual) != jsonEncode(expected))
    throw StateError('got $actual, expected $expected');
}

Future<void> fails(Future<Object?> call, TidingsErrorKind kind) async {
  try {
    await call;
  } on TidingsException catch (error) {
    return expect(error.kind.name, kind.name);
  }
  throw StateError('expected the error ${kind.name}');
}
