import Core
import MQTTSessions
import ShardAPI
import Wire

extension MessageSource {
  mutating func claim() -> SessionClaim { SessionClaim(client: id(), epoch: random.next()) }
  mutating func owner() -> EdgeIdentity { EdgeIdentity(random.next()) }

  mutating func sessionOperations() -> [SessionOperation] {
    let save = SessionSave(claim(), number: random.next(), subscriptions: blob(), progress: blob())
    let will = SessionWill(record: blob(), delay: 7)
    return [
      .change(
        .open(
          SessionOpening(client: id(), owner: owner(), nonce: random.next(), isClean: true, expiry: .max, will: nil))),
      .change(
        .open(SessionOpening(client: id(), owner: owner(), nonce: random.next(), isClean: false, expiry: 0, will: will))
      ),
      .change(.save(save)), .change(.save(SessionSave(claim(), number: 1, subscriptions: nil, progress: nil))),
      .change(.close(SessionClosing(save, expiry: 9, will: .delay(seconds: 3)))),
      .change(.close(SessionClosing(save, expiry: 9, will: .publish))),
      .change(.close(SessionClosing(save, expiry: 9, will: .discard))), .change(.ownerLost(owner())),
      .change(.expire(claim())),
      .change(.removeWill(random.next())), .unused(claim()), .claim([]),
      .claim([claim(), claim()]),
      .search(SessionSearch(texts: [id()], isConnected: false, remaining: 9)), .find(id()),
    ]
  }

  mutating func sessionReplies() -> [ShardReply] {
    let kept = SavedSession(subscriptions: blob(), progress: blob(), isExact: random.below(2) == 0)
    let answers: [Result<SessionReply.Answer, ShardError>] = [
      .success(.opened(SessionOpened(epoch: random.next(), identity: random.next(), kept: nil))),
      .success(.opened(SessionOpened(epoch: random.next(), identity: random.next(), kept: kept))), .success(.done),
      .success(.lost([])), .success(.lost([claim()])),
      .failure(.sessionLost),
      .success(.found([.blank], remaining: 7)),
    ]
    return answers.map { .answer(SessionReply(shard: shard(), ticket: ticket(), result: $0)) } + [
      .push(SessionNotice.takenOver(ShardID(7), claim()), from: ShardID(7)),
      .push(SessionNotice.willDue(ShardID(7), number: random.next(), record: blob()), from: ShardID(7)),
    ]
  }
}
