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
        return [(each["topic"], each.get("data")) for each in self.node.json(f"/v1/events?topic={filters}&since=earliest")["events"]]

    def kill_node(self):
        self.node.kill()

    def restart_node(self):
        self.node.start()
