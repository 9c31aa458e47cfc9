# The HTTP API of a Tidings node. See reference/http.md for explanations and examples.
# Tests/System/conformance/test_openapi.py checks a running node against this file, with schemathesis.
openapi: 3.1.0
info:
  title: Tidings
  version: 0.7.0
  license: {name: Apache-2.0, identifier: Apache-2.0}
  description: |
    Publish and subscribe to messages over HTTP/1.1 or HTTP/2.

    - Every `GET` also supports `HEAD`.
    - Every path answers `OPTIONS` with `204` and `Allow`. Preflight requests of browsers get CORS headers instead.
    - Other methods get `405` with `Allow`.
    - `/v1/events` also supports the method `QUERY`, which OpenAPI 3.1 cannot describe. It works like `POST`.
    - Every error is an `application/problem+json` document. Invalid or unsupported HTTP can also get `501` or `505`; the node
      then closes the connection.
servers:
  - url: http://127.0.0.1:8080
    description: A node on this machine
externalDocs: {description: HTTP reference, url: reference/http.md}
# Without credentials, a client may do what the rules allow `anyone`. On a node without rules, that is everything.
security: [{token: []}, {password: []}, {cookie: []}, {secureCookie: []}, {certificate: []}, {}]
tags:
  - {name: publish, description: Publish messages and set current values}
  - {name: subscribe, description: Subscribe to messages and read them}
  - {name: streams, description: Durable streams}
  - {name: consumers, description: Manage consumers and groups of workers}
  - {name: webhooks, description: Post messages to a URL}
  - {name: operate, description: Monitor and manage nodes}
  - {name: pages, description: Files for browsers}

