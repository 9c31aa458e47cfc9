public import Core
internal import Failures
public import ShardAPI

extension FeatureTag {
  public static let sharedSubscriptions = FeatureTag(3)
}

extension Ticket.Owner {
  public static let groups = feature(.sharedSubscriptions)
}

extension ShardError {
  /// Another member of the group has received one of the messages.
  public static let claimedByOther = feature(.sharedSubscriptions, code: 1)
  /// One of the messages is assigned to another edge, which may or may not deliver it.
  public static let claimUndecided = feature(.sharedSubscriptions, code: 4)
  public static let noSuchGroup = feature(.sharedSubscriptions, code: 2)
  public static let groupHasMembers = feature(.sharedSubscriptions, code: 3)
  /// The group has finished the message, or no edge has had it.
  public static let notInProgress = feature(.sharedSubscriptions, code: 5)
  /// The message was given back, or delivered again, since the attempt that a worker names.
  public static let attemptIsOver = feature(.sharedSubscriptions, code: 6)
}

extension ShardRequest.Operation {
  public static func group(
    _ group: GroupName, _ operation: GroupOperation, routing: FeatureRequest.Routing = .attached
  ) -> Self {
    .feature(FeatureRequest(GroupRequest(group: group, operation: operation), routing))
  }
}

extension GroupName {
  static let wording = RequiredAccess.Wording(
    notUser: "Only signed-in users can join a consumer group.",
    notOwner: "You need the permission 'admin' to access another user's groups.")

  var requiredAccess: RequiredAccess { .owner(of: name, reading: [filter], Self.wording) }
}

public struct GroupRequest: FeatureValue {
  public static let feature = FeatureTag.sharedSubscriptions
  public static let blanks = [Self(group: .blank, operation: .blank)]

  public let group: GroupName
  public let operation: GroupOperation

  public var requiredAccess: RequiredAccess { group.requiredAccess }

  public var effect: FeatureEffect {
    switch operation {
    case .release, .countFailure, .changeLeases, .dismiss, .delivered, .fetch, .reject: .reads
    case .join, .claim, .extendExpiry, .reset, .reopen, .create: .writes
    case .leave, .acknowledge, .finish, .delete: .releases
    }
  }

  public func coded(by c: Coder) -> Self { Self(group: c.value(group), operation: c.value(operation)) }
}

/// The answer to a request that has succeeded.
public struct GroupAnswer: FeatureValue {
  public static let feature = FeatureTag.sharedSubscriptions
  public static let blanks = [Self()]

  /// For `join` and `changeLeases`.
  public var lost: [LostJob] = []
  /// For `fetch`. It is empty if the message has expired, or was deleted.
  public var record = Bytes()

  public func coded(by c: Coder) -> Self {
    Self(
      lost: c.list(lost, atMost: GroupLimits.reportedLeases), record: c.bytes(record, atMost: RecordView.maximumLength))
  }
}

extension GroupPush: FeatureValue {
  public static let feature = FeatureTag.sharedSubscriptions
  public static let blanks: [Self] = [
    .assigned(.blank, gap: nil), .finished(.blank, []), .ended(.blank), .leasesChanged(.blank, [], .blank),
    .dismissed(.blank, worker: ""), .limitReached(.blank, jobs: 0),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .assigned(let group, let gap, let repeats):
      c.kind(0, .assigned(c.value(group), gap: c.optional(gap), repeats: c.list(repeats, atMost: GroupLimits.credit)))
    case .finished(let group, let offsets): c.kind(1, .finished(c.value(group), c.offsets(offsets)))
    case .ended(let group): c.kind(2, .ended(c.value(group)))
    case .leasesChanged(let group, let jobs, let change):
      c.kind(3, .leasesChanged(c.value(group), c.list(jobs, atMost: GroupLimits.reportedLeases), c.value(change)))
    case .dismissed(let group, let worker): c.kind(4, .dismissed(c.value(group), worker: c.workerID(worker)))
    case .limitReached(let group, let jobs):
      c.kind(5, .limitReached(c.value(group), jobs: c.number(jobs, atMost: GroupLimits.unfinished)))
    }
  }
}

extension JobAttempt: Coded {
  public static let blanks = [Self(Offset(1), 1)]

  public func coded(by c: Coder) -> Self {
    // The count of failures stops at `GroupLimits.attempts`, and an attempt follows them.
    Self(c.value(offset), c.number(attempt, atMost: GroupLimits.attempts + 1))
  }
}

