// Lines over the last minutes.

import { make, say } from "./dom.js";
import { clock } from "./words.js";

/** The drawing's own units; it is stretched to the room that it has. */
const WIDTH = 600;
const HEIGHT = 100;
const SVG = "http://www.w3.org/2000/svg";

/**
 * A line: its name, and its value at a moment, if there is one.
 *
 * @template T
 * @typedef {{ name: string, of: (moment: T) => number | null | undefined }} Line
 */

/**
 * A chart of moments that follow each other at even distances.
 *
 * @template {{ at_unix_ms: number }} T
 * @param {string} title
 * @param {Line<T>[]} lines the first one is the one that counts
 * @param {(value: number) => string} worded
 */
export function chart(title, lines, worded) {
  const drawing = svg("svg", {
    viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
    preserveAspectRatio: "none",
    "aria-hidden": "true",
  });
  const paths = lines.map((_, place) => svg("path", { class: `line line-${place}` }));
  const area = svg("path", { class: "area" });
  const pointer = svg("path", { class: "pointer" });
  drawing.append(area, ...[...paths].reverse(), pointer);
  const values = lines.map((line) => make("strong"));
  const heads = lines.map((line, place) =>
    make("span", { class: `key key-${place}` }, values[place], ` ${line.name}`),
  );
  const top = make("span", { class: "top" });
  const [from, to] = [make("span"), make("span")];
  const frame = make(
    "div",
    { class: "frame", pointermove: point, pointerleave: () => point() },
    top,
    drawing,
  );
  const element = make(
    "figure",
    { class: "card chart" },
    make("figcaption", {}, make("h2", {}, title), ...heads),
    frame,
    make("div", { class: "axis" }, from, to),
  );
  /** @type {T[]} */
  let moments = [];
  let isStale = false;

  /** @param {PointerEvent} [event] */
  function point(event) {
    const last = moments.length - 1;
    const part = event ? event.offsetX / Math.max(frame.clientWidth, 1) : 1;
    const place = Math.min(last, Math.max(0, Math.round(part * last)));
    const moment = moments[place];
    pointer.setAttribute("d", event && last > 0 ? `M${(place / last) * WIDTH},0V${HEIGHT}` : "");
    lines.forEach((line, index) => {
      const value = moment && (event || !isStale) ? line.of(moment) : undefined;
      const element = values[index];
      if (element) say(element, value === null || value === undefined ? "–" : worded(value));
    });
    say(to, (event || isStale) && moment ? clock(moment.at_unix_ms) : "now");
  }

  return {
    element,
    /**
     * @param {T[]} news
     * @param {boolean} stale whether newer values exist, but could not be read
     */
    show(news, stale) {
      moments = news;
      isStale = stale;
      element.classList.toggle("stale", stale);
      const all = lines.flatMap((line) => news.map((moment) => line.of(moment) ?? 0));
      const most = rounded(Math.max(...all, 0));
      const y = (/** @type {number} */ value) => HEIGHT - (value / most) * (HEIGHT - 4) - 2;
      lines.forEach((line, place) => paths[place]?.setAttribute("d", drawn(news.map(line.of), y)));
      area.setAttribute(
        "d",
        filled(
          news.map((moment) => lines[0]?.of(moment) ?? 0),
          y,
        ),
      );
      say(top, worded(most));
      const first = news[0];
      say(from, first ? clock(first.at_unix_ms) : "");
      point();
    },
  };
}

/**
 * A path through all values that there are; a gap where there is none.
 *
 * @param {(number | null | undefined)[]} values
 * @param {(value: number) => number} y
 */
function drawn(values, y) {
  const step = WIDTH / Math.max(values.length - 1, 1);
  let isOpen = false;
  return values
    .map((value, place) => {
      if (value === null || value === undefined) {
        isOpen = false;
        return "";
      }
      const word = isOpen ? "L" : "M";
      isOpen = true;
      return `${word}${(place * step).toFixed(1)},${y(value).toFixed(1)}`;
    })
    .join("");
}

/**
 * @param {number[]} values
 * @param {(value: number) => number} y
 */
function filled(values, y) {
  return values.length > 1 ? `${drawn(values, y)}V${HEIGHT}H0Z` : "";
}

/** The next of 1, 2, 5, 10 and so on: the scale stays as it is while values differ little. */
function rounded(/** @type {number} */ value) {
  if (value <= 0) return 1;
  const unit = 10 ** Math.floor(Math.log10(value));
  return ([1, 2, 5, 10].find((part) => part * unit >= value) ?? 10) * unit;
}

/**
 * @param {string} tag
 * @param {Record<string, string>} attributes
 */
function svg(tag, attributes) {
  const element = document.createElementNS(SVG, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}
