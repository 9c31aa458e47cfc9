import CLinux
import Core
import Glibc

/// CPU time and memory at one moment.
struct SystemSample {
  var time: UInt64 = 0
  /// CPU time of the server in user and system mode, in seconds.
  var serverUser = 0.0
  var serverSystem = 0.0
  /// CPU time of this process, in seconds.
  var generator = 0.0
  /// Time in which processors were busy, in seconds, all processors together.
  var busySeconds = 0.0
  /// Resident memory of the server, in bytes.
  var residentBytes = 0

  var server: Double { serverUser + serverSystem }
}

/// Measures the CPU time and memory of the server's process.
struct ServerProbe {
  /// If nil, only this process and the whole machine are measured.
  let process: Int32?

  func sample() -> SystemSample {
    let ticks = Double(sysconf(Int32(_SC_CLK_TCK)))
    var sample = SystemSample()
    sample.time = LoadGenerator.now()
    if let process {
      // The process name is in parentheses and may contain any character, so parsing starts after the last parenthesis.
      let text = ProcFile.text("/proc/\(process)/stat")
      let fields = text.split(separator: ")").last?.split(separator: " ") ?? []
      // `fields` starts with the third field of the file, the state. User time is the 14th field, system time the 15th.
      if fields.count > 12 {
        sample.serverUser = (Double(fields[11]) ?? 0) / ticks
        sample.serverSystem = (Double(fields[12]) ?? 0) / ticks
      }
      sample.residentBytes = ServerProbe.residentBytes(of: process)
    }
    var usage = rusage()
    getrusage(RUSAGE_SELF.rawValue, &usage)
    sample.generator = ServerProbe.seconds(usage.ru_utime) + ServerProbe.seconds(usage.ru_stime)
    if let line = ProcFile.text("/proc/stat").split(separator: "\n").first {
      // user, nice, system, idle, iowait, irq, softirq
      let numbers = line.split(separator: " ").dropFirst().map { Double($0) ?? 0 }
      if numbers.count >= 7 {
        sample.busySeconds = (numbers[0] + numbers[1] + numbers[2] + numbers[5] + numbers[6]) / ticks
      }
    }
    return sample
  }

  private static func residentBytes(of process: Int32) -> Int {
    for line in ProcFile.text("/proc/\(process)/status").split(separator: "\n") where line.hasPrefix("VmRSS:") {
      let kibibytes = line.split(whereSeparator: { $0 == " " || $0 == "\t" }).dropFirst().first.flatMap { Int($0) }
      return (kibibytes ?? 0) << 10
    }
    return 0
  }

  private static func seconds(_ time: timeval) -> Double { Double(time.tv_sec) + Double(time.tv_usec) / 1e6 }
}

/// Reads small files in `/proc`.
enum ProcFile {
  private static let maximumLength = 64 << 10

  /// Returns the text of the file, or an empty text if it cannot be read, for example because the process has ended.
  static func text(_ path: String) -> String {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { return "" }
    defer { close(descriptor) }
    var bytes = [UInt8](repeating: 0, count: maximumLength)
    var count = 0
    while count < maximumLength {
      let more = bytes.withUnsafeMutableBytes {
        read(descriptor, $0.baseAddress.unsafelyUnwrapped + count, maximumLength - count)
      }
      if more <= 0 { break }
      count += more
    }
    return String(decoding: bytes[..<count], as: UTF8.self)
  }
}
