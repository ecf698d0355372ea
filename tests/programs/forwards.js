#!/usr/bin/env node
// A broadcast node that forwards values forever: to all peers with the argument `grows`, or else to the next node.
const readline = require("node:readline");

const values = new Set();
let peers = [];

readline.createInterface({ input: process.stdin }).on("line", (line) => {
  const { src, dest: me, body } = JSON.parse(line);
  const send = (dest, content) => console.log(JSON.stringify({ src: me, dest, body: content }));
  const reply = { type: `${body.type}_ok`, in_reply_to: body.msg_id };
  if (body.type === "init") {
    const nodes = body.node_ids;
    const next = nodes[(nodes.indexOf(me) + 1) % nodes.length];
    peers = process.argv[2] === "grows" ? nodes.filter((node) => node !== me) : [next];
  } else if (body.type === "read") {
    reply.messages = [...values];
  } else if (body.type === "broadcast") {
    values.add(body.message);
    for (const peer of peers) send(peer, { type: "broadcast", message: body.message });
  }
  if ("msg_id" in body) send(src, reply);
});
