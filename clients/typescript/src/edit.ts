// Turns what the function of `accounts.update` has done into a request, or refuses it.

import { isDeepStrictEqual, types } from "node:util";
import { clone, type MessageInitShape } from "@bufbuild/protobuf";
import { check } from "./config.js";
import * as v1 from "./gen/v1.js";
import { isPlain } from "./json.js";
import { type Account, attributesOf, draftOf, type Value } from "./values.js";

const CHANGEABLE = {
  displayName: "display_name",
  locale: "locale",
  timeZone: "time_zone",
  labels: "labels",
} as const;
const STORED = [...Object.keys(CHANGEABLE), "attributes"];

/** An account as it was read, and the draft of it that the function may change. */
export class Edit {
  readonly read: Account;
  /** It takes any property. Outside strict mode, a sealed object would ignore one in silence. */
  readonly draft: Account;

  constructor(read: Account) {
    const copy = () => draftOf(clone(v1.AccountSchema, read.message));
    this.read = Object.preventExtensions(copy());
    this.draft = copy();
  }

  /** The request that stores the draft, if anything was changed. */
  request(returned: unknown): MessageInitShape<typeof v1.UpdateAccountRequestSchema> | undefined {
    const { read, draft } = this;
    check(!this.#isLost(returned), "update needs a change in place, not a changed copy");
    const differs = (name: string) =>
      !isDeepStrictEqual(draft[name as keyof Account], read[name as keyof Account]);
    for (const name of [draft, read].flatMap((one) => Object.getOwnPropertyNames(one))) {
      check(
        STORED.includes(name) || !differs(name),
        `update cannot store a change of \`${name}\`, only of ${STORED.join(", ")}. ` +
          "Use addIdentifier, removeIdentifier, restrict or unrestrict",
      );
    }
    check(isPlain(draft.labels), "update needs the labels as a plain object");
    check(isPlain(draft.attributes), "update needs the attributes as a plain object");
    const fields = (Object.keys(CHANGEABLE) as (keyof typeof CHANGEABLE)[]).filter(differs);
    const set = Object.entries(draft.attributes)
      .filter(([, value]) => value !== undefined)
      .map(([name, value]): [string, Value] => [name, this.#typed(name, value)])
      .filter(([name, value]) => !isDeepStrictEqual(value, read.attributes[name]));
    const removed = Object.keys(read.attributes).filter(
      (name) => !Object.hasOwn(draft.attributes, name) || draft.attributes[name] === undefined,
    );
    if (fields.length + set.length + removed.length === 0) return undefined;
    return {
      account: { name: read.message.name, ...Object.fromEntries(fields.map((f) => [f, draft[f]])) },
      updateMask: { paths: fields.map((field) => CHANGEABLE[field]) },
      setAttributes: attributesOf(Object.fromEntries(set)),
      removeAttributes: removed,
      etag: read.etag,
    };
  }

  /** An integer attribute stays one, because programs in other languages rely on its type. */
  #typed(name: string, value: Value): Value {
    if (typeof value !== "number" || typeof this.read.attributes[name] !== "bigint") return value;
    check(
      Number.isSafeInteger(value),
      `the attribute "${name}" is an integer: update needs a bigint, or a number that is exact`,
    );
    return BigInt(value);
  }

  /** Whether the change is only in the return value. An arrow function returns values by chance. */
  #isLost(returned: unknown): boolean {
    const { draft } = this;
    if (types.isGeneratorObject(returned)) return true;
    if (!isPlain(returned)) return false;
    if ([draft, draft.labels, draft.attributes].some((one) => one === returned)) return false;
    // Only a copy lacks the message, which is not enumerable. The rest are results of other calls.
    if ("isActive" in returned) return !("message" in returned);
    const names = [...STORED, ...Object.keys(draft.attributes), ...Object.keys(draft.labels)];
    return (
      isDeepStrictEqual(draft, this.read) &&
      !("$typeName" in returned || "etag" in returned) &&
      names.some((one) => Object.hasOwn(returned, one))
    );
  }
}
