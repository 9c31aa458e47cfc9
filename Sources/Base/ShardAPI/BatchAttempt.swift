/// The place of a batch of publishes in the sequence that one router sends to one shard.
///
/// The way to the shard keeps the order of batches, but can lose some: a link breaks or is full, or an event loop is
/// stalled. So each batch names the one before it, and the shard stores it only directly after that one. For example,
/// a router sends the attempts 7, 8 and 9, and 8 is lost. The shard stores 7, and returns 9 because it does not follow
/// 7. The router then sends both batches again, as the attempts 10 and 11.
public struct BatchAttempt: Sendable, Equatable {
  /// It grows with each batch that the router sends, also for the second time. It is never 0.
  public var number: UInt64
  /// The number of the batch before it; 0 if all earlier batches have their results.
  public var predecessor: UInt64

  public init(number: UInt64 = 1, predecessor: UInt64 = 0) {
    self.number = number
    self.predecessor = predecessor
  }
}

/// The reply to an attempt of which nothing was stored, and which the router must repeat.
public struct ReturnedBatch: Sendable, Equatable {
  public var attempt: UInt64
  /// The batches between this attempt and the returned one are missing too.
  public var missingAfter: UInt64

  public init(attempt: UInt64, missingAfter: UInt64) {
    self.attempt = attempt
    self.missingAfter = missingAfter
  }
}
