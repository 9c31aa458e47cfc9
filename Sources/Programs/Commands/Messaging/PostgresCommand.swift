import CWeb
import Configuration
import Core
import Terminal

/// `tidings postgres schema`. It needs neither a node nor a database.
enum PostgresCommand {
  static var command: Command {
    let description = CommandDescription(
      name: "tidings postgres", synopsis: "schema",
      summary:
        "Print the SQL with which a PostgreSQL database can publish. It installs the schema 'tidings', or upgrades it.",
      options: [], operands: 1...1, examples: ["tidings postgres schema | psql --single-transaction"])
    return Command(description, "schema", "print the SQL for publishing from PostgreSQL", words: ["schema"], run)
  }

  private static func run(_ arguments: Arguments) throws -> Int32 {
    guard arguments.operands == ["schema"] else {
      throw UsageError("the action is unknown", hint: "run 'tidings postgres schema'")
    }
    let file = tidings_postgres_schema()
    Console.print(String(decoding: UnsafeBufferPointer(start: file.start, count: file.count), as: UTF8.self))
    return ExitCode.ok
  }
}
