public import Configuration
import Core
import Glibc

/// Writes results to standard output and everything else to standard error, with colour only on a terminal.
public enum Console {
  public enum Style: String {
    case bold = "1"
    case dim = "2"
  }

  /// Whether standard output is a terminal.
  public static let isTerminal = isatty(1) == 1

  private static func wantsColour(_ descriptor: Int32) -> Bool {
    isatty(descriptor) == 1 && (getenv("NO_COLOR")?.pointee ?? 0) == 0
      && getenv("TERM").map { String(cString: $0) } != "dumb"
  }

  /// Whether standard output shows colour.
  public static let colourOnOutput = wantsColour(1)

  /// Returns `text` in `style` if standard output shows colour, otherwise unchanged.
  public static func styled(_ text: String, _ style: Style) -> String {
    colourOnOutput ? "\u{1b}[\(style.rawValue)m\(text)\u{1b}[0m" : text
  }

  /// Writes to standard output. Returns false if that fails, for example because the reader has closed the pipe
  /// (`tidings sub | head`).
  @discardableResult public static func print(_ text: String) -> Bool { write(text, to: 1) }

  /// Prints an error and, in `hint`, what to do about it.
  public static func show(problem: String, hint: String) {
    let name = wantsColour(2) ? "\u{1b}[31mtidings:\u{1b}[0m" : "tidings:"
    write("\(name) \(problem)\n", to: 2)
    if !hint.isEmpty { write("  hint: \(hint)\n", to: 2) }
  }

  /// Prints a warning about something that is valid, but risky.
  public static func show(warning: String, hint: String) {
    write("\(wantsColour(2) ? "\u{1b}[33mwarning:\u{1b}[0m" : "warning:") \(warning)\n", to: 2)
    if !hint.isEmpty { write("  hint: \(hint)\n", to: 2) }
  }

  /// Prints progress, or other text that is not part of the result, to standard error.
  public static func printNotice(_ text: String) { write(text + "\n", to: 2) }

  @discardableResult private static func write(_ text: String, to descriptor: Int32) -> Bool {
    var text = text
    return text.withUTF8 { write(UnsafeRawBufferPointer($0), to: descriptor) }
  }

  /// Whether a person can see a question and answer it.
  public static let isInteractive = isatty(0) == 1 && isatty(2) == 1

  /// Shows a prompt, and returns the line that is typed. It is empty at the end of the input.
  public static func ask(_ prompt: String) -> String {
    write(prompt, to: 2)
    return readLine() ?? ""
  }

  /// Asks for a password on the terminal, without showing it. Returns nil if there is no terminal.
  public static func askPassword(_ question: String) throws(UsageError) -> String? {
    guard isInteractive else { return nil }
    var settings = termios()
    guard tcgetattr(0, &settings) == 0 else { return nil }
    var hidden = settings
    hidden.c_lflag &= ~tcflag_t(ECHO)
    write(question, to: 2)
    tcsetattr(0, TCSAFLUSH, &hidden)
    let line = readLine()
    tcsetattr(0, TCSAFLUSH, &settings)
    write("\n", to: 2)
    return line
  }

  /// Writes all bytes. Returns false if that fails.
  @discardableResult public static func write(_ bytes: UnsafeRawBufferPointer, to descriptor: Int32 = 1) -> Bool {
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
