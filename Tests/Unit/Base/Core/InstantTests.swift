import Core
import Testing

@Suite("Instants and durations")
struct InstantTests {
  @Test("Arithmetic saturates, so that no number from a client traps or turns a late deadline into an early one")
  func saturation() {
    let earliest = Instant(nanoseconds: .min)
    let latest = Instant(nanoseconds: .max)
    let longest = TimeSpan(nanoseconds: .max)
    #expect(TimeSpan.seconds(10_000_000_000) == longest && TimeSpan.milliseconds(.max) == longest)
    #expect(TimeSpan.seconds(.min).nanoseconds == .min)
    #expect(Instant(nanoseconds: 1) + longest == latest)
    #expect(earliest + TimeSpan.seconds(-1) == earliest)
    #expect(latest - earliest == longest)
    #expect((earliest - latest).nanoseconds == .min)
    #expect(Offset(.max).next == Offset(.max))
  }
}
