#!/usr/bin/env node
// An echo node whose WebAssembly library panics as Rust does: it calls a hook that prints the panic, and then traps.
// With the argument `fixed`, the node does not call the library.

// The module imports the hook `e.h`, and exports a function `f` that calls the hook and executes `unreachable`.
const bytes = Buffer.from("AGFzbQEAAAABBAFgAAACBwEBZQFoAAADAgEABwUBAWYAAQoHAQUAEAAACw==", "base64");

function hook() {
  console.error(`panicked at src/store.rs:114:42:\nthe parent is missing\n\nStack:\n\n${new Error().stack}\n\n`);
}

const library = new WebAssembly.Instance(new WebAssembly.Module(bytes), { e: { h: hook } }).exports;
// A real library is deeper than the ten frames that Node.js prints, so its trap shows no frame of the user's code.
Error.stackTraceLimit = 1;

require("readline").createInterface({ input: process.stdin }).on("line", (line) => {
  const { src, dest, body } = JSON.parse(line);
  if (body.type === "echo" && process.argv[2] !== "fixed") {
    library.f();
  }
  const reply = { type: `${body.type}_ok`, in_reply_to: body.msg_id, echo: body.echo };
  console.log(JSON.stringify({ src: dest, dest: src, body: reply }));
});
