public import Core
public import EdgeKit
internal import Presence
internal import Reading
internal import Security

/// The part of a subscription's request that the client may have.
public struct ReadAccess {
  public private(set) var filters: [Filter]
  private(set) var presence: PresenceOptions
  /// The filters and topics that were left out because of `skipRefused`.
  public private(set) var skipped: [SkippedFilter]

  /// Presents the request's grants. Returns nil if that needs further turns, and then calls `later`.
  public static func presentGrants(
    of parameters: ReadParameters, for client: Client, later: @escaping (GrantCheck) -> Void
  ) -> GrantCheck? {
    client.context.grants.presentInTurns(parameters.grants, for: client, heldBytes: parameters.byteCount, later: later)
  }

  /// Throws if a grant has failed. With `skipRefused`, it skips what the client may not read, and throws only if nothing
  /// is left.
  public init(_ parameters: ReadParameters, _ grants: GrantCheck, _ client: Client) throws(Problem) {
    filters = parameters.filters
    presence = parameters.presence
    skipped = parameters.invalidFilters
    if parameters.skipsRefused {
      try skipRefused(grants, client)
    } else if var problem = grants.problem {
      // The client gives up the listed filters.
      if !grants.isUndecided { problem.refusedFilters = filters.filter { !client.allows(.subscribe, $0.bytes) } }
      throw problem
    }
    try presence.checkCombination()
  }

  private mutating func skipRefused(_ grants: GrantCheck, _ client: Client) throws(Problem) {
    if let problem = grants.problem, !problem.isAboutAccess, problem.kind != .unavailable { throw problem }
    let wanted = (filters + (presence.topicsToEnter + presence.topicsToWatch).map { Filter($0) }).distinct
    let refused = wanted.filter { !client.allows(.subscribe, $0.bytes) }
    if let first = refused.first {
      // One entry in the refusal log stands for the request.
      let problem = grants.problem ?? client.accessProblem("You may not subscribe to '\(first)'.", topic: first.bytes)
      let reason = grants.problem.map { " " + $0.detail } ?? (problem.kind == .unauthorized ? " Sign in first." : "")
      skipped += refused.map {
        grants.isUndecided
          ? SkippedFilter($0.description, .unavailable, "Not all grants could be checked. Try again.\(reason)")
          : SkippedFilter($0.description, problem.kind, "You may not subscribe to '\($0)'.\(reason)")
      }
      remove(Set(refused))
    }
    guard let first = skipped.first else { return }
    if presence.topicsToEnter.isEmpty { (presence.memberID, presence.memberData) = (nil, nil) }
    guard filters.isEmpty, presence.isEmpty else { return }
    var problem = Problem(first.kind, first.detail)
    problem.skippedFilters = skipped
    problem.refusedFilters = first.kind == .unavailable ? [] : refused
    throw first.kind == .badRequest ? problem : problem.asRecorded
  }

  private mutating func remove(_ refused: Set<Filter>) {
    filters.removeAll(where: refused.contains)
    presence.topicsToEnter.removeAll { refused.contains(Filter($0)) }
    presence.topicsToWatch.removeAll { refused.contains(Filter($0)) }
  }
}
