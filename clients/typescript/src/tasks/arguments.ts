// Checks the arguments of a task, for its publisher and for its worker.
import { inspect, isDeepStrictEqual } from "node:util";
import { droppedField, findDropped, keepsAllFields } from "../common/dropped.js";
import {
  copyLossless,
  explainLoss,
  findLosses,
  keepsContent,
  kindOf,
  type Loss,
} from "../common/losses.js";
import {
  formatPath,
  isContainer,
  isPlain,
  keysOf,
  valueAt,
  withParts,
  type Container,
  type Path,
} from "../common/path.js";
import { parseJSON } from "../common/payload.js";
import {
  ask,
  describeIssues,
  isPromise,
  placeOf,
  probe,
  tryOut,
  type Questions,
  type Schema,
  type Validation,
} from "../common/schema.js";
import type { Finding } from "../common/strictness.js";

export interface Checked {
  /** What the handler gets, unless there is a problem. */
  args?: unknown;
  problem?: string;
  /** The problem is an argument that the schema does not know. */
  isUnknown?: boolean;
  /** The problem is a kind of event that the subscriber skips. */
  isIgnored?: boolean;
  /** Where the handler would not get what was sent. */
  findings?: Finding[];
}

const probesMax = 100;

const isObject = (value: unknown): value is Container =>
  isContainer(value) && !Array.isArray(value);

/** Checks what a publisher has given, and its JSON. Without a schema it returns no `args`. */
export function checkSent(
  schema: Schema | undefined,
  given: unknown,
  text: string,
): Checked | Promise<Checked> {
  const losses = findLosses(given);
  if (!schema && text.startsWith("{")) {
    return losses.length === 0 ? {} : { findings: describeLosses(losses) };
  }
  // The schema sees what the worker will see.
  const json = losses.length === 0 ? copyLossless(given) : parseJSON(text);
  return checkArguments(schema, json, losses);
}

/**
 * Checks the parsed JSON of a job. It returns a promise only if the schema does, which keeps
 * publishes in their order.
 */
export function checkArguments(
  schema: Schema | undefined,
  json: unknown,
  losses: Loss[] = [],
): Checked | Promise<Checked> {
  if (!isObject(json)) return { problem: "the arguments must be a JSON object" };
  if (!schema) return { args: json };
  const names = Object.keys(json); // the schema may change its input
  const judge = (result: Validation) => {
    const { value, issues } = result;
    const hasAll = !issues && isObject(value) && names.every((name) => Object.hasOwn(value, name));
    if (hasAll && losses.length === 0 && keepsAllFields(json, value)) return { args: value };
    return ask(schema, examine(json, names, result, losses));
  };
  const result = schema["~standard"].validate(json);
  return isPromise(result) ? result.then(judge) : judge(result);
}

/** Like `checkSent`, for an event. It may be any JSON, and null is a tombstone. */
export function checkSentEvent(
  schema: Schema | undefined,
  given: unknown,
  text: string,
): Checked | Promise<Checked> {
  if (text.startsWith("{")) return checkSent(schema, given, text);
  if (text === "null" && given !== null) {
    return { problem: `${inspect(given)} would become null, which is a tombstone` };
  }
  const losses = findLosses(given);
  if (!schema) return { findings: describeLosses(losses) };
  const json = parseJSON(text);
  const judge = (result: Validation) => ask(schema, examine(json, [], result, losses));
  const result = schema["~standard"].validate(json);
  return isPromise(result) ? result.then(judge) : judge(result);
}

function* examine(
  json: unknown,
  names: string[],
  result: Validation,
  losses: Loss[],
): Questions<Checked> {
  const { value, issues } = result;
  const missing =
    issues || !isObject(value) ? names : names.filter((name) => !Object.hasOwn(value, name));
  const unknown =
    missing.length > 0 ? yield* findUnknown(json as object, missing, result) : undefined;
  const problem = issues && describeIssues(result);
  if (unknown !== undefined) {
    return {
      problem: `unknown argument ${JSON.stringify(unknown)}${problem ? ` (${problem})` : ""}`,
      isUnknown: true,
    };
  }
  if (issues) return { problem };

  const findings =
    losses.length > 0 ? describeLosses(yield* findUnrestored(json, value, losses)) : [];
  const dropped = yield* findDropped(json, value);
  if (dropped) findings.push({ ...locate(dropped), ...droppedField });
  return { args: value, findings };
}

/**
 * Standard Schema cannot list an object's fields, and a name that the output lacks
 * may just be renamed or of a wrong type. So an argument is unknown if the schema
 * does not ask for it by name, and its value makes no difference.
 */
function* findUnknown(
  json: object,
  names: string[],
  original: Validation,
): Questions<string | undefined> {
  const asked = new Set<PropertyKey>();
  yield* tryOut(
    new Proxy(
      { ...json },
      {
        ownKeys: () => [],
        get(target, name) {
          asked.add(name);
          return Reflect.get(target, name);
        },
      },
    ),
  );
  for (const name of names.filter((each) => !asked.has(each)).slice(0, probesMax)) {
    const result = yield* tryOut({ ...json, [name]: probe });
    if (!result || describeIssues(result) !== describeIssues(original)) continue;
    if (result.issues || !inspect(result.value).includes(probe.toString())) return name;
  }
  return undefined;
}

/** Returns the losses that the schema neither undoes nor asks for. */
function* findUnrestored(json: unknown, output: unknown, all: Loss[]): Questions<Loss[]> {
  const losses = all.filter(({ path, value }) => !isDeepStrictEqual(valueAt(output, path), value));
  if (losses.length === 0) return losses;
  if (!losses.every(keepsContent)) return losses.filter((loss) => !keepsContent(loss));

  // The schema may rename or transform a part. So see what it makes of the original.
  let direct = yield* tryOut(withParts(json, losses));
  if (direct?.issues) {
    // Where it takes only the text or number in the JSON, it asks for that conversion.
    const refused = new Set(direct.issues.map(placeOf));
    const unasked = losses.filter(
      ({ path }) => !refused.has(path.join(".")) || isContainer(valueAt(json, path)),
    );
    direct = yield* tryOut(withParts(json, unasked));
  }
  if (!direct || direct.issues) return losses;
  const difference = findDifference(direct.value, output, []);
  return difference ? [difference] : [];
}

/** It compares only types, because a default such as the time differs with each validation. */
function findDifference(value: unknown, arrived: unknown, path: Path): Loss | undefined {
  if (kindOf(value) !== kindOf(arrived)) return { path, value, arrival: kindOf(arrived) };
  if (!isPlain(value) || isDeepStrictEqual(value, arrived)) return undefined;
  for (const key of keysOf(value)) {
    const difference = findDifference(value[key], valueAt(arrived, [key]), [...path, key]);
    if (difference) return difference;
  }
  return undefined;
}

/** Returns one finding for each argument. */
function describeLosses(losses: Loss[]): Finding[] {
  const firsts = losses.filter(({ path }, i) => i === 0 || path[0] !== losses[i - 1]!.path[0]);
  return firsts.map((loss) => {
    const { problem, cure } = explainLoss(loss);
    const orSchema = keepsContent(loss) ? ", or let the task's schema convert it" : "";
    return { ...locate(loss.path), problem, cure: cure + orSchema };
  });
}

function locate([name, ...rest]: Path): Pick<Finding, "place" | "path"> {
  if (name === undefined) return { place: "arguments" };
  return { place: `argument ${formatPath([name]).replace(/^\./, "")}`, path: formatPath(rest) };
}
