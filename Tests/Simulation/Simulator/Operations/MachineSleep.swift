internal import Core
internal import Node

/// All machines stand still, as when the laptop or the host with their virtual machines sleeps.
struct MachineSleep: Sendable {
  static let duration = TimeSpan.seconds(60)
  /// Longer than the nodes doubt their clocks, and shorter than that and the sleep together.
  static let retention = TimeSpan.seconds(80)

  /// Whether the kernels know of it. Otherwise the nodes only see their system clocks jump.
  var isReported = false
  /// Whether the brokers lose power before they have adopted the new time.
  var restartsBrokers = false
}

extension SimulatedCluster {
  /// Checks that messages that are published after a sleep live for their whole retention.
  func requireWholeRetention(after sleep: MachineSleep) throws {
    let rule = #"{"topic-retention":"h/slept=\#(MachineSleep.retention.text):1GiB"}"#
    try require(200, "POST", "/v1/settings?confirm=true", body: rule)
    try wait(until: "the nodes know the time") { machines.allSatisfy { $0.process?.node?.isClockSettled == true } }
    log("all machines sleep")
    ledger.areTimesGuaranteed = false
    for machine in machines {
      machine.hasHadWrongClock = true
      machine.process?.pausedUntil = now + MachineSleep.duration
      if sleep.isReported {
        machine.suspendedTime.nanoseconds += MachineSleep.duration.nanoseconds
      } else {
        machine.unnoticedSleep.nanoseconds += MachineSleep.duration.nanoseconds
      }
    }
    try wait(MachineSleep.duration)
    let end = now + MachineSleep.retention
    try require(200, "POST", "/v1/topics/h/slept", body: "good morning")
    try wait(.seconds(10))
    for broker in brokers where sleep.restartsBrokers { kill(broker, cuttingPower: true) }
    for broker in brokers { start(broker) }
    // Anything may expire ten seconds early.
    try wait(max(.zero, end - (now + .seconds(10))))
    guard try require(200, "GET", "/v1/history?topic=h/slept").text.contains("good morning") else {
      throw CheckError("a message that was published after the machines had slept has expired early")
    }
  }
}
