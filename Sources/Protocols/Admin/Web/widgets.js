// What the pages are made of: lists and facts that keep themselves current, and questions before a change.

import { age, byId, each, element, mark, now, query, request, say, timeOfDay } from "/common.js";

const ROWS = 50; // on one page of a list
const REFRESH = 5_000; // ms between two loads
const STALE = 10_000; // ms after which a section says when it was loaded
const TYPING = 200; // ms after the last key until a search starts

// -- Small parts

export const address = (page, parameters) => `#/${page}${query(parameters)}`;
export const link = (words, page, parameters) =>
  Object.assign(element("a", "", words), { href: address(page, parameters) });
export const badge = (words, kind = "") => element("span", `badge ${kind}`, words);
export const small = (...words) => element("small", "", words);
export const actions = (...buttons) => element("div", "actions", buttons);
export const button = (words, onclick, className = "quiet") =>
  Object.assign(element("button", className, words), { type: "button", onclick });

/** The browser's clock is corrected only if it is wrong by more than 3 s, so a time within that is not in the future. */
function distance(time) {
  const seconds = Math.floor((now() - Date.parse(time)) / 1000);
  return seconds >= -3 ? `${age(seconds)} ago` : `in ${age(-seconds)}`;
}

/** Shows how long ago a time was, or how soon it is. */
export const when = (time) =>
  time
    ? Object.assign(element("time", "relative", distance(time)), {
        dateTime: time,
        title: new Date(time).toLocaleString("sv"),
      })
    : null;

// These texts age by the clock, because the next load can be far off, or can fail.
setInterval(() => {
  for (const time of document.querySelectorAll("time.relative")) say(time, distance(time.dateTime));
}, 1000);

export const clock = (time) =>
  element(
    "time",
    "",
    `${new Date(time).toLocaleString("sv")}.${String(new Date(time).getMilliseconds()).padStart(3, "0")}`,
  );

export const title = (words, explanation, ...buttons) =>
  element(
    "div",
    "title",
    element("div", "", Object.assign(element("h1", "", words), { tabIndex: -1 }), element("p", "", explanation)),
    actions(buttons),
  );

/** Replaces the content only if it differs, so that the focus and selected text stay. */
function update(parent, ...content) {
  const fresh = element("div", "", content);
  const isSame =
    fresh.childNodes.length === parent.childNodes.length &&
    [...fresh.childNodes].every((node, place) => node.isEqualNode(parent.childNodes[place]));
  if (!isSame) parent.replaceChildren(...fresh.childNodes);
}

const incomplete = (missing) => (missing?.length ? `No answer from ${[...new Set(missing)].join(", ")}.` : "");

// -- Loading

/** Calls `load` now and then again and again, while `section` is on the page. Returns a function that loads at once. */
function keepCurrent(section, notice, load, every = REFRESH) {
  let control, timer, staleTimer;
  let durations = [0, 0]; // of the last two loads
  async function run() {
    control?.abort();
    clearTimeout(timer);
    if (!section.isConnected) return;
    control = new AbortController();
    const { signal } = control;
    const began = performance.now();
    if (!document.hidden) {
      section.ariaBusy = true;
      const problem = await load(signal).then(
        (warning) => {
          const loadedAt = `As of ${timeOfDay(now())}`;
          mark(section, "loadedAt", undefined);
          clearTimeout(staleTimer);
          staleTimer = setTimeout(mark, STALE, section, "loadedAt", loadedAt);
          return warning;
        },
        (error) => error.message,
      );
      if (signal.aborted) return;
      say(notice, problem ?? "");
      section.ariaBusy = false;
    }
    // What takes the cluster long twice in a row is asked for less often. Quick refreshes are only for cheap requests.
    durations = [durations[1], performance.now() - began];
    timer = setTimeout(run, every < REFRESH ? every : Math.max(every, 20 * Math.min(...durations)));
  }
  section.addEventListener("refresh", run);
  timer = setTimeout(run); // by then the caller has put the section on the page
  return run;
}

const refresh = () =>
  document.querySelectorAll("section").forEach((section) => section.dispatchEvent(new Event("refresh")));
document.addEventListener("visibilitychange", refresh);

