"""An example of docs/examples, started with the commands of its README."""

from .documents import EXAMPLES, Document


class Example(Document):
    """An example with its own node and a copy of its folder."""

    def __init__(self, name):
        super().__init__(EXAMPLES / name / "README.md")

    def run_command(self, command):
        """Runs a command until it ends, and returns its output."""
        process, output = self.start(command)
        code = process.wait(30)
        assert code == 0, f"{command} exited with code {code}: {self.text(output)}"
        return self.text(output)

    def published(self, filters):
        """Returns all stored messages that match the filters, in order, as (topic, data)."""
        return [
            (each["topic"], each.get("data"))
            for each in self.node.json(f"/v1/events?topic={filters}&since=earliest")["events"]
        ]

    def kill_node(self):
        self.node.kill()

    def restart_node(self):
        self.node.start()


def bundle_editor(example, project):
    """Bundles the script of the shared text with the command of its README. `project` has the packages, in place of npm."""
    (example.directory / "node_modules").symlink_to(project / "node_modules")
    (command,) = [line for block in example.blocks for line in block.lines if line.startswith("npx ")]
    example.run_command(command.removeprefix("npx "))


def start_chat(example):
    """Starts the chat in PostgreSQL, and returns the address of its page."""
    example.variables["TIDINGS_MQTT"] = "off"
    example.run_console(example.blocks[0])
    example.postgres.wait_for_nodes()
    return example.serve_page("app.py")


def type_at(page, name, index, text):
    """Types into the shared text."""
    page.call("Page.bringToFront")
    page.run(f"""
      document.getElementById("name").value = "{name}";
      document.querySelector("textarea").focus();
      document.querySelector("textarea").setSelectionRange({index}, {index});
    """)
    page.call("Input.insertText", text=text)
