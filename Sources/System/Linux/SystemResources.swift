public import Hosting

/// The resources of the system that this process can use.
public enum SystemResources {
  /// Raises the limit for open file descriptors as far as permitted. Returns the new limit.
  public static func raiseDescriptorLimit() throws(SystemError) -> Int {
    try SystemCalls.raiseDescriptorLimit()
  }

  /// The number of processors that this process can use: those it is allowed to run on, or fewer if its control group
  /// has a quota. At least 1.
  public static func usableProcessors() -> Int {
    var usable = max(1, SystemCalls.allowedProcessors())
    for quota in controlGroupQuotas() { usable = min(usable, quota) }
    return max(1, usable)
  }

  /// The number of bytes that are allocated and not freed. Not for a running node: the allocator visits every free block
  /// while it holds its lock, which takes tens of milliseconds after 100,000 subscriptions have ended.
  public static func allocatedBytes() -> Int { Int(clamping: SystemCalls.allocatedBytes()) }

  /// The memory that this process can use: that of the machine, or less if one of its control groups has a limit. Nil
  /// if it is unknown.
  public static func usableMemory() -> Int? {
    let groups = SystemCalls.text(ofFile: "/proc/self/cgroup") ?? ""
    let limits =
      texts(of: "memory.max", in: root, from: controlGroupPath(in: groups))
      + texts(
        of: "memory.limit_in_bytes", in: "\(root)/memory", from: controlGroupPath(in: groups, controller: "memory"))
    let machine = SystemCalls.text(ofFile: "/proc/meminfo").flatMap(totalMemory(in:))
    // A group without a limit says `max`, or a number far beyond the machine's memory.
    return (limits.map { Int($0.prefix { !$0.isWhitespace }) } + [machine]).compactMap { $0 }.min()
  }

  /// Reads the line `MemTotal: 16384 kB`.
  static func totalMemory(in text: String) -> Int? {
    let words = text.split(whereSeparator: \.isWhitespace)
    guard words.count >= 2, words[0] == "MemTotal:" else { return nil }
    return Int(words[1]).map { min($0, 1 << 40) << 10 }
  }

  private static let root = "/sys/fs/cgroup"

  /// The texts of a file in a control group and in all of its parents. A container may see its own group only as the
  /// root.
  private static func texts(of file: String, in root: String, from path: String?) -> [String] {
    let levels = (path ?? "").split(separator: "/")
    return (0...levels.count).compactMap {
      SystemCalls.text(ofFile: ([root[...]] + levels.prefix($0) + [file[...]]).joined(separator: "/"))
    }
  }

  /// The quotas of this process's control group and all of its parents. The smallest one applies.
  private static func controlGroupQuotas() -> [Int] {
    let path = SystemCalls.text(ofFile: "/proc/self/cgroup").flatMap { controlGroupPath(in: $0) }
    var quotas = texts(of: "cpu.max", in: root, from: path).compactMap(processors(ofQuota:))
    // Version 1 of control groups has the two numbers in two files.
    if let quota = SystemCalls.text(ofFile: "\(root)/cpu/cpu.cfs_quota_us"),
      let period = SystemCalls.text(ofFile: "\(root)/cpu/cpu.cfs_period_us"),
      let processors = processors(ofQuota: "\(quota) \(period)")
    {
      quotas.append(processors)
    }
    return quotas
  }

  /// Returns the path from the line `4:controller:/path`. The line of version 2 of control groups names no controller.
  static func controlGroupPath(in text: String, controller: String = "") -> String? {
    for line in text.split(separator: "\n") {
      let fields = line.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
      if fields.count == 3, fields[1] == controller, fields[2].hasPrefix("/") { return String(fields[2]) }
    }
    return nil
  }

  /// Returns the number of processors for `QUOTA PERIOD`, rounded up, or nil if there is no limit (`max` or a negative
  /// quota).
  static func processors(ofQuota text: String) -> Int? {
    let words = text.split(whereSeparator: \.isWhitespace)
    guard words.count == 2, let quota = Int(words[0]), let period = Int(words[1]), quota > 0, period > 0
    else { return nil }
    return (quota + period - 1) / period
  }
}
