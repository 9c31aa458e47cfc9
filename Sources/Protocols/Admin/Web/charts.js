// Charts over time, and the count of a topic's messages that one of them shows.

import { count, each, element, now, request, say, timeOfDay } from "/common.js";

const [WIDTH, HEIGHT] = [1000, 100]; // units of a picture, which is stretched to its box
const TICKS = [10, 15, 20, 30, 60, 120, 300, 600, 900, 1200, 1800].map((seconds) => seconds * 1000);
const CHARACTER = 8.5; // px that a label of the time axis needs for each character, with the space around it

const compact = new Intl.NumberFormat("en", { notation: "compact" });

/** Returns the next number of the series 2, 4, 6, 10, 20, …, so that a scale seldom changes and its middle is whole. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * [1, 2, 4, 6, 10].find((step) => step * power >= value);
}

function shape(tag, attributes) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  return made;
}

/** Returns the paths of a line that is interrupted where a value is unknown, and of the area below it. */
function outline(points, x, y) {
  const runs = [[]];
  for (const { at, value } of points) {
    if (value === undefined) runs.push([]);
    else runs.at(-1).push([x(at), y(value)]);
  }
  const drawn = runs.filter((run) => run.length > 0);
  const line = (run) => `M${run.join("L")}`;
  return {
    line: drawn.map(line).join(""),
    area: drawn.map((run) => `${line(run)}V${HEIGHT}H${run[0][0]}Z`).join(""),
  };
}

const bars = (points, x, y, length) => ({
  line: "",
  area: points
    .filter(({ value }) => value > 0)
    // One message stays visible beside thousands.
    .map(
      ({ at, value }) =>
        `M${x(at - 0.4 * length)} ${HEIGHT}V${Math.min(y(value), HEIGHT - 1)}H${x(at + 0.4 * length)}V${HEIGHT}Z`,
    )
    .join(""),
});

/**
 * Returns the `box` of a chart, and a function `draw({ points, from, to, barLength })`.
 *
 * A point has a time `at` and a `value`, which is undefined if it is unknown. With `barLength` in ms, each point is the middle of a bar.
 * `describe` turns a value into the words under the pointer, and `scale` into a label of the axis.
 * For the keyboard and for screen readers, the chart is a slider over its points.
 */
