// The transports, in the order in which a client tries them. A transport opens, sends and closes, and passes on the
// items that core/dispatcher.js lists. It knows no subscription.
//
// `follow` reads one request, whose filters cannot change. `Socket` stays open, and takes operations.
// `lack(options)` says what the platform lacks for the transport, if anything.
// With `holdsCredentials`, a request lasts so long that it needs the new token and grants while it runs.

import { canStream } from "./platform.js";
import { followLongPolls } from "./transports/longpoll.js";
import { followEventStream } from "./transports/sse.js";
import { Socket, webSocketClass } from "./transports/websocket.js";

export const transports = {
  websocket: {
    Socket,
    lack: (options) => !webSocketClass(options) && "WebSocket. Pass a class in the option 'WebSocket'",
  },
  sse: {
    follow: followEventStream,
    holdsCredentials: true,
    lack: () => !canStream() && "streaming fetch. Use a transport other than 'sse'",
  },
  longpoll: {
    follow: followLongPolls,
    lack: () => false,
  },
};
