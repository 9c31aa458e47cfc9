/// The client for the Tidings publish/subscribe server, for Flutter on phones
/// and desktops, and for other Dart programs. It does not run on the web.
///
/// Begin with [TidingsClient].
library;

import 'src/client.dart';

export 'src/client.dart' show TidingsClient;
export 'src/credentials.dart' show GrantsProvider, TokenProvider;
export 'src/events.dart' show TidingsEvent, TidingsGap, TidingsMessage;
export 'src/exception.dart' show TidingsErrorKind, TidingsException;
export 'src/presence.dart' show PresenceMember, PresenceOptions, RoomPresence;
export 'src/publisher.dart' show PublishReceipt;
export 'src/reader.dart' show TidingsConnectionState;
export 'src/state.dart' show StateUpdate, TidingsState;
export 'src/subscription.dart' show StartAt, TidingsSubscription;
export 'src/update.dart' show Edit;
export 'src/value.dart' show CurrentValue;
