/// The result of one batch.
public struct DiskBatchResult: Hashable, Sendable {
  /// The number that the caller uses for the journal.
  public var journal: Int
  public var ticket: JournalTicket
  /// The error, or nil if the batch is completed and durable.
  public var error: DiskError?

  public init(journal: Int, ticket: JournalTicket, error: DiskError? = nil) {
    self.journal = journal
    self.ticket = ticket
    self.error = error
  }
}