const makeNotice = () => Object.assign(element("p", "notice"), { role: "status" });

/** Shows the pairs of labels and values that `load` returns. Those without a value are left out. */
export function facts(load, every) {
  const [notice, values] = [makeNotice(), element("dl", "facts")];
  const section = element("section", "", notice, values);
  keepCurrent(
    section,
    notice,
    async (signal) => {
      const pairs = Object.entries(await load(signal)).filter(([, value]) => value || value === 0);
      each(
        values,
        pairs,
        ([label]) => label,
        ([label]) => element("div", "", element("dt", "", label), element("dd")),
        (pair, [, value]) => update(pair.lastChild, value),
      );
    },
    every,
  );
  return section;
}

/**
 * Shows a list of the API, page by page.
 *
 * `kind` has the `path` of the list, or a function `load`; `key`, which identifies an item; `columns`, each with a label, a function that
 * returns the content, and a class; and optionally the text for an `empty` list, and `summary`, for a line above it.
 * With a `hint`, the list has a search field. `choices` has the labels of each parameter's values. The page's address keeps both.
 * With `more`, it shows only its first rows, and that link. `every` is the time between two loads, for a list that is much work.
 * If it `isOptional` and empty, it does not say which nodes have not answered.
 */
export function list(
  kind,
  parameters,
  { heading, hint, choices = {}, more, every, isOptional, rows = more ? 5 : ROWS } = {},
) {
  const {
    path,
    key,
    columns,
    empty = "",
    summary,
    load = (parameters, signal) => request("GET", path, parameters, { signal }),
  } = kind;
  const [notice, above, nothing, body, pager] = [
    makeNotice(),
    element("p", "aside"),
    element("p", "empty", "Loading…"),
    element("tbody"),
    actions(),
  ];
  const heads = columns.map(([label, , className]) =>
    Object.assign(element("th", className, label || element("span", "unseen", "Actions")), { scope: "col" }),
  );
  const table = Object.assign(element("table", "", element("thead", "", element("tr", "", heads)), body), {
    hidden: true,
  });
  const tools = element("div", "tools", hint && searchField(), Object.entries(choices).map(choice));
  const section = element(
    "section",
    "list",
    heading && element("div", "bar", element("h2", "", heading), more),
    tools,
    notice,
    above,
    table,
    nothing,
    pager,
  );
  let starts = []; // `after` of each page up to the current one, except for the first
  let next;

  const turn = (to) => {
    starts = to;
    reload();
  };
  pager.append(
    button("Previous", () => turn(starts.slice(0, -1))),
    button("Next", () => next !== starts.at(-1) && turn([...starts, next])),
  );
  pager.hidden = true;

  function change(name, value) {
    if (!section.isConnected) return;
    parameters = { ...parameters, [name]: value };
    const [page, others] = location.hash.slice(2).split("?");
    history.replaceState(
      null,
      "",
      address(page, { ...Object.fromEntries(new URLSearchParams(others)), [name]: value }),
    );
    turn([]);
  }

  function searchField() {
    const field = Object.assign(element("input"), {
      type: "search",
      value: parameters.search ?? "",
      placeholder: hint,
      ariaLabel: hint,
      spellcheck: false,
      autocapitalize: "off",
    });
    let timer;
    field.oninput = () => {
      clearTimeout(timer);
      timer = setTimeout(() => change("search", field.value), TYPING);
    };
    return field;
  }

  function choice([name, labels]) {
    const options = Object.entries(labels).map(
      ([value, label]) => new Option(label, value, false, value === parameters[name]),
    );
    return Object.assign(element("select", "", options), {
      ariaLabel: name,
      onchange: ({ target }) => change(name, target.value),
    });
  }

  function fill(cell, content) {
    update(cell, content);
    cell.dataset.length = cell.textContent.length > 16 ? "long" : "short"; // dashboard.css wraps only long texts
  }

  const makeRow = () =>
    element(
      "tr",
      "",
      columns.map(([label, , className]) => {
        const cell = element("td", className);
        cell.dataset.label = label;
        return cell;
      }),
    );

  const reload = keepCurrent(
    section,
    notice,
    async (signal) => {
      const [items, missing] = [[], []];
      let page = { next: starts.at(-1) };
      // The work for one request is bounded, so a page of the API can be short although more follows.
      do {
        page = await load({ ...parameters, limit: rows - items.length, after: page.next }, signal).catch((error) => {
          // Rows from an earlier search would look like results.
          if (!signal.aborted) [table.hidden, nothing.textContent, above.textContent] = [true, "", ""];
          throw error;
        });
        items.push(...page.items);
        missing.push(...(page.missing ?? []));
      } while (page.next && items.length < rows && section.isConnected);
      next = page.next;
      each(
        body,
        items,
        (item) => JSON.stringify(key(item)),
        makeRow,
        (row, item) => columns.forEach(([, content], place) => fill(row.children[place], content(item))),
      );
      update(above, summary?.(page, parameters));
      table.hidden = items.length === 0;
      say(nothing, items.length > 0 ? "" : parameters.search || missing.length > 0 ? "Nothing found." : empty);
      pager.hidden = Boolean(more) || (!next && starts.length === 0);
      [pager.firstChild.disabled, pager.lastChild.disabled] = [starts.length === 0, !next];
      if (isOptional && items.length === 0) return;
      if (missing.length > 0) return `This list is incomplete. ${incomplete(missing)}`;
    },
    every,
  );
  return section;
}

