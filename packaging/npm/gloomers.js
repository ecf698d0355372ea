#!/usr/bin/env node
// Runs the program that the package for this platform contains, and ends as it does.
"use strict";

const { spawn } = require("node:child_process");

/** The package for this platform, as packaging/npm/build.mjs names them. */
function platformPackage() {
  const isMusl = process.platform === "linux" && !process.report.getReport().header.glibcVersionRuntime;
  return `@gloomers/${process.platform}-${process.arch}${isMusl ? "-musl" : ""}`;
}

/** The path of the program, or undefined if its package is not installed. */
function program() {
  try {
    return require.resolve(`${platformPackage()}/gloomers`);
  } catch {
    return undefined;
  }
}

const path = program();
if (path === undefined) {
  console.error(
    `The package ${platformPackage()} is not installed. Reinstall gloomers without --omit=optional. If there is ` +
      "no package for this platform, build from source: cargo install gossip-gloomers --bin gloomers",
  );
  process.exit(254);
}

const child = spawn(path, process.argv.slice(2), { stdio: "inherit" });
// The program ends its nodes first, and this process ends after it. Ctrl-C at a terminal reaches the program by itself.
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) {
  process.on(signal, () => (signal === "SIGINT" && process.stdin.isTTY) || child.kill(signal));
}
child.on("error", (error) => {
  console.error(`cannot start ${path}: ${error.message}`);
  process.exit(255);
});
child.on("exit", (code, signal) => {
  if (signal === null) process.exit(code);
  process.removeAllListeners(signal);
  process.kill(process.pid, signal);
});
