internal import Core
internal import Disks
internal import EdgeKit
internal import Hosting

/// Runs database statements on a thread of its own. The thread starts with the first statement, and lives as long as
/// its event loop.
final class DatabaseThread: Database {
  private static let longestURL = 16 << 10

  private struct Job: Sendable {
    let statement: String
    let parameter: Bytes
    let ticket: ResponseTicket
  }

  private unowned let nodeLoop: NodeLoop
  private let urlFile: String
  private var queue: WorkQueue<Job>?

  init(urlFile: String, for nodeLoop: NodeLoop) {
    self.urlFile = urlFile
    self.nodeLoop = nodeLoop
  }

  func run(_ statement: String, with parameter: Bytes, then: @escaping (Result<Bytes, Problem>) -> Void) {
    let job = Job(
      statement: statement, parameter: parameter, ticket: nodeLoop.pendingAnswers.add(then, on: nodeLoop.index))
    do throws(SystemError) {
      if queue == nil { queue = try start() }
      queue?.add(CollectionOfOne(job))
    } catch {
      nodeLoop.loop.mailbox.post(.adminResult(job.ticket, .failure(Problem(.unavailable, "\(error)"))))
    }
  }

  func close() { queue.take()?.finish() }

  private func start() throws(SystemError) -> WorkQueue<Job> {
    let queue = WorkQueue<Job>(for: nodeLoop.plan.machine.makeThread(named: "database"))
    let (mailbox, host, urlFile) = (nodeLoop.loop.mailbox, nodeLoop.plan.host, urlFile)
    try queue.thread.start {
      var connection: (any DatabaseConnection)?
      return {
        var jobs: [Job] = []
        if queue.dequeueAll(into: &jobs) == .closed { return .ended }
        for job in jobs {
          do throws(Problem) {
            // After any error it connects again, because another server may be the primary now.
            let current = if let open = connection.take() { open } else { try DatabaseThread.connect(urlFile, host) }
            mailbox.post(.adminResult(job.ticket, .success(try current.run(job.statement, with: job.parameter))))
            connection = current
          } catch {
            mailbox.post(.adminResult(job.ticket, .failure(error)))
          }
        }
        return jobs.isEmpty ? .untilWoken : .atMost(.zero)
      }
    }
    return queue
  }

  private static func connect(_ urlFile: String, _ host: any Host) throws(Problem) -> any DatabaseConnection {
    let text: String
    do throws(FileReadError) { text = try host.files.contents(of: urlFile, atMost: longestURL).text } catch {
      throw Problem(.unavailable, "\(urlFile) cannot be read: \(error.reason)")
    }
    return try host.connectToDatabase(at: text.split(whereSeparator: \.isNewline).joined(separator: " "))
  }
}