extension LostJob: Coded {
  public static let blanks = [Self(.blank, .notInProgress)]

  public func coded(by c: Coder) -> Self {
    Self(c.value(job), c.flag(reason == .attemptOver) ? .attemptOver : .notInProgress)
  }
}

extension RepeatedJob: Coded {
  public static let blanks = [Self(.blank, isSuspect: false)]

  public func coded(by c: Coder) -> Self {
    Self(c.value(job), isSuspect: c.flag(isSuspect), releases: c.number(releases, atMost: GroupLimits.releases))
  }
}

extension LeaseReport: Coded {
  public static let blanks = [Self(.blank)]

  public func coded(by c: Coder) -> Self {
    Self(c.value(job), keptFor: c.optional(keptFor, blank: .zero, c.wait), isClaim: c.flag(isClaim))
  }
}

extension LeaseChange: Coded {
  public static let blanks: [Self] = [.extend(.zero), .retry(after: .zero, reason: ""), .release(earlier: 0)]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .extend(let time): c.kind(0, .extend(c.wait(time)))
    case .retry(let delay, let reason):
      c.kind(1, .retry(after: c.wait(delay), reason: c.text(reason, atMost: 4 * Failure.longestReason)))
    case .release(let earlier): c.kind(2, .release(earlier: c.number(earlier, atMost: GroupLimits.releases)))
    }
  }
}

extension GroupName: Coded {
  public static let blanks = [Self(name: Bytes(), filter: .blank)]

  public func coded(by c: Coder) -> Self {
    Self(name: c.bytes(name, atMost: GroupLimits.nameBytes), filter: c.value(filter))
  }
}

extension GroupOperation: Coded {
  public static let blanks: [Self] = [
    .join(.blank), .leave(isPermanent: false), .acknowledge([]), .release([]),
    .claim(session: 0, []),
    .extendExpiry(seconds: 0), .finish([]), .delete, .reset(.zero), .countFailure([]), .reopen(.zero),
    .create(after: .zero), .changeLeases([], .blank), .dismiss(worker: ""), .delivered([]), .fetch(.zero),
    .reject(.zero),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .join(let membership): c.kind(0, .join(c.value(membership)))
    case .leave(let isPermanent):
      c.kind(1, .leave(isPermanent: c.flag(isPermanent)))
    case .acknowledge(let offsets): c.kind(2, .acknowledge(c.offsets(offsets)))
    case .release(let offsets): c.kind(3, .release(c.offsets(offsets)))
    case .claim(let session, let offsets): c.kind(4, .claim(session: c.number(session), c.offsets(offsets)))
    case .extendExpiry(let seconds): c.kind(5, .extendExpiry(seconds: c.number(seconds)))
    case .finish(let offsets): c.kind(6, .finish(c.offsets(offsets)))
    case .delete: c.kind(7, .delete)
    case .reset(let offset): c.kind(8, .reset(c.value(offset)))
    case .countFailure(let jobs): c.kind(9, .countFailure(c.list(jobs, atMost: GroupLimits.offsets)))
    case .reopen(let offset): c.kind(10, .reopen(c.value(offset)))
    case .create(let offset): c.kind(11, .create(after: c.value(offset)))
    case .changeLeases(let jobs, let change):
      c.kind(12, .changeLeases(c.list(jobs, atMost: GroupLimits.offsets), c.value(change)))
    case .dismiss(let worker): c.kind(13, .dismiss(worker: c.workerID(worker)))
    case .delivered(let offsets): c.kind(14, .delivered(c.offsets(offsets)))
    case .fetch(let offset): c.kind(15, .fetch(c.value(offset)))
    case .reject(let offset): c.kind(16, .reject(c.value(offset)))
    }
  }
}

extension GroupMembership: Coded {
  public static let blanks = [Self(members: 0, credit: 0)]

  public func coded(by c: Coder) -> Self {
    Self(
      members: c.number(members, atMost: GroupLimits.members),
      credit: c.number(credit, atMost: GroupLimits.credit), holding: c.offsets(holding),
      leases: c.list(leases, atMost: GroupLimits.reportedLeases))
  }
}

