// The numbered marks of a journey's steps: the event that each step is about, their order, and their drawing.

// oxlint-disable no-unused-vars -- The page's scripts share one scope, and the others use these names.

/** The radius of a mark, in pixels. */
const MARK_RADIUS = 8;

/** The messages that a step may be about. Within one instant, the first of them is preferred. */
function candidatesOf(step) {
  // A step that names several messages, such as a request and its reply, is about the last. Attempts begin with the first.
  const named = namedBy(step);
  if (named.length > 0) return step.claim === "sent" ? named : named.reverse();
  const operation = step.op === undefined ? -1 : operationAt(step.op);
  if (operation < 0) return [];
  const begun = report.operations.begun[operation];
  if (step.op === begun) return exchange(operation).filter((i) => isClient(ends.src[i]));
  const recorded = report.op_messages[begun];
  return recorded ? withIds([recorded.reply]) : exchange(operation).filter((i) => isClient(ends.dest[i])).reverse();
}

/** The sending of a message, and the arrival of each copy that was delivered. */
function eventsOf(message) {
  const [sent, copy] = [messages.sent[message], messages.again.get(message)];
  const arrival = (took, position) => ({ message, isArrival: true, time: sent + took, position, lane: ends.dest[message] });
  const events = [{ message, isArrival: false, time: sent, position: scale.sent[message], lane: ends.src[message] }];
  if (wasDelivered(message)) events.push(arrival(messages.took[message], scale.ended[message]));
  if (copy && fateName(copy.fate) === "delivered") events.push(arrival(copy.took, scale.again.get(message)));
  return events;
}

/**
 * The place of a step that has a time: an end of its message, on its node unless it is an invocation. A step that
 * happened at no message, such as a kill or a timeout, is on its node's lane, after the messages of that instant.
 */
function placeOf(step) {
  const lane = laneOfName.get(step.node);
  const distance = ({ time }) => Math.max(0, Math.abs(time - step.time_us) - ROUNDING_US);
  const near = candidatesOf(step).flatMap(eventsOf).filter((event) => distance(event) < SAME_MOMENT);
  near.sort((a, b) => distance(a) - distance(b));
  if (near.length === 0) return { position: scale.isOrdered ? scale.lastPosition(step.time_us) : step.time_us, lane };
  const own = near.filter(({ message }) => message === near[0].message);
  if (step.kind === "invoke") return own[0];
  // Some steps about an arrival name no node.
  return own.find((event) => (step.node === undefined ? event.isArrival : event.lane === lane)) ?? own[0];
}

/** Moves each step without a message in front of the step that follows it within the same instant. */
function keepOrderWithinInstants(timed) {
  for (let index = timed.length - 2; index >= 0; index -= 1) {
    const [{ place, time_us: time }, next] = [timed[index], timed[index + 1]];
    if (place.message !== undefined || Math.abs(next.time_us - time) > ROUNDING_US || place.position <= next.place.position) continue;
    const previous = scale.positions[lowerBound(scale.positions, next.place.position) - 1] ?? 0;
    place.position = (previous + next.place.position) / 2;
  }
}

/**
 * Returns the steps with their places, and with a number for each step that has a mark. If the diagram shows events in
 * their order, so does the list. A step without a time stays behind the step that it follows.
 */
function numbered(steps) {
  const placed = steps.map((step) => ({ ...step, place: step.time_us === undefined ? undefined : placeOf(step) }));
  if (scale.isOrdered) {
    keepOrderWithinInstants(placed.filter(({ place }) => place));
    placed.forEach((step, index) => (step.order = step.place?.position ?? placed[index - 1]?.order ?? -1));
    placed.sort((a, b) => a.order - b.order);
  }
  placed.filter(({ place }) => place?.lane !== undefined).forEach((step, index) => (step.number = index + 1));
  return placed;
}

/** Returns the number and the pixel of each mark in view. A mark that would cover another moves along its message. */
function marksInView() {
  const marks = [];
  const pitch = 2 * MARK_RADIUS + 1;
  for (const { number, place } of diagram.journey?.steps ?? []) {
    if (!number || !diagram.row.has(place.lane) || place.position < diagram.from || place.position > diagram.to) continue;
    const [x, y] = [Math.min(diagram.x(place.position), diagram.width - MARK_RADIUS - 1), diagram.y(place.lane)];
    const line = place.message === undefined ? [x, y, diagram.width - MARK_RADIUS, y] : diagram.ends(place.message);
    const [toX, toY] = place.isArrival ? line : line.slice(2);
    const length = Math.hypot(toX - x, toY - y) || 1;
    const at = (along) => ({ number, x: x + ((toX - x) * along) / length, y: y + ((toY - y) * along) / length });
    const isCovering = (mark) => marks.some((other) => Math.hypot(other.x - mark.x, other.y - mark.y) < 2 * MARK_RADIUS);
    let along = 0;
    while (along < length && isCovering(at(along))) along = Math.min(along + pitch, length);
    // In a view of many seconds, more marks can fall on one spot than a message has room for.
    const mark = at(along);
    mark.x = Math.min(mark.x, diagram.width - MARK_RADIUS - 1);
    while (isCovering(mark)) mark.x += x < diagram.width / 2 ? pitch : -pitch;
    marks.push(mark);
  }
  return marks;
}

function drawMarks(context, marks) {
  context.textAlign = "center";
  for (const { number, x, y } of marks) {
    context.fillStyle = colour("ink");
    context.beginPath();
    context.arc(x, y, MARK_RADIUS, 0, 7);
    context.fill();
    context.fillStyle = colour("card");
    context.fillText(String(number), x, y, 2 * MARK_RADIUS - 4);
  }
}
