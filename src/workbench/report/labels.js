// The text in a diagram whose events are in order: their times, the idle time between them, and each message's content.

// oxlint-disable no-unused-vars -- The page's scripts share one scope, and the others use these names.

/** The maximum number of characters of a line of values in a label, and of the name with which that line starts. */
const [MAX_LINE, MAX_NAME] = [24, 10];
/** The maximum number of values in a label. */
const MAX_VALUES = 5;
/** The height of a line of a label, and the minimum distance between two times on the axis, in pixels. */
const [LINE, TICK_GAP] = [14, 64];
/** With more messages in view, only those of the journey get labels. */
const MAX_LABELLED = 200;

/** The places along a message's line at which its label is tried, as shares of the line's length. */
const LABEL_PLACES = [0.5, 0.32, 0.68, 0.2, 0.8, 0.41, 0.59, 0.12, 0.88];

const clipped = (text, limit) => (text.length > limit ? `${text.slice(0, limit - 1)}…` : text);

/** Returns one line for each value in a body, without the envelope and without quotes. Several values get their names. */
function valueLines(body) {
  if (body === null || typeof body !== "object") return [];
  const names = Object.keys(body).filter((name) => !ENVELOPE.includes(name));
  const value = (name) => visible(JSON.stringify(body[name]).replaceAll('"', ""));
  return names.map((name) => clipped(names.length > 1 ? `${clipped(visible(name), MAX_NAME)}: ${value(name)}` : value(name), MAX_LINE));
}

/** Returns ever smaller selections of lines. Each omits the longest lines, and then ends in an ellipsis. */
function selections(lines) {
  const shortestFirst = [...lines.keys()].sort((a, b) => lines[a].length - lines[b].length);
  const found = [];
  for (let count = Math.min(lines.length, MAX_VALUES); count > 0; count -= 1) {
    const kept = shortestFirst.slice(0, count).sort((a, b) => a - b).map((line) => lines[line]);
    found.push(count < lines.length ? [...kept, "…"] : kept);
  }
  return found;
}

const labels = {
  /** The result of `bodies`. */
  bodies: null,
  /** The message and the box of each label in the last frame. */
  placed: [],
  /** The boxes of the steps' marks in the last frame, which no label may cover. */
  marks: [],
  /** The pixels at which the labelled messages begin and end. Labels avoid them if they can. */
  tips: [],

  /** Returns the lines for the values of a message. A long list is given by its length. */
  values(i) {
    const [body, list] = [this.bodies.texts[i], this.bodies.lists.get(i)];
    if (!list) return valueLines(parsed(body));
    return valueLines(parsed(`${body.slice(0, list.at)}"${plural(list.length, "number")}"${body.slice(list.at + 2)}`));
  },

  /** Labels the messages in view as far as there is room, starting with those of the journey. */
  draw(context, marks) {
    const size = 2 * MARK_RADIUS;
    this.marks = marks.map(({ x, y }) => ({ left: x - MARK_RADIUS, top: y - MARK_RADIUS, width: size, height: size }));
    this.placed = [];
    const shown = diagram.inView();
    const isInColour = (i) => diagram.journey?.messages.has(i) ?? true;
    const first = shown.filter(isInColour);
    const others = shown.length <= MAX_LABELLED ? shown.filter((i) => !isInColour(i)) : [];
    if (first.length > MAX_LABELLED) return;
    this.tips = [...first, ...others].map((i) => diagram.ends(i)).flatMap(([x1, y1, x2, y2]) => [[x1, y1], [x2, y2]]);
    this.place(context, first);
    this.place(context, others);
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

  /** Finds room for the labels of messages. Every message gets room for its type before any gets room for more. */
  place(context, wanted) {
    const type = (i) => messages.types[messages.kind[i]];
    const begin = this.placed.length;
    for (const i of wanted) this.placed.push(...this.findRoom(context, i, [type(i)]));
    for (let index = begin; index < this.placed.length; index += 1) {
      const { i } = this.placed[index];
      const fate = wasDelivered(i) ? [] : [fateInWords(i)];
      const boxes = [...selections(this.values(i)), []].flatMap((values) => this.findRoom(context, i, [type(i), ...values, ...fate]));
      this.placed[index] = boxes[0] ?? this.placed[index];
    }
  },

  /** Returns a list with one box on a message's line that covers no mark and no other label, or an empty list. */
  findRoom(context, i, lines) {
    const [x1, y1, x2, y2] = diagram.ends(i);
    const [width, height] = [Math.max(...lines.map((text) => context.measureText(text).width)) + 6, lines.length * LINE];
    const boxAt = (along) =>
      ({ i, lines, width, height, left: x1 + along * (x2 - x1) - width / 2, top: y1 + along * (y2 - y1) - height / 2 });
    const others = [...this.marks, ...this.placed];
    const isFree = ({ left, top }) => left >= diagram.left && left + width <= diagram.width && top >= TOP && top + height <= diagram.height &&
      others.every((it) => it.i === i || it.left >= left + width || left >= it.left + it.width || it.top >= top + height || top >= it.top + it.height);
    const hidden = ({ left, top }) => this.tips.filter(([x, y]) => x >= left && x <= left + width && y >= top - 3 && y <= top + height + 3).length;
    return LABEL_PLACES.map(boxAt).filter(isFree).sort((a, b) => hidden(a) - hidden(b)).slice(0, 1);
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