paths:
  /v1/topics/{topic}:
    parameters:
      - $ref: "#/components/parameters/topicInPath"
    post:
      operationId: publish
      tags: [publish]
      summary: Publish the body
      description: The answer comes when the message is on disk. Any media type is allowed; subscribers get the same Content-Type. The headers `Tidings-Properties` (like a query), `Tidings-Response-Topic`, `Tidings-Correlation-Data`, `traceparent`, `tracestate`, `baggage` and `ce-NAME` become properties of the message.
      parameters:
        - {name: Tidings-Split, in: header, description: "Publish the body as several messages, while it arrives. Then close the topic, unless Tidings-Close is `false`.", schema: {enum: [lines, events, chunks]}}
        - $ref: "#/components/parameters/Tidings-Event"
        - $ref: "#/components/parameters/Idempotency-Key"
        - $ref: "#/components/parameters/Tidings-TTL"
        - $ref: "#/components/parameters/If-Match"
        - $ref: "#/components/parameters/Tidings-Close"
        - $ref: "#/components/parameters/Tidings-Lease"
        - {name: Tidings-Stored, in: header, description: "`false`: the message is not stored, and only reaches current subscribers.", schema: {enum: ["true", "false"], default: "true"}}
        - $ref: "#/components/parameters/Tidings-Ack"
      requestBody: {$ref: "#/components/requestBodies/Payload"}
      responses:
        "200":
          description: "The message is on disk. If `duplicate` is true, it was published before. With `Tidings-Split`, all messages are on disk."
          content:
            application/json:
              schema: {oneOf: [{$ref: "#/components/schemas/Published"}, {$ref: "#/components/schemas/PublishedBody"}]}
              example: {topic: orders/42, cursor: v1~0123456789ab~2.1, position: "2.1", time: "2026-11-21T16:00:00.000Z", duplicate: false}
        "202": {$ref: "#/components/responses/Accepted"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "412": {$ref: "#/components/responses/PreconditionFailed"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "415": {$ref: "#/components/responses/NoMediaType"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    put:
      operationId: publishValue
      tags: [publish]
      summary: Publish the body and make it the current value
      parameters:
        - $ref: "#/components/parameters/Tidings-Event"
        - $ref: "#/components/parameters/Idempotency-Key"
        - $ref: "#/components/parameters/Tidings-TTL"
        - $ref: "#/components/parameters/If-Match"
        - $ref: "#/components/parameters/Tidings-Close"
        - $ref: "#/components/parameters/Tidings-Lease"
        - $ref: "#/components/parameters/Tidings-Ack"
      requestBody: {$ref: "#/components/requestBodies/Payload"}
      responses:
        "200": {$ref: "#/components/responses/Published"}
        "202": {$ref: "#/components/responses/Accepted"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "412": {$ref: "#/components/responses/PreconditionFailed"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "415": {$ref: "#/components/responses/NoMediaType"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    get:
      operationId: currentValue
      tags: [subscribe]
      summary: Read the current value
      parameters:
        - $ref: "#/components/parameters/If-None-Match"
      responses:
        "200":
          description: The payload with its original Content-Type, or application/octet-stream if it was published without one.
          headers:
            ETag: {$ref: "#/components/headers/ETag"}
            Last-Modified: {$ref: "#/components/headers/Last-Modified"}
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
            Tidings-Position: {$ref: "#/components/headers/Tidings-Position"}
            Tidings-Sender: {description: "The verified user, percent-encoded, if the message is stamped.", schema: {type: string}}
            Tidings-Properties: {description: "The properties, encoded like a query.", schema: {type: string}}
            Tidings-Response-Topic: {description: Percent-encoded., schema: {type: string}}
            Tidings-Correlation-Data: {description: Percent-encoded., schema: {type: string}}
            Tidings-Head: &head {description: "The offset of the topic's newest message, or 0 if it has none. `-ttl` follows if the value has a time to live. Send it as `If-Match` to write only if nothing has changed or expired.", schema: {type: string, pattern: '^[0-9]+(-ttl)?$'}}
            Tidings-TTL: {description: "The remaining time to live, if the value has one.", schema: {type: string, pattern: '^[0-9]+ms$'}}
            Tidings-Properties-Omitted: {description: "Instead of those three, if they exceed 3 KiB.", schema: {const: "true"}}
            Tidings-Cursor: {$ref: "#/components/headers/Tidings-Cursor"}
            Tidings-Event: {$ref: "#/components/headers/Tidings-Event"}
            X-Content-Type-Options: {description: Browsers must not guess the content type., schema: {const: nosniff}}
            Content-Security-Policy: {description: Published HTML cannot run scripts with the node's origin., schema: {const: sandbox}}
          content:
            "*/*": {example: "on"}
        "304": {$ref: "#/components/responses/Unchanged"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404":
          description: The topic has no current value.
          headers:
            Tidings-Head: *head
          content:
            application/problem+json:
              schema: {$ref: "#/components/schemas/Problem"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "500": {$ref: "#/components/responses/Damaged"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: clearValue
      tags: [publish]
      summary: Clear the current value
      description: Publishes an event of type `tidings.cleared`. Other headers for publishing are validated, but have no effect.
      parameters:
        - $ref: "#/components/parameters/Idempotency-Key"
        - $ref: "#/components/parameters/If-Match"
      responses:
        "200": {$ref: "#/components/responses/Published"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "412": {$ref: "#/components/responses/PreconditionFailed"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "415": {$ref: "#/components/responses/NoMediaType"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}

  /v1/publish:
    post:
      operationId: publishBatch
      tags: [publish]
      summary: Publish many messages
      description: Each message succeeds or fails separately. The answer is 200 even if some failed; each result reports its own error. If the body is not JSON, nothing is published.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              oneOf:
                - {type: array, maxItems: 10000, items: {$ref: "#/components/schemas/Draft"}}
                - $ref: "#/components/schemas/Draft"
            examples:
              many: {value: [{topic: b/1, data: 1}, {topic: b/2, data: two, type: note}]}
              one: {value: {topic: b/3, data_base64: AAEC, datacontenttype: application/octet-stream}}
          application/x-ndjson: &lines
            schema: {type: string, description: One event per line.}
            example: |
              {"topic":"b/1","data":1}
              {"topic":"b/2","data":"two"}
          application/jsonl: *lines
      responses:
        "200":
          description: One result per message, in order.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/BatchAnswer"}
              example: {results: [{topic: b/1, cursor: v1~0123456789ab~2.1, position: "2.1", time: "2026-11-21T16:00:00.000Z", duplicate: false}], published: 1, failed: 0}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/streams/{topic}:
    summary: A topic as a durable stream
    description: >-
      The [Durable Streams protocol](https://github.com/durable-streams/durable-streams). Its own documentation describes all headers, and
      [durable-streams.md](guides/durable-streams.md) what is special here. `/v1/stream/{topic}` is the same.
    parameters:
      - $ref: "#/components/parameters/topicInPath"
    put:
      operationId: createStream
      tags: [streams]
      summary: Create a stream, or confirm that it exists
      parameters:
        - $ref: "#/components/parameters/Stream-Closed"
        - {name: Stream-TTL, in: header, description: Seconds after which the stream expires if it is neither read nor written., schema: {type: string, pattern: "^(0|[1-9][0-9]{0,8})$"}, example: "3600"}
        - {name: Stream-Expires-At, in: header, description: The time when the stream expires. Not with Stream-TTL., schema: {type: string, format: date-time}}
        - {name: Stream-Forked-From, in: header, description: "The path of another stream, with whose data this one begins.", schema: {type: string}}
        - {name: Stream-Fork-Offset, in: header, description: "How much of its data; default: all.", schema: {$ref: "#/components/schemas/StreamOffset"}}
        - {name: Stream-Fork-Sub-Offset, in: header, description: The number of bytes or JSON messages after that offset., schema: {type: string, pattern: "^(0|[1-9][0-9]{0,8})$"}}
      requestBody: {$ref: "#/components/requestBodies/Payload"}
      responses:
        "200": {description: "The stream exists, and has the same properties.", headers: &stream {Stream-Next-Offset: {$ref: "#/components/headers/Stream-Next-Offset"}, Stream-Closed: {$ref: "#/components/headers/Stream-Closed"}}}
        "201": {description: The stream is new., headers: *stream}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "410": {$ref: "#/components/responses/Gone"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "500": {$ref: "#/components/responses/Damaged"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    post:
      operationId: appendToStream
      tags: [streams]
      summary: Append data, close the stream, or both
      parameters:
        - $ref: "#/components/parameters/Stream-Closed"
        - {name: Stream-Seq, in: header, description: The request is refused if its value is not greater than that of the one before., schema: {type: string, minLength: 1, maxLength: 256}}
        - {name: Producer-Id, in: header, description: "With Producer-Epoch and Producer-Seq, repeated requests have no effect.", schema: {type: string, minLength: 1, maxLength: 256}}
        - {name: Producer-Epoch, in: header, schema: {type: string, pattern: "^(0|[1-9][0-9]{0,14})$"}}
        - {name: Producer-Seq, in: header, schema: {type: string, pattern: "^(0|[1-9][0-9]{0,14})$"}}
      requestBody: {$ref: "#/components/requestBodies/Payload"}
      responses:
        "200": {description: "The data is on disk, sent by a producer for the first time.", headers: *stream}
        "204": {description: "The data is on disk, or was already.", headers: *stream}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "410": {$ref: "#/components/responses/Gone"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "500": {$ref: "#/components/responses/Damaged"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    get:
      operationId: readStream
      tags: [streams]
      summary: Read data, and wait for more
      parameters:
        - {name: offset, in: query, description: "`-1`: the beginning; `now`: the end; or an offset of an earlier response.", schema: {anyOf: [{enum: ["-1", now]}, {$ref: "#/components/schemas/StreamOffset"}], default: "-1"}}
        - {name: live, in: query, description: "What happens at the end of the data: `long-poll` waits, `sse` continues as server-sent events. Both require `offset`. `stream` continues with the data itself until the stream is closed.", schema: {enum: [long-poll, sse, stream]}}
        - {name: timeout, in: query, description: How many seconds a long-poll waits., schema: {type: integer, minimum: 1, maximum: 60, default: 4}}
        - {name: cursor, in: query, description: The Stream-Cursor of the previous response., schema: {type: string}}
        - $ref: "#/components/parameters/If-None-Match"
      responses:
        "200":
          description: "The data. A JSON stream is an array."
          headers:
            Stream-Next-Offset: {$ref: "#/components/headers/Stream-Next-Offset"}
            Stream-Closed: {$ref: "#/components/headers/Stream-Closed"}
            Stream-Up-To-Date: {description: This is all data so far., schema: {const: "true"}}
            Tidings-Gap: {description: Retention has deleted the beginning of the stream., schema: {const: expired}}
            Stream-Cursor: {description: Send it with the next long-poll., schema: {type: string}}
          content:
            "*/*": {}
        "204": {description: "A long-poll has ended without new data, or at the end of a closed stream.", headers: *stream}
        "304": {$ref: "#/components/responses/Unchanged"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "410": {$ref: "#/components/responses/Gone"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "500": {$ref: "#/components/responses/Damaged"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: deleteStream
      tags: [streams]
      summary: Delete the stream and its data
      description: "It needs the permission `manage`."
      parameters:
        - {name: force, in: query, description: Frees the name although the stream has forks., schema: {type: boolean, default: false}}
      responses:
        "204": {description: "Nobody can read the data any more, over any protocol."}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "410": {$ref: "#/components/responses/Gone"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "500": {$ref: "#/components/responses/Damaged"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}

  /v1/events:
    get:
      operationId: events
      tags: [subscribe]
      summary: "Read messages by poll, long-poll, SSE or NDJSON"
      description: |
        The `Accept` header selects the format:

        - `application/json`, `*/*` or no header: a poll with an immediate answer; with `wait`, a long-poll.
        - `text/event-stream`: an SSE stream without end.
        - `application/x-ndjson`: a stream without end, one event per line.

        Unknown parameters are rejected.
      parameters:
        - {name: topic, in: query, description: A filter; can be repeated. Required without `consumer` or presence., schema: {type: array, maxItems: 1024, items: {$ref: "#/components/schemas/Filter"}}, example: [orders/42]}
        - {name: topics, in: query, description: The same as `topic`., schema: {type: array, maxItems: 1024, items: {$ref: "#/components/schemas/Filter"}}}
        - {name: cursor, in: query, description: "Resume after this cursor. Takes precedence over `since`, `last` and `retained`.", schema: {$ref: "#/components/schemas/CursorOrNone"}}
        - {name: added, in: query, description: "One of the filters that the cursor was not made for; can be repeated. It starts with new messages, or as `last`, `retained` or `addedCursor` says.", schema: {type: array, maxItems: 1024, items: {$ref: "#/components/schemas/Filter"}}}
        - {name: addedCursor, in: query, description: "The added filters continue after this older cursor. A stream sends the notice `checkpoint` after about each MiB.", schema: {$ref: "#/components/schemas/Cursor"}}
        - {name: skipRefused, in: query, description: "Continue without the filters that are invalid or forbidden, and report each. Not with `consumer` or `group`.", schema: {type: boolean, default: false}}
        - {name: notify, in: query, description: "Further notices that the client wants; can be repeated.", schema: {type: array, items: {$ref: "#/components/schemas/OptionalNotice"}}}
        - {name: lastEventId, in: query, description: The same as the header `Last-Event-ID`., schema: {$ref: "#/components/schemas/CursorOrNone"}}
        - {name: since, in: query, description: "Where to start: `latest`, `earliest`, a time ago such as `5m`, or an RFC 3339 time.", schema: {$ref: "#/components/schemas/Since"}, example: earliest}
        - {name: last, in: query, description: "Start with the last messages of each topic. Beyond 10,000 messages or 4 MiB in all, a gap with the reason `truncated` comes first. Without `limit`, a poll has all of them.", schema: {type: integer, minimum: 0, maximum: 10000}}
        - {name: newest, in: query, description: "While the subscriber is behind, it gets only the newest message of each topic. Not with `consumer`.", schema: {type: boolean, default: false}}
        - {name: retained, in: query, description: Start with the current values., schema: {type: boolean, default: false}}
        - {name: consumer, in: query, description: Resume where this consumer stopped., schema: {$ref: "#/components/schemas/ConsumerName"}}
        - {name: ack, in: query, description: "Whether the node acknowledges for the consumer, or the client.", schema: {enum: [auto, explicit], default: auto}}
        - {name: group, in: query, description: "Share the messages of one filter with the other workers of this group. `limit` and `wait` then default to 1.", schema: {$ref: "#/components/schemas/GroupName"}}
        - {name: worker, in: query, description: "With `group`: an ID for this stream, which `/v1/groups/{name}/leave` can end.", schema: {$ref: "#/components/schemas/WorkerID"}}
        - {name: ackWait, in: query, description: "With `group`: seconds after which an unacknowledged message is delivered again.", schema: {type: integer, minimum: 1, maximum: 43200}}
        - {name: holding, in: query, description: "With `group`: a job that the worker still has, as POSITION:ATTEMPT:TOPIC. Repeat it for more.", schema: {$ref: "#/components/schemas/HeldJobs"}}
        - {name: attempts, in: query, description: "With `group`: after this many deliveries without an acknowledgement, a message goes to the dead-letter queue. 10 by default; never with 0.", schema: {type: integer, minimum: 0, maximum: 1000}}
        - {name: wait, in: query, description: "Long-poll: seconds to wait for the first event. Higher values than 60 count as 60.", schema: {type: integer, minimum: 0, default: 0}}
        - {name: round, in: query, description: "Lets a cache answer a long-poll. Send 0 with a new cursor, and count up while it stays the same.", schema: {type: integer, minimum: 0}}
        - {name: limit, in: query, description: Maximum number of events in the answer of a poll. The answer also ends at about 1 MiB., schema: {type: integer, minimum: 1, default: 1000}, example: 10}
        - {name: format, in: query, description: "SSE only. `json`: `data` has the whole event; `raw`: only the payload.", schema: {enum: [raw, json], default: raw}}
        - {name: enter, in: query, description: Enter this topic as a member; can be repeated. For streams and long-polls., schema: {type: array, maxItems: 256, items: {$ref: "#/components/schemas/Topic"}}}
        - {name: member, in: query, description: The member's name. By default that of the signed-in user., schema: {$ref: "#/components/schemas/MemberName"}}
        - {name: grant, in: query, description: "The grant for one topic. Can be repeated. All routes also take them in the header `Tidings-Grant`.", schema: {type: string}}
        - {name: grants, in: query, description: The same as `grant`., schema: {type: string}}
        - {name: memberData, in: query, description: Data about the member that other clients can see., content: {application/json: {schema: true}}}
        - {name: presence, in: query, description: Report the members of this topic and their changes; can be repeated. For streams., schema: {type: array, maxItems: 256, items: {$ref: "#/components/schemas/Topic"}}}
        - {name: access_token, in: query, description: Ignored in this version., schema: {type: string}}
        - {name: datastar, in: query, description: Ignored. Datastar adds it., schema: {type: string}}
        - {name: _, in: query, description: Ignored. Some clients add it to bypass caches., schema: {type: string}}
        - {name: Last-Event-ID, in: header, description: A cursor. Takes precedence over `cursor`., schema: {$ref: "#/components/schemas/CursorOrNone"}}
        - $ref: "#/components/parameters/If-None-Match"
      responses: &reading
        "200":
          description: "Events, or the start of a stream."
          headers:
            Tidings-Cursor: {$ref: "#/components/headers/Tidings-Cursor"}
            ETag: {$ref: "#/components/headers/ETag"}
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
            Retry-After: {$ref: "#/components/headers/Retry-After"}
            X-Accel-Buffering: {description: "`no` for streams: proxies must not buffer them.", schema: {const: "no"}}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Events"}
              example: {events: [{topic: orders/42, position: "2.1", time: "2026-11-21T16:00:00.000Z", type: created, datacontenttype: application/json, data: {cups: 2}}], cursor: v1~0123456789ab~2.1}
            text/event-stream:
              schema: {type: string}
              example: "retry: 2000\n\nid: v1~0123456789ab~2.0\n\nid: v1~0123456789ab~2.1\nevent: created\ndata: {\"cups\":2}\n\n"
            application/x-ndjson:
              schema: {type: string}
              example: |
                {"topic":"orders/42","position":"2.1","time":"2026-11-21T16:00:00.000Z","type":"created","data":{"cups":2}}
        "204":
          description: "No event within `wait` seconds. For a stream: all topics are closed, and the client has their last messages."
          headers:
            Tidings-Cursor: {$ref: "#/components/headers/Tidings-Cursor"}
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
            Retry-After: {description: "1 if the node is draining.", schema: {type: integer}}
        "304": {$ref: "#/components/responses/Unchanged"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "406": {$ref: "#/components/responses/NotAcceptable"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "500": {$ref: "#/components/responses/Damaged"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    post:
      operationId: eventsQuery
      tags: [subscribe]
      summary: "Read messages, with the parameters in the body"
      description: For long lists of topics. Parameters in the query also apply. The method `QUERY` works the same.
      parameters:
        - {name: Last-Event-ID, in: header, description: A cursor. Takes precedence over `cursor`., schema: {$ref: "#/components/schemas/CursorOrNone"}}
        - $ref: "#/components/parameters/If-None-Match"
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Reading"}
            example: {topics: [orders/+, b/#], since: earliest, limit: 1}
      responses: *reading

  /v1/topics:
    get:
      operationId: topics
      tags: [subscribe]
      summary: Names of stored topics
      description: Other parameters of /v1/events are validated, but have no effect.
      parameters:
        - {name: topic, in: query, required: true, description: A topic or a filter; can be repeated., schema: {type: array, minItems: 1, maxItems: 1024, items: {$ref: "#/components/schemas/Filter"}}, example: [orders/42]}
        - {name: cursor, in: query, description: The cursor of the previous page., schema: {$ref: "#/components/schemas/Cursor"}}
      responses:
        "200":
          description: "One page, which can be empty. To get the next one, repeat the request with the returned `cursor`. The last page has none."
          content:
            application/json:
              schema:
                type: object
                required: [topics]
                additionalProperties: false
                properties:
                  topics: {type: array, items: {type: string}}
                  cursor: {$ref: "#/components/schemas/Cursor"}
              example: {topics: [orders/42]}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/history:
    get:
      operationId: history
      tags: [subscribe]
      summary: "Messages of one topic, newest first"
      description: Other parameters of /v1/events are validated, but have no effect.
      parameters:
        - {name: topic, in: query, required: true, description: "One topic, without wildcards.", schema: {$ref: "#/components/schemas/Topic"}, example: orders/42}
        - {name: limit, in: query, description: Maximum number of messages. Higher values than 1000 count as 1000., schema: {type: integer, minimum: 1, default: 1000}, example: 2}
        - {name: before, in: query, description: Only messages before this position of an event., schema: {$ref: "#/components/schemas/Position"}}
        - {name: upTo, in: query, description: "Only messages that a subscription with this cursor does not deliver. `before` takes precedence.", schema: {$ref: "#/components/schemas/Cursor"}}
      responses:
        "200":
          description: "Messages. To get older ones, repeat the request with the returned `before`. It is missing if there are no older messages."
          content:
            application/json:
              schema:
                type: object
                required: [events]
                additionalProperties: false
                properties:
                  events: {type: array, items: {$ref: "#/components/schemas/Event"}}
                  cursor: {$ref: "#/components/schemas/Cursor"}
                  before: {$ref: "#/components/schemas/Position"}
              example: {events: [{topic: steps, position: "3.2", time: "2026-11-21T16:00:00.000Z", data: "2"}], cursor: v1~0123456789ab~3.2, before: "3.2"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "410": {$ref: "#/components/responses/Gone"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "500": {$ref: "#/components/responses/Damaged"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: removeMessage
      tags: [publish]
      summary: Remove one message
      description: "It needs the permission `manage`. Unless the topic is closed, an event of type `tidings.removed` follows, with the position in its property `removed`."
      parameters:
        - {name: topic, in: query, required: true, description: "It can have wildcards only with `position=expired`.", schema: {$ref: "#/components/schemas/Filter"}, example: orders/42}
        - {name: position, in: query, required: true, description: "The position of the message, or `expired` to erase all expired ones from the disks.", schema: {anyOf: [{$ref: "#/components/schemas/Position"}, {const: expired}]}, example: "0.17"}
      responses:
        "204": {description: "Nobody can read the message any more, over any protocol."}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "500": {$ref: "#/components/responses/Damaged"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}

  /v1/presence:
    get:
      operationId: presence
      tags: [subscribe]
      summary: List the members present on a topic
      parameters:
        - {name: topic, in: query, required: true, description: A topic or a filter; can be repeated., schema: {type: array, minItems: 1, maxItems: 1024, items: {$ref: "#/components/schemas/Filter"}}, example: [room/1]}
        - {name: topics, in: query, description: The same as `topic`., schema: {type: array, maxItems: 1024, items: {$ref: "#/components/schemas/Filter"}}}
        - {name: count, in: query, description: Return only the number of members., schema: {type: boolean, default: false}}
        - {name: limit, in: query, description: "Maximum number of members in the answer; with `count=true`, of topics.", schema: {type: integer, minimum: 1, maximum: 1000, default: 100}}
        - {name: after, in: query, description: "For a single topic: only members whose id comes after this one.", schema: {$ref: "#/components/schemas/ListedMemberName"}}
        - {name: access_token, in: query, description: Ignored in this version., schema: {type: string}}
        - {name: _, in: query, description: Ignored., schema: {type: string}}
      responses:
        "200":
          description: "The members of a single topic. For several topics or a filter, all topics that have members."
          headers:
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content:
            application/json:
              schema:
                oneOf:
                  - $ref: "#/components/schemas/PresenceOfTopic"
                  - $ref: "#/components/schemas/PresenceOfMany"
              example: {topic: room/1, count: 1, members: [{id: ann, data: {status: busy}, since: "2026-11-21T16:00:00.000Z", connections: 1}]}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/alive:
    post:
      operationId: alive
      tags: [subscribe]
      summary: Keep an event stream's member present, and renew its token and grants
      description: Any node accepts it. The stream continues with the token of this request, which must belong to the same user.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [stream]
              additionalProperties: false
              properties:
                stream: {type: string, pattern: '^[0-9]{1,19}-[0-9]{1,9}-[0-9]{1,9}-.+$', description: From the notice `ping` or `auth-expires`.}
                grants: {type: array, maxItems: 100, items: {type: string}, description: New grants for the stream.}
            example: {stream: 4711-3-1-node-1}
      responses:
        "204": {description: The stream is renewed.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/subscribers:
    get:
      operationId: subscribers
      tags: [subscribe]
      summary: Count the Redis subscriptions of a topic in the whole cluster
      description: The subscriptions to the topic's channel, and to patterns that match it. Clients of other protocols are not counted.
      parameters:
        - {name: topic, in: query, required: true, schema: {$ref: "#/components/schemas/Topic"}, example: "@redis/chat/42"}
        - {name: access_token, in: query, description: Ignored in this version., schema: {type: string}}
        - {name: _, in: query, description: Ignored., schema: {type: string}}
      responses:
        "200":
          description: The count.
          headers:
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content:
            application/json:
              schema:
                type: object
                required: [topic, count]
                additionalProperties: false
                properties:
                  topic: {$ref: "#/components/schemas/Topic"}
                  count: {type: integer, minimum: 0}
              example: {topic: chat/42, count: 2}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/ws:
    get:
      operationId: webSocket
      tags: [publish, subscribe]
      summary: Open a WebSocket with the subprotocol tidings.v1
      description: Publish, subscribe, and use consumers and presence over one connection. See reference/websocket.md for the messages.
      externalDocs: {description: WebSocket reference, url: reference/websocket.md}
      parameters:
        - {name: binary, in: query, description: "`true`: events with a binary payload arrive as binary frames, not in base64.", schema: {type: boolean, default: false}}
        - {name: Connection, in: header, required: true, schema: {const: Upgrade}}
        - {name: Upgrade, in: header, required: true, schema: {const: websocket}}
        - {name: Sec-WebSocket-Version, in: header, required: true, schema: {const: "13"}}
        - {name: Sec-WebSocket-Key, in: header, required: true, description: 16 random bytes in base64., schema: {type: string}, example: dGhlIHNhbXBsZSBub25jZQ==}
        - {name: Sec-WebSocket-Protocol, in: header, description: "`tidings.v1`; `tidings.v1.pages` to get missed events in compressed pages; or leave it out.", schema: {type: string}, example: tidings.v1}
        - {name: Sec-WebSocket-Extensions, in: header, description: The node supports permessage-deflate., schema: {type: string}}
      responses:
        "101":
          description: The connection is now a WebSocket.
          headers:
            Upgrade: {schema: {const: websocket}}
            Sec-WebSocket-Accept: {schema: {type: string}}
            Sec-WebSocket-Protocol: {schema: {enum: [tidings.v1, tidings.v1.pages]}}
        "426":
          description: The request is not a handshake for WebSocket version 13.
          headers:
            Upgrade: {schema: {const: websocket}}
            Sec-WebSocket-Version: {schema: {const: "13"}}
          content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /mqtt:
    get:
      operationId: mqttSocket
      tags: [publish, subscribe]
      summary: Open a WebSocket for MQTT
      description: MQTT 3.1, 3.1.1 and 5.0 in binary frames. See reference/mqtt.md.
      externalDocs: {description: MQTT reference, url: reference/mqtt.md}
      parameters:
        - {name: Connection, in: header, required: true, schema: {const: Upgrade}}
        - {name: Upgrade, in: header, required: true, schema: {const: websocket}}
        - {name: Sec-WebSocket-Version, in: header, required: true, schema: {const: "13"}}
        - {name: Sec-WebSocket-Key, in: header, required: true, description: 16 random bytes in base64., schema: {type: string}, example: dGhlIHNhbXBsZSBub25jZQ==}
        - {name: Sec-WebSocket-Protocol, in: header, required: true, description: "`mqtt` or `mqttv3.1`.", schema: {type: string}, example: mqtt}
      responses:
        "101":
          description: The connection is now a WebSocket.
          headers:
            Upgrade: {schema: {const: websocket}}
            Sec-WebSocket-Accept: {schema: {type: string}}
            Sec-WebSocket-Protocol: {schema: {enum: [mqtt, mqttv3.1]}}
        "426":
          description: The request is not a handshake for WebSocket version 13.
          headers:
            Upgrade: {schema: {const: websocket}}
            Sec-WebSocket-Version: {schema: {const: "13"}}
          content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/access:
    get:
      operationId: explainAccess
      tags: [operate]
      summary: Who the client is, or whether another one may do something
      description: "With `action`, it needs the permission `admin`."
      parameters:
        - {name: action, in: query, description: "What the other client wants to do.", schema: {enum: [publish, subscribe, manage, status, server, admin]}, example: subscribe}
        - {name: topic, in: query, description: "The topic, or for `subscribe` a filter.", schema: {type: string}, example: orders/42}
        - {name: user, in: query, description: "The name of the user. Without it, the client has not signed in.", schema: {type: string}, example: ann}
        - {name: claim, in: query, description: "A claim of the client's token: `NAME=VALUE`.", schema: {type: array, items: {type: string}}}
      responses:
        "200":
          description: The answer.
          content:
            application/json:
              schema:
                type: object
                required: [enforced]
                properties:
                  enforced: {type: boolean, description: Whether the node has access rules.}
                  user: {type: string, description: "The name of this client. Only without `action`."}
                  admin: {type: boolean, description: "Whether this client has the permission `admin`. Only without `action`."}
                  status: {type: boolean, description: "Whether this client may read the status and the metrics. Only without `action`."}
                  clusterName: {type: string, description: "The name of the cluster, if it has one. Only without `action`."}
                  allowed: {type: [boolean, "null"], description: "`null` if no rule allows the action, but the user's token might."}
                  reason: {type: string, description: The rule that decides.}
                  limits:
                    type: array
                    description: "The limits that rules and tokens set, for each account of the client. Missing if there are none."
                    items:
                      type: object
                      required: [account]
                      properties:
                        account: {type: string}
                        connections: {type: integer}
                        messagesPerSecond: {type: integer}
                        writeBytes: {type: integer, description: "How many bytes the account may store in `writeSeconds`."}
                        writeSeconds: {type: integer}
              example: {enforced: true, allowed: true, reason: "line 1 allows 'subscribe orders/#': user ann subscribe orders/#"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}

  /v1/session:
    post:
      operationId: signIn
      tags: [subscribe]
      summary: Store the token of the request in a cookie
      description: For `EventSource` and `WebSocket` of browsers, which cannot send headers.
      responses:
        "204": {description: "The cookie is set. On a node without access control, it is removed."}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
    delete:
      operationId: signOut
      tags: [subscribe]
      security: []
      summary: Remove the cookie
      responses:
        "204": {description: The cookie is removed.}
        "400": {$ref: "#/components/responses/Malformed"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
  /v1/clients:
    parameters:
      - {name: user, in: query, description: Only the clients of this user., schema: {type: string}, example: ann}
      - {name: clientId, in: query, description: Only the clients with this identifier., schema: {type: string}}
      - {name: name, in: query, description: Only the clients that have this as their user or their identifier., schema: {type: string}}
    get:
      operationId: listClients
      tags: [operate]
      summary: List the clients of all nodes
      description: "`search` looks at the user, the client identifier and the address."
      parameters:
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
        - {name: transport, in: query, description: Only the clients of this transport., schema: {type: string}}
        - {name: node, in: query, description: Only the clients of the node with this name., schema: {type: string}}
        - {name: topic, in: query, description: Only the clients with a subscription that matches this topic., schema: {type: string, minLength: 1}}
        - {name: behind, in: query, description: Only the clients that are behind or that keep up., schema: {type: boolean}}
      responses:
        "200":
          description: One page.
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/Client"}}
                  next: {$ref: "#/components/schemas/PageNext"}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: disconnectClients
      tags: [operate]
      summary: Disconnect all clients of a user or with an identifier
      description: "Requires `name`, `user` or `clientId`. With `user`, the permission `server` is enough, for connections that use topics which it may manage."
      responses:
        "200":
          description: The clients were disconnected.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Disconnected"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/clients/{id}:
    parameters:
      - {name: id, in: path, required: true, description: The `id` in the list., schema: {type: string, minLength: 1}, example: 9f3c61d2a07b44e80000000200000001}
    get:
      operationId: showClient
      tags: [operate]
      summary: Show a client
      responses:
        "200":
          description: The client.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Client"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: disconnectClient
      tags: [operate]
      summary: Disconnect a client
      responses:
        "200":
          description: The client was disconnected.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Disconnected"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/owned:
    parameters:
      - {name: kind, in: query, required: true, schema: {enum: [consumers, sessions, groups, keys]}, example: keys}
      - $ref: "#/components/parameters/owner"
      - $ref: "#/components/parameters/ownedName"
    get:
      operationId: listOwned
      tags: [operate]
      summary: List what clients have created
      parameters:
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
      responses:
        "200":
          description: "One page, ordered by owner and name."
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items:
                    type: array
                    items:
                      type: object
                      required: [name]
                      additionalProperties: false
                      properties:
                        name: {type: string}
                        owner: {type: string}
                        topic: {type: string, description: "The filter of a shared subscription."}
                  next: {type: string, description: "The value of `after` for the next page. The last page has none."}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: removeOwned
      tags: [operate]
      summary: Remove what clients have created
      description: "Requires `owner`. Without access control, `name` is enough."
      responses:
        "200":
          description: The number of removed entries. A shared subscription has one in each shard that stores it.
          content:
            application/json:
              schema: {type: object, required: [removed], additionalProperties: false, properties: {removed: {type: integer, minimum: 0}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/refusals:
    get:
      operationId: listRefusals
      tags: [operate]
      summary: List what clients were refused, newest first
      description: "`search` looks at the client identifier, the user, the address, the topic and the node, and finds whole words in the detail."
      parameters:
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
        - {name: reason, in: query, description: Only the refusals with this reason., schema: {$ref: "#/components/schemas/RefusalReason"}}
      responses:
        "200":
          description: One page.
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/RecordedRefusal"}}
                  next: {$ref: "#/components/schemas/PageNext"}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/traces:
    get:
      operationId: listTraces
      tags: [operate]
      summary: List the traces, newest first
      responses:
        "200":
          description: All traces.
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/Trace"}}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: startTrace
      tags: [operate]
      summary: Record what a client does, or what happens on a topic
      description: "Requires at least one of `client`, `user`, `address` and `topic`. All that are given must match."
      parameters:
        - {name: client, in: query, description: A client identifier., schema: {type: string, minLength: 1}, example: meter-7}
        - {name: user, in: query, description: The name of a user., schema: {type: string, minLength: 1}}
        - {name: address, in: query, description: An IP address or a network., schema: {type: string, minLength: 1}, example: 127.0.0.0/8}
        - {name: topic, in: query, description: A filter., schema: {type: string, minLength: 1}}
        - {name: for, in: query, description: A duration from 1s to 1h., schema: {type: string, default: 5m}, example: 1s}
      responses:
        "201":
          description: The trace runs.
          content:
            application/json:
              schema:
                type: object
                required: [id, started, until]
                additionalProperties: false
                properties:
                  id: {type: string}
                  client: {type: string}
                  user: {type: string}
                  address: {type: string}
                  topic: {type: string}
                  started: {type: string, format: date-time}
                  until: {type: string, format: date-time}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/traces/{id}:
    parameters:
      - {name: id, in: path, required: true, description: The `id` of the trace., schema: {type: string, minLength: 1}, example: 9f3c61d2a07b44e8}
    get:
      operationId: readTrace
      tags: [operate]
      summary: List the events of a trace, oldest first
      parameters:
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
      responses:
        "200":
          description: One page.
          content:
            application/json:
              schema:
                type: object
                required: [items, running, dropped, cursor]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/TraceEvent"}}
                  running: {type: boolean}
                  dropped: {type: integer, description: The events that the nodes have not kept.}
                  cursor: {type: string, description: Pass it as `after` to get later events.}
                  next: {$ref: "#/components/schemas/PageNext"}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: deleteTrace
      tags: [operate]
      summary: End a trace, and delete its events
      responses:
        "200":
          description: The trace is deleted.
          content:
            application/json:
              schema:
                type: object
                additionalProperties: false
                properties:
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/revocations:
    get:
      operationId: listRevocations
      tags: [operate]
      summary: List the revoked users and tokens
      parameters:
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
      responses:
        "200":
          description: One page.
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/Revocation"}}
                  next: {$ref: "#/components/schemas/PageNext"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: revoke
      tags: [operate]
      summary: Revoke a user, a token, or the grants of a user for a topic, on all nodes
      description: "Requires either `user` or `token`. With `topic`, the permissions `server` and `manage` are enough."
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                user: {type: string, minLength: 1, maxLength: 1024}
                token: {type: string, minLength: 1, maxLength: 1024, description: "The claim `jti` of the token."}
                topic: {type: string, minLength: 1, maxLength: 1024, description: "Revokes only the user's grants for this topic, or with `/#` also for its subtopics. `before` is then `now` by default."}
                before: {type: string, description: "A time, or `now`. Revokes only the user's tokens, grants, certificates and secrets that were issued earlier."}
                reason: {type: string, maxLength: 256}
            example: {user: bob, reason: has left}
      responses:
        "200":
          description: The revocation that is stored now.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Revocation"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    delete:
      operationId: undoRevocation
      tags: [operate]
      summary: Undo a revocation
      description: "Requires either `user` or `token`. With `topic`, the permissions `server` and `manage` are enough."
      parameters:
        - {name: user, in: query, schema: {type: string, minLength: 1, maxLength: 1024}, example: bob}
        - {name: token, in: query, schema: {type: string, minLength: 1, maxLength: 1024}}
        - {name: topic, in: query, schema: {type: string, minLength: 1, maxLength: 1024}}
      responses:
        "200":
          description: Whether there was one.
          content:
            application/json:
              schema: {type: object, required: [removed], additionalProperties: false, properties: {removed: {type: integer, minimum: 0, maximum: 1}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/devices:
    get:
      operationId: listDevices
      tags: [operate]
      summary: List the stored devices, and the other MQTT clients that are connected or have a session
      description: "`search` looks at the user and the client identifier. Exact matches come first."
      parameters:
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
        - {name: state, in: query, description: "`offline` includes those that were never seen.", schema: {enum: [online, offline, revoked]}}
        - {name: sort, in: query, description: "By name, or by when a device was last seen.", schema: {enum: [name, newest, oldest], default: name}}
      responses:
        "200":
          description: One page.
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/DeviceState"}}
                  total:
                    type: object
                    description: "Of all pages and all states."
                    additionalProperties: false
                    properties: {online: {type: integer}, offline: {type: integer}, revoked: {type: integer}}
                  next: {$ref: "#/components/schemas/PageNext"}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: createDevices
      tags: [operate]
      summary: Create devices with generated secrets
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [names]
              additionalProperties: false
              properties:
                names: {type: array, minItems: 1, maxItems: 1000, uniqueItems: true, items: {$ref: "#/components/schemas/DeviceName"}}
                permissions: {$ref: "#/components/schemas/DevicePermissions"}
            example: {names: [pump-1, pump-2], permissions: "publish devices/{user}/#"}
      responses:
        "201":
          description: All devices were created. No other response contains these secrets.
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/DeviceSecret"}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/devices/{name}:
    get:
      operationId: showDevice
      tags: [operate]
      summary: Show a device with its connections and sessions
      parameters:
        - {name: name, in: path, required: true, description: "A user, or else a client identifier.", schema: {type: string, minLength: 1}, example: pump-1}
        - $ref: "#/components/parameters/owner"
      responses:
        "200":
          description: The device.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/DeviceState"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      parameters:
        - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/DeviceName"}, example: pump-1}
      operationId: deleteDevice
      tags: [operate]
      summary: Delete a device and end its connections
      responses:
        "200":
          description: Whether there was one.
          content:
            application/json:
              schema: {type: object, required: [removed], additionalProperties: false, properties: {removed: {type: integer, minimum: 0, maximum: 1}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/devices/{name}/secret:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/DeviceName"}, example: pump-1}
    post:
      operationId: rotateSecret
      tags: [operate]
      summary: Give a device a new secret
      parameters:
        - {name: grace, in: query, description: "How long the previous secret remains valid, at most `365d`.", schema: {type: string}, example: 24h}
      responses:
        "200":
          description: The new secret.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/DeviceSecret"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/devices/{name}/permissions:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/DeviceName"}, example: pump-1}
    put:
      operationId: setDevicePermissions
      tags: [operate]
      summary: Replace the permissions of a device
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [permissions]
              additionalProperties: false
              properties:
                permissions: {$ref: "#/components/schemas/DevicePermissions"}
            example: {permissions: "subscribe commands/{user}"}
      responses:
        "200":
          description: The device.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Device"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/settings:
    get:
      operationId: getSettings
      tags: [operate]
      summary: Show the settings of the cluster
      responses:
        "200":
          description: The settings that this node uses.
          content:
            application/json:
              schema:
                type: object
                required: [version, settings]
                additionalProperties: false
                properties:
                  version: {type: integer}
                  settings:
                    type: object
                    required: [retention, topic-retention, unstored, presence-events, max-message, replicas, replace-after, durability]
                    additionalProperties: {type: string}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: changeSettings
      tags: [operate]
      summary: Change the settings in the body, on all nodes
      parameters: &settingsParameters
        - {name: dryRun, in: query, description: Only show what would change., schema: {type: boolean, default: false}}
        - {name: confirm, in: query, description: "Without it, a change that deletes messages or has a `risk` gets `412`.", schema: {type: boolean, default: false}}
        - {name: version, in: query, description: "The change gets `409` unless this is the current version.", schema: {type: integer, minimum: 1}}
      requestBody: &settingsBody
        required: true
        content:
          application/json:
            schema:
              type: object
              description: "The values are written as in a configuration file. `none` empties a list."
              additionalProperties: false
              properties:
                retention: {type: string}
                topic-retention: {type: [string, array], items: {type: string}}
                unstored: {type: [string, array], items: {type: string}}
                presence-events: {type: [string, array], items: {type: string}}
                max-message: {type: [string, integer]}
                replicas: {type: [string, integer]}
                replace-after: {type: string}
                durability: {enum: [fsync, memory]}
                edge-timeout: {type: string}
            example: {retention: "7d,10GiB", unstored: [chat/+/typing]}
      responses: &settingsResponses
        "200":
          description: The difference.
          content:
            application/json:
              schema:
                type: object
                required: [version, applied, changes, deletes]
                additionalProperties: false
                properties:
                  version: {type: integer, description: The version after the request.}
                  applied: {type: boolean, description: "False for a dry run, and if nothing differs."}
                  changes:
                    type: array
                    items: {type: object, required: [name, from, to], additionalProperties: false, properties: {name: {type: string}, from: {type: string}, to: {type: string}}}
                  deletes: {type: integer, minimum: 0, description: How many messages the change deletes.}
                  risk: {type: string, description: "What the failure of a broker costs, if the change lowers `replicas` below 3."}
                  remarks: {type: array, items: {type: string}, description: "What may be a mistake: a new rule that matches no stored topic, or sizes that exceed a disk."}
              example: {version: 2, applied: true, changes: [{name: retention, from: "1d,1GiB", to: "7d,10GiB"}], deletes: 0}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "412": {$ref: "#/components/responses/PreconditionFailed"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    put:
      operationId: replaceSettings
      tags: [operate]
      summary: Change the settings in the body, and give all others their defaults
      parameters: *settingsParameters
      requestBody: *settingsBody
      responses: *settingsResponses

  /v1/backup:
    get:
      operationId: readBackupPage
      tags: [operate]
      summary: Read one page of a backup
      description: "Only for `tidings backup`: the pages are no public interface."
      parameters:
        - {name: shard, in: query, schema: {type: integer, minimum: 0, default: 0}}
        - {name: shards, in: query, description: "The number of shards in earlier pages. A node that knows fewer answers 503.", schema: {type: integer, minimum: 0, default: 0}}
        - {name: state, in: query, description: "Read the shard's state from this byte on, instead of its messages.", schema: {type: integer, minimum: 0}}
        - {name: expiry, in: query, description: "With any number, read what the retention has deleted by now.", schema: {type: integer, minimum: 0}}
        - {name: offset, in: query, description: "The offset at which the previous page has ended.", schema: {type: integer, minimum: 0, default: 0}}
      responses:
        "200":
          description: "One page."
          content:
            application/octet-stream:
              schema: {type: string}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/backup/log:
    get:
      operationId: readBackupLog
      tags: [operate]
      summary: Read the new log entries of some shards
      description: "Only for `tidings backup --continuous`: the answer is no public interface."
      parameters:
        - {name: after, in: query, required: true, description: "Up to 64 shards, separated by commas. `0:17` reads shard 0 after offset 17, and `0:end` only finds its end.", schema: {type: string}, example: "0:end"}
      responses:
        "200":
          description: "The entries."
          content:
            application/octet-stream:
              schema: {type: string}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/consumers:
    get:
      operationId: listConsumers
      tags: [consumers]
      summary: List all consumers with their lag
      parameters:
        - $ref: "#/components/parameters/lagOrder"
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/owner"
        - $ref: "#/components/parameters/ownedName"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
      responses:
        "200":
          description: "One page, ordered by owner and name."
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/Consumer"}}
                  next: {$ref: "#/components/schemas/PageNext"}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/consumers/{name}:
    parameters:
      - $ref: "#/components/parameters/consumerInPath"
      - $ref: "#/components/parameters/owner"
    get:
      operationId: showConsumer
      tags: [consumers]
      summary: Show one consumer
      responses:
        "200": {$ref: "#/components/responses/Consumer"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: deleteConsumer
      tags: [consumers]
      summary: Delete a consumer
      responses:
        "204": {description: The consumer is deleted.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/consumers/{name}/ack:
    parameters:
      - $ref: "#/components/parameters/consumerInPath"
      - $ref: "#/components/parameters/owner"
    post:
      operationId: acknowledge
      tags: [consumers]
      summary: Acknowledge everything up to a cursor
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [cursor]
              properties:
                cursor: {$ref: "#/components/schemas/Cursor"}
                reset: {type: boolean, default: false, description: Allow the consumer to move back.}
                grants: {type: array, maxItems: 1024, items: {type: string}, description: "The grants for the consumer's topics, if they need any."}
            example: {cursor: v1~0123456789ab~2.1, reset: true}
      responses:
        "200": {$ref: "#/components/responses/Consumer"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/consumers/{name}/reset:
    parameters:
      - $ref: "#/components/parameters/consumerInPath"
      - $ref: "#/components/parameters/owner"
      - $ref: "#/components/parameters/resetSince"
    post:
      operationId: resetConsumer
      tags: [consumers]
      summary: Move a consumer forward or back
      responses:
        "200": {$ref: "#/components/responses/Consumer"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/groups:
    get:
      operationId: listGroups
      tags: [consumers]
      summary: List all groups of workers and shared subscriptions with their lag
      parameters:
        - $ref: "#/components/parameters/lagOrder"
        - $ref: "#/components/parameters/owner"
        - $ref: "#/components/parameters/ownedName"
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
      responses:
        "200":
          description: "One page, ordered by owner and name."
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/Group"}}
                  next: {$ref: "#/components/schemas/PageNext"}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/groups/{name}/reset:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/GroupName"}, example: printers}
      - {name: topic, in: query, required: true, description: The group's filter., schema: {$ref: "#/components/schemas/Filter"}, example: pages}
      - $ref: "#/components/parameters/owner"
      - $ref: "#/components/parameters/resetSince"
    post:
      operationId: resetGroup
      tags: [consumers]
      summary: Move a group that has no members forward or back
      responses:
        "204": {description: The group is moved.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/groups/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/GroupName"}, example: printers}
      - {name: topic, in: query, required: true, description: The group's filter., schema: {$ref: "#/components/schemas/Filter"}, example: pages}
      - $ref: "#/components/parameters/owner"
    delete:
      operationId: deleteGroup
      tags: [consumers]
      summary: Delete a group that has no members
      responses:
        "204": {description: The group is deleted.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/groups/{name}/ack:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/GroupName"}, example: printers}
      - {name: topic, in: query, required: true, description: The group's filter., schema: {$ref: "#/components/schemas/Filter"}, example: pages}
    post:
      operationId: acknowledgeForGroup
      tags: [consumers]
      summary: Acknowledge messages that a worker has received
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [positions]
              properties:
                positions: {type: array, minItems: 1, maxItems: 1024, items: {type: string, pattern: '^[0-9]+\.[0-9]+$'}}
            example: {positions: ["2.1"]}
      responses:
        "204": {description: The acknowledgement is stored.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/groups/{name}/extend:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/GroupName"}, example: printers}
      - {name: topic, in: query, required: true, description: The group's filter., schema: {$ref: "#/components/schemas/Filter"}, example: pages}
    post:
      operationId: extendForGroup
      tags: [consumers]
      summary: Keep one or more messages longer
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [ackWait]
              oneOf: [{required: [position, attempt]}, {required: [jobs]}]
              additionalProperties: false
              properties:
                position: {$ref: "#/components/schemas/Position"}
                attempt: {$ref: "#/components/schemas/Attempt"}
                jobs:
                  type: array
                  minItems: 1
                  maxItems: 1024
                  items:
                    type: object
                    required: [position, attempt]
                    properties:
                      position: {$ref: "#/components/schemas/Position"}
                      attempt: {$ref: "#/components/schemas/Attempt"}
                ackWait: {type: integer, minimum: 1, maximum: 43200, description: Seconds from now.}
            example: {position: "0.1", attempt: 1, ackWait: 30}
      responses:
        "200":
          description: For `jobs`. All are extended, except for those in `lost`.
          content:
            application/json:
              schema:
                type: object
                required: [lost]
                additionalProperties: false
                properties:
                  lost: {$ref: "#/components/schemas/LostJobs"}
        "204": {description: Done.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/AttemptOver"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/groups/{name}/retry:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/GroupName"}, example: printers}
      - {name: topic, in: query, required: true, description: The group's filter., schema: {$ref: "#/components/schemas/Filter"}, example: pages}
    post:
      operationId: retryForGroup
      tags: [consumers]
      summary: Give back a message whose attempt has failed
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [position, attempt]
              additionalProperties: false
              properties:
                position: {$ref: "#/components/schemas/Position"}
                attempt: {$ref: "#/components/schemas/Attempt"}
                delay: {type: number, minimum: 0, maximum: 43200, default: 0, description: Seconds until the next attempt.}
                reason: {type: string, description: Stored in the dead-letter queue if this was the last attempt.}
            example: {position: "0.1", attempt: 1, delay: 2.5}
      responses:
        "204": {description: Done.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/AttemptOver"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/groups/{name}/release:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/GroupName"}, example: printers}
      - {name: topic, in: query, required: true, description: The group's filter., schema: {$ref: "#/components/schemas/Filter"}, example: pages}
    post:
      operationId: releaseForGroup
      tags: [consumers]
      summary: Give back a message without using an attempt
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [position, attempt]
              additionalProperties: false
              properties:
                position: {$ref: "#/components/schemas/Position"}
                attempt: {$ref: "#/components/schemas/Attempt"}
                releases: {type: integer, minimum: 0, maximum: 65535, default: 0, description: "The `releases` of the message's event, if it had that field."}
            example: {position: "0.1", attempt: 1}
      responses:
        "204": {description: Done.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/AttemptOver"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/groups/{name}/leave:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/GroupName"}, example: printers}
      - {name: topic, in: query, required: true, description: The group's filter., schema: {$ref: "#/components/schemas/Filter"}, example: pages}
    post:
      operationId: leaveGroup
      tags: [consumers]
      summary: End a worker's stream, and let the worker keep its messages
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [worker]
              properties:
                worker: {$ref: "#/components/schemas/WorkerID"}
            example: {worker: w-7}
      responses:
        "204": {description: Done.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/groups/{name}/fail:
    parameters:
      - {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/GroupName"}, example: printers}
      - {name: topic, in: query, required: true, description: The group's filter., schema: {$ref: "#/components/schemas/Filter"}, example: pages}
      - {name: owner, in: query, description: "For administrators: the owner of the group.", schema: {type: string}}
    post:
      operationId: giveUpForGroup
      tags: [consumers]
      summary: Move a message of a group to the dead-letter queue
      description: The group must have delivered the message, and must not be done with it. Otherwise the answer is 404.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [topic, position]
              properties:
                topic: {$ref: "#/components/schemas/Topic"}
                position: {type: string, pattern: '^[0-9]+\.[0-9]+$'}
                attempt: {$ref: "#/components/schemas/Attempt"}
                reason: {type: string, description: Why it has failed. The first 512 characters are kept.}
            example: {topic: pages, position: "0.1", reason: out of paper}
      responses:
        "204": {description: "The message is in the dead-letter queue, and no worker gets it again."}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}

  /v1/dead-letters/{position}:
    parameters:
      - {name: position, in: path, required: true, description: The position in the topic `$tidings/failures`., schema: {type: string, pattern: '^[0-9]+\.[0-9]+$'}, example: "0.1"}
    post:
      operationId: resendDeadLetter
      tags: [webhooks]
      summary: Resend a message from the dead-letter queue
      requestBody:
        description: "For a webhook: data to post instead of the message's."
        content:
          application/octet-stream:
            schema: {type: string}
      responses:
        "204": {description: "The webhook's receiver has accepted it, or the group has it again. It is no longer in the dead-letter queue."}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "410": {$ref: "#/components/responses/Gone"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    delete:
      operationId: discardDeadLetter
      tags: [webhooks]
      summary: Remove a message from the dead-letter queue
      responses:
        "204": {description: It is removed.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}

  /v1/webhooks/{name}/skip:
    parameters:
      - $ref: "#/components/parameters/consumerInPath"
    post:
      operationId: skipForWebhook
      tags: [webhooks]
      summary: Try the message of `lastError` once more, and then give it up
      responses:
        "202": {$ref: "#/components/responses/Webhook"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/webhooks:
    get:
      operationId: listWebhooks
      tags: [webhooks]
      summary: List the webhooks
      parameters:
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
      responses:
        "200":
          description: "One page, ordered by name."
          content:
            application/json:
              schema:
                type: object
                required: [items]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/Webhook"}}
                  next: {$ref: "#/components/schemas/PageNext"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/webhooks/{name}:
    parameters:
      - $ref: "#/components/parameters/consumerInPath"
    post:
      operationId: createWebhook
      tags: [webhooks]
      summary: Create a webhook
      requestBody:
        required: true
        content:
          application/json:
            schema: {allOf: [{$ref: "#/components/schemas/WebhookChange"}, {required: [url, topics]}]}
            example: {url: "https://example.com/events", topics: ["orders/#"]}
      responses:
        "201": {$ref: "#/components/responses/Webhook"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    get:
      operationId: showWebhook
      tags: [webhooks]
      summary: Show one webhook
      responses:
        "200": {$ref: "#/components/responses/Webhook"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    put:
      operationId: changeWebhook
      tags: [webhooks]
      summary: Change the given fields of a webhook
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/WebhookChange"}
            example: {since: earliest, newSecret: true}
      responses:
        "200": {$ref: "#/components/responses/Webhook"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    delete:
      operationId: deleteWebhook
      tags: [webhooks]
      summary: Delete a webhook
      responses:
        "204": {description: The webhook is deleted.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/cluster:
    get:
      operationId: clusterStatus
      tags: [operate]
      summary: Status of the whole cluster
      responses:
        "200":
          description: The status. Every node serves it. The node that answers comes first in `nodes`.
          headers:
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
  /v1/cluster/backup:
    put:
      operationId: reportBackup
      tags: [operate]
      summary: Say how far the continuous backup is
      description: "Only for `tidings backup --continuous`: this request is no public interface."
      parameters:
        - {name: cluster, in: query, description: The ID of the cluster that is backed up. A report of only an error needs none., schema: {type: string}, example: "0123456789ab"}
        - {name: place, in: query, required: true, description: The folder or bucket., schema: {type: string}, example: "s3://backups/live"}
        - {name: lag, in: query, description: "The age of the newest moment that can be restored, in milliseconds.", schema: {type: integer, minimum: 0}}
        - {name: hole, in: query, description: The backup has got a hole since the last report., schema: {type: boolean}}
        - {name: error, in: query, description: Why the command fails., schema: {type: string, minLength: 1, maxLength: 1024}}
        - {name: ownerLives, in: query, description: "The command was refused, because the cluster that owns the place is running.", schema: {type: boolean}}
      responses:
        "200":
          description: The backup after the request.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Backup"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      operationId: endBackup
      tags: [operate]
      summary: Stop expecting a continuous backup
      responses:
        "200":
          description: The backup after the request.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Backup"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/cluster/upgrade:
    get:
      operationId: showUpgrade
      tags: [operate]
      summary: Show the format level, and what keeps it from rising
      responses:
        "200":
          description: The state of the upgrade.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Upgrade"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: finishUpgrade
      tags: [operate]
      summary: Raise the format level, after which older programs cannot run
      parameters:
        - {name: dryRun, in: query, description: Only show what would change., schema: {type: boolean, default: false}}
        - {name: version, in: query, description: "The request gets `409` unless this is the current version.", schema: {type: integer, minimum: 1}}
      responses:
        "200":
          description: The state after the request.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Upgrade"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/cluster/shards:
    get:
      operationId: listShards
      tags: [operate]
      summary: Show where each shard comes from, and the progress of a split
      responses:
        "200":
          description: The existing and the planned shards.
          content:
            application/json:
              schema:
                type: object
                required: [version, count, planned, splitting, shards]
                additionalProperties: false
                properties:
                  version: {type: integer, description: "The version of the settings, which contain the plan."}
                  count: {type: integer}
                  planned: {type: integer, description: The number of shards after all planned splits.}
                  splitting: {type: boolean, description: True until all nodes that respond have the planned shards.}
                  progress: {type: string, description: What the plan waits for.}
                  shards: {type: array, items: {$ref: "#/components/schemas/ShardOrigin"}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      operationId: splitShards
      tags: [operate]
      summary: Split shards while the cluster runs
      description: "Stores a plan. It needs `to` or `topics`, so a repeated request changes nothing."
      parameters:
        - {name: confirm, in: query, description: "Without it, a split that deletes messages gets `412`.", schema: {type: boolean, default: false}}
        - {name: dryRun, in: query, description: Only show what would change., schema: {type: boolean, default: false}}
        - {name: version, in: query, description: "The request gets `409` unless this is the current version.", schema: {type: integer, minimum: 1}}
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                to: {type: integer, minimum: 1, maximum: 1024, description: Halve shards until the cluster has this many.}
                shard: {type: integer, minimum: 0, description: Divide only this shard.}
                together: {type: [string, array], items: {type: string}, description: "Topic prefixes to keep in one shard, and so in order. By default, those of the shard's last halving."}
                topics: {type: string, description: A filter whose topics are separated from all others. It allows no other field.}
            example: {to: 4, together: [users/+]}
      responses:
        "200":
          description: The splits that this request adds.
          content:
            application/json:
              schema:
                type: object
                required: [version, applied, count, planned, splits, order, deletes]
                additionalProperties: false
                properties:
                  version: {type: integer, description: The version of the settings after the request.}
                  applied: {type: boolean, description: "False for a dry run, and if no further split is needed."}
                  count: {type: integer}
                  planned: {type: integer}
                  splits: {type: array, items: {$ref: "#/components/schemas/ShardOrigin"}}
                  order: {type: array, items: {type: string}, description: Which order is given up.}
                  deletes: {type: integer, minimum: 0, description: How many messages exceed the sizes of their new shards.}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "412": {$ref: "#/components/responses/PreconditionFailed"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
    delete:
      operationId: cancelSplits
      tags: [operate]
      summary: Cancel the splits that have not begun
      parameters:
        - {name: dryRun, in: query, description: Only show what would change., schema: {type: boolean, default: false}}
        - {name: version, in: query, description: "The request gets `409` unless this is the current version.", schema: {type: integer, minimum: 1}}
      responses:
        "200":
          description: What is left of the plan.
          content:
            application/json:
              schema:
                type: object
                required: [version, count, planned, cancelled]
                additionalProperties: false
                properties:
                  version: {type: integer, description: The version of the settings after the request.}
                  count: {type: integer}
                  planned: {type: integer, description: The number of shards when the split that has begun is done.}
                  cancelled: {type: integer}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507": {$ref: "#/components/responses/DiskFull"}
  /v1/cluster/history:
    get:
      operationId: clusterHistory
      tags: [operate]
      summary: The totals of the last hour
      responses:
        "200":
          description: "What this node has seen since its start, oldest first."
          content:
            application/json:
              schema:
                type: object
                required: [interval, items]
                additionalProperties: false
                properties:
                  interval: {type: integer, description: Seconds between two items.}
                  items:
                    type: array
                    maxItems: 360
                    items:
                      type: object
                      required: [time, state, totals]
                      additionalProperties: false
                      properties:
                        time: {$ref: "#/components/schemas/Time"}
                        state: {enum: [healthy, degraded, unavailable]}
                        totals: {$ref: "#/components/schemas/Totals"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
  /v1/cluster/topics:
    get:
      operationId: inspectTopics
      tags: [operate]
      summary: List topics with their rates and sizes
      parameters:
        - {name: topic, in: query, description: "A topic or a filter; can be repeated. The default is `#`.", schema: {type: array, maxItems: 64, items: {$ref: "#/components/schemas/Filter"}}, example: [orders/42]}
        - {name: sort, in: query, description: "All orders but `name` begin with the largest number, and have only one page.", schema: {enum: [name, rate, messages, bytes], default: name}}
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
      responses:
        "200":
          description: "One page."
          content:
            application/json:
              schema:
                type: object
                required: [items, total]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/TopicRow"}}
                  total: {$ref: "#/components/schemas/TopicTotal"}
                  next: {$ref: "#/components/schemas/PageNext"}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/cluster/tree:
    get:
      operationId: topicTree
      tags: [operate]
      summary: List one level of the tree of topics
      parameters:
        - {name: prefix, in: query, description: "Empty, or the name of a branch and a slash.", schema: {type: string, maxLength: 1024, pattern: '^(.*/)?$'}, example: orders/}
        - $ref: "#/components/parameters/pageSearch"
        - $ref: "#/components/parameters/pageLimit"
        - $ref: "#/components/parameters/pageAfter"
      responses:
        "200":
          description: "One page, ordered by name. The numbers include all topics in a branch that contain `search`."
          content:
            application/json:
              schema:
                type: object
                required: [items, total]
                additionalProperties: false
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/TopicBranch"}}
                  total: {$ref: "#/components/schemas/TopicTotal"}
                  next: {$ref: "#/components/schemas/PageNext"}
                  missing: {$ref: "#/components/schemas/PageMissing"}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/cluster/events:
    get:
      operationId: clusterEvents
      tags: [operate]
      summary: "Status as an SSE stream, every second and after every change"
      responses:
        "200":
          description: A stream. The `data` of each event is a status document.
          headers:
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content: {text/event-stream: {schema: {type: string}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/cluster/nodes/{node}/drain:
    parameters:
      - $ref: "#/components/parameters/nodeInPath"
    post:
      operationId: drain
      tags: [operate]
      summary: Drain a node
      responses: &commandStored
        "202":
          description: The cluster has accepted the command. The operation continues in the background; the status shows its progress.
          content:
            application/json:
              schema:
                type: object
                required: [node, name, command]
                additionalProperties: false
                properties:
                  node: {$ref: "#/components/schemas/Identity"}
                  name: {type: string}
                  command: {enum: [drain, resume, leave]}
              example: {node: 713ef887fbf0593b, name: broker-1, command: drain}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "409": {$ref: "#/components/responses/Conflict"}
        "412":
          description: Only for `leave`. Shards would have fewer replicas, and `confirm` is not `true`. Nothing was changed.
          content:
            application/problem+json:
              schema: {$ref: "#/components/schemas/Problem"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /v1/cluster/nodes/{node}/resume:
    parameters:
      - $ref: "#/components/parameters/nodeInPath"
    post:
      operationId: resume
      tags: [operate]
      summary: Put a drained node back in service
      responses: *commandStored
  /v1/cluster/nodes/{node}/leave:
    parameters:
      - $ref: "#/components/parameters/nodeInPath"
    post:
      operationId: leave
      tags: [operate]
      summary: Remove a node from the cluster permanently
      parameters:
        - {name: confirm, in: query, description: Remove the broker even if shards will have fewer replicas., schema: {type: boolean, default: false}}
      responses: *commandStored

  /metrics:
    get:
      operationId: metrics
      tags: [operate]
      summary: Metrics in Prometheus text format
      externalDocs: {description: List of metrics, url: operate/operations.md}
      responses:
        "200":
          description: Metrics in version 0.0.4 of the format.
          headers:
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content: {text/plain: {schema: {type: string}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "401": {$ref: "#/components/responses/Unauthorized"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "429": {$ref: "#/components/responses/TooMany"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
  /healthz:
    get:
      operationId: alive
      tags: [operate]
      security: []
      summary: Check whether the node runs and none of its threads is stuck
      responses:
        "200": {description: The node runs., content: {text/plain: {schema: {const: "alive\n"}}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /readyz:
    get:
      operationId: ready
      tags: [operate]
      security: []
      summary: Check whether the node can serve clients
      responses:
        "200": {description: The node can serve clients., content: {text/plain: {schema: {const: "ready\n"}}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /readyz/cluster:
    get:
      operationId: safeToContinue
      tags: [operate]
      security: []
      summary: "Check whether it is safe to stop, upgrade or replace a broker"
      parameters:
        - {name: wait, in: query, description: "Seconds to wait for the cluster to become safe.", schema: {type: integer, minimum: 0, maximum: 600, default: 0}}
      responses:
        "200": {description: It is safe., content: {text/plain: {schema: {type: string, examples: ["safe to continue\n"]}}}}
        "400": {$ref: "#/components/responses/Malformed"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /:
    get:
      operationId: dashboard
      tags: [pages]
      security: []
      summary: The dashboard
      parameters: &page
        - $ref: "#/components/parameters/If-None-Match"
      responses:
        "200": {description: The dashboard. Also available at /index.html., headers: &pageHeaders {ETag: {$ref: "#/components/headers/ETag"}, Cache-Control: {$ref: "#/components/headers/Cache-Control"}}, content: {text/html: {schema: {type: string}}}}
        "304": {$ref: "#/components/responses/Unchanged"}
        "400": {$ref: "#/components/responses/Malformed"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
  /dashboard.js:
    get:
      operationId: dashboardScript
      tags: [pages]
      security: []
      summary: Part of the dashboard
      parameters: *page
      responses: &script
        "200": {description: A script., headers: *pageHeaders, content: {text/javascript: {schema: {type: string}}}}
        "304": {$ref: "#/components/responses/Unchanged"}
        "400": {$ref: "#/components/responses/Malformed"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
  /messages.js:
    get:
      operationId: messagesScript
      tags: [pages]
      security: []
      summary: Part of the dashboard
      parameters: *page
      responses: *script
  /pages.js:
    get:
      operationId: pagesScript
      tags: [pages]
      security: []
      summary: Part of the dashboard
      parameters: *page
      responses: *script
  /widgets.js:
    get:
      operationId: widgetsScript
      tags: [pages]
      security: []
      summary: Part of the dashboard
      parameters: *page
      responses: *script
  /charts.js:
    get:
      operationId: chartsScript
      tags: [pages]
      security: []
      summary: Part of the dashboard
      parameters: *page
      responses: *script
  /tail.js:
    get:
      operationId: tailScript
      tags: [pages]
      security: []
      summary: Part of the dashboard
      parameters: *page
      responses: *script
  /common.js:
    get:
      operationId: commonScript
      tags: [pages]
      security: []
      summary: Part of the dashboard
      parameters: *page
      responses: *script
  /dashboard.css:
    get:
      operationId: dashboardStyle
      tags: [pages]
      security: []
      summary: Part of the dashboard
      parameters: *page
      responses:
        "200": {description: A style sheet., headers: *pageHeaders, content: {text/css: {schema: {type: string}}}}
        "304": {$ref: "#/components/responses/Unchanged"}
        "400": {$ref: "#/components/responses/Malformed"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
  /tidings.js:
    get:
      operationId: browserClient
      tags: [pages]
      security: []
      summary: The browser client
      externalDocs: {description: Browser client guide, url: guides/browser.md}
      parameters: *page
      responses: *script

  /v1/echo:
    get:
      operationId: echo
      tags: [operate]
      security: []
      summary: Return an empty body with the Content-Type of the request
      description: Only available with `--diagnostics`; otherwise 404. A WebSocket on this path returns every message.
      responses: &echo
        "200": {description: The body of the request., content: {"*/*": {}}}
        "101": {description: The connection is now a WebSocket.}
        "400": {$ref: "#/components/responses/Malformed"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "408": {$ref: "#/components/responses/TooSlow"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "414": {$ref: "#/components/responses/TargetTooLong"}
        "417": {$ref: "#/components/responses/NoSuchExpectation"}
        "431": {$ref: "#/components/responses/HeadTooLarge"}
    post:
      operationId: echoBody
      tags: [operate]
      security: []
      summary: Return the body with its Content-Type
      description: Only available with `--diagnostics`; otherwise 404.
      requestBody: {content: {text/plain: {schema: {type: string}, example: is anybody there}}}
      responses: *echo

components:
  securitySchemes:
    token: {type: http, scheme: bearer, bearerFormat: JWT, description: "A signed token. With `--access-url`, any text that your application accepts."}
    password: {type: http, scheme: basic, description: "A user of `--password-file`, or of your application."}
    cookie: {type: apiKey, in: cookie, name: tidings-token, description: "A token, stored by `POST /v1/session` over HTTP."}
    secureCookie: {type: apiKey, in: cookie, name: __Host-tidings-token, description: "A token, stored by `POST /v1/session` over HTTPS."}
    certificate: {type: mutualTLS, description: "A client certificate from an authority in `--client-ca`. Its common name is the user."}
  parameters:
    topicInPath:
      name: topic
      in: path
      required: true
      description: The rest of the path, percent-decoded. Slashes need no encoding. Topics that begin with `$` are reserved.
      schema: {$ref: "#/components/schemas/Topic"}
      example: orders/42
    consumerInPath: {name: name, in: path, required: true, schema: {$ref: "#/components/schemas/ConsumerName"}, example: billing}
    owner: {name: owner, in: query, description: "An owner such as `user:ann` or `anonymous`; empty for what was created without access control. Others than the client's own need the permission `admin`.", schema: {type: string, pattern: '^[!-~]{0,159}$'}}
    ownedName: {name: name, in: query, description: "Only the things with this name, client identifier or key.", schema: {type: string, maxLength: 1024}}
    lagOrder: {name: sort, in: query, description: "`lag` begins with the slowest, and has only one page.", schema: {enum: [name, lag], default: name}}
    resetSince: {name: since, in: query, required: true, description: "`earliest`, `latest`, a duration such as `5m`, or an RFC 3339 time.", schema: {type: string}, example: earliest}
    pageSearch: {name: search, in: query, description: Only items whose name contains this text. Upper and lower case differ., schema: {type: string, maxLength: 256}}
    pageLimit: {name: limit, in: query, description: The most items in a page., schema: {type: integer, minimum: 1, maximum: 1000, default: 1000}}
    pageAfter: {name: after, in: query, description: The value of `next` in the previous page., schema: {type: string, pattern: '^[A-Za-z0-9_-]*$'}}
    nodeInPath: {name: node, in: path, required: true, description: A node's name or identity., schema: {type: string, minLength: 1}, example: broker-1}
    Tidings-Event: {name: Tidings-Event, in: header, description: The event type., schema: {type: string, maxLength: 256}, example: created}
    Idempotency-Key: {name: Idempotency-Key, in: header, description: A publish with a key that was already used gets the answer of the first publish. Nothing is published again., schema: {type: string, minLength: 1, maxLength: 256}, example: order-42}
    Tidings-TTL: {name: Tidings-TTL, in: header, description: "Time to live: `250ms`, `30s`, `1h30m`, up to 49 days.", schema: {$ref: "#/components/schemas/Span"}, example: 30s}
    If-Match: {name: If-Match, in: header, description: "Publish only if this is the topic's newest message: its offset, position or cursor, with or without quotes. With `-ttl`, as in `Tidings-Head`, the current value must also not have expired. 0: the topic has no message, or all have expired.", schema: {type: string, pattern: '^("?)([0-9]{1,19}(?:-ttl)?|[0-9]{1,4}\.[0-9]{1,19}|v1~[0-9a-f]{12}~[0-9]{1,4}\.[0-9]{1,19})\1$'}}
    Tidings-Lease: {name: Tidings-Lease, in: header, description: "1s to 1h. If the topic gets neither a message nor a renewal for this time, it is closed with a message of the type `failed`. Without a body, the request only renews the lease.", schema: {$ref: "#/components/schemas/Span"}}
    Tidings-Close: {name: Tidings-Close, in: header, description: "`true`: this is the last message of the topic, which is closed.", schema: {enum: ["true", "false"], default: "false"}}
    Tidings-Ack: {name: Tidings-Ack, in: header, description: "`committed`: answer when the message is on disk. `none`: answer immediately.", schema: {enum: [committed, none], default: committed}}
    If-None-Match: {name: If-None-Match, in: header, description: The ETag of the version that the client has., schema: {type: string}}
    Stream-Closed: {name: Stream-Closed, in: header, description: "`true`: the stream ends with this request.", schema: {enum: ["true", "false"], default: "false"}}
  headers:
    Stream-Next-Offset: {description: The position after the data., schema: {$ref: "#/components/schemas/StreamOffset"}}
    Stream-Closed: {description: "Only if the stream is closed, and this is its end.", schema: {const: "true"}}
    ETag: {description: "For a poll, the cursor. For a current value, its position.", schema: {type: string}}
    Last-Modified: {description: Time of publication., schema: {type: string}}
    Cache-Control: {description: Only reads that anyone may make are `public`. See reference/http.md., schema: {type: string}}
    Retry-After: {description: "Seconds to wait before the next request. For a poll, only a suggestion.", schema: {type: integer}}
    Tidings-Outcome: {description: "After a failed publish. `refused`: the message is not stored. `unknown`: it may be stored.", schema: {enum: [refused, unknown]}}
    Tidings-Position: {schema: {$ref: "#/components/schemas/Position"}}
    Tidings-Cursor: {description: Resume after this cursor., schema: {$ref: "#/components/schemas/Cursor"}}
    Tidings-Event: {description: "The event type, if the message has one.", schema: {type: string}}
  requestBodies:
    Payload:
      description: The message.
      content:
        application/json: {schema: true, example: {cups: 2}}
        text/plain: {schema: {type: string}, example: hello}
        application/octet-stream: {schema: {type: string, format: binary}}
  responses:
    Published:
      description: "The message is on disk. If `duplicate` is true, it was published before."
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Published"}
          example: {topic: orders/42, cursor: v1~0123456789ab~2.1, position: "2.1", time: "2026-11-21T16:00:00.000Z", duplicate: false}
    Accepted:
      description: "With `Tidings-Ack: none`. It is not known whether the message will be stored. Or the message is unstored, and has been sent."
      content: {application/json: {schema: {oneOf: [{const: {accepted: true}}, {$ref: "#/components/schemas/Unstored"}]}}}
    Unchanged: {description: Not modified.}
    Consumer:
      description: The consumer.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Consumer"}
          example: {name: billing, topics: [steps], cursor: v1~0123456789ab~3.2, created: "2026-11-21T16:00:00.000Z", updated: "2026-11-21T16:00:00.000Z"}
    Webhook:
      description: The webhook.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Webhook"}
    Malformed:
      description: "Malformed HTTP, JSON, topic, filter, cursor, header or parameter."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Bad Request, status: 400, detail: "Unknown parameter 'curser'."}
    Unauthorized:
      description: "The credentials are not valid, or the request needs some. Only on nodes with access rules."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Unauthorized, status: 401, detail: "The name or the password is wrong."}
    Forbidden:
      description: "No access rule allows it, the request comes from a web page whose origin is not allowed, or it publishes to a topic that begins with `$`."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Forbidden, status: 403, detail: "Topics that begin with '$' are reserved for the system. Publish to another topic."}
    NotFound:
      description: "Not found."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Not Found, status: 404, detail: "This topic has no current value. Set one with PUT, or read its messages at /v1/events or /v1/history."}
    AttemptOver:
      description: The message was given back or delivered again since this attempt.
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Not Found, status: 404, detail: "This topic has no current value. Set one with PUT, or read its messages at /v1/events or /v1/history."}
    NotAcceptable:
      description: "`Accept` matches none of the formats for events."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Not Acceptable, status: 406, detail: "Accept must include text/event-stream, application/x-ndjson or application/json."}
    TooSlow:
      description: "The request did not arrive in time."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Request Timeout, status: 408, detail: "The request did not arrive completely in time. Send it again on a new connection."}
    Conflict:
      description: "The request conflicts with the current state."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Conflict, status: 409, detail: "A consumer with this name reads other topics. Delete it first, or use another name."}
    Gone:
      description: "The stream was deleted, but has forks; or the requested data has expired."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Gone, status: 410, detail: "The data after this offset has expired. Start again with offset=-1."}
    PreconditionFailed:
      description: "`If-Match` failed. `head` is the topic's newest offset."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Precondition Failed, status: 412, detail: "If-Match does not match the topic's newest offset, which is 7, or the value that you read has expired. Read the topic again before you retry.", head: 7}
    TooLarge:
      description: "The body is larger than `--max-message`, or the batch has too many messages."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Content Too Large, status: 413, detail: "The body is too large.", limit: 1048576}
    TargetTooLong:
      description: "The request target is larger than 8 KiB."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: URI Too Long, status: 414, detail: "The request target is too long."}
    NoMediaType:
      description: "`Content-Type` is not a media type."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Unsupported Media Type, status: 415, detail: "Content-Type is not a valid media type. Example: application/json."}
    NoSuchExpectation:
      description: "`Expect` is not `100-continue`."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Expectation Failed, status: 417, detail: "The header Expect supports only 100-continue."}
    HeadTooLarge:
      description: "The head is larger than 16 KiB, or has more than 100 fields."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Request Header Fields Too Large, status: 431, detail: "The headers are too large."}
    Damaged:
      description: "The requested data is in a damaged part of a shard's log."
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Internal Server Error, status: 500, detail: "The requested messages are in a damaged part of the shard's log. See the node's log for details."}
    TooMany:
      description: "The user has reached one of its limits, or its filters have used up --user-memory."
      headers: {Retry-After: {$ref: "#/components/headers/Retry-After"}}
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Too Many Requests, status: 429, detail: "The account user:ann has reached its limit 'messages 100/s' on this node. Try again in 1 s, or ask the operator for a higher limit.", retryAfter: 1}
    Unavailable:
      description: "Temporarily unavailable. Retry later."
      headers: {Retry-After: {$ref: "#/components/headers/Retry-After"}, Tidings-Outcome: {$ref: "#/components/headers/Tidings-Outcome"}}
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Service Unavailable, status: 503, detail: "The shard is electing a leader. Try again in a moment."}
    DiskFull:
      description: "The disk is full, or the current values have reached their limit; nothing was written."
      headers: {Retry-After: {$ref: "#/components/headers/Retry-After"}, Tidings-Outcome: {$ref: "#/components/headers/Tidings-Outcome"}}
      content:
        application/problem+json:
          schema: {$ref: "#/components/schemas/Problem"}
          example: {type: about:blank, title: Insufficient Storage, status: 507, detail: "The disk is full, or has no free inodes; 'tidings status' says which. Nothing was stored. Publishing resumes automatically when there is free space."}
  schemas:
    Revocation:
      type: object
      required: [time]
      additionalProperties: false
      properties:
        user: {type: string}
        token: {type: string}
        topic: {type: string}
        before: {type: string, format: date-time}
        reason: {type: string}
        by: {type: string, description: The administrator.}
        time: {type: string, format: date-time}
    DeviceName: {type: string, pattern: "^[A-Za-z0-9][A-Za-z0-9._@-]{0,127}$"}
    DevicePermissions: {type: string, maxLength: 1024, description: "What the device may do in addition to the rules, written as in a rule."}
    Device:
      type: object
      required: [name, created]
      additionalProperties: false
      properties:
        name: {$ref: "#/components/schemas/DeviceName"}
        permissions: {$ref: "#/components/schemas/DevicePermissions"}
        created: {type: string, format: date-time}
        rotated: {type: string, format: date-time}
        previousSecretExpires: {type: string, format: date-time}
    DeviceState:
      type: object
      required: [name, state]
      additionalProperties: false
      properties:
        name: {type: string}
        state: {enum: [online, offline, never-seen]}
        revoked: {const: true}
        user: {type: string}
        owner: {type: string}
        clientId: {type: string}
        since: {type: string, format: date-time, description: Only while it is online.}
        connections: {type: integer, minimum: 1}
        lastSeen: {type: string, format: date-time, description: Only while it is offline.}
        reason: {type: string, description: Why its last connection has ended.}
        address: {type: string}
        node: {type: string}
        transport: {type: string}
        protocolVersion: {type: string}
        keepAlive: {type: integer, minimum: 0, description: In seconds.}
        will: {$ref: "#/components/schemas/Will"}
        session:
          type: object
          required: [expiry]
          additionalProperties: false
          properties:
            expiry: {type: integer, minimum: 1, description: For how many seconds the session outlives a connection.}
            expiresAt: {type: string, format: date-time}
            willAt: {type: string, format: date-time, description: When a delayed will is published.}
        permissions: {$ref: "#/components/schemas/DevicePermissions"}
        created: {type: string, format: date-time, description: Only for a stored device.}
        rotated: {type: string, format: date-time}
        previousSecretExpires: {type: string, format: date-time}
        clients: {type: array, maxItems: 10, items: {$ref: "#/components/schemas/Client"}, description: Not in a list.}
        sessions: {type: array, maxItems: 10, items: {$ref: "#/components/schemas/Session"}, description: Not in a list.}
        more: {const: true, description: It has more clients or sessions than these.}
        missing: {$ref: "#/components/schemas/PageMissing"}
    Will:
      type: object
      required: [topic, payload, qos, retain, delay]
      additionalProperties: false
      properties:
        topic: {type: string}
        payload: {type: string, description: "The first 256 bytes, as text."}
        qos: {enum: [0, 1, 2]}
        retain: {type: boolean}
        delay: {type: integer, minimum: 0, description: In seconds.}
    DeviceSecret:
      type: object
      required: [name, secret]
      additionalProperties: false
      properties:
        name: {$ref: "#/components/schemas/DeviceName"}
        secret: {type: string, pattern: "^tds_[0-9a-f]{32}$"}
    PageNext: {type: string, description: "The value of `after` for the next page. The last page has none. A page that is not the last can be short or empty."}
    PageMissing: {type: array, items: {type: string}, description: "The nodes or shards that did not answer. Only if the list is incomplete."}
    Client:
      type: object
      required: [id, transport, node, since, subscriptions, filters, behind]
      additionalProperties: false
      properties:
        id: {type: string, description: Identifies this connection.}
        user: {type: string}
        clientId: {type: string, description: "The MQTT client identifier, or the name of a Redis client."}
        address: {type: string}
        transport: {type: string}
        node: {type: string}
        since: {type: string, format: date-time}
        owner: {type: string}
        protocolVersion: {type: string}
        keepAlive: {type: integer, minimum: 0, description: In seconds.}
        will: {$ref: "#/components/schemas/Will"}
        subscriptions: {type: integer, minimum: 0}
        filters: {type: array, items: {type: string}, description: "Up to 3 in a list, otherwise up to 1,000."}
        sent: {type: array, items: {type: string}, description: "For each shard, the position up to which the client was sent its messages."}
        behind:
          type: object
          required: [entries, bytes]
          additionalProperties: false
          properties:
            entries: {type: integer, minimum: 0, description: Log entries of its shards that the client has not reached.}
            beforeRestore: {const: true, description: "The client has not reached the last restore yet. `entries` counts only the entries since then."}
            bytes: {type: integer, minimum: 0, description: What waits for the client in the node.}
    Disconnected:
      type: object
      required: [disconnected]
      additionalProperties: false
      properties:
        disconnected: {type: integer, minimum: 0}
        missing: {$ref: "#/components/schemas/PageMissing"}
    Session:
      type: object
      required: [clientId, connected, subscriptions, filters]
      additionalProperties: false
      properties:
        clientId: {type: string}
        connected: {type: boolean}
        expiry: {type: integer, minimum: 1}
        willAt: {type: string, format: date-time}
        disconnectedAt: {type: string, format: date-time}
        expiresAt: {type: string, format: date-time}
        subscriptions: {type: integer, minimum: 0}
        filters: {type: array, items: {type: string}, description: "Up to 1,000."}
        waiting:
          type: object
          description: "Only while its client is away."
          required: [messages, bytes, more]
          additionalProperties: false
          properties:
            messages: {type: integer, minimum: 0}
            bytes: {type: integer, minimum: 0}
            more: {type: boolean, description: Counting has stopped early.}
    Problem:
      type: object
      required: [type, title, status, detail]
      additionalProperties: false
      properties:
        type: {const: about:blank}
        title: {type: string}
        status: {type: integer, minimum: 400, maximum: 599}
        detail: {type: string, description: "What is wrong, and often how to fix it.", minLength: 10}
        head: {type: integer, minimum: 0, description: "Only with 412 for a publish: the topic's newest offset."}
        outcome: {enum: [refused, unknown], description: "Only for a publish. `refused`: the message is not stored. `unknown`: it may be stored."}
        topics: {type: array, minItems: 1, items: {$ref: "#/components/schemas/Filter"}, description: "Only with 401 or 403 for a subscription: the filters of the request that are refused."}
        refused: {$ref: "#/components/schemas/Refused"}
        retryAfter: {type: integer, minimum: 1, description: "Only for a limit of the account: in how many seconds it has room again."}
        limit: {type: integer, minimum: 1, description: "Only with 413 for a body that is too large: the most bytes that it may have."}
    Topic: {type: string, minLength: 1, maxLength: 1024, pattern: '^[^+#\x00-\x1f\x7f-\x9f]+$', description: At most 1024 bytes.}
    Filter: {type: string, minLength: 1, maxLength: 1024, pattern: '^(\+|[^+#/\x00-\x1f\x7f-\x9f]*)(/(\+|[^+#/\x00-\x1f\x7f-\x9f]*))*(/#)?$|^#$', description: "A topic with optional wildcards: `+` matches one level, `#` at the end matches all remaining levels."}
    Cursor: {type: string, pattern: '^v1~[0-9a-f]{12}(~[0-9]{1,4}-[1-9][A-Za-z0-9_-]+)?(~[0-9]{1,4}\.[0-9]{1,19})*(~db(-[0-9]+)+)?(~[a-z]+:[A-Za-z0-9._:-]*)*$', description: Send it back unchanged.}
    CursorOrNone: {anyOf: [{$ref: "#/components/schemas/Cursor"}, {const: "", description: No cursor yet.}]}
    StreamOffset: {type: string, pattern: '^[0-9a-f]{16}_[0-9a-f]{16}$'}
    RefusalReason: {type: string, enum: [tls, credentials, forbidden, invalid, too-large, limit, conflict, storage, unavailable]}
    RecordedRefusal:
      type: object
      required: [time, firstTime, count, reason, detail, node]
      additionalProperties: false
      properties:
        time: {type: string, format: date-time}
        firstTime: {type: string, format: date-time}
        count: {type: integer, minimum: 1}
        reason: {$ref: "#/components/schemas/RefusalReason"}
        detail: {type: string}
        client: {type: string, description: The client identifier.}
        user: {type: string}
        address: {type: string, description: With the port if that is known.}
        topic: {type: string}
        transport: {type: string}
        node: {type: string}
    Trace:
      type: object
      required: [id, started, until, running, events]
      additionalProperties: false
      properties:
        id: {type: string}
        client: {type: string}
        user: {type: string}
        address: {type: string}
        topic: {type: string}
        started: {type: string, format: date-time}
        until: {type: string, format: date-time}
        running: {type: boolean}
        events: {type: integer}
    TraceEvent:
      type: object
      required: [time, event, node]
      additionalProperties: false
      properties:
        time: {type: string, format: date-time}
        event: {type: string, enum: [connected, subscribed, unsubscribed, published, delivered, refused, disconnected]}
        client: {type: string, description: The client identifier.}
        user: {type: string}
        address: {type: string, description: With the port if that is known.}
        topic: {type: string}
        transport: {type: string}
        node: {type: string}
        bytes: {type: integer, description: The size of the message.}
        payload: {type: string, description: The first 128 bytes of a text.}
        reason: {type: string, description: Of a refusal or a disconnect.}
        detail: {type: string}
    Position: {type: string, pattern: '^[0-9]+\.[0-9]+$', description: SHARD.OFFSET}
    Time: {type: string, format: date-time}
    Span: {type: string, pattern: '^([1-9][0-9]{0,5}(ms|s)|[1-9][0-9]{0,4}m|[1-9][0-9]{0,2}h|[1-4]?[1-9]d|1h30m)$'}
    Since:
      anyOf:
        - {enum: [latest, earliest]}
        - {type: string, pattern: "^([0-9]{1,6}(ms|s|m)|[0-9]{1,4}(h|d))$", description: A time ago.}
        - {type: string, format: date-time}
    ConsumerName: {type: string, pattern: '^[A-Za-z0-9._:-]{1,128}$'}
    GroupName: {type: string, minLength: 1, maxLength: 256, pattern: '^[^/+#\x00]+$', description: At most 256 bytes.}
    MemberName: {type: string, minLength: 1, maxLength: 128, pattern: '^[^\x00-\x1f\x7f]+$', description: At most 128 bytes.}
    ListedMemberName: {type: string, minLength: 1, maxLength: 1024, pattern: '^[^\x00-\x1f\x7f]+$', description: The members of Pusher can have more than 128 bytes.}
    Identity: {type: string, pattern: '^[0-9a-f]{16}$'}
    OneOrMoreTopics: {anyOf: [{$ref: "#/components/schemas/Topic"}, {type: array, maxItems: 256, items: {$ref: "#/components/schemas/Topic"}}]}
    OneOrMoreFilters: {anyOf: [{$ref: "#/components/schemas/Filter"}, {type: array, maxItems: 1024, items: {$ref: "#/components/schemas/Filter"}}]}
    Reading:
      type: object
      additionalProperties: false
      description: Members that are null are ignored.
      properties:
        topic: {$ref: "#/components/schemas/OneOrMoreFilters"}
        topics: {$ref: "#/components/schemas/OneOrMoreFilters"}
        cursor: {$ref: "#/components/schemas/CursorOrNone"}
        added: {$ref: "#/components/schemas/OneOrMoreFilters"}
        addedCursor: {$ref: "#/components/schemas/Cursor"}
        skipRefused: {type: boolean}
        notify: {anyOf: [{$ref: "#/components/schemas/OptionalNotice"}, {type: array, items: {$ref: "#/components/schemas/OptionalNotice"}}]}
        lastEventId: {$ref: "#/components/schemas/CursorOrNone"}
        since: {$ref: "#/components/schemas/Since"}
        last: {type: integer, minimum: 0, maximum: 10000}
        retained: {type: boolean}
        newest: {type: boolean}
        consumer: {$ref: "#/components/schemas/ConsumerName"}
        ack: {enum: [auto, explicit]}
        group: {$ref: "#/components/schemas/GroupName"}
        ackWait: {type: integer, minimum: 1, maximum: 43200}
        attempts: {type: integer, minimum: 0, maximum: 1000}
        worker: {$ref: "#/components/schemas/WorkerID"}
        holding: {$ref: "#/components/schemas/HeldJobs"}
        wait: {type: integer, minimum: 0}
        round: {type: integer, minimum: 0}
        limit: {type: integer, minimum: 1}
        format: {enum: [raw, json]}
        enter: {$ref: "#/components/schemas/OneOrMoreTopics"}
        member: {$ref: "#/components/schemas/MemberName"}
        memberData: true
        grant: {type: string}
        grants: {type: array, maxItems: 1024, items: {type: string}}
        presence: {$ref: "#/components/schemas/OneOrMoreTopics"}
    Draft:
      type: object
      required: [topic]
      description: A message to publish. The member names follow CloudEvents. Unknown members become properties.
      properties:
        topic: {$ref: "#/components/schemas/Topic"}
        data: {description: "A string is published as text, any other value as JSON."}
        data_base64: {type: string, contentEncoding: base64, description: "Binary payload, instead of `data`."}
        type: {type: string, maxLength: 256}
        datacontenttype: {type: string, maxLength: 256}
        key: {type: string, maxLength: 256}
        ttl: {$ref: "#/components/schemas/Span"}
        lease: {$ref: "#/components/schemas/Span"}
        ifMatch: {type: [string, integer]}
        ifStored:
          type: string
          description: The `key` of an earlier message of this topic. Without that message, this one fails with the status 424.
        retain: {type: boolean}
        stored: {type: boolean, default: true, description: "`false`: the message only reaches current subscribers."}
        close: {type: boolean, description: "The message is the last one of its topic. Without data, it only closes the topic."}
        specversion: {const: "1.0"}
        properties: {type: object, description: "Up to 256 values: strings, numbers or booleans. An array repeats its name."}
        responseTopic: {type: string}
        correlationData: {type: string}
        correlationData_base64: {type: string, contentEncoding: base64}
      not: {required: [data, data_base64]}
    Published:
      type: object
      required: [topic, cursor, position, time, duplicate]
      additionalProperties: false
      properties:
        topic: {$ref: "#/components/schemas/Topic"}
        cursor: {$ref: "#/components/schemas/Cursor"}
        position: {$ref: "#/components/schemas/Position"}
        time: {$ref: "#/components/schemas/Time"}
        duplicate: {type: boolean}
    Unstored:
      type: object
      required: [topic, stored, time]
      additionalProperties: false
      properties:
        topic: {$ref: "#/components/schemas/Topic"}
        stored: {const: false}
        time: {$ref: "#/components/schemas/Time"}
    PublishedBody:
      type: object
      required: [messages]
      additionalProperties: false
      properties:
        messages: {type: integer, minimum: 0}
        cursor: {$ref: "#/components/schemas/Cursor"}
        time: {$ref: "#/components/schemas/Time"}
    BatchAnswer:
      type: object
      required: [results, published, failed]
      additionalProperties: false
      properties:
        results:
          type: array
          items:
            oneOf:
              - $ref: "#/components/schemas/Published"
              - $ref: "#/components/schemas/Unstored"
              - type: object
                required: [index, error]
                additionalProperties: false
                properties:
                  index: {type: integer, minimum: 0}
                  error: {$ref: "#/components/schemas/Problem"}
        published: {type: integer, minimum: 0}
        failed: {type: integer, minimum: 0}
    Attempt: {type: integer, minimum: 1, maximum: 1001, description: The number of a delivery to a worker of a consumer group.}
    HeldJobs: {type: array, maxItems: 256, items: {type: string, pattern: '^\d+\.\d+:\d+:.+$'}}
    LostJobs:
      type: array
      description: The jobs that a worker has named, and that are not its own.
      items:
        type: object
        required: [position, attempt, reason]
        additionalProperties: false
        properties:
          position: {$ref: "#/components/schemas/Position"}
          attempt: {$ref: "#/components/schemas/Attempt"}
          reason: {enum: [not-in-progress, attempt-over]}
    WorkerID: {type: string, pattern: '^[A-Za-z0-9._:-]{1,128}$'}
    Event:
      type: object
      required: [topic, time]
      oneOf: [{required: [position]}, {required: [stored]}]
      additionalProperties: false
      properties:
        topic: {$ref: "#/components/schemas/Topic"}
        position: {$ref: "#/components/schemas/Position"}
        time: {$ref: "#/components/schemas/Time"}
        attempt: {$ref: "#/components/schemas/Attempt"}
        releases: {type: integer, minimum: 1, description: "Only for a worker: how often this attempt was released before."}
        sender: {type: string, minLength: 1, description: "The verified user, if the message is stamped."}
        type: {type: string, minLength: 1}
        datacontenttype: {type: string, minLength: 1}
        properties: {type: object, description: A repeated name has an array., additionalProperties: {type: [string, array], items: {type: string}}}
        responseTopic: {type: string}
        correlationData: {type: string}
        correlationData_base64: {type: string, description: "Instead of `correlationData`, if that is not UTF-8."}
        retain: {const: true, description: "The message has set the topic's current value."}
        retained: {const: true, description: "A current value that is sent at the start. It does not move the cursor."}
        ttl: {type: string, pattern: '^[0-9]+ms$', description: "The remaining time to live, if the message has one."}
        stored: {const: false, description: "Instead of `position`, if the message is not stored."}
        data: {description: "JSON if the content type is JSON and the payload is valid; otherwise a string."}
        data_base64: {type: string, description: "Instead of `data`, if the payload is not UTF-8."}
      not: {required: [data, data_base64]}
    OptionalNotice: {enum: [live, stale, ping], description: "`live`: the subscription has caught up. `stale`: deletions come as events of the type `tidings.deleted`, or `tidings.removed` with the property `cleared`, and this notice says that a current value may have changed without an event. `ping`: a presence member should call `/v1/alive`."}
    Stale:
      type: object
      required: [type, topics]
      additionalProperties: false
      description: Only with `notify=stale`. Load the current values of these filters again.
      properties:
        type: {const: tidings.stale}
        topics: {type: array, items: {$ref: "#/components/schemas/Filter"}}
    Refused:
      type: array
      minItems: 1
      description: Only with `skipRefused`. The filters and topics that were left out.
      items:
        type: object
        required: [topic, status, detail]
        additionalProperties: false
        properties:
          topic: {type: string}
          status: {enum: [400, 401, 403, 503]}
          detail: {type: string}
    Gap:
      type: object
      required: [reason, from, to, topics]
      additionalProperties: false
      description: Messages after the cursor may be gone. It comes before all events of its answer.
      properties:
        reason: {enum: [expired, deleted, restored, future, foreign, truncated]}
        from: {$ref: "#/components/schemas/Cursor"}
        to: {$ref: "#/components/schemas/Cursor"}
        skipped: {type: integer, minimum: 0}
        topics: {type: array, items: {$ref: "#/components/schemas/Filter"}, description: "The subscriber's filters that may have lost messages."}
        explained: {const: true, description: "Only with `notify=stale`. The messages went with their topics, and an event follows for each of those deletions."}
    Events:
      type: object
      required: [events]
      additionalProperties: false
      description: With `group`, it has `gaps` instead of `gap`, and no `cursor`.
      properties:
        events: {type: array, maxItems: 1000, items: &eventOrStale {oneOf: [{$ref: "#/components/schemas/Event"}, {$ref: "#/components/schemas/Stale"}]}}
        cursor: {$ref: "#/components/schemas/Cursor"}
        gap: {$ref: "#/components/schemas/Gap"}
        refused: {$ref: "#/components/schemas/Refused"}
        start:
          type: object
          required: [topics, events]
          additionalProperties: false
          description: With `added`, once the other filters have caught up. The messages with which the added filters begin.
          properties:
            topics: {type: array, items: {$ref: "#/components/schemas/Filter"}}
            events: {type: array, items: *eventOrStale}
            gap: {$ref: "#/components/schemas/Gap"}
        started: {const: true, description: "The start of the added filters is complete. Leave out `added` from now on."}
        live: {const: true, description: "Only with `notify=live`. The response reaches the end of the log."}
        origins:
          type: object
          additionalProperties: {type: string}
          description: "After a split, for libraries that combine cursors: the position at which a shard began, by its number."
        gaps: {type: array, items: {$ref: "#/components/schemas/Gap"}}
        lost: {$ref: "#/components/schemas/LostJobs"}
        closed: {const: true, description: "All topics are closed, and this is the end."}
    Consumer:
      type: object
      required: [name, topics, cursor, created, updated]
      additionalProperties: false
      properties:
        name: {$ref: "#/components/schemas/ConsumerName"}
        owner: {type: string, description: Only with access control.}
        topics: {type: array, minItems: 1, items: {$ref: "#/components/schemas/Filter"}}
        cursor: {$ref: "#/components/schemas/Cursor"}
        created: {$ref: "#/components/schemas/Time"}
        updated: {$ref: "#/components/schemas/Time"}
        lag: {$ref: "#/components/schemas/Lag"}
    WebhookChange:
      type: object
      additionalProperties: false
      properties:
        url: {type: string, maxLength: 2048, pattern: '^https?://[!-~]+$'}
        topics: {type: array, minItems: 1, maxItems: 32, items: {$ref: "#/components/schemas/Filter"}}
        since: {anyOf: [{enum: [latest, earliest]}, {$ref: "#/components/schemas/Span"}, {$ref: "#/components/schemas/Time"}], description: Where it starts or continues. Not together with `cursor`.}
        cursor: {$ref: "#/components/schemas/Cursor"}
        format: {enum: [standard, data, pusher], default: standard, description: The form of bodies and signatures.}
        headers: {type: object, maxProperties: 16, propertyNames: {pattern: '^[A-Za-z0-9_-]{1,128}$'}, additionalProperties: {type: string, pattern: '^[ -~]{1,2048}$'}, description: They replace all earlier ones.}
        batch: {type: integer, minimum: 1, maximum: 10000, default: 1, description: "The maximum number of messages in a request. Above 1, the body has a line for each."}
        attempts: {type: integer, minimum: 0, maximum: 1000, default: 10, description: A message that is refused this often goes to the dead-letter queue; never with 0.}
        newSecret: {type: boolean, default: false, description: Replace the secret.}
        release: {type: boolean, default: false, description: Let a held webhook post.}
    Webhook:
      type: object
      required: [name, url, topics, batch, attempts, cursor, created, updated, state, lagSeconds, delivered, givenUp, failedAttempts, gaps]
      additionalProperties: false
      properties:
        name: {$ref: "#/components/schemas/ConsumerName"}
        url: {type: string}
        topics: {type: array, minItems: 1, items: {$ref: "#/components/schemas/Filter"}}
        format: {type: string, description: Missing for the standard format.}
        headers: {type: array, items: {type: string}, description: Only their names.}
        batch: {type: integer}
        attempts: {type: integer}
        cursor: {$ref: "#/components/schemas/Cursor"}
        created: {$ref: "#/components/schemas/Time"}
        updated: {$ref: "#/components/schemas/Time"}
        state: {enum: [ok, lagging, failing, held]}
        node: {type: string, description: The node that posts.}
        lagSeconds: {type: integer, minimum: 0, description: The age of the oldest message that waits.}
        delivered: {type: integer, minimum: 0}
        givenUp: {type: integer, minimum: 0, description: Messages that went to the dead-letter queue.}
        failedAttempts: {type: integer, minimum: 0, description: "Failed attempts in a row, for the message that has most."}
        lastError:
          type: object
          required: [time, reason]
          additionalProperties: false
          properties:
            time: {$ref: "#/components/schemas/Time"}
            reason: {type: string}
            topic: {type: string}
            position: {type: string}
        gaps: {type: integer, minimum: 0, description: How often messages had expired before they were posted.}
        lastGap: {$ref: "#/components/schemas/Time"}
        secret: {type: string, pattern: '^whsec_', description: Only in the response to the request that has generated it.}
    Group:
      type: object
      required: [name, topic, members, updated]
      additionalProperties: false
      properties:
        name: {type: string}
        owner: {type: string, description: Only with access control.}
        topic: {$ref: "#/components/schemas/Filter"}
        members: {type: integer}
        updated: {$ref: "#/components/schemas/Time"}
        lag: {$ref: "#/components/schemas/Lag"}
    Lag:
      type: object
      description: "Only in lists, and only if it is known."
      required: [messages, seconds, exact, measured]
      additionalProperties: false
      properties:
        messages: {type: integer, description: Stored messages that are not acknowledged.}
        seconds: {type: integer, description: The age of the oldest of them.}
        exact: {type: boolean, description: False if the numbers are estimates.}
        measured: {$ref: "#/components/schemas/Time"}
    TopicRow:
      type: object
      required: [name, messages, bytes, rate, updated, hasValue, closed]
      additionalProperties: false
      properties:
        name: {type: string}
        messages: {type: integer, description: "Since the topic began, including messages that have expired."}
        bytes: {type: integer}
        rate: {type: number, description: Messages per second over the last 8 to 16 seconds.}
        updated: {$ref: "#/components/schemas/Time"}
        hasValue: {type: boolean}
        closed: {type: boolean}
    TopicBranch:
      type: object
      required: [name, messages, bytes, rate, updated, topics, isTopic]
      additionalProperties: false
      properties:
        name: {type: string, description: The whole path.}
        messages: {type: integer, description: "Since the topic began, including messages that have expired."}
        bytes: {type: integer}
        rate: {type: number, description: Messages per second over the last 8 to 16 seconds.}
        updated: {$ref: "#/components/schemas/Time"}
        topics: {type: integer}
        isTopic: {type: boolean, description: Whether a topic has exactly this name.}
    TopicTotal:
      type: object
      required: [topics, messages, bytes, rate]
      additionalProperties: false
      properties:
        topics: {type: integer, description: "All topics that match, on all pages."}
        messages: {type: integer, description: "Since each topic began, including its expired messages. A topic whose messages have all expired no longer counts."}
        bytes: {type: integer}
        rate: {type: number, description: Messages per second over the last 8 to 16 seconds.}
    Member:
      type: object
      required: [id, since, connections]
      additionalProperties: false
      properties:
        id: {$ref: "#/components/schemas/ListedMemberName"}
        data: true
        since: {$ref: "#/components/schemas/Time"}
        connections: {type: integer, minimum: 1}
    PresenceOfTopic:
      type: object
      required: [topic, count]
      additionalProperties: false
      properties: &presence
        topic: {$ref: "#/components/schemas/Topic"}
        count: {type: integer, minimum: 0}
        members: {type: array, items: {$ref: "#/components/schemas/Member"}}
        truncated: {const: true, description: The list is incomplete because of `limit`.}
        partial: {const: true, description: "Members may be missing, because a shard has a new leader."}
    PresenceOfMany:
      type: object
      required: [count, topics]
      additionalProperties: false
      properties:
        count: {type: integer, minimum: 0, description: Sum over all topics. A member of two topics counts twice.}
        topics: {type: array, items: {type: object, required: [topic, count], additionalProperties: false, properties: *presence}}
        truncated: {const: true}
        partial: {const: true}
    Latency:
      type: object
      description: "Delivery latency by transport over the last 30 seconds, in milliseconds."
      additionalProperties: {type: object, required: [p50, p99], additionalProperties: false, properties: {p50: {type: number}, p99: {type: number}}}
    Status:
      type: object
      required: [cluster, nodes, shards, totals]
      additionalProperties: false
      properties:
        cluster:
          type: object
          required: [id, state, shards, replicas, durability, why]
          additionalProperties: false
          properties:
            id: {type: [string, "null"], description: "null until the cluster is created"}
            state: {enum: [healthy, degraded, unavailable]}
            shards: {type: integer}
            plannedShards: {type: integer, description: The number of shards after all planned splits.}
            splitting: {type: boolean, description: True until all nodes that respond have the planned shards.}
            replicas: {type: integer}
            refusing: {type: integer, description: "Number of shards that refuse publishes."}
            publishing: {enum: [ok, partial, stopped], description: Whether publishing works.}
            durability: {type: string}
            name: {type: [string, "null"], description: "The `--cluster-name`, or null."}
            erasure:
              type: object
              description: Whether deleted data has left the disks of all brokers. Missing until the cluster is created.
              required: [finished, waitingFor, erasedBefore]
              additionalProperties: false
              properties:
                finished: {type: boolean}
                waitingFor: {type: array, items: {type: string}, description: The brokers that can still have deleted data.}
                erasedBefore: {type: [string, "null"], description: "Everything that was deleted before this time is gone. Null while a broker is erasing or down."}
            backup: {$ref: "#/components/schemas/Backup"}
            why: {type: array, items: {type: string}}
            differences: {type: array, items: {type: string}, description: "Ignored flags, and what should be the same on all nodes but is not. They do not change `state`."}
            notices: {type: array, items: {type: string}, description: "What an operator should know, although nothing is broken."}
        nodes: {type: array, items: {$ref: "#/components/schemas/Node"}}
        shards: {type: array, items: {$ref: "#/components/schemas/Shard"}}
        totals: {$ref: "#/components/schemas/Totals"}
    Backup:
      type: object
      description: The continuous backup. Missing in the status until the cluster is created.
      required: [state, place, reaches, behindSince, lastHole, error]
      additionalProperties: false
      properties:
        state: {enum: [current, behind, none]}
        place: {type: [string, "null"]}
        reaches: {type: [string, "null"], description: "All that was acknowledged before this time can be restored. Updated once a minute, and null before the first base."}
        behindSince: {type: [string, "null"]}
        lastHole: {type: [string, "null"], description: When the backup last found that it could not continue the log.}
        error: {type: [string, "null"], description: "The last error of the command, while the backup is behind."}
    Totals:
      type: object
      required: [connections, topics, published, delivered, publishRate, deliverRate, behind, latency]
      additionalProperties: false
      properties:
        connections: {type: integer}
        topics: {type: integer}
        published: {type: integer}
        delivered: {type: integer}
        publishRate: {type: number}
        deliverRate: {type: number}
        behind: {type: integer}
        latency: {$ref: "#/components/schemas/Latency"}
    Node:
      type: object
      description: A node that does not respond has no numbers.
      required: [id, name, role, state, http, cluster, version]
      additionalProperties: false
      properties:
        id: {$ref: "#/components/schemas/Identity"}
        name: {type: string}
        role: {enum: [all, broker, edge]}
        state: {enum: [alive, draining, suspect, dead, stopped, left]}
        memory: {type: integer, description: The bytes that the node may use.}
        http: {type: string}
        certificates:
          type: array
          description: only on nodes that accept TLS
          items:
            type: object
            required: [names, expires, daysLeft]
            additionalProperties: false
            properties:
              names: {type: array, items: {type: string}}
              expires: {type: string, format: date-time}
              daysLeft: {type: integer}
        cluster: {type: [string, "null"], description: null for a standalone node}
        version: {type: string}
        uptime: {type: integer, description: seconds}
        settings: {type: integer, description: The version of the settings that the node has.}
        map: {type: integer, description: The number of shards that the node knows.}
        incarnation: {type: integer, description: increases with every start}
        connections: {type: object, additionalProperties: {type: integer}}
        behind: {type: integer}
        shards: {type: object, required: [leader, follower], additionalProperties: false, properties: {leader: {type: integer}, follower: {type: integer}}}
        disk:
          type: object
          description: only on nodes that store shards
          required: [free]
          additionalProperties: false
          properties:
            free: {type: integer, description: bytes that messages can use}
            fullIn: {type: integer, description: "seconds until the disk is full despite the retention; only within a week"}
            syncMilliseconds: {type: integer, description: "the shortest of the last four syncs; missing in the first seconds"}
        busiestLoop:
          type: object
          description: The event loop that has worked most, in a recent period of ten seconds. Missing in the first one.
          required: [index, percent, work]
          additionalProperties: false
          properties:
            index: {type: integer}
            percent: {type: integer, description: how much of the time it has worked}
            work: {type: string, description: "what most of its time goes to, in words that can change"}
        rates: {type: object, required: [published, delivered], additionalProperties: false, properties: {published: {type: number}, delivered: {type: number}}}
        latency: {$ref: "#/components/schemas/Latency"}
    Upgrade:
      type: object
      required: [level, release, finished, targetLevel, targetRelease, obstacles]
      additionalProperties: false
      properties:
        level: {type: integer, description: The format level of the cluster.}
        release: {type: string, description: The first release with that level.}
        finished: {type: boolean, description: True if no node supports a higher level.}
        targetLevel: {type: integer, description: The highest level that a node supports.}
        targetRelease: {type: string}
        obstacles: {type: array, items: {type: string}, description: Why the upgrade cannot be finished now.}
    ShardOrigin:
      type: object
      required: [id, slot]
      additionalProperties: false
      properties:
        id: {type: integer}
        slot: {type: integer, description: Shards with the same slot share an event loop.}
        parent: {type: integer}
        topics: {type: string, description: The shard has taken the parent's topics that match this filter.}
        together: {type: array, items: {type: string}, description: "The shard has taken half of the parent's topics, without dividing these leading levels."}
        state: {enum: [planned, starting, ready]}
        offset: {type: integer, description: The last offset that the shard has from its parent.}
    Shard:
      type: object
      required: [id, leader, term, state, replicas, first, committed, bytes, topics]
      additionalProperties: false
      properties:
        id: {type: integer}
        leader: {anyOf: [{$ref: "#/components/schemas/Identity"}, {type: "null"}]}
        term: {type: integer}
        state: {enum: [ok, under-replicated, electing, stalled]}
        replicas:
          type: array
          items:
            type: object
            required: [node, role]
            additionalProperties: false
            properties:
              node: {$ref: "#/components/schemas/Identity"}
              role: {enum: [voter, learner]}
              match: {type: integer}
              lag: {type: integer, description: "The number of committed entries after `match`."}
              beforeRestore: {const: true, description: "The replica has not reached the last restore yet. `lag` counts only the entries since then."}
        first: {type: integer}
        committed: {type: integer}
        bytes: {type: integer}
        topics: {type: integer}