extension GroupCommand: Coded {
  public static let blanks: [Self] = [
    .open(.blank), .acknowledge(.blank, []), .claim(.blank, session: 0, []), .close(.blank),
    .extendExpiry(.blank, seconds: 0),
    .reset(.blank, .zero), .reopen(.blank, .zero), .create(.blank, after: .zero), .markDone(.blank, []),
    .markUndone(.blank, .zero), .storeRetries(.blank, []), .forgetRetries(.blank, upTo: .zero),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .open(let group): c.kind(0, .open(c.value(group)))
    case .acknowledge(let group, let ranges):
      c.kind(1, .acknowledge(c.value(group), c.ranges(ranges, atMost: GroupLimits.rangesPerCommand)))
    case .claim(let group, let session, let offsets):
      c.kind(2, .claim(c.value(group), session: c.number(session), c.offsets(offsets)))
    case .close(let group): c.kind(3, .close(c.value(group)))
    case .extendExpiry(let group, let seconds): c.kind(4, .extendExpiry(c.value(group), seconds: c.number(seconds)))
    case .reset(let group, let offset): c.kind(5, .reset(c.value(group), c.value(offset)))
    case .reopen(let group, let offset): c.kind(6, .reopen(c.value(group), c.value(offset)))
    case .create(let group, let offset): c.kind(7, .create(c.value(group), after: c.value(offset)))
    case .markDone(let group, let ranges):
      c.kind(8, .markDone(c.value(group), c.ranges(ranges, atMost: GroupLimits.rangesPerCommand)))
    case .markUndone(let group, let offset): c.kind(9, .markUndone(c.value(group), c.value(offset)))
    case .storeRetries(let group, let retries):
      c.kind(10, .storeRetries(c.value(group), c.retries(retries, atMost: GroupLimits.rangesPerCommand)))
    case .forgetRetries(let group, let last): c.kind(11, .forgetRetries(c.value(group), upTo: c.value(last)))
    }
  }
}

extension StoredRetry: Coded {
  public static let blanks = [Self(offset: .zero, due: .blank, attempt: 1, releases: 0, wasRetried: false)]

  public func coded(by c: Coder) -> Self {
    Self(
      offset: c.value(offset), due: c.value(due),
      attempt: UInt16(clamping: c.number(Int(attempt), atMost: GroupLimits.attempts + 1)), releases: c.number(releases),
      wasRetried: c.flag(wasRetried))
  }
}

extension GroupProgress: Coded {
  public static let blanks = [Self(group: .blank, cursor: .zero, created: .blank, updated: .blank)]

  public func coded(by c: Coder) -> Self {
    Self(
      group: c.value(group), cursor: c.value(cursor), doneRanges: c.ranges(doneRanges, atMost: GroupLimits.doneRanges),
      created: c.value(created),
      updated: c.value(updated), expiry: c.number(expiry),
      claims: c.list(claims, atMost: GroupLimits.claims, blank: GroupClaim(offset: .zero, session: 0)) {
        GroupClaim(offset: c.value($0.offset), session: c.number($0.session))
      }, known: c.value(known), anonymousAccount: c.anonymousAccount(anonymousAccount),
      retries: c.added(2, retries.isEmpty ? nil : retries, blank: []) { c.retries($0, atMost: GroupLimits.retries) }
        ?? [])
  }
}

extension Coder {
  fileprivate func offsets(_ offsets: [Offset]) -> [Offset] { list(offsets, atMost: GroupLimits.offsets) }
  fileprivate func workerID(_ id: String) -> String { text(id, atMost: GroupLimits.workerIDBytes) }

  fileprivate func wait(_ time: TimeSpan) -> TimeSpan {
    .milliseconds(number(time.milliseconds, atMost: GroupLimits.waitSeconds * 1000))
  }

  fileprivate func retries(_ retries: [StoredRetry], atMost limit: Int) -> [StoredRetry] {
    let found = list(retries, atMost: limit)
    require(zip(found, found.dropFirst()).allSatisfy { $0.offset < $1.offset }, .invalid("retries out of order"))
    return found
  }

  fileprivate func ranges(_ ranges: [OffsetRange], atMost limit: Int) -> [OffsetRange] {
    var end: Offset?
    return list(ranges, atMost: limit, blank: OffsetRange(first: .zero, last: .zero)) {
      let first = value($0.first)
      let last = value($0.last)
      require(first <= last && end.map { $0 < first } ?? true, .invalid("offset ranges out of order"))
      end = last
      return OffsetRange(first: first, last: max(first, last))
    }
  }
}
