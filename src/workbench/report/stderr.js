// What nodes wrote to stderr: a mark on the lane for each line, and with a message what its receiver wrote when it came.

/** The maximum number of lines in a tooltip, and with a message. */
const [MOST_TOLD, MOST_WRITTEN] = [8, 200];

const stderr = {
  /** By lane: the lines, when each was written, and how many are missing at the end. */
  byLane: new Map(),
  /** By lane: when messages were delivered there, in order. */
  arrivals: new Map(),

  async load() {
    for (const { node, after_us: after, text, left } of JSON.parse(await unpack("stderr"))) {
      this.byLane.set(laneNamed(node), { times: sums(after), lines: text.split("\n"), left });
    }
    if (this.byLane.size === 0) return;
    const note = (i, { took, fate }) => {
      if (fateName(fate) !== "delivered" || !this.byLane.has(ends.dest[i])) return;
      if (!this.arrivals.has(ends.dest[i])) this.arrivals.set(ends.dest[i], []);
      this.arrivals.get(ends.dest[i]).push(messages.sent[i] + took);
    };
    for (let i = 0; i < messages.count; i += 1) note(i, { took: messages.took[i], fate: messages.fate[i] });
    for (const [i, copy] of messages.again) note(i, copy);
    for (const times of this.arrivals.values()) times.sort((a, b) => a - b);
  },

  /** Marks each pixel in which a node wrote something, below its lane. */
  draw(context) {
    context.fillStyle = colour("accent");
    const height = Math.min(7, diagram.pitch / 3);
    for (const [lane, { times }] of this.byLane) {
      if (!diagram.row.has(lane)) continue;
      const y = diagram.y(lane) + 1;
      for (let i = lowerBound(times, scale.time(diagram.from)); i < times.length && times[i] <= scale.time(diagram.to);) {
        const x = Math.floor(diagram.x(scale.position(times[i])));
        context.fillRect(x - 1, y, 3, height);
        i = Math.max(i + 1, lowerBound(times, scale.time(diagram.at(x + 1))));
      }
    }
  },

  /** The lines of a node from one time until before another; of many the first, and how many follow. */
  between(lane, from, to, most) {
    const { times, lines } = this.byLane.get(lane);
    const [begin, end] = [lowerBound(times, from), lowerBound(times, to)];
    const shown = lines.slice(begin, Math.min(end, begin + most));
    if (end - begin > most) shown.push(`… ${plural(end - begin - most, "more line")}`);
    return visible(shown.join("\n"));
  },

  /** What the marks at a position stand for. */
  at(x, y) {
    const lane = diagram.rows.find((lane) => this.byLane.has(lane) && y >= diagram.y(lane) && y <= diagram.y(lane) + diagram.pitch / 2);
    if (lane === undefined) return "";
    const told = this.between(lane, scale.time(diagram.at(x - 3)), Math.floor(scale.time(diagram.at(x + 4))) + 1, MOST_TOLD);
    return told && `${lanes[lane].name} wrote to stderr:\n${told}`;
  },

  /** Shows what the receiver of a message wrote before the next one came. */
  describe(i) {
    const lane = ends.dest[i];
    const panel = find("written");
    panel.hidden = !this.byLane.has(lane) || !wasDelivered(i);
    if (panel.hidden) return;
    const came = messages.sent[i] + messages.took[i];
    const arrivals = this.arrivals.get(lane);
    const next = arrivals[lowerBound(arrivals, came + 1)] ?? Infinity;
    const { times, left } = this.byLane.get(lane);
    const isMissing = left > 0 && next > times[times.length - 1];
    const text = this.between(lane, came, next, MOST_WRITTEN);
    const until = next === Infinity ? "until the end" : `until the next message arrived at ${seconds(next)}`;
    panel.querySelector("h4").textContent = `${lanes[lane].name} wrote ${text ? "" : "nothing "}to stderr ${until}`;
    panel.querySelector("pre").textContent = isMissing ? `${text}\nLater lines are only in the node’s log file.`.trim() : text;
    panel.querySelector("pre").hidden = !panel.querySelector("pre").textContent;
  },
};