export function chart(label, { describe, scale = compact.format }) {
  const [area, line] = [shape("path", { class: "area" }), shape("path", { class: "line" })];
  const picture = shape("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" });
  picture.append(area, line);
  const levels = element(
    "div",
    "levels",
    [0, 1, 2].map(() => element("span")),
  );
  const [ticks, dot] = [element("div", "ticks"), element("div", "dot")];
  const marker = Object.assign(element("div", "marker", dot), { hidden: true });
  const tip = Object.assign(element("div", "tip", element("strong"), element("span")), { hidden: true });
  const unknown = Object.assign(element("div", "unknown", "no data"), { hidden: true });
  const plot = element("div", "plot", unknown, levels, picture, ticks, marker, tip);
  const box = Object.assign(element("div", "chart", plot), {
    role: "slider",
    tabIndex: 0,
    ariaLabel: `${label}, over time`,
    ariaValueMin: 0,
    ariaValueNow: 0,
  });

  let data = { points: [], from: 0, to: 1 };
  let top = 2;
  let pointed; // a function that returns the time under the pointer, which changes while the chart moves
  const fraction = (at) => (at - data.from) / (data.to - data.from);
  const indexAt = (time) => {
    const distances = data.points.map(({ at }) => Math.abs(at - time));
    return distances.indexOf(Math.min(...distances));
  };

  function wordsFor({ at, value }) {
    const half = data.barLength / 2;
    return [
      value === undefined ? "no data" : describe(value),
      half ? `${timeOfDay(at - half)} to ${timeOfDay(at + half)}` : timeOfDay(at),
    ];
  }

  function showPoint() {
    const index = pointed ? indexAt(pointed()) : data.points.length - 1;
    const point = data.points[index];
    marker.hidden = tip.hidden = !pointed || !point;
    if (!point) return;
    const words = wordsFor(point);
    Object.assign(box, { ariaValueMax: data.points.length - 1, ariaValueNow: index, ariaValueText: words.join(", ") });
    if (!pointed) return;
    words.forEach((text, place) => say(tip.children[place], text));
    const share = Math.min(1, fraction(point.at));
    marker.style.left = tip.style.left = `${100 * share}%`;
    tip.style.translate = `${-100 * share}%`; // So it never leaves the chart.
    dot.hidden = point.value === undefined;
    dot.style.bottom = `${(100 * point.value) / top}%`;
  }

  function showTicks() {
    const { from, to } = data;
    const pixels = (length) => (plot.clientWidth * length) / (to - from);
    const characters = (length) => (length < 60_000 ? "12:00:00" : "12:00").length;
    const step = TICKS.find((length) => pixels(length) >= CHARACTER * characters(length)) ?? TICKS.at(-1);
    const times = [];
    // A label at the right edge would stick out of the chart.
    for (let at = Math.ceil(from / step) * step; pixels(to - at) > (CHARACTER * characters(step)) / 4; at += step)
      times.push(at);
    each(
      ticks,
      times,
      String,
      () => element("span"),
      (tick, at) => {
        say(tick, timeOfDay(at).slice(0, characters(step)));
        tick.style.left = `${100 * fraction(at)}%`;
      },
    );
  }

  function draw(newData) {
    data = newData;
    top = roundUp(Math.max(2, ...data.points.map(({ value }) => value ?? 0)));
    [top, top / 2, 0].forEach((value, place) => say(levels.children[place], value ? scale(value) : "0"));
    const x = (at) => (WIDTH * fraction(at)).toFixed(1);
    const y = (value) => (HEIGHT * (1 - value / top)).toFixed(1);
    const paths = (data.barLength ? bars : outline)(data.points, x, y, data.barLength);
    line.setAttribute("d", paths.line);
    area.setAttribute("d", paths.area);
    box.classList.toggle("bars", Boolean(data.barLength));
    // A line shows where it has no values, but a missing bar would look like a zero.
    const unknownBars = data.barLength ? data.points.filter(({ value }) => value === undefined).length : 0;
    unknown.hidden = unknownBars === 0;
    unknown.style.width = `${(100 * unknownBars) / data.points.length}%`;
    showTicks();
    showPoint();
  }

  // All charts of a page show the same moment, so that a peak in one can be compared with the others.
  function pointAt(time) {
    for (const other of document.querySelectorAll(".chart"))
      other.dispatchEvent(new CustomEvent("point", { detail: time }));
  }
  box.addEventListener("point", ({ detail }) => {
    pointed = detail;
    showPoint();
  });
  box.onpointerdown = box.onpointermove = ({ clientX }) => {
    const { left, width } = plot.getBoundingClientRect();
    pointAt(() => data.from + ((data.to - data.from) * (clientX - left)) / width);
  };
  // A finger leaves as soon as it is lifted, which is when the value can be read.
  box.onpointerleave = ({ pointerType }) => pointerType !== "touch" && pointAt(null);
  box.onblur = () => pointAt(null);
  box.onkeydown = (event) => {
    const steps = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, Home: -Infinity, End: Infinity }[
      event.key
    ];
    const point = data.points[Math.max(0, Math.min(data.points.length - 1, Number(box.ariaValueNow) + steps))];
    if (!point) return;
    event.preventDefault();
    pointAt(() => point.at);
  };
  new ResizeObserver(() => data.points.length > 0 && showTicks()).observe(plot);
  return { box, draw };
}

// -- The messages of a topic

const BARS = 60;
const BAR_LENGTHS = { 1000: "second", 5000: "5 seconds", 15000: "15 seconds", 60000: "minute" };
const HOUR = BARS * 60_000;
const PAST_PAGES = 5; // pages of history, of up to 1,000 messages or 1 MiB, that are read for the time before the chart opened
const PAUSE = 30_000; // ms between two counts, above which the messages in between cannot be placed in time

