import Core
import HTTP
import JSON
import MQTT
import WebSocket

/// `parse PARSER ERROR` gives a parser all but the last byte of a buffer. `ERROR` is 1 to turn on the planted error.
@main struct Parse {
  static func main() {
    offByOne = Int(CommandLine.arguments[2])!
    var offset = 0
    switch CommandLine.arguments[1] {
    case "HTTP":
      var (decoder, head) = (HTTPRequestDecoder(), HTTPRequestHead())
      withoutLastByte(of: "GET /v1/topics/a") { print(decoder.next($0.bytes, head: &head)) }
    case "JSON":
      withoutLastByte(of: "\"fifteen letters\"") { print(JSONValidator.validate($0.bytes) as Any) }
    case "MQTT":
      // A CONNECT of five bytes, whose protocol name needs six.
      var decoder = MQTTDecoder(serverWith: .standard)
      withoutLastByte(of: "\u{10}\u{5}\0\u{4}MQTT") { print(decoder.next($0.bytes, &offset)) }
    case "WebSocket":
      var decoder = WebSocketDecoder(role: .client)
      withoutLastByte(of: "\u{1}\0") { print(decoder.next(&$0, &offset)) }
    case let other: print("unknown parser \(other)")
    }
  }

  private static func withoutLastByte(of text: String, _ parse: (inout MutableRawSpan) -> Void) {
    var buffer = Array(text.utf8)
    buffer.withUnsafeMutableBytes { all in
      let part = UnsafeMutableRawBufferPointer(rebasing: all.dropLast())
      var input = part.mutableBytes
      parse(&input)
    }
  }
}
