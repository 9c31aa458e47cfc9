import OutgoingHTTP
import Configuration
import Core
import Disks
import Glibc
import JSON
import Linux
import Terminal

/// `tidings init`: allows brokers with `--bootstrap manual` to create their cluster, once.
enum InitCommand {
  private static let pollInterval = TimeSpan.milliseconds(100)

  static let description = CommandDescription(
    name: "tidings init", synopsis: "--data DIR [OPTION…]",
    summary: "Create a new, empty cluster from brokers that have --bootstrap manual.",
    options: [
      OptionDescription("data", "DIR", default: "TIDINGS_DATA", "the data directory of one of the brokers"),
      OptionDescription("wait", "TIME", default: "30s", "how long to wait for the cluster, if the broker is running"),
      Output.option,
    ],
    notes: [
      "Run it on one broker, as the broker's user, before or after you start the brokers. They create the cluster when --bootstrap-expect of them run.",
      "If the brokers had a cluster before, do not run it: mount their volumes, or use 'tidings restore'.",
    ],
    examples: ["tidings init --data /var/lib/tidings"])

  static func run(_ arguments: Arguments) throws -> Int32 {
    guard let path = arguments.text("data") ?? ProcessEnvironment.setting("TIDINGS_DATA"), !path.isEmpty else {
      throw UsageError("--data is missing", hint: "name the data directory of one broker with --data DIR")
    }
    let timeout = try arguments.duration("wait", in: TimeSpan.zero...TimeSpan.seconds(3600)) ?? .seconds(30)
    let files = LinuxFiles()
    if try Folder.list(path) != nil, let state = try DataDirectory.storedState(at: path, in: files),
      let cluster = state.cluster
    {
      Console.show(
        problem: "cannot create a new cluster: \(path) belongs to \(describe(cluster, state)); nothing was changed",
        hint: "to use that cluster, start the broker; for a new cluster, give all brokers empty data directories")
      return ExitCode.failed
    }
    let request = InitRequest(at: path, in: files)
    try request.write(.waiting)
    guard try DataDirectory.isInUse(at: path, in: files) else {
      return Output.done("the broker of \(path) creates a new cluster when you start the brokers", arguments) {
        $0.member("created", false)
      }
    }
    return try awaitCluster(request, at: path, for: timeout, arguments)
  }

  private static func awaitCluster(
    _ request: InitRequest, at path: String, for timeout: TimeSpan, _ arguments: Arguments
  )
    throws -> Int32
  {
    let deadline = ClientClock.now + timeout
    while true {
      if case .refused(let reason) = try request.read() {
        Console.show(problem: reason, hint: "")
        return ExitCode.failed
      }
      if let state = try DataDirectory.storedState(at: path, in: LinuxFiles()), let cluster = state.cluster {
        return Output.done("\(path) now belongs to \(describe(cluster, state))", arguments) {
          $0.member("created", true)
          $0.member("cluster", cluster.description)
        }
      }
      guard ClientClock.now < deadline else { break }
      usleep(UInt32(pollInterval.nanoseconds / 1000))
    }
    Console.show(
      problem: "there is no cluster yet; the brokers create it as soon as --bootstrap-expect of them run",
      hint: "'tidings status' shows what they wait for; to cancel, delete \(path)/\(InitRequest.fileName)")
    return ExitCode.failed
  }

  private static func describe(_ cluster: ClusterID, _ state: NodeState) -> String {
    state.clusterName.map { "the cluster '\($0)' (\(cluster))" } ?? "cluster \(cluster)"
  }
}
