public import Core
public import Hosting
internal import Synchronization

/// The node's log: structured lines on standard error, written from any thread.
///
/// Each line is one write of at most the size that a pipe writes atomically. If the output blocks, the log drops lines
/// and counts them instead of waiting: a stuck log collector must not stop an event loop.
public final class Log: Sendable {
  public let level: LogLevel
  public let format: LogFormat
  private let destination: any LogOutput
  private let machine: any Machine
  private let state = Mutex(State())

  private struct State {
    var limiter = LogLimiter()
    var dropped = 0
  }

  /// How long an error line waits for a blocked output. It may be the last line before the process ends.
  private static let errorTimeout = TimeSpan.milliseconds(200)

  /// - Parameter format: nil selects text on a terminal, otherwise JSON.
  public init(level: LogLevel, format: LogFormat?, to destination: any LogOutput, on machine: any Machine) {
    self.level = level
    self.format = format ?? (destination.isTerminal ? .text : .json)
    self.destination = destination
    self.machine = machine
  }

  public func error(_ event: String, _ message: String? = nil, _ fields: KeyValuePairs<String, LogValue> = [:]) {
    write(.error, event, message, fields)
  }

  public func warning(_ event: String, _ message: String? = nil, _ fields: KeyValuePairs<String, LogValue> = [:]) {
    write(.warning, event, message, fields)
  }

  public func info(_ event: String, _ message: String? = nil, _ fields: KeyValuePairs<String, LogValue> = [:]) {
    write(.info, event, message, fields)
  }

  public func debug(
    _ event: String, _ message: @autoclosure () -> String? = nil,
    _ fields: @autoclosure () -> KeyValuePairs<String, LogValue> = [:]
  ) {
    guard level >= .debug else { return }
    write(.debug, event, message(), fields())
  }

  /// Logs how many lines were suppressed. Call it before the process ends.
  public func finish() {
    let now = machine.monotonicTime()
    state.withLock { state in
      for repetition in state.limiter.finish(at: now) { writeRepetition(repetition, &state) }
    }
  }

  private func write(_ level: LogLevel, _ event: String, _ message: String?, _ fields: KeyValuePairs<String, LogValue>)
  {
    write(level, event, message, fields.map { ($0.key, $0.value) })
  }

  /// Logs a line whose fields are not known at compile time. For `magnitude`, see `LogLimiter.admits`.
  package func write(
    _ level: LogLevel, _ event: String, _ message: String?, _ fields: [(String, LogValue)], magnitude: Int = 0
  ) {
    guard level <= self.level else { return }
    let now = machine.monotonicTime()
    let line = LogLine(time: machine.systemTime(), level: level, event: event, message: message, fields: fields)
    state.withLock { state in
      for repetition in state.limiter.sweep(at: now) { writeRepetition(repetition, &state) }
      // The limit does not apply to debug lines, because they are only enabled to see all of them.
      guard level == .debug || state.limiter.admits(event, magnitude: magnitude, at: now) else { return }
      output(line, &state)
    }
  }

  private func writeRepetition(_ repetition: LogLimiter.SuppressedLines, _ state: inout State) {
    let fields: [(String, LogValue)] = [("repeated", .number(repetition.count))]
    output(
      LogLine(
        time: machine.systemTime(), level: .info, event: repetition.event,
        message: "\(repetition.count) more messages of this kind were not logged", fields: fields),
      &state)
  }

  private func output(_ line: LogLine, _ state: inout State) {
    let timeout = line.level == .error ? Log.errorTimeout : .zero
    var buffer = ByteBuffer(capacity: 512)
    if state.dropped > 0 {
      let fields: [(String, LogValue)] = [("dropped", .number(state.dropped))]
      let droppedNotice = LogLine(
        time: line.time, level: .warning, event: "log-dropped",
        message:
          "\(state.dropped) log lines were lost because the log output was blocked. Check the program that reads the log.",
        fields: fields)
      droppedNotice.write(as: format, into: &buffer)
      if send(buffer, timeout) { state.dropped = 0 }
      buffer.removeAll()
    }
    line.write(as: format, into: &buffer)
    if !send(buffer, timeout) { state.dropped += 1 }
  }

  /// Returns whether the line was written. If the output is not ready, the line is lost.
  private func send(_ buffer: borrowing ByteBuffer, _ timeout: TimeSpan) -> Bool {
    buffer.withUnsafeBytes { destination.write($0, timeout: timeout) }
  }
}
