import Configuration
import Terminal

/// `tidings completion`: prints a script with which a shell completes commands, actions and options.
enum CompletionCommand {
  private static let shells = ["bash", "zsh", "fish"]

  static func command(completing all: @escaping () -> [Command]) -> Command {
    let description = CommandDescription(
      name: "tidings completion", synopsis: shells.joined(separator: " | "),
      summary: "Print the script that completes commands and options in a shell.",
      options: [], operands: 1...1,
      notes: [
        "The Debian package installs these scripts. Otherwise, add one of these lines to your shell's start file."
      ],
      examples: [
        "source <(tidings completion bash)", "source <(tidings completion zsh)", "tidings completion fish | source",
      ])
    return Command(description, "SHELL", "print the completion script for bash, zsh or fish", words: shells) {
      arguments in
      switch arguments.operands[0] {
      case "bash": Console.print(bash(all()))
      case "zsh": Console.print(zsh(all()))
      case "fish": Console.print(fish(all()))
      case let other:
        throw UsageError(
          "there is no completion for '\(other)'", hint: "choose one of \(shells.joined(separator: ", "))")
      }
      return ExitCode.ok
    }
  }

  private static func bash(_ commands: [Command]) -> String {
    let cases = commands.map { command in
      let options = command.options.map { "--\($0.name)" }.joined(separator: " ")
      let valued = command.options.filter { !$0.isSwitch }.map { "--\($0.name)" }.joined(separator: " ")
      return
        "    \(command.names.joined(separator: "|"))) words='\(command.words.joined(separator: " "))' options='\(options)' valued='\(valued)' ;;"
    }
    return #"""
      _tidings() {
        local words='' options='' valued='' word current=${COMP_WORDS[COMP_CWORD]}
        case ${COMP_WORDS[1]} in
      \#(cases.joined(separator: "\n"))
        esac
        ((COMP_CWORD > 1)) || words='\#(commands.flatMap(\.names).joined(separator: " "))' options='--help --version'
        for word in "${COMP_WORDS[@]:2:COMP_CWORD > 2 ? COMP_CWORD - 2 : 0}"; do [[ " $words " != *" $word "* ]] || words=''; done
        [[ $current != -* ]] || words=$options
        # Without a reply, bash completes file names.
        [[ " $valued " != *" ${COMP_WORDS[COMP_CWORD - 1]} "* ]] || words=''
        COMPREPLY=($(compgen -W "$words" -- "$current"))
      }
      complete -o default -F _tidings tidings

      """#
  }

  private static func zsh(_ commands: [Command]) -> String {
    func quoted(_ text: String) -> String { "'" + text.map { $0 == "'" ? #"'\''"# : String($0) }.joined() + "'" }
    let cases = commands.map { command in
      var parts = command.options.map { option in
        let value = option.placeholder.map { ":\(escaped($0, ":")):\(namesFile($0) ? "_files" : " ")" } ?? ""
        return "*--\(option.name)[\(escaped(option.summary, "[]:"))]\(value)"
      }
      if !command.words.isEmpty { parts.append("1:action:(\(command.words.joined(separator: " ")))") }
      parts.append(namesFile(command.description.synopsis) ? "*:file:_files" : "*:argument: ")
      return "    \(command.names.joined(separator: "|"))) _arguments \(parts.map(quoted).joined(separator: " ")) ;;"
    }
    let names = commands.flatMap { command in command.names.map { quoted("\($0):\(command.summary)") } }
    return """
      #compdef tidings
      _tidings() {
        if ((CURRENT == 2)); then
          local names=(\(names.joined(separator: " ")))
          _describe command names
          return
        fi
        shift words
        ((CURRENT--))
        case $words[1] in
      \(cases.joined(separator: "\n"))
        esac
      }
      # The script is either loaded from $fpath or sourced.
      if [[ $funcstack[1] == _tidings ]]; then _tidings "$@"; else compdef _tidings tidings; fi

      """
  }

  private static func fish(_ commands: [Command]) -> String {
    var lines = ["-f"]
    for command in commands {
      lines.append(
        "-n __fish_use_subcommand -a '\(command.names.joined(separator: " "))' -d '\(escaped(command.summary, "'"))'")
      let within = "-n '__tidings_command \(command.names.joined(separator: " "))'"
      let words = command.words.joined(separator: " ")
      if !words.isEmpty { lines.append("\(within) -n 'not __fish_seen_subcommand_from \(words)' -a '\(words)'") }
      if namesFile(command.description.synopsis) { lines.append("\(within) -F") }
      for option in command.options {
        let value = option.placeholder.map { namesFile($0) ? " -rF" : " -x" } ?? ""
        lines.append("\(within) -l \(option.name)\(value) -d '\(escaped(option.summary, "'"))'")
      }
    }
    let function =
      "function __tidings_command\n  set -l words (commandline -opc)\n  contains -- \"$words[2]\" $argv\nend\n"
    return function + lines.map { "complete -c tidings \($0)\n" }.joined()
  }

  /// Puts a backslash before each of the `special` characters, and before each backslash.
  private static func escaped(_ text: String, _ special: String) -> String {
    text.map { $0 == "\\" || special.contains($0) ? "\\\($0)" : String($0) }.joined()
  }

  private static func namesFile(_ usage: String) -> Bool {
    usage.split { !$0.isLetter }.contains { ["FILE", "DIR", "FOLDER", "PLACE"].contains($0) }
  }
}

extension Command {
  fileprivate var options: [OptionDescription] { description.options + [CommandDescription.help] }
}

extension OptionDescription {
  fileprivate var summary: String { String(help.prefix { $0 != ";" }) }
}
