import * as Y from "yjs";
import { connect } from "tidings";
import { TidingsProvider } from "tidings/yjs";

const COLOURS = ["#c2410c", "#1d4ed8", "#15803d", "#a21caf", "#0e7490", "#be123c"];
const byId = (id) => document.getElementById(id);
const area = document.querySelector("textarea");

const doc = new Y.Doc();
const text = doc.getText();
const provider = new TidingsProvider(connect("http://127.0.0.1:8080"), "docs/notes", doc, {
  onStatus({ isLoaded, isSaved }) {
    byId("status").textContent = !isSaved ? "Not saved" : isLoaded ? "Saved" : "Loading";
    if (isLoaded && isSaved) byId("error").textContent = "";
  },
  onError: (error) => (byId("error").textContent = error.message),
});
const { awareness } = provider;

// Edits that the node has not stored exist only in this page.
addEventListener("beforeunload", (event) => provider.status.isSaved || event.preventDefault());

// -- From the page to the document

area.oninput = () => {
  const [before, after] = [text.toString(), area.value];
  // An edit ends at the cursor, or later. It must not divide the two halves of a character such as an emoji.
  const isSecondHalf = (index) => /[\udc00-\udfff]/.test(after[index] ?? "");
  let [start, end] = [0, 0];
  while (end < Math.min(before.length, after.length - area.selectionEnd) && before.at(-1 - end) === after.at(-1 - end))
    end++;
  if (isSecondHalf(after.length - end)) end--;
  while (start < Math.min(before.length, after.length) - end && before[start] === after[start]) start++;
  if (isSecondHalf(start)) start--;
  doc.transact(() => {
    text.delete(start, before.length - end - start);
    text.insert(start, after.slice(start, after.length - end));
  });
  shareCursor();
};

// A relative position names a character, so it stays right when others type before it.
const relative = (index) => Y.createRelativePositionFromTypeIndex(text, index, -1);
const absolute = (position) => Y.createAbsolutePositionFromRelativePosition(position, doc)?.index ?? 0;

function shareCursor() {
  const state = { name: byId("name").value, cursor: Y.relativePositionToJSON(relative(area.selectionEnd)) };
  if (JSON.stringify(state) !== JSON.stringify(awareness.getLocalState())) awareness.setLocalState(state);
}
document.onselectionchange = byId("name").oninput = shareCursor;

// -- From the document to the page

let selection;
doc.on("beforeAllTransactions", () => (selection = [area.selectionStart, area.selectionEnd].map(relative)));
text.observe((_, { local }) => {
  if (!local) {
    area.value = text.toString();
    area.setSelectionRange(...selection.map(absolute), area.selectionDirection);
  }
  drawCursors();
});
awareness.on("change", drawCursors);

function drawCursors() {
  for (const copy of document.querySelectorAll(".copy")) copy.remove();
  // The copy for this editor has no cursor, and only makes the textarea as high as its text.
  for (const [id, state] of awareness.getStates()) {
    const copy = Object.assign(document.createElement("div"), { className: "copy", ariaHidden: "true" });
    const index = id === doc.clientID ? null : cursorOf(state);
    copy.append(
      area.value.slice(0, index ?? 0),
      index === null ? "" : label(id, state),
      area.value.slice(index ?? 0),
      " ",
    );
    area.after(copy);
  }
}

function cursorOf(state) {
  try {
    return absolute(Y.createRelativePositionFromJSON(state.cursor));
  } catch {
    return null; // This editor has no cursor yet, or has sent nonsense.
  }
}

function label(id, { name }) {
  const cursor = Object.assign(document.createElement("span"), { className: "cursor" });
  cursor.dataset.name = (typeof name === "string" && name) || "Guest";
  cursor.style.setProperty("--colour", COLOURS[id % COLOURS.length]);
  return cursor;
}
