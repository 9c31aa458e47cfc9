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

/// Returns the state after the notice `tidings.presence`.
RoomPresence applyPresence(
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
  return RoomPresence(
    topic,
    List.unmodifiable(after.values),
    count: notice.optional('count') ?? after.length,
    joined: [...after.values.where((member) => !before.containsKey(member.id))],
    left: [...before.values.where((member) => !after.containsKey(member.id))],
  );
}
