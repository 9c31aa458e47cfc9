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
    let machine = SystemCalls.text(ofFile: "/proc/meminfo").flatMap(totalMemory(in:))
    return [memoryGroup()?.limit, machine].compactMap { $0 }.min()
  }

  /// The control group of this process, or the parent of it, that has the lowest limit of memory. A group without a limit
  /// says `max`, or a number far beyond the machine's memory.
  static func memoryGroup() -> (folder: String, limit: Int)? {
    let groups = SystemCalls.text(ofFile: "/proc/self/cgroup") ?? ""
    let files =
      folders(in: root, from: controlGroupPath(in: groups)).map { ($0, "memory.max") }
      + folders(in: "\(root)/memory", from: controlGroupPath(in: groups, controller: "memory")).map {
        ($0, "memory.limit_in_bytes")
      }
    let limited = files.compactMap { folder, file -> (folder: String, limit: Int)? in
      let text = SystemCalls.text(ofFile: "\(folder)/\(file)") ?? ""
      return Int(text.prefix { !$0.isWhitespace }).map { (folder, $0) }
    }
    return limited.min { $0.limit < $1.limit }
  }

  /// Adds up the lines of `memory.stat` whose memory the kernel cannot take back. Version 1 of control groups has other
  /// names, and does not count sockets towards its limit.
  static func chargedBytes(in statistics: String) -> Int {
    var values: [String: Int] = [:]
    for line in statistics.utf8.split(separator: UInt8(ascii: "\n")) {
      let words = line.split(separator: UInt8(ascii: " ")).map { String(decoding: $0, as: UTF8.self) }
      if words.count == 2 { values[words[0]] = Int(words[1]) }
    }
    let names =
      values["total_rss"] != nil
      ? ["total_rss", "total_shmem"] : ["anon", "shmem", "sock", "slab_unreclaimable", "kernel_stack", "pagetables"]
    return names.reduce(0) { $0 + values[$1, default: 0] }
  }

  /// Reads the line `MemTotal: 16384 kB`.
  static func totalMemory(in text: String) -> Int? {
    let words = text.split(whereSeparator: \.isWhitespace)
    guard words.count >= 2, words[0] == "MemTotal:" else { return nil }
    return Int(words[1]).map { min($0, 1 << 40) << 10 }
  }

  private static let root = "/sys/fs/cgroup"

  /// The folders of a control group and of all of its parents. A container may see its own group only as the root.
  private static func folders(in root: String, from path: String?) -> [String] {
    let levels = (path ?? "").split(separator: "/")
    return (0...levels.count).map { ([root[...]] + levels.prefix($0)).joined(separator: "/") }
  }

  /// The quotas of this process's control group and all of its parents. The smallest one applies.
  private static func controlGroupQuotas() -> [Int] {
    let path = SystemCalls.text(ofFile: "/proc/self/cgroup").flatMap { controlGroupPath(in: $0) }
    var quotas = folders(in: root, from: path).compactMap { SystemCalls.text(ofFile: "\($0)/cpu.max") }
      .compactMap(processors(ofQuota:))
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
