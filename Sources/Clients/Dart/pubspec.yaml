name: tidings
version: 0.7.0
description: >-
  The client for the Tidings publish/subscribe server. It resumes subscriptions after a sleep or a change of network,
  and retries publishes without duplicates.
topics: [pubsub, realtime, sse]

environment:
  sdk: ^3.8.0

platforms:
  android:
  ios:
  linux:
  macos:
  windows:
