import Core
import JSON
import Testing

@Suite("JSON builder")
struct JSONBuilderTests {
  @Test("Nested values have their commas and brackets, and texts are escaped")
  func nesting() {
    let object = Bytes.object { json in
      json.member("text", "a\"\n")
      json.array("list") { list in
        list.member(nil, -1)
        list.object { $0.member("flag", true) }
      }
      json.object("empty") { _ in }
    }
    #expect(object == Bytes(#"{"text":"a\"\n","list":[-1,{"flag":true}],"empty":{}}"#))
  }

  @Test("The members of another object can be added, even if it has none")
  func merging() {
    let object = Bytes.object { json in
      json.members(of: .object { _ in })
      json.members(of: .object { $0.member("a", 1) })
      json.member("b", json: Bytes())
      json.member("c", json: Bytes("[2]"))
    }
    #expect(object == Bytes(#"{"a":1,"c":[2]}"#))
  }
}