// -- Changes

/** A field of a question. With `choices` it is a menu, with `rows` it has several lines. */
export function field(label, name, { choices, ...properties } = {}) {
  const input = choices
    ? element(
        "select",
        "",
        Object.entries(choices).map(([value, words]) => new Option(words, value)),
      )
    : Object.assign(element(properties.rows ? "textarea" : "input"), {
        autocomplete: "off",
        autocapitalize: "off",
        spellcheck: false,
      });
  return element("label", "", label, Object.assign(input, { name }, properties));
}

function open(question, content, buttons, onsubmit) {
  const form = element(
    "form",
    "",
    Object.assign(element("h2", "", question), { id: "question" }),
    content,
    actions(buttons),
  );
  byId("dialog").replaceChildren(Object.assign(form, { onsubmit }));
  if (!byId("dialog").open) byId("dialog").showModal();
  form.elements[0].focus();
}

const close = () => byId("dialog").close();
byId("dialog").addEventListener("close", ({ target }) => target.open || target.replaceChildren()); // it may contain a secret

let doneTimer;

/**
 * Asks before a change. `run` gets the values of the fields and makes the change. It returns the node's answer, whose `secret` is shown.
 * Afterwards the page says `done`, and goes to the address that `next` returns.
 * If `run` only prepares the change, it returns a function that asks the next question.
 */
export function ask(question, explanation, { fields, verb, isDangerous, run, done, next }) {
  const problem = Object.assign(element("div", "said bad"), { role: "alert" });
  const confirm = element("button", isDangerous ? "danger" : "", verb);
  open(
    question,
    [element("p", "", explanation), fields, problem],
    [button("Cancel", close), confirm],
    async (event) => {
      event.preventDefault();
      confirm.disabled = true;
      try {
        const answer = await run(Object.fromEntries(new FormData(event.target)));
        if (typeof answer === "function") return confirm.isConnected && answer();
        if (answer.missing?.length)
          open(
            "Not done on all nodes",
            element("p", "notice", incomplete(answer.missing), " Try again when they are back."),
            button("Close", close),
          );
        else if (answer.secret) showSecret(answer.secret);
        else close();
        say(byId("done"), answer.missing?.length ? "" : done);
        clearTimeout(doneTimer);
        doneTimer = setTimeout(() => say(byId("done"), ""), REFRESH);
        if (next) location.hash = next(answer);
        refresh();
      } catch (error) {
        say(problem, error.message);
        confirm.disabled = false;
        if (!confirm.isConnected) open(question, problem, button("Close", close));
      }
    },
  );
}

function showSecret(secret) {
  const text = Object.assign(element("pre"), { textContent: secret, tabIndex: 0 });
  const copy =
    navigator.clipboard &&
    button("Copy", ({ target }) => navigator.clipboard.writeText(secret).then(() => say(target, "Copied")));
  open("Save this now", [element("p", "", "A secret is shown only once."), text], [copy, button("Close", close, "")]);
}
