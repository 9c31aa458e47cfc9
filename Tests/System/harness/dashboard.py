"""The dashboard as a person uses it: with the mouse and the keyboard, and by the words on the page."""

import json

VISIBLE = "[...document.querySelectorAll(%s)].filter((each) => each.checkVisibility())"


class Dashboard:
    def __init__(self, page):
        self.page = page
        self.clicks = 0

    def texts(self, selector):
        """Returns the texts of the visible elements."""
        return self.page.evaluate(VISIBLE % json.dumps(selector) + ".map((each) => each.innerText)")

    def wait_for(self, words, selector="#page", seconds=30):
        """Waits until a visible element contains the words, and returns its text."""
        try:
            return self.page.until(
                VISIBLE % json.dumps(selector)
                + f".map((each) => each.innerText).find((text) => text.includes({json.dumps(words)}))",
                seconds,
            )
        except AssertionError as error:
            raise AssertionError(f"{error}; the page shows: {self.texts('dialog, main')}") from None

    def click(self, words, row=""):
        """Clicks the first link or button with these words: in the open dialog, or else in a row that contains `row`."""
        x, y = self.page.until(
            f"""{{
          const found = [...(document.querySelector("dialog[open]") ?? document).querySelectorAll("a, button")].find((each) => each.checkVisibility()
            && each.innerText.trim() === {json.dumps(words)} && (each.closest("tr")?.innerText ?? "").includes({json.dumps(row)}));
          found?.scrollIntoView({{ block: "nearest", inline: "nearest" }});
          const box = found?.getClientRects()[0];
          box && [box.x + box.width / 2, box.y + box.height / 2]
        }}""",
            30,
        )
        for kind in ("mousePressed", "mouseReleased"):
            self.page.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)
        self.clicks += 1

    def type(self, text):
        """Types into the field that has the focus, as soon as one has it."""
        self.page.until("document.activeElement.matches('input, textarea')")
        self.page.call("Input.insertText", text=text)

    def press(self, key):
        code, text = {"Enter": (13, "\r"), "Tab": (9, ""), "Escape": (27, ""), "/": (191, "/")}[key]
        for kind in ("keyDown", "keyUp"):
            self.page.call("Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=code, text=text)

    def submit_credentials(self, user, secret, keep=False):
        self.wait_for("Sign in", "#login")
        self.page.run(
            f"const {{ user, keep }} = document.getElementById('login').elements; user.form.reset(); keep.checked = {json.dumps(keep)}; user.focus()"
        )
        self.type(user)
        self.press("Tab")
        self.type(secret)
        self.press("Enter")

    def sign_in(self, user, secret, keep=False):
        self.submit_credentials(user, secret, keep)
        self.page.until('document.body?.dataset.link === "live"')

    def reload(self):
        loads = self.page.loads
        self.page.call("Page.reload")
        self.page.wait_for_load(loads + 1)

    def sign_out(self):
        loads = self.page.loads
        self.click("Sign out")
        self.page.wait_for_load(loads + 1)
        self.wait_for("Sign in", "#login")


# Compares every visible text with the nearest opaque background behind it.
CONTRAST = """
  document.querySelector("#verdict").dataset.state = "%s";
  const canvas = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
  const rgb = (color) => {
    canvas.clearRect(0, 0, 1, 1);
    canvas.fillStyle = color;
    canvas.fillRect(0, 0, 1, 1);
    return [...canvas.getImageData(0, 0, 1, 1).data];
  };
  const light = ([red, green, blue]) => {
    const [r, g, b] = [red, green, blue].map((part) => (part /= 255) <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
    return 0.2126 * r + 0.7152 * g + 0.0722 * b;
  };
  const behind = (element) => {
    for (; element; element = element.parentElement) {
      const color = rgb(getComputedStyle(element).backgroundColor);
      if (color[3] === 255) return color;
    }
    return rgb("white");
  };
  const weak = [];
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const element = walker.currentNode.parentElement;
    if (!walker.currentNode.textContent.trim() || !element.checkVisibility() || element.closest("option")) continue;
    const [a, b] = [light(rgb(getComputedStyle(element).color)), light(behind(element))].sort((a, b) => b - a);
    const ratio = (a + 0.05) / (b + 0.05);
    if (ratio < 4.5) weak.push(`${element.className || element.id || element.tagName} ${walker.currentNode.textContent.trim().slice(0, 20)}: ${ratio.toFixed(2)}`);
  }
  return weak;
"""
