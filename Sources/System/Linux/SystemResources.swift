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

  /// The number of bytes that are allocated and not freed.
  public static func allocatedBytes() -> Int { Int(clamping: SystemCalls.allocatedBytes()) }

  /// The quotas of this process's control group and all of its parents. The smallest one applies.
  private static func controlGroupQuotas() -> [Int] {
    let root = "/sys/fs/cgroup"
    var path = SystemCalls.text(ofFile: "/proc/self/cgroup").flatMap(controlGroupPath(in:)) ?? "/"
    var quotas: [Int] = []
    while true {
      let file = path == "/" ? "\(root)/cpu.max" : "\(root)\(path)/cpu.max"
      if let quota = SystemCalls.text(ofFile: file).flatMap(processors(ofQuota:)) { quotas.append(quota) }
      guard path != "/", let slash = path.lastIndex(of: "/") else { break }
      path = slash == path.startIndex ? "/" : String(path[..<slash])
    }
    // Version 1 of control groups has the two numbers in two files.
    if let quota = SystemCalls.text(ofFile: "\(root)/cpu/cpu.cfs_quota_us"),
      let period = SystemCalls.text(ofFile: "\(root)/cpu/cpu.cfs_period_us"),
      let processors = processors(ofQuota: "\(quota) \(period)")
    {
      quotas.append(processors)
    }
    return quotas
  }

  /// Returns the path from the line `0::/path`, which belongs to version 2 of control groups.
  static func controlGroupPath(in text: String) -> String? {
    for line in text.split(separator: "\n") where line.hasPrefix("0::/") {
      return String(line.dropFirst(3))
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