/**
 * Returns the `box` of a chart of a topic's messages, and a function `record`, which takes the topic's newest figures.
 *
 * The cluster keeps no time series for each topic. So the past comes from the times of the newest stored messages,
 * and the time since then from the growth of the topic's count. Neither costs more for a topic with more messages.
 */
export function traffic(topic) {
  const { box, draw } = chart("Messages", { describe: (value) => `${count(value)} message${value === 1 ? "" : "s"}` });
  const heading = element("h2");
  const figure = Object.assign(element("div", "traffic", heading, box), { hidden: true });
  let seconds = new Map(); // the number of messages in each second
  let knownSince;
  let previous;

  const add = (time, amount) => {
    const second = Math.floor(time / 1000) * 1000;
    seconds.set(second, (seconds.get(second) ?? 0) + amount);
  };

  async function readPast({ messages, updated }, signal) {
    const times = [];
    let before;
    for (let pages = 0; pages < PAST_PAGES; pages += 1) {
      // Without the permission to read the topic, its chart begins in the present. The tail says why.
      const page = await request("GET", "/v1/history", { topic, limit: 1000, before }, { signal }).catch((error) => {
        if (![403, 410].includes(error.status)) throw error;
        return { events: [] };
      });
      // Later messages will be part of the next count.
      times.push(...page.events.map(({ time }) => Date.parse(time)).filter((time) => time <= updated));
      before = page.before;
      if (!before || times.at(-1) < now() - HOUR) break;
    }
    seconds = new Map();
    for (const time of times) add(time, 1);
    knownSince = times.length >= messages ? -Infinity : (times.at(-1) ?? updated);
  }

  /** Only the newest message has a known time. The others are spread over the time since the previous count. */
  function addGrowth({ messages, updated }) {
    const others = messages - previous.messages - 1;
    if (others < 0) return;
    add(updated, 1);
    const start = Math.min(updated - 1, Math.max(previous.updated, previous.askedAt));
    let placed = 0;
    for (let from = start; from < updated; ) {
      const to = Math.min(updated, Math.floor(from / 1000) * 1000 + 1000);
      const due = Math.round((others * (to - start)) / (updated - start));
      add(from, due - placed);
      [placed, from] = [due, to];
    }
  }

  function show(countedAt) {
    for (const second of seconds.keys()) if (second < countedAt - HOUR) seconds.delete(second);
    const age = seconds.size > 0 ? countedAt - Math.min(...seconds.keys()) : HOUR;
    const barLength = Number(Object.keys(BAR_LENGTHS).find((length) => age < (BARS - 1) * length) ?? HOUR / BARS);
    const to = (Math.floor(countedAt / barLength) + 1) * barLength;
    const from = to - BARS * barLength;
    const points = Array.from({ length: BARS }, (_, bar) => {
      const start = from + bar * barLength;
      return { at: start + barLength / 2, value: start > knownSince ? 0 : undefined };
    });
    for (const [second, amount] of seconds) {
      const point = points[Math.floor((second - from) / barLength)];
      if (point?.value !== undefined) point.value += amount;
    }
    say(heading, `Messages per ${BAR_LENGTHS[barLength]}`);
    figure.hidden = false;
    draw({ points, from, to, barLength });
  }

  /** `figures` is undefined while the topic stores nothing. `askedAt` is when they were requested. */
  async function record(figures, askedAt, signal) {
    if (!figures) {
      [previous, figure.hidden] = [undefined, true];
      return;
    }
    const current = { messages: figures.messages, updated: Date.parse(figures.updated), askedAt };
    const continues = previous && current.messages >= previous.messages && askedAt - previous.askedAt < PAUSE;
    if (continues) addGrowth(current);
    else await readPast(current, signal);
    previous = current;
    show(Math.max(askedAt, current.updated));
  }

  return { box: figure, record };
}
