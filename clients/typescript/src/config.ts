// The settings of a client, and the environment variables that it shares with the command.

import type { Attempt } from "./observe.js";

/** Where the cluster is, and who calls it. */
export interface Config {
  /** The client ports of the nodes, as `host:port`. One that works is enough. */
  endpoints: readonly string[];
  /** The admin ports. Only calls about realms, roles and the cluster need them. */
  adminEndpoints?: readonly string[];
  /** By default `default`. */
  realm?: string;
  /** The caller's name if it has no certificate or token. Request IDs belong to a caller. */
  caller?: string;
  /** The time for a call with all its attempts. By default 10 s, or more if the method needs it. */
  timeoutMs?: number;
  /** The PEM file of the authorities that sign the nodes' certificates. It enables TLS. */
  tlsCa?: string;
  tlsCert?: string;
  tlsKey?: string;
  /** The name in the nodes' certificates, if it is not the host of the endpoint. */
  tlsServerName?: string;
  /** The file with the caller's bearer token, a JWT. A renewed file needs no restart. */
  tokenFile?: string;
  /** Returns the bearer token for each attempt, so it should cache. */
  tokenSupplier?: () => string | PromiseLike<string>;
  /** The caller's zone, as `node.zone` names it. Reads go to its nodes while they work. */
  zone?: string;
  /** The region for reads if no node of the zone works. By default that of the zone's nodes. */
  region?: string;
  /** Reads are spread over all voters, or over all nodes of the caller's region. */
  spreadReads?: boolean;
  /** Never connects to the addresses that nodes advertise. Set it behind a tunnel. */
  endpointsOnly?: boolean;
  /** The ID of the only cluster that may get calls. By default the first that answers. */
  cluster?: string;
  /** Returns the W3C `traceparent` of the caller's current span. */
  traceparent?: () => string | undefined;
  /** Is told of each attempt that has ended. */
  onAttempt?: (attempt: Attempt) => unknown;
}

const UNIT_MS: Record<string, number> = { ms: 1, "": 1e3, s: 1e3, m: 6e4, h: 36e5, d: 864e5 };

/** Reads the settings from HOLDFAST_ENDPOINTS, HOLDFAST_TLS_CA and so on. Lists have commas. */
export function configFromEnv(env: Record<string, string | undefined> = process.env): Config {
  const get = (name: string) => env[`HOLDFAST_${name}`] || undefined;
  const addresses = (name: string) => get(name)?.match(/[^,\s]+/g) ?? [];
  let timeoutMs: number | undefined;
  if (get("TIMEOUT")) {
    const [, number, unit] = get("TIMEOUT")?.match(/^(\d+(?:\.\d+)?)(ms|[smhd]?)$/) ?? [];
    check(number, `HOLDFAST_TIMEOUT: "${get("TIMEOUT")}" is not like 500ms, 10s or 2m`);
    timeoutMs = Number(number) * Number(UNIT_MS[unit ?? ""]);
  }
  const flag = (name: string): boolean => {
    const text = get(name) ?? "false";
    check(/^(true|false)$/.test(text), `HOLDFAST_${name}: "${text}" is neither true nor false`);
    return text === "true";
  };
  return {
    endpoints: addresses("ENDPOINTS"),
    adminEndpoints: addresses("ADMIN_ENDPOINTS"),
    realm: get("REALM"),
    caller: get("CALLER"),
    timeoutMs,
    tlsCa: get("TLS_CA"),
    tlsCert: get("TLS_CERT"),
    tlsKey: get("TLS_KEY"),
    tlsServerName: get("TLS_SERVER_NAME"),
    tokenFile: get("TOKEN_FILE"),
    zone: get("ZONE"),
    region: get("REGION"),
    spreadReads: flag("SPREAD_READS"),
    endpointsOnly: flag("ENDPOINTS_ONLY"),
    cluster: get("CLUSTER"),
  };
}

export function validate(config: Config): void {
  const { endpoints, tlsCa, tlsCert, tlsKey } = config;
  const isList = Array.isArray(endpoints) && endpoints.length > 0;
  check(isList, "endpoints (HOLDFAST_ENDPOINTS) must be a list of host:port");
  for (const endpoint of [...endpoints, ...(config.adminEndpoints ?? [])]) {
    check(isAddress(endpoint), `the endpoint "${endpoint}" must be host:port, as in db1:7101`);
  }
  for (const name of ["caller", "cluster"] as const) {
    check(/^[ -~]*$/.test(config[name] ?? ""), `${name} must be printable ASCII`);
  }
  check((config.timeoutMs ?? 1) > 0, "timeoutMs must be more than 0");
  for (const name of ["endpointsOnly", "spreadReads"] as const) {
    check(typeof (config[name] ?? false) === "boolean", `${name} must be a boolean`);
  }
  for (const hook of [config.traceparent, config.onAttempt]) {
    check(!hook || typeof hook === "function", "traceparent and onAttempt must be functions");
  }
  check(!tlsCert === !tlsKey, "tlsCert and tlsKey need each other");
  check(tlsCa || !(tlsCert || config.tlsServerName), "TLS needs tlsCa (HOLDFAST_TLS_CA)");
  const hasPem = [tlsCa, tlsCert, tlsKey].some((file) => file?.includes("-----BEGIN"));
  check(!hasPem, "tlsCa, tlsCert and tlsKey are names of files, not their contents");
  validateToken(config);
}

function validateToken({ tokenFile, tokenSupplier, tlsCa }: Config): void {
  if (tokenFile === undefined && tokenSupplier === undefined) return;
  if (tokenFile === undefined) {
    check(typeof tokenSupplier === "function", "tokenSupplier must be a function");
  } else {
    check(!tokenSupplier, "set only one of tokenFile (HOLDFAST_TOKEN_FILE) and tokenSupplier");
    const isName = tokenFile && withoutTokens(`${tokenFile}`) === tokenFile;
    check(isName, "tokenFile (HOLDFAST_TOKEN_FILE) must be the name of a file");
  }
  check(tlsCa, "a token needs TLS: set tlsCa (HOLDFAST_TLS_CA)");
}

/** Hides each JWT, which begins with `{"` in Base64. */
export function withoutTokens(text: string): string {
  return text.replace(/eyJ[\w-]+\.[\w-]+\.[\w-]*/g, "<secret>");
}

export function isAddress(text: string): boolean {
  const port = Number(text.match(/^(?:[\w.-]+|\[[\da-fA-F:.]+\]):(\d{1,5})$/)?.[1]);
  return port > 0 && port < 65536;
}

export function check(holds: unknown, otherwise: string): asserts holds {
  if (!holds) throw new TypeError(otherwise);
}
