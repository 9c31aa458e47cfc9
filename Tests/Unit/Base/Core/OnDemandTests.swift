import Testing

@testable import Core

@Suite struct OnDemandTests {
  @Test("A property has memory only while it is used, and a copy does not change with it")
  func memory() {
    var property = OnDemand<String?>()
    property.wrappedValue = "a"
    let copy = property
    property.wrappedValue? += "b"
    #expect(copy.wrappedValue == "a" && property.wrappedValue == "ab")
    property.wrappedValue = nil
    #expect(property.storage.capacity == 0 && MemoryLayout.size(ofValue: property) == 8)
  }
}
