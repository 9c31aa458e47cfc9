import Core

/// Publishing: when the next message is due, and sending it.
extension LoadGenerator {

  /// Publishes all messages that are due. Returns when the next one is due, if that is known.
  func publish(at now: UInt64) -> UInt64? {
    var again: UInt64?
    var blocked = 0
    // The limit makes sure that responses are read in between.
    for _ in 0..<512 where blocked < publishers.count {
      if plan.rate != nil, now < nextSend {
        again = nextSend
        break
      }
      let topic = nextTopic
      if plan.waitsForDeliveries {
        let subscriberCount = max(1, subscribersByTopic[topic])
        let outstanding = counters.expected - writtenOffDeliveries - counters.delivered
        if outstanding > 0, outstanding + subscriberCount > plan.window * subscriberCount { break }
      }
      let publisher = publishers[nextPublisher]
      nextPublisher = (nextPublisher + 1) % publishers.count
      guard publisher.isReady, publisher.canSend, publisher.socket.unsentCount < LoadGenerator.maximumUnsentBytes else {
        blocked += 1
        continue
      }
      blocked = 0
      if let rate = plan.rate { nextSend += UInt64(1e9 / rate) }
      if plan.topics > 1 { nextTopic = randomGenerator.below(plan.topics) }
      send(publisher, topic: topic, at: now)
    }
    for publisher in publishers where publisher.socket.unsentCount > 0 && !publisher.socket.awaitsWritable {
      _ = flush(publisher)
    }
    return again
  }

  func send(_ publisher: LoadPublisher, topic: Int, at now: UInt64) {
    publisher.sequences[topic] += 1
    let marker = Marker(
      nanoseconds: now, run: run, publisher: UInt16(publisher.number), sequence: publisher.sequences[topic])
    if plan.transport == .mqtt {
      sendMQTT(publisher, topic: topic, marker)
    } else {
      publisher.socket.enqueue { buffer in
        buffer.append(requestHead)
        buffer.append(decimal: topic)
        buffer.append(requestTail)
        marker.write(into: &buffer)
        buffer.append(filler)
      }
    }
    publisher.recordSend(at: now)
    counters.published += 1
    counters.expected += subscribersByTopic[topic]
    publishedByTopic[topic] += 1
  }

  var requestsInFlight: Int { publishers.reduce(0) { $0 + $1.inFlight } }
  var areAllSubscribed: Bool { subscribedCount + counters.abandonedSubscribers >= subscribers.count }
  var areAllPublishersReady: Bool { publishers.allSatisfy(\.isReady) }
  var hasEverythingArrived: Bool { requestsInFlight == 0 && counters.delivered >= counters.expected }
}
