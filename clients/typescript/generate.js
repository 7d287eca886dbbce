// Generates src/gen from the protocol files. Every build does it, so the code cannot go stale.

import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";

const plugins = [{ local: "protoc-gen-es", out: "src/gen", opt: "target=ts,import_extension=js" }];
const inputs = [
  { directory: "../../proto", paths: ["../../proto/holdfast/v1", "../../proto/google"] },
];
const template = JSON.stringify({ version: "v2", clean: true, plugins, inputs });
execFileSync("buf", ["generate", "--template", template], { stdio: "inherit" });

const modules = readdirSync("src/gen/holdfast/v1").map((file) => file.replace(/ts$/, "js"));
const exports = modules.map((file) => `export * from "./holdfast/v1/${file}";\n`);
writeFileSync("src/gen/v1.ts", exports.join(""));

/** The full names of the messages that have the option `has_secrets`. */
function withSecrets(parent, messages = []) {
  return messages.flatMap((message) => {
    const name = `${parent}.${message.name}`;
    const nested = withSecrets(name, message.nestedType);
    return message.options?.["[holdfast.v1.has_secrets]"] ? [name, ...nested] : nested;
  });
}

const build = ["build", "../../proto", "--exclude-source-info", "--output", "-#format=json"];
const image = JSON.parse(execFileSync("buf", build, { maxBuffer: Infinity }));
const names = image.file
  .filter((file) => file.package === "holdfast.v1")
  .flatMap((file) => withSecrets(file.package, file.messageType));
if (names.length === 0) throw new Error("no message has the option `has_secrets`");
const secrets = `export const WITH_SECRETS = new Set(${JSON.stringify(names)});\n`;
writeFileSync("src/gen/secrets.ts", secrets);

rmSync("dist", { recursive: true, force: true });
mkdirSync("dist/cjs", { recursive: true });
// Jest and other CommonJS programs `require` the package, so there is a second build.
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
copyFileSync("../../LICENSE", "dist/LICENSE");
