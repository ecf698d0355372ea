// All messages in columns, in the order of sending, and what is known of each.

// oxlint-disable no-unused-vars -- The page's scripts share one scope, and the others use these names.

/** The columns, filled by `loadMessages`; times are in microseconds of the history. A copy of a message is under way for
 `took`. */
const messages = { count: 0, total: 0, names: [], types: [], fates: [] };

/** The journal and the history round differently, so a message may seem this much later than its operation. */
const ROUNDING_US = 1;

async function loadMessages() {
  const stored = JSON.parse(await unpack("messages"));
  const { total, names, types, fates } = stored;
  const count = stored.id.length;
  const sent = sums(stored.sent_us);
  Object.assign(messages, {
    count, total, names, types: types.map(visible), fates, sent, id: sums(stored.id),
    src: Uint32Array.from(stored.src), dest: Uint32Array.from(stored.dest), kind: Uint32Array.from(stored.kind),
    took: Float64Array.from(stored.took_us), fate: Uint8Array.from(stored.fate),
    again: new Map(stored.again.map(([i, took, fate]) => [i, { took, fate }])),
    byId: new Map(),
  });
  for (let i = 0; i < count; i += 1) if (!wasIgnored(i) || !messages.byId.has(messages.id[i])) messages.byId.set(messages.id[i], i);
  countTypes();
}

/** Types by frequency: the frequent ones have colours of their own. */
function countTypes() {
  messages.frequency = messages.types.map(() => 0);
  for (const kind of messages.kind) messages.frequency[kind] += 1;
  messages.byFrequency = [...messages.types.keys()].sort((a, b) => messages.frequency[b] - messages.frequency[a] || a - b);
  messages.rank = [];
  messages.byFrequency.forEach((kind, rank) => (messages.rank[kind] = rank));
}

const fateName = (fate) => (fate === 0 ? "in flight" : messages.fates[fate - 1]);
const wasDelivered = (i) => fateName(messages.fate[i]) === "delivered";
/** An ignored message of a muted node shares its ID with the next message that was really sent. */
const wasIgnored = (i) => fateName(messages.fate[i]) === "ignored";

const route = (i) => `${messages.names[messages.src[i]]} → ${messages.names[messages.dest[i]]}`;

/** What became of one copy of a message, with the reason. */
function fateInWords(i, { took, fate } = { took: messages.took[i], fate: messages.fate[i] }) {
  const [src, dest] = [messages.names[messages.src[i]], messages.names[messages.dest[i]]];
  const at = messages.sent[i] + took;
  const name = fateName(fate);
  if (name === "delivered") return `delivered at ${seconds(at)}, after ${span(took)}`;
  if (name === "refused") return `dropped: ${shortName(cutBetween(src, dest, at))}`;
  if (name === "lost") return "dropped by the network";
  if (name === "discarded") {
    const crash = report.crashes.find(([node, time]) => node === dest && time <= at);
    return `dropped: ${dest} ${crash ? `had crashed at ${seconds(crash[1])}` : `was down until ${seconds(at)}`}`;
  }
  if (name === "ignored") return `ignored: ${src} is muted`;
  return "still in flight when the test ended";
}

/** `cut [n0 n3 | n1]` */
const shortName = (cut) => (cut ? cut.name.replace(/^the /, "") : "a partition separated the sender from the receiver");

/** The cut because of which `dest` refused `src` at this time. */
const cutBetween = (src, dest, at) =>
  report.cuts.find(({ from_us, to_us, refused }) => from_us <= at && at <= (to_us ?? Infinity) &&
    refused.some(([node, senders]) => node === dest && senders.includes(src)));
