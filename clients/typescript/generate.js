// Generates src/gen from the protocol files. Every build does it, so the code cannot go stale.

import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";

const plugins = [{ local: "protoc-gen-es", out: "src/gen", opt: "target=ts,import_extension=js" }];
const inputs = [
  { directory: "../../proto", paths: ["../../proto/holdfast/v1", "../../proto/google"] },
];
const template = JSON.stringify({ version: "v2", clean: true, plugins, inputs });
execFileSync("buf", ["generate", "--template", template], { stdio: "inherit" });

const modules = readdirSync("src/gen/holdfast/v1").map((file) => file.replace(/ts$/, "js"));
const exports = modules.map((file) => `export * from "./holdfast/v1/${file}";\n`);
writeFileSync("src/gen/v1.ts", exports.join(""));

// The messages that the Rust code keeps out of its logs.
const rust = readFileSync("../../crates/api/build/main.rs", "utf8");
const names = rust
  .split("const WITH_SECRETS")[1]
  .split("];")[0]
  .match(/holdfast\.v1\.\w+/g);
const secrets = `export const WITH_SECRETS = new Set(${JSON.stringify(names)});\n`;
writeFileSync("src/gen/secrets.ts", secrets);

rmSync("dist", { recursive: true, force: true });
mkdirSync("dist/cjs", { recursive: true });
// Jest and Node.js 20 cannot `require` ES modules, so there is a second build.
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
copyFileSync("../../LICENSE", "dist/LICENSE");
