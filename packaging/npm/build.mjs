// Builds npm packages: `gloomers`, which starts the program, and one for a platform, which contains it.
//
//   node packaging/npm/build.mjs VERSION FOLDER MAN               the package gloomers, with these manual pages
//   node packaging/npm/build.mjs VERSION FOLDER PLATFORM PROGRAM  the package @gloomers/PLATFORM
//
// PLATFORM is one of PLATFORMS. The tarball is written to FOLDER.

import { execFileSync, spawnSync } from "node:child_process";
import { chmodSync, cpSync, mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

const PLATFORMS = {
  "linux-x64": { os: ["linux"], cpu: ["x64"], libc: ["glibc"] },
  "linux-x64-musl": { os: ["linux"], cpu: ["x64"], libc: ["musl"] },
  "linux-arm64": { os: ["linux"], cpu: ["arm64"], libc: ["glibc"] },
  "linux-arm64-musl": { os: ["linux"], cpu: ["arm64"], libc: ["musl"] },
  "darwin-x64": { os: ["darwin"], cpu: ["x64"] },
  "darwin-arm64": { os: ["darwin"], cpu: ["arm64"] },
};

const here = dirname(fileURLToPath(import.meta.url));
const [version, folder, ...what] = process.argv.slice(2);
const [platform, program] = what.length === 2 ? what : [];
if (platform ? !PLATFORMS[platform] : what.length !== 1) {
  console.error(`usage: build.mjs VERSION FOLDER MAN|PLATFORM PROGRAM, where PLATFORM is one of ${Object.keys(PLATFORMS).join(", ")}`);
  process.exit(254);
}

const repository = spawnSync(join(here, "../repository"), { encoding: "utf8" }).stdout.trim();
const common = {
  version,
  license: "MIT OR Apache-2.0",
  ...(repository && { homepage: repository, repository: { type: "git", url: `git+${repository}.git` } }),
};
const contents = mkdtempSync(join(tmpdir(), "gloomers-npm-"));
const readme = readFileSync(join(here, "../README.md"), "utf8");
let manifest;
if (platform) {
  manifest = {
    name: `@gloomers/${platform}`,
    description: `The gloomers binary for ${platform}`,
    ...common,
    ...PLATFORMS[platform],
    files: ["gloomers"],
    preferUnplugged: true,
  };
  cpSync(program, join(contents, "gloomers"));
  chmodSync(join(contents, "gloomers"), 0o755);
} else {
  cpSync(what[0], join(contents, "man"), { recursive: true });
  manifest = {
    name: "gloomers",
    description: "Maelstrom-style testing for distributed systems in any language, with explanations of failures",
    keywords: ["maelstrom", "gossip-glomers", "jepsen", "distributed-systems", "testing"],
    ...common,
    bin: { gloomers: "gloomers.js" },
    files: ["gloomers.js", "man"],
    man: readdirSync(join(contents, "man")).map((page) => `man/${page}`),
    engines: { node: ">=26" },
    optionalDependencies: Object.fromEntries(Object.keys(PLATFORMS).map((name) => [`@gloomers/${name}`, version])),
  };
  cpSync(join(here, "gloomers.js"), join(contents, "gloomers.js"));
  chmodSync(join(contents, "gloomers.js"), 0o755);
}
for (const license of ["LICENSE-MIT", "LICENSE-APACHE"]) {
  cpSync(join(here, "../..", license), join(contents, license));
  manifest.files.push(license);
}
writeFileSync(join(contents, "package.json"), `${JSON.stringify(manifest, null, 2)}\n`);
writeFileSync(join(contents, "README.md"), readme);
mkdirSync(folder, { recursive: true });
execFileSync("npm", ["pack", "--silent", "--pack-destination", resolve(folder)], { cwd: contents, stdio: "inherit" });
rmSync(contents, { recursive: true });
