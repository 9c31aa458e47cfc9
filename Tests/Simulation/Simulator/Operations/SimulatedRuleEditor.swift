internal import Core

/// Edits the retention rules in quick succession, as a script does: it sets some, and then reorders or drops them
/// before the brokers have counted their logs.
final class SimulatedRuleEditor {
  private var random: SeededGenerator
  private var rules: [String] = []
  private(set) var isWaiting = false

  init(seed: UInt64) { random = SeededGenerator(seed: seed ^ 0x7275_6c65) }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard cluster.injectsFaults else { return }
    guard cluster.ledger.committedCount > 0, let node = cluster.randomEdge else { return rest(cluster) }
    edit()
    isWaiting = true
    let body = #"{"topic-retention":"\#(rules.isEmpty ? "none" : rules.joined(separator: ","))"}"#
    cluster.requestChange("/v1/settings", body: body, to: node) { [self] response in
      isWaiting = false
      cluster.log("the edit \(body) through \(node.name): \(response?.body.text ?? "no answer")")
      guard response?.status == 200 else { return rest(cluster) }
      cluster.report.ruleChanges += 1
      guard !rules.isEmpty else { return rest(cluster) }
      cluster.after(.milliseconds(random.below(500))) { self.performNextAction(cluster) }
    }
  }

  func rest(_ cluster: SimulatedCluster) {
    rules = []
    cluster.after(.milliseconds(2000 + random.below(3000))) { self.performNextAction(cluster) }
  }

  private func edit() {
    guard rules.isEmpty else {
      let first = rules.removeFirst()
      if !rules.isEmpty, random.below(3) > 0 { rules.append(first) }
      return
    }
    var filters = ["t0", "t1/#", "t3", "t4/#", "t5"]
    rules = ["forever", "1s", "3s"].prefix(2 + random.below(2)).map {
      "\(filters.remove(at: random.below(filters.count)))=\($0)"
    }
  }
}

extension SimulatedCluster {
  /// Changes the settings or plans a split, and checks that the answer announces what is deleted.
  func requestChange(
    _ path: String, body: String, to node: SimulatedMachine,
    then: @escaping (SimulatedRequest.Response?) throws(CheckError) -> Void
  ) {
    let (askedAt, map) = (now, ledger.map)
    request("POST", path + "?confirm=true", body: body, to: node) { [self] response throws(CheckError) in
      // After damage or a restore, the model has messages that the cluster lacks.
      if let response, response.status == 200, report.restores == 0, !plan.damagesMajority {
        let fields = try ReceivedJSON.members(of: response.body)
        if fields["applied"] == "true", fields["deletes"] ?? "0" == "0", let version = UInt64(fields["version"] ?? "") {
          try retentionCheck.requireNoDeletion(by: version, askedAt: askedAt, in: map, topics: plan.topics)
        }
      }
      try then(response)
    }
  }
}
