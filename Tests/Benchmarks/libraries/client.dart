// The workloads of ../measure_libraries.py, with the Dart library.

import 'dart:convert';
import 'dart:io';

import 'package:tidings/tidings.dart';

Future<void> main(List<String> arguments) async {
  final client = TidingsClient(arguments[0]);
  final http = HttpClient();
  final data = 'x' * 100;
  await for (final line
      in stdin.transform(utf8.decoder).transform(const LineSplitter())) {
    final [workload, topic, number, _] = line.split(' ');
    var count = int.parse(number);
    switch (workload) {
      case 'publish':
        while (count-- > 0) {
          await client.publish(topic, data);
        }
      case 'bare':
        while (count-- > 0) {
          final request = await http.postUrl(
            Uri.parse('${arguments[0]}/v1/topics/$topic'),
          );
          request
            ..contentLength = data.length
            ..write(data);
          jsonDecode(await utf8.decodeStream(await request.close()));
        }
      case 'burst':
        await Future.wait(
          List.generate(count, (_) => client.publish(topic, data)),
        );
      case 'receive':
        final events = client.subscribe([topic], from: StartAt.earliest);
        final received = events
            .where((event) => event is TidingsMessage)
            .take(count)
            .drain<void>();
        print('ready');
        await received;
    }
    print('done');
  }
}
