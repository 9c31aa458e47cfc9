import Core
import Glibc
import Testing

@testable import Hosting
@testable import Linux

@Suite("Mailbox", .timeLimit(.minutes(1)))
struct MailboxTests {
  private struct NumberedMessage: Sendable {
    let producer: Int
    let number: Int
  }

  @Test("Messages from eight threads arrive without loss or duplicates, and in order for each thread")
  func manyProducers() throws {
    let loop = try EventLoop<ScriptedApplication<NumberedMessage>>(index: 0)
    let application = ScriptedApplication(loop)
    let perProducer = 20_000
    let producers = 8
    var next = [Int](repeating: 0, count: producers)
    var disorder = 0
    application.onMessages = { mail in
      for letter in mail {
        if letter.number != next[letter.producer] { disorder += 1 }
        next[letter.producer] = letter.number + 1
      }
      if next.allSatisfy({ $0 == perProducer }) { loop.stop() }
    }
    let mailbox = loop.mailbox
    let threads = try (0..<producers).map { producer in
      try POSIXThread.start(named: "producer-\(producer)") {
        var number = 0
        while number < perProducer {
          // Single messages and small batches, to test both functions.
          if number % 7 == 0, number + 3 <= perProducer {
            mailbox.post(contentsOf: (number..<number + 3).map { NumberedMessage(producer: producer, number: $0) })
            number += 3
          } else {
            mailbox.post(NumberedMessage(producer: producer, number: number))
            number += 1
          }
        }
      }
    }
    loop.run(application)
    for thread in threads { thread.join() }
    #expect(disorder == 0)
    #expect(next == [Int](repeating: perProducer, count: producers))
    #expect(loop.counters.messages == perProducer * producers)
  }

  @Test("A message wakes a loop that sleeps without a timer")
  func wakesSleeper() throws {
    let thread = try LoopThread<ScriptedApplication<Int>>.start(index: 3) { loop in
      let application = ScriptedApplication(loop)
      application.onMessages = { if $0.contains(99) { loop.stop() } }
      return application
    }
    for value in [1, 2, 99] {
      while !thread.mailbox.isSleeping { sched_yield() }
      #expect(thread.mailbox.post(value))
    }
    thread.join()
    #expect(!thread.mailbox.post(4))
    #expect(!thread.mailbox.post(contentsOf: [5]))
  }

  @Test("Messages wake a loop at most once per sleep")
  func wakesOncePerSleep() throws {
    let thread = CountingThread()
    let mailbox = Mailbox<Int>(waking: thread)
    mailbox.post(1)
    mailbox.post(2)
    #expect(thread.takeWakeUps() == 0)
    #expect(!mailbox.beginSleep(), "there are messages to process")
    #expect(mailbox.endSleep())
    var mail: [Int] = []
    #expect(!mailbox.receiveAll(into: &mail))
    #expect(mail == [1, 2])
    #expect(mailbox.beginSleep())
    mailbox.post(3)
    mailbox.post(4)
    #expect(thread.takeWakeUps() == 1)
    #expect(mailbox.endSleep())
    #expect(!mailbox.receiveAll(into: &mail))
    #expect(mail == [3, 4])
    #expect(!mailbox.endSleep())
  }

  @Test("A request from another thread stops the loop, and messages accepted before are delivered")
  func stopFromOutside() throws {
    let loop = try EventLoop<ScriptedApplication<Int>>(index: 0)
    let application = ScriptedApplication(loop)
    var received: [Int] = []
    var stops = 0
    application.onStart = {
      loop.mailbox.post(1)
      loop.mailbox.requestStop()
    }
    // Posted after the last turn took its messages. The mailbox returns it when it closes.
    application.onTurnEnd = { if received == [1] { loop.mailbox.post(2) } }
    application.onMessages = { received += $0 }
    application.onStop = { stops += 1 }
    loop.run(application)
    #expect(received == [1, 2])
    #expect(stops == 1)
    #expect(!loop.mailbox.post(3))
  }
}
