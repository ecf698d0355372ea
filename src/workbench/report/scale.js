// The horizontal scale of the diagram, which maps times and messages to positions. A position is usually the time in
// microseconds. A plan's few events lie far apart or at one instant, so they are spaced evenly, in their order.

// oxlint-disable no-unused-vars -- The page's scripts share one scope, and the others use these names.

/** The distance between two events of a plan. */
const SLOT = 1000;
/** A plan with more messages is drawn by time, because sorting its events would delay the page. */
const MAX_ORDERED = 20_000;
/** The room, in slots, for all traffic between two key events. Heartbeats would otherwise crowd those events out. */
const MAX_STRETCH = 12;
/** The shortest time without events that is marked as idle, in microseconds. */
const MIN_IDLE = 100_000;
/** An operation or a step that is this close to a message, in microseconds, needs no slot of its own. */
const SAME_MOMENT = 1000;

const scale = {
  isOrdered: false,
  /** The positions at which each message is sent, its first copy ends, and its last copy ends. */
  sent: new Float64Array(0),
  ended: new Float64Array(0),
  until: new Float64Array(0),
  /** The position at which each duplicate ends, by message. */
  again: new Map(),
  /** The longest distance from `sent` to `until`. */
  longest: 0,
  /** The times and the positions of the ordered events, and the indices of the events that follow idle time. */
  times: [],
  positions: [],
  idle: [],

  /** The position of a time. If several events have that time, it is the position of the first. */
  position(us) {
    return this.isOrdered ? interpolate(this.times, this.positions, us) : us;
  },

  /** Like `position`, but for the last of several events. */
  lastPosition(us) {
    const last = lowerBound(this.times, us + ROUNDING_US + 1) - 1;
    return this.times[last] >= us ? this.positions[last] : this.position(us);
  },

  time(position) {
    return this.isOrdered ? interpolate(this.positions, this.times, position) : position;
  },

  load() {
    this.isOrdered = report.planned !== null && messages.count > 0 && messages.count <= MAX_ORDERED;
    this.sent = Float64Array.from(messages.sent);
    this.ended = this.sent.map((sent, i) => sent + messages.took[i]);
    this.again = new Map([...messages.again].map(([i, { took }]) => [i, this.sent[i] + took]));
    if (this.isOrdered) this.arrange(orderedEvents());
    this.until = this.ended.map((ended, i) => Math.max(ended, this.again.get(i) ?? ended));
    this.longest = this.until.reduce((longest, until, i) => Math.max(longest, until - this.sent[i]), 0);
  },

  /** Gives each event its position. */
  arrange(events) {
    const keys = [...events.keys()].filter((index) => events[index].isKey);
    let [position, inFlight] = [0, 0];
    events.forEach(({ time, kind, i }, index) => {
      const next = lowerBound(keys, index);
      const share = Math.min(1, MAX_STRETCH / ((keys[next] ?? events.length) - (keys[next - 1] ?? -1)));
      const isIdle = index > 0 && inFlight === 0 && time - events[index - 1].time >= MIN_IDLE;
      if (isIdle) this.idle.push(index);
      position += SLOT * share * (isIdle ? 2 : 1);
      this.times.push(time);
      this.positions.push(position);
      if (kind === "again") this.again.set(i, position);
      else if (kind) this[kind][i] = position;
      if (kind) inFlight += kind === "sent" ? 1 + Number(messages.again.has(i)) : -1;
    });
  },
};

/** Maps a value from one sorted list to another. Values outside the first list go to the nearer end. */
function interpolate(from, to, value) {
  const next = lowerBound(from, value);
  if (next === 0 || next === from.length) return to[Math.min(next, to.length - 1)];
  return to[next] - ((from[next] - value) / (from[next] - from[next - 1])) * (to[next] - to[next - 1]);
}

/** Returns the events of the run in order. Key events belong to a client, a fault or an explanation. */
function orderedEvents() {
  const steps = report.explanations.filter(({ anomaly }) => anomaly !== "cause").flatMap(({ steps }) => steps);
  const cited = new Set(steps.flatMap(messagesOf));
  const events = [];
  for (let i = 0; i < messages.count; i += 1) {
    const add = (kind, after) => events.push({ time: messages.sent[i] + after, kind, i, isKey: hasClient(i) || cited.has(i) });
    add("sent", 0);
    add("ended", messages.took[i]);
    if (messages.again.has(i)) add("again", messages.again.get(i).took);
  }
  const known = events.map(({ time }) => time).sort((a, b) => a - b);
  const isApart = (time) => lowerBound(known, time - SAME_MOMENT) === lowerBound(known, time + SAME_MOMENT);
  const { start_us: start, took_us: took } = report.operations;
  const moments = [...start, ...start.map((time, i) => time + took[i]), ...steps.flatMap(({ time_us }) => time_us ?? []), report.end_us];
  const faults = [...report.faults.flatMap(([, , from, to]) => [from, to]), ...report.outages.map(({ from_us }) => from_us)];
  const others = [...new Set([...faults, ...moments.filter(isApart)])].map((time) => ({ time, isKey: true }));
  // The sort is stable, so within one instant a message ends before the next one, which may be its reply, is sent.
  return [...events, ...others].sort((a, b) => a.time - b.time);
}
