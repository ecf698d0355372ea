// The text in a diagram whose events are in order: their times, the idle time between them, and each message's content.

// oxlint-disable no-unused-vars -- The page's scripts share one scope, and the others use these names.

/** The maximum number of characters of a message's values in its label. */
const MAX_LABEL = 24;
/** The height of a line of a label, and the minimum distance between two times on the axis, in pixels. */
const [LINE, TICK_GAP] = [14, 64];
/** With more messages in view, only those of the journey get labels. */
const MAX_LABELLED = 200;

const labels = {
  /** The result of `bodies`. */
  bodies: null,
  /** The message and the box of each label in the last frame. */
  placed: [],

  /** Returns the values in a message's body, without its envelope and without quotes. */
  values(i) {
    const [body, list] = [this.bodies.texts[i], this.bodies.lists.get(i)];
    if (list) return plural(list.length, "number");
    const fields = parsed(body);
    if (fields === null || typeof fields !== "object") return "";
    const values = Object.keys(fields).filter((key) => !ENVELOPE.includes(key)).map((key) => JSON.stringify(fields[key]));
    const text = values.join(" ").replaceAll('"', "");
    return text.length > MAX_LABEL ? `${text.slice(0, MAX_LABEL - 1)}…` : text;
  },

  /** Labels the messages in view as far as there is room, starting with those of the journey. */
  draw(context) {
    this.placed = [];
    const shown = diagram.inView();
    const isInColour = (i) => diagram.journey?.messages.has(i) ?? true;
    const first = shown.filter(isInColour);
    const wanted = shown.length <= MAX_LABELLED ? [...first, ...shown.filter((i) => !isInColour(i))] : first;
    if (wanted.length > MAX_LABELLED) return;
    // Every message gets room for its type before any gets room for more.
    const type = (i) => messages.types[messages.kind[i]];
    for (const i of wanted) this.placed.push(...this.findRoom(context, i, [type(i)]));
    this.placed.forEach((label, index) => {
      const { i } = label;
      const lines = [type(i), this.values(i), wasDelivered(i) ? "" : fateInWords(i)].filter(Boolean);
      this.placed[index] = this.findRoom(context, i, lines)[0] ?? label;
    });
    context.textAlign = "center";
    for (const { i, lines, left, top, width, height } of this.placed) {
      shade(context, "card", 0.85, left, top, width, height);
      lines.forEach((text, line) => {
        const isFate = line > 0 && line === lines.length - 1 && !wasDelivered(i);
        context.fillStyle = colour(isFate ? "bad" : isInColour(i) ? "ink" : "soft");
        context.fillText(text, left + width / 2, top + (line + 0.5) * LINE);
      });
    }
  },

  /** Returns a list with one box on a message's line that covers no other label, or an empty list. */
  findRoom(context, i, lines) {
    const [x1, y1, x2, y2] = diagram.ends(i);
    const [width, height] = [Math.max(...lines.map((text) => context.measureText(text).width)) + 6, lines.length * LINE];
    const boxAt = (along) =>
      ({ i, lines, width, height, left: x1 + along * (x2 - x1) - width / 2, top: y1 + along * (y2 - y1) - height / 2 });
    const isFree = ({ left, top }) => left >= diagram.left && left + width <= diagram.width &&
      this.placed.every((it) => it.i === i || it.left >= left + width || left >= it.left + it.width || it.top >= top + height || top >= it.top + it.height);
    return [0.5, 0.32, 0.68, 0.2, 0.8].map(boxAt).filter(isFree).slice(0, 1);
  },

  /** Returns the pixel and the text of each time on the axis. */
  times() {
    const found = [];
    for (let index = lowerBound(scale.positions, diagram.from); scale.positions[index] <= diagram.to; index += 1) {
      const [x, text, last] = [diagram.x(scale.positions[index]), seconds(scale.times[index]), found.at(-1)];
      if (!last || (x - last[0] >= TICK_GAP && text !== last[1])) found.push([x, text]);
    }
    return found;
  },

  /** Draws a band for each idle time that has room for its length. */
  drawIdle(context, height) {
    context.textAlign = "center";
    for (const index of scale.idle) {
      const [from, to] = [diagram.x(scale.positions[index - 1]), diagram.x(scale.positions[index])];
      const middle = (from + to) / 2;
      if (to - from < 2 * LINE || middle < diagram.left + LINE || middle > diagram.width) continue;
      shade(context, "line", 0.5, middle - LINE / 2, TOP - 8, LINE, height);
      context.fillStyle = colour("soft");
      context.fillText(`${((scale.times[index] - scale.times[index - 1]) / 1e6).toFixed(1)} s idle`, middle, PHASES, 1.5 * (to - from));
    }
  },
};
