"""Shell completions, generated from the program's help, so that they know every command and option."""

import dataclasses
import re
import shlex

PATH_VALUE = re.compile(r"FILE|DIR|FOLDER")


@dataclasses.dataclass
class Option:
    name: str
    value: str  # the placeholder; empty for a switch
    summary: str


@dataclasses.dataclass
class Command:
    name: str
    summary: str
    options: list[Option]
    actions: list[str]  # fixed words, such as `list` and `show`
    takes_file: bool


def read_commands(help_of):
    commands = []
    for name, summary in re.findall(r"^  tidings ([a-z-]+).*?  +(\S.*)$", help_of(), re.MULTILINE):
        text = help_of(name)
        # Descriptions continue on lines that are indented further than any option.
        rows = re.findall(r"^ {2,6}(?:-\w, )?--([a-z0-9-]+)(?: (\S+))? *(.*)$", re.sub(r"\n {7,}", "  ", text), re.MULTILINE)
        options = [Option(option, value, re.split(r";| \(default", " ".join(about.split()))[0]) for option, value, about in rows]
        usage = re.sub(r"--\S+( [A-Z]+)?", "", re.search(rf"^Usage: tidings {name}(.*)$", text, re.MULTILINE)[1])
        actions = sorted(set(re.findall(r"\b[a-z]+\b", usage)) - {"or", "tidings", name})
        commands.append(Command(name, summary, options, actions, bool(PATH_VALUE.search(usage))))
    return commands


def bash(commands):
    cases = ""
    for command in commands:
        words = " ".join(command.actions + [f"--{option.name}" for option in command.options])
        values = " ".join(f"--{option.name}" for option in command.options if option.value)
        cases += f"    {command.name}) words='{words}' values='{values}' ;;\n"
    return f"""_tidings() {{
  local words='' values=''
  case "${{COMP_WORDS[1]}}" in
{cases}  esac
  ((COMP_CWORD > 1)) || words='{" ".join(command.name for command in commands)} --help --version'
  # Without a reply, bash completes file names.
  [[ " $values " != *" ${{COMP_WORDS[COMP_CWORD - 1]}} "* ]] || words=''
  mapfile -t COMPREPLY < <(compgen -W "$words" -- "${{COMP_WORDS[COMP_CWORD]}}")
}}
complete -o default -F _tidings tidings
"""


def zsh(commands):
    def specification(option):
        summary = re.sub(r"([\[\]:\\])", r"\\\1", option.summary)
        value = f":{option.value.replace(':', ' ')}:{'_files' if PATH_VALUE.search(option.value) else ' '}" if option.value else ""
        return f"*--{option.name}[{summary}]{value}"

    cases = ""
    for command in commands:
        operands = f"*:action:({' '.join(command.actions)})" if command.actions else "*:file:_files" if command.takes_file else "*:operand:()"
        cases += f"  {command.name}) _arguments {shlex.join([*map(specification, command.options), operands])} ;;\n"
    return f"""#compdef tidings
if ((CURRENT == 2)); then
  local commands=({shlex.join(f"{command.name}:{command.summary}" for command in commands)})
  _describe command commands
  return
fi
shift words
((CURRENT--))
case $words[1] in
{cases}esac
"""


def fish(commands):
    lines = [["-f"]]
    for command in commands:
        lines.append(["-n", "__fish_use_subcommand", "-a", command.name, "-d", command.summary])
        within = ["-n", f"contains -- {command.name} (commandline -opc)[2]"]
        if command.actions:
            lines.append([*within, "-a", " ".join(command.actions)])
        if command.takes_file:
            lines.append([*within, "-F"])
        for option in command.options:
            value = ["-rF"] if PATH_VALUE.search(option.value) else ["-x"] if option.value else []
            lines.append([*within, "-l", option.name, *value, "-d", option.summary])
    return "".join(f"complete -c tidings {shlex.join(line)}\n" for line in lines)


def files(help_of):
    """Returns the scripts by the paths at which the shells find them below a prefix. `help_of(command)` returns a help text."""
    commands = read_commands(help_of)
    return {
        "share/bash-completion/completions/tidings": bash(commands),
        "share/zsh/site-functions/_tidings": zsh(commands),
        "share/fish/vendor_completions.d/tidings.fish": fish(commands),
    }
