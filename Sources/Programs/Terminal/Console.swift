public import OutgoingHTTP
public import Configuration
import Core
import Glibc

/// Writes results to standard output and everything else to standard error, with colour only on a terminal.
///
/// All text becomes `TerminalText` here, so a command need not escape what it has got from a node or a file.
public enum Console {
  /// Whether standard output is a terminal.
  public static let isTerminal = isatty(1) == 1

  private static func wantsColour(_ descriptor: Int32) -> Bool {
    isatty(descriptor) == 1 && (getenv("NO_COLOR")?.pointee ?? 0) == 0
      && getenv("TERM").map { String(cString: $0) } != "dumb"
  }

  /// Whether standard output shows colour.
  public static let colourOnOutput = wantsColour(1)

  /// Writes to standard output. Returns false if that fails, for example because the reader has closed the pipe
  /// (`tidings sub | head`).
  @discardableResult public static func print(_ text: TerminalText) -> Bool {
    write(unescaped: text.rendered(withColour: colourOnOutput), to: 1)
  }

  /// Prints text with its own line breaks.
  @discardableResult public static func print(_ lines: String) -> Bool { print(TerminalText(lines: lines)) }

  /// Prints exactly one line, whatever the names in it contain.
  @discardableResult public static func print(line: String) -> Bool { print(TerminalText(line) + .lineBreak) }

  /// Prints messages that the user has asked for. A file or a pipe gets exactly these bytes.
  public static func print(payload bytes: UnsafeRawBufferPointer) -> Bool {
    isTerminal ? print(String(decoding: bytes, as: UTF8.self)) : write(bytes, to: 1)
  }

  /// Does nothing unless standard output is a terminal.
  public static func clearScreen() { if isTerminal { write(unescaped: "\u{1b}[H\u{1b}[2J", to: 1) } }

  /// Prints an error and, in `hint`, what to do about it.
  public static func show(problem: String, hint: String) { show(TerminalText("tidings:", .red), problem, hint: hint) }

  /// Prints a warning about something that is valid, but risky.
  public static func show(warning: String, hint: String) {
    show(TerminalText("warning:", .yellow), warning, hint: hint)
  }

  private static func show(_ label: TerminalText, _ text: String, hint: String) {
    show(label + TerminalText(" " + text) + .lineBreak)
    if !hint.isEmpty { printNotice("  hint: \(hint)") }
  }

  /// Prints one line of progress, or of other text that is not part of the result, to standard error.
  public static func printNotice(_ line: String) { show(TerminalText(line) + .lineBreak) }

  private static func show(_ text: TerminalText) { write(unescaped: text.rendered(withColour: wantsColour(2)), to: 2) }

  @discardableResult private static func write(unescaped text: String, to descriptor: Int32) -> Bool {
    var text = text
    return text.withUTF8 { write(UnsafeRawBufferPointer($0), to: descriptor) }
  }

  /// Whether a person can see a question and answer it.
  public static let isInteractive = isatty(0) == 1 && isatty(2) == 1

  /// Shows a prompt, and returns the line that is typed. It is empty at the end of the input.
  public static func ask(_ prompt: String) -> String {
    show(TerminalText(prompt))
    return readLine() ?? ""
  }

  /// Asks for a password on the terminal, without showing it. Returns nil if there is no terminal.
  public static func askPassword(_ question: String) throws(UsageError) -> String? {
    guard isInteractive else { return nil }
    var settings = termios()
    guard tcgetattr(0, &settings) == 0 else { return nil }
    var hidden = settings
    hidden.c_lflag &= ~tcflag_t(ECHO)
    show(TerminalText(question))
    tcsetattr(0, TCSAFLUSH, &hidden)
    let line = readLine()
    tcsetattr(0, TCSAFLUSH, &settings)
    show(.lineBreak)
    return line
  }

  /// Writes all bytes to a file. Returns false if that fails.
  @discardableResult public static func write(_ bytes: UnsafeRawBufferPointer, to descriptor: Int32) -> Bool {
    var rest = bytes
    while !rest.isEmpty {
      let count = Glibc.write(descriptor, rest.baseAddress, rest.count)
      if count < 0 {
        if errno == EINTR { continue }
        guard errno == EAGAIN else { return false }
        var ready = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        poll(&ready, 1, -1)
        continue
      }
      rest = UnsafeRawBufferPointer(rebasing: rest[count...])
    }
    return true
  }
}
