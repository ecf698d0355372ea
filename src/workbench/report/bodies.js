// The bodies of messages: most bytes of the page, and only search and the details of a message need them, so they come
// later. A long list of integers is stored as what it adds to the last one of its sender.

let unpacking = null;
/** Fulfilled with the texts of all bodies, and with the long lists that are left out of them, by message. */
function bodies() {
  unpacking ??= Promise.all([unpack("bodies"), unpack("lists")])
    .then(([texts, lists]) => ({ texts: joined(texts.split("\n")), lists: linked(JSON.parse(lists)) }));
  return unpacking;
}

/** The texts, of which long ones are stored as pieces: a new one, or the distance from the last that was known. */
function joined(lines) {
  const known = [];
  let last = 0;
  const text = (piece) => (piece[0] === "\x02" ? known[(last += Number(piece.slice(1)))] : known[known.push(piece) - 1]);
  return lines.map((line) => (line[0] === "\x01" ? line.slice(1).split("\x01").map(text).join("") : line));
}

/** Lists by message, each with the one before, of which it keeps the first elements. */
function linked(stored) {
  const last = new Map();
  return new Map(stored.map(({ message, at, length, is_sorted: isSorted, grown }) => {
    const sender = `${messages.src[message]} ${isSorted}`;
    const list = { at, length, isSorted, keep: grown?.[0], more: grown?.[1], before: last.get(sender) };
    if (grown) last.set(sender, list);
    return [message, list];
  }));
}

/** The elements of a list as text. */
function elementsOf(list) {
  const parts = [];
  let { length } = list;
  for (let part = list; length > 0; part = part.before) {
    if (part.keep >= length) continue;
    parts.push(part.more.split(",").slice(0, length - part.keep).join(","));
    length = part.keep;
  }
  return parts.reverse().join(",");
}

/** The body of a message as it was sent, but for a list that is sorted or missing. */
async function bodyOf(i) {
  const { texts, lists } = await bodies();
  const list = lists.get(i);
  if (!list) return texts[i];
  const elements = list.more === undefined ? "…" : elementsOf(list);
  return texts[i].slice(0, list.at + 1) + elements + texts[i].slice(list.at + 1);
}

/** The messages whose long list has an element. */
function listsWith(lists, element) {
  const found = new Set();
  for (const [message, list] of lists) {
    if (list.more === undefined) continue;
    const { before, keep, more } = list;
    const isKept = before?.place < keep;
    const at = isKept ? -1 : `,${more},`.indexOf(`,${element},`);
    list.place = isKept ? before.place : at < 0 ? Infinity : keep + more.slice(0, at).split(",").length - 1;
    if (list.place < Infinity) found.add(message);
  }
  return found;
}
