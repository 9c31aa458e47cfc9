import Core
import Testing

@testable import Configuration
@testable import Node

@Suite("Command-line arguments")
struct ArgumentsTests {
  static let command = CommandDescription(
    name: "tidings probe", synopsis: "[OPTION…] TOPIC [MESSAGE]", summary: "Probe.",
    options: [
      OptionDescription("size", "SIZE", default: "100", "how large"),
      OptionDescription("since", "WHERE", letter: "s", "where to start"),
      OptionDescription(switch: "json", "machine-readable"),
    ], operands: 1...2)

  func read(_ words: String...) throws(UsageError) -> Arguments {
    try Arguments(reading: words, for: ArgumentsTests.command)
  }

  func problem(_ words: String...) -> String {
    do throws(UsageError) {
      _ = try Arguments(reading: words, for: ArgumentsTests.command)
      return "none"
    } catch {
      return error.description
    }
  }

  @Test("Values follow the option after a space or an equals sign, and options and operands can be mixed")
  func values() throws {
    let arguments = try read("--size=1KiB", "a/b", "--since", "earliest", "hello", "--json")
    #expect(try arguments.size("size", in: 1...4096) == 1024)
    #expect(arguments.text("since") == "earliest")
    #expect(arguments.has("json"))
    #expect(arguments.operands == ["a/b", "hello"])
    #expect(try arguments.number("absent", in: 0...1) == nil)
  }

  @Test("Options have short forms, accept empty values and can be repeated; the last value counts")
  func variants() throws {
    let arguments = try read("t", "-s", "", "--since=5m", "--since", "9m", "--json=off")
    #expect(arguments.text("since") == "9m")
    #expect(arguments.texts("since") == ["", "5m", "9m"])
    #expect(!arguments.has("json"))
  }

  @Test("A single dash is an operand, and so is everything after a double dash")
  func dashes() throws {
    let arguments = try read("-", "--", "--json")
    #expect(arguments.operands == ["-", "--json"])
    #expect(!arguments.has("json"))
  }

  @Test("The error for an unknown option suggests the most similar one")
  func unknown() {
    #expect(problem("t", "--sizr", "5") == "unknown option --sizr; did you mean --size?")
    #expect(problem("t", "--colour") == "unknown option --colour; run 'tidings probe --help' for the list of options")
  }

  @Test("Missing and unexpected arguments are reported")
  func missingAndUnexpected() {
    #expect(problem("t", "--size").hasPrefix("--size needs a value"))
    #expect(problem() == "an argument is missing; usage: tidings probe [OPTION…] TOPIC [MESSAGE]")
    #expect(problem("a", "b", "c").hasPrefix("unexpected argument 'c'"))
    #expect(problem("a", "--json=maybe").hasPrefix("--json is a switch and cannot be 'maybe'"))
  }

  @Test("With --help, missing arguments are not an error")
  func help() throws {
    #expect(try read("--help").has("help"))
    #expect(try read("-h", "a", "b", "c").has("help"))
  }

  @Test("The error for a value outside its range names the option")
  func ranges() throws {
    let arguments = try read("t", "--size", "70000", "--since", "3")
    #expect(throws: UsageError("--size cannot be '70000'", hint: "it must be a whole number from 1 to 10")) {
      try arguments.number("size", in: 1...10)
    }
    #expect(throws: UsageError("--size cannot be '70000'", hint: "it must be a size from 1B to 1KiB")) {
      try arguments.size("size", in: 1...1024)
    }
    #expect(throws: UsageError.self) { try arguments.duration("since", in: .zero ... .seconds(1)) }
    #expect(throws: UsageError("--since cannot be '3'", hint: "did you mean '30'? it must be one of '30', '60'")) {
      try arguments.choice("since", of: ["30", "60"])
    }
    #expect(throws: UsageError.self) { try arguments.decimal("size", in: 0...1) }
  }

  @Test("The help text contains every option, in lines of at most 100 characters")
  func helpText() {
    for command in [ArgumentsTests.command, ServeOption.command] {
      let text = command.fullHelpText
      for option in command.options { #expect(text.contains("--\(option.name)")) }
      for line in text.split(separator: "\n") { #expect(line.count <= 100, "\(line)") }
      #expect(text.contains("-h, --help"))
    }
  }
}

@Suite("Suggestions for misspelt names")
struct NearestNameTests {
  @Test("A typing error gets a suggestion, an unrelated word does not")
  func nearest() {
    let names = ["durability", "data", "diagnostics", "http", "heartbeat"]
    #expect(NearestName.of("durabilty", among: names) == "durability")
    #expect(NearestName.of("dtaa", among: names) == "data")
    #expect(NearestName.of("heart-beat", among: names) == "heartbeat")
    #expect(NearestName.of("colour", among: names) == nil)
    #expect(NearestName.of("", among: names) == nil)
    #expect(NearestName.of("host", among: names) == nil)
  }
}
