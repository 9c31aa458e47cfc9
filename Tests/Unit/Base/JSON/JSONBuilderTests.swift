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

  @Test("Values of every kind can follow each other, and a name that is not a constant is escaped")
  func kinds() {
    let object = Bytes.object { json in
      json.array("list") { list in
        list.member(nil, UInt64.max)
        list.member(nil, orNull: nil)
        list.object { _ in }
        list.array(nil, of: [])
        list.member(nil, 0.25)
      }
      json.member(named: "t\n") { $0.member(nil, WallTime(milliseconds: 0)) }
      json.member(named: "a", "b")
    }
    #expect(object.text == #"{"list":[18446744073709551615,null,{},[],0.25],"t\n":"1970-01-01T00:00:00.000Z","a":"b"}"#)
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
