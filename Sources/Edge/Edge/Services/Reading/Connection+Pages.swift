internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// The pages that plug-ins look up.
extension Connection {
  func read(_ query: PageQuery, from shard: ShardID, then: @escaping (Result<ReadReply.Page, Problem>) -> Void) {
    let request = request(for: query)
    read(request, from: shard, requiring: .subscribe(request.filters), then: then)
  }

  func readAsAdministrator(
    _ query: PageQuery, from shard: ShardID, then: @escaping (Result<ReadReply.Page, Problem>) -> Void
  ) {
    read(request(for: query), from: shard, requiring: .admin, then: then)
  }

  func readForBackup(
    _ query: PageQuery, from shard: ShardID, then: @escaping (Result<ReadReply.Page, Problem>) -> Void
  ) {
    read(request(for: query), from: shard, requiring: .backup, then: then)
  }

  private func read(
    _ request: ReadRequest, from shard: ShardID, requiring access: RequiredAccess,
    then: @escaping (Result<ReadReply.Page, Problem>) -> Void
  ) {
    do { try require(access) } catch { return then(.failure(error)) }
    send(.read(request), to: shard) { [unowned self] reply in
      // The rules may have changed meanwhile.
      do throws(Problem) { try require(access) } catch { return then(.failure(error)) }
      then(reply.page)
    }
  }

  func request(for query: PageQuery) -> ReadRequest {
    let pageBytes = readingLimits.pageBytes
    return switch query {
    case .messages(let filters, let offset, let bytes):
      ReadRequest(filters: filters, start: .after(offset), maximumBytes: bytes)
    case .keptMessages(let filters, let offset, let bytes):
      ReadRequest(filters: filters, start: .after(offset), maximumBytes: bytes, known: Offset(.max))
    case .end(let filters): ReadRequest(filters: filters, start: .latest, maximumBytes: pageBytes)
    case .currentValue(let topic): ReadRequest(filters: [Filter(topic)], start: .current, maximumBytes: pageBytes)
    case .values(let filters, let offset, let end):
      ReadRequest(filters: filters, start: .values(after: offset, upTo: end), maximumBytes: pageBytes)
    case .topics(let filters, let offset, let bytes):
      ReadRequest(filters: filters, start: .topics(after: offset), maximumBytes: bytes)
    case .state(let offset, let position):
      ReadRequest(
        filters: Filter.allTopics, start: .state(at: offset, position: position), maximumBytes: BackupPage.contentBytes)
    case .expiry: ReadRequest(filters: Filter.allTopics, start: .expiry, maximumBytes: BackupPage.contentBytes)
    case .entries(let offset, let bytes):
      ReadRequest(filters: Filter.allTopics, start: .entries(after: offset), maximumBytes: bytes)
    }
  }
}
