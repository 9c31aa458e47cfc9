import Glibc

/// A thread that runs one event loop and its application.
public final class ReactorThread<Application: ReactorApplication> {
  /// Passes messages to the loop.
  public let mailbox: Mailbox<Application.MailboxMessage>
  private let thread: POSIXThread
  private var isJoined = false

  private init(mailbox: Mailbox<Application.MailboxMessage>, thread: POSIXThread) {
    self.mailbox = mailbox
    self.thread = thread
  }

  /// Starts a thread, creates the application on it and runs the loop until it stops.
  public static func start(
    index: Int, settings: ReactorSettings = ReactorSettings(),
    making makeApplication: @escaping @Sendable (ReactorLoop<Application>) -> Application
  ) throws(ReactorError) -> ReactorThread {
    let loop = Handover(try ReactorLoop<Application>(index: index, settings: settings))
    let mailbox = loop.value.mailbox
    let thread = try POSIXThread.start(named: "\(settings.threadName)-\(index)") {
      let loop = loop.value
      loop.run(makeApplication(loop))
    }
    return ReactorThread(mailbox: mailbox, thread: thread)
  }

  /// Waits until the loop has stopped.
  public func join() {
    precondition(!isJoined, "join a thread only once")
    isJoined = true
    thread.join()
  }
}

// Sendable because one thread creates the value and keeps no reference to its content, and only one other thread uses
// it.
private struct Handover<Value>: @unchecked Sendable {
  let value: Value
  init(_ value: Value) { self.value = value }
}
