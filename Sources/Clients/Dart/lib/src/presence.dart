import 'dart:convert';

import 'credentials.dart';
import 'events.dart';

/// Makes a subscription follow who is online in its topics.
final class PresenceOptions {
  /// Creates options. By default, the user enters all topics under its name.
  const PresenceOptions({
    this.topics,
    this.enter = true,
    this.member,
    this.data,
  });

  /// Limits presence to these of the subscription's topics. Without it, all
  /// filters without a wildcard count. A subscription can have up to 256.
  final Set<String>? topics;

  /// Whether the user appears as a member, or only watches.
  final bool enter;

  /// The member's name. With access control, leave it out: the name is then
  /// that of the user.
  final String? member;

  /// A JSON value of up to 1,024 bytes that the others see, such as a status.
  final Object? data;
}

/// Applies the options to a subscription's filters.
extension Coverage on PresenceOptions {
  /// Whether presence covers this filter.
  bool covers(String filter) =>
      topics?.contains(filter) ?? !hasWildcard(filter);
}

/// Someone who is online in a topic, with one or more connections.
final class PresenceMember {
  /// Creates a member, for example in your tests.
  const PresenceMember(this.id, [this.data]);

  /// The member's name.
  final String id;

  /// The JSON value that the member has set. The node does not verify it.
  final Object? data;

  @override
  String toString() => 'PresenceMember($id)';
}

/// Who is online in one topic, and what has just changed.
final class RoomPresence {
  /// Creates a state, for example in your tests.
  const RoomPresence(
    this.topic,
    this.members, {
    required this.count,
    this.joined = const [],
    this.left = const [],
  });

  /// The topic.
  final String topic;

  /// The members. In a topic with more than 1,000, some are missing.
  final List<PresenceMember> members;

  /// The number of all members.
  final int count;

  /// The members that the previous state did not have.
  final List<PresenceMember> joined;

  /// The members of the previous state that are gone.
  final List<PresenceMember> left;
}

/// Returns the state after the notice `tidings.presence`, or null if nothing
/// has changed. Each reconnect brings all lists again.
RoomPresence? applyPresence(
  String topic,
  RoomPresence? previous,
  Map<String, Object?> notice,
) {
  Map<String, PresenceMember> listed(String field) => {
    for (final member in notice.optional<List<Object?>>(field) ?? const [])
      if (member case {'id': final String id})
        id: PresenceMember(id, member['data']),
  };

  final before = {
    for (final member in previous?.members ?? const <PresenceMember>[])
      member.id: member,
  };
  final replaces = notice.containsKey('members') && notice['partial'] != true;
  final after = {
    if (!replaces) ...before,
    ...listed('members'),
    ...listed('joined'),
  };
  listed('left').keys.forEach(after.remove);
  final count = notice.optional<int>('count') ?? after.length;
  bool isKnown(PresenceMember member) =>
      before.containsKey(member.id) &&
      jsonEncode(before[member.id]!.data, toEncodable: _describe) ==
          jsonEncode(member.data, toEncodable: _describe);
  if (count == previous?.count &&
      after.length == before.length &&
      after.values.every(isKnown)) {
    return null;
  }
  return RoomPresence(
    topic,
    List.unmodifiable(after.values),
    count: count,
    joined: [...after.values.where((member) => !before.containsKey(member.id))],
    left: [...before.values.where((member) => !after.containsKey(member.id))],
  );
}

/// A member's data can have a number such as 1e999, which Dart refuses to write.
String _describe(Object? number) => '$number';
