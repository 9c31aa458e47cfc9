import Core

/// The kinds and the frequency of faults in a run. Each seed selects its own.
struct FaultMix {
  /// Per thousand messages.
  var loss = 0
  var duplication = 0
  /// The range at the front of the message queue from which the next message is taken.
  var reordering = 1
  /// Per ten thousand steps.
  var powerCuts = 0
  var kills = 0
  var partitions = 0
  var pauses = 0
  var diskStalls = 0
  /// The percentage of new leaders that soon lose their power or their network.
  var earlyDeaths = 0
  var membershipChanges = 0
  var transfers = 0
  var snapshots = 0
  var proposals = 20
  /// The percentage of new leaders whose messages are lost until there is another leader.
  var mutedLeaders = 0
  /// The percentage of membership changes that cut off the removed members.
  var splitChanges = 0
  /// Per ten thousand steps: how often unsynced entries are lost. See `RandomizedCluster.loseUnsyncedEntries`.
  var unsyncedLosses = 0
  /// The percentage of disk events among all disk and network events.
  var diskShare = 30
  /// The maximum duration of a step in microseconds.
  var stepMicroseconds = 2000

  init() {}

  /// Leaders fail soon after their election, and there are few other faults.
  static var unstableLeaders: FaultMix {
    var mix = FaultMix()
    mix.mutedLeaders = 40
    mix.earlyDeaths = 100
    mix.partitions = 60
    mix.powerCuts = 1
    mix.reordering = 4
    mix.diskShare = 40
    mix.stepMicroseconds = 6000
    return mix
  }

  /// Followers need snapshots, because the logs are trimmed often.
  static var frequentSnapshots: FaultMix {
    var mix = FaultMix()
    mix.snapshots = 100
    mix.partitions = 30
    mix.proposals = 300
    mix.stepMicroseconds = 4000
    return mix
  }

  /// Disks stall while leaders change.
  static var stallingDisks: FaultMix {
    var mix = unstableLeaders
    mix.diskStalls = 60
    mix.diskShare = 10
    return mix
  }

  /// The leadership is transferred often, over a slow and unreliable network.
  static var frequentTransfers: FaultMix {
    var mix = FaultMix()
    mix.transfers = 200
    mix.loss = 30
    mix.reordering = 20
    mix.partitions = 20
    mix.pauses = 20
    return mix
  }

  init(_ random: inout SeededGenerator) {
    func some(_ most: Int, _ random: inout SeededGenerator) -> Int { random.below(2) == 0 ? 0 : random.below(most + 1) }
    loss = some(50, &random)
    duplication = some(100, &random)
    reordering = 1 + some(30, &random)
    let calm = [1, 2, 5][random.below(3)]
    powerCuts = some(60 / calm, &random)
    kills = some(60 / calm, &random)
    partitions = some(60 / calm, &random)
    pauses = some(60 / calm, &random)
    diskStalls = some(60 / calm, &random)
    membershipChanges = some(40, &random)
    transfers = some(30, &random)
    snapshots = some(60, &random)
    if random.below(2) == 0 {
      // Unstable leaders and few proposals.
      powerCuts = 20 + random.below(60)
      kills = random.below(60)
      partitions = 20 + random.below(100)
      diskStalls = random.below(60)
      snapshots = 0
      earlyDeaths = 50
      duplication = 0
      membershipChanges = random.below(2) * 60
    }
    mutedLeaders = random.below(4) == 0 ? 60 : 0
    splitChanges = random.below(2) * 70
    unsyncedLosses = some(20, &random)
    proposals = [20, 60, 200, 600][random.below(4)]
    diskShare = random.below(2) == 0 ? 1 + random.below(10) : 10 + random.below(40)
    stepMicroseconds = 1000 + random.below(3000)
  }
}
